//! Power cuts: the file system under a node is shut down without a flush, which is what a power
//! failure leaves, then mounted again and read. Everything acknowledged must be there.
//!
//! In every other pair of cuts the node writes past the page cache (`--commitlog.direct true`).
//! Such writes reach the disk's image at once, whether they are synced or not. So here they only
//! show that metadata and recovery are right; that the sync is requested is shown by a test of
//! `m3-io`.
//!
//! Needs root, a loop device, `mkfs.ext4` and `perl` (for one ioctl); without them the test is
//! skipped. `M3RING_POWER_CUTS` sets the number of rounds (default 6).

use crate::crash::core_lists;
use crate::harness::{Node, PATIENCE, POLL, Random, TempDir, setting, until};
use crate::ledger::{LastResponse, Ledger, Writer, under_load};
use m3_testing::outside;
use std::collections::BTreeSet;
use std::path::PathBuf;
use std::process::Command;
use std::sync::Arc;
use std::thread::sleep;
use std::time::{Duration, Instant};

/// EXT4_IOC_SHUTDOWN with NOLOGFLUSH: from now on nothing reaches the disk, not even the journal.
const CUT: &str = "my $how = pack('I', 2); sysopen(D, $ARGV[0], 0) or die $!; \
                   ioctl(D, 0x8004587d, $how) or die $!";

fn run(program: &str, args: &[&str]) -> Result<(), String> {
    let path = outside::peer(program).ok_or_else(|| format!("{program} is not installed"))?;
    let output = Command::new(path).args(args).output();
    let output = output.map_err(|error| format!("{program}: {error}"))?;
    let text = String::from_utf8_lossy(&output.stderr).into_owned();
    if output.status.success() { Ok(()) } else { Err(format!("{program}: {}", text.trim())) }
}

/// A file system for the node's data directory.
pub struct Disk {
    /// The data directory is in here.
    pub dir: Arc<TempDir>,
    kind: &'static str,
}

impl Disk {
    /// An ext4 file system of `bytes`; `None` if the test has to be skipped.
    pub fn new(bytes: u64) -> Option<Self> {
        Self::of_kind("ext4", bytes)
    }

    /// [`Self::new`] with another kind of file system.
    pub fn of_kind(kind: &'static str, bytes: u64) -> Option<Self> {
        outside::root().then_some(())?;
        let mkfs = format!("mkfs.{kind}");
        for program in [&mkfs, "mount", "umount", "perl"] {
            outside::peer(program)?;
        }

        let disk = Self { dir: Arc::new(TempDir::new("power")), kind };
        std::fs::create_dir(disk.data()).unwrap();
        let image = disk.dir.path().join("image");
        std::fs::File::create(&image).unwrap().set_len(bytes).unwrap();

        let force = if kind == "btrfs" { "-f" } else { "-F" };
        run(&mkfs, &["-q", force, &image.to_string_lossy()]).unwrap();
        outside::machine(&format!("{kind} on a loop device"), disk.mount())?;
        Some(disk)
    }

    /// The mount point.
    pub fn data(&self) -> PathBuf {
        self.dir.path().join("data")
    }

    fn mount(&self) -> Result<(), String> {
        let image = self.dir.path().join("image");
        let image = image.to_string_lossy();
        run("mount", &["-t", self.kind, "-o", "loop", &image, &self.data().to_string_lossy()])
    }

    /// Cuts the power: from now on no write reaches the disk.
    pub fn cut(&self) -> Result<(), String> {
        run("perl", &["-e", CUT, &self.data().to_string_lossy()])
    }

    /// Mounts what a cut has left.
    pub fn back(&self) {
        // While a mount namespace that was created meanwhile holds the old file system, `mount`
        // attaches that one again, on which every sync fails.
        until("the disk works again", PATIENCE, || {
            run("umount", &[&self.data().to_string_lossy()]).unwrap();
            self.mount().unwrap();
            std::fs::File::open(self.data()).and_then(|root| root.sync_all()).ok()
        });
    }
}

impl Drop for Disk {
    fn drop(&mut self) {
        let _ = run("umount", &["-l", &self.data().to_string_lossy()]);
    }
}

/// One run of a node: load, then a power cut. Returns the last responses on its connections.
fn run_until_cut(
    disk: &Disk,
    args: &[&str],
    writers: &mut [Writer],
    load: Duration,
) -> Vec<LastResponse> {
    let mut node = Node::start_in(&disk.dir, args);
    let (responses, (cut, ended)) = under_load(writers, node.api, 0, |progress| {
        progress.run_for(load);
        let cut = disk.cut();
        let waited = Instant::now();
        while cut.is_ok() && node.ended().is_none() && waited.elapsed() < PATIENCE {
            sleep(POLL);
        }
        let ended = node.ended();
        node.kill();
        (cut, ended)
    });
    cut.unwrap();

    // A failing disk must end the node; it must neither continue nor try again.
    let ended = ended.expect("the node exits by itself");
    assert!(!ended.success(), "{ended}");
    let stderr = node.stderr();
    assert!(stderr.contains("commit log failed"), "{stderr}");
    responses
}

#[test]
#[ignore = "system"]
fn a_power_cut_loses_nothing_that_was_acknowledged() {
    let Some(disk) = Disk::new(2 << 30) else { return };
    let mut random = Random::new("a_power_cut");
    let (one, two) = core_lists();
    let mut ledger = Ledger::default();
    let mut writers: Vec<Writer> = (0..4).map(|id| Writer::new(id, &mut random)).collect();
    let all = BTreeSet::from([0]);
    let cuts = setting("M3RING_POWER_CUTS", 6);

    for cut in 0..cuts {
        let cores = if random.below(2) == 0 { &one } else { &two };
        let driver = if cut % 2 == 0 { "auto" } else { "epoll" };
        let direct = if cut % 4 < 2 { "true" } else { "false" };
        let flush = ["--commitlog.flushBytes", "64KiB"];
        let args = [["--cores", cores], ["--io.driver", driver], flush].concat();
        let args = [args.as_slice(), &["--commitlog.direct", direct]].concat();
        let what = format!("cut {cut}, cores {cores}, driver {driver}, direct {direct}");
        let load = Duration::from_millis(50 + random.below(500));
        for response in run_until_cut(&disk, &args, &mut writers, load) {
            let is_clear = matches!(response, LastResponse::Closed | LastResponse::Rejected(500..));
            assert!(is_clear, "{what}: {response:?}");
        }

        ledger.add(&mut writers);
        disk.back();
        let node = Node::start_in(&disk.dir, &args);
        ledger.check(&mut node.client(), &all, &what);
        ledger.check_found(&mut node.client(), 5, &what);
        assert_eq!(node.metric("m3ring_commitlog_damage_total"), 0.0, "{what}");
    }

    println!("{cuts} power cuts: {} acknowledged samples are there", ledger.acked());
    assert!(ledger.acked() > 20 * cuts, "there was load");
    assert_buffered_writes_are_lost(&disk, &mut random);
}

/// The control: a node that acknowledges before it syncs loses samples here.
fn assert_buffered_writes_are_lost(disk: &Disk, random: &mut Random) {
    let mut writers = [Writer::new(9, random)];
    let args = ["--commitlog.ack", "buffered"];
    run_until_cut(disk, &args, &mut writers, Duration::from_millis(400));
    let mut ledger = Ledger::default();
    ledger.add(&mut writers);
    disk.back();

    let node = Node::start_in(&disk.dir, &[]);
    let lost = ledger.lost(&mut node.client());
    println!("the control: {lost} of {} buffered samples are lost", ledger.acked());
    assert!(lost > 0, "the cut reached the disk");
}
