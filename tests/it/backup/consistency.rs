//! A backup is a consistent point in time, whatever happens meanwhile: while clients write, the
//! node or the backup is killed, and old backups are pruned. A restore has all that was
//! acknowledged before the backup began, nothing that was sent after it ended, and no gap in
//! between.
//!
//! `M3RING_BACKUP_ROUNDS` sets the number of rounds (default 20).

use super::{command, data_warnings, files, m3ring, restore, text};
use crate::harness::{Client, Node, Random, SetOnDrop, TempDir, now_ms, setting};
use crate::ledger::read_within;
use crate::prometheus::free_addr;
use m3_formats::remote_write::WriteRequestWriter;
use m3_metric::labels::iter_canonical;
use m3_metric::{MatchOp, Matcher};
use std::collections::BTreeMap;
use std::net::SocketAddr;
use std::path::Path;
use std::process::Stdio;
use std::sync::atomic::{AtomicBool, AtomicI64, Ordering};
use std::thread::sleep;
use std::time::Duration;

/// Connections that write at the same time.
const WRITERS: usize = 4;
/// Series of each; all get the same samples.
const SERIES: usize = 10;
/// Samples of a series in one request.
const BATCH: i64 = 10;
/// Time between two samples.
const STEP_MS: i64 = 10;

/// The writing clients and their progress. Their samples are numbered from 0.
struct Clients {
    begin_ms: i64,
    api: SocketAddr,
    is_over: AtomicBool,
    /// For each client how many were sent, and how many acknowledged.
    counts: [(AtomicI64, AtomicI64); WRITERS],
}

impl Clients {
    fn value(writer: usize, series: usize, number: i64) -> f64 {
        (number * 31 + writer as i64 * 7 + series as i64) as f64 / 3.0
    }

    /// Writes until it is over, also to a node that is down for a while.
    fn write(&self, writer: usize) {
        let (sent, acked) = &self.counts[writer];
        let mut client = Client::new(self.api);

        while !self.is_over.load(Ordering::Relaxed) {
            let first = acked.load(Ordering::SeqCst);
            let mut body = WriteRequestWriter::default();
            for series in 0..SERIES {
                let sample = |n| (self.begin_ms + n * STEP_MS, Self::value(writer, series, n));
                let series = series.to_string();
                let writer = writer.to_string();
                let labels = [("__name__", "moments"), ("series", &series), ("writer", &writer)];
                body.push(&labels, &(first..first + BATCH).map(sample).collect::<Vec<_>>());
            }

            sent.fetch_max(first + BATCH, Ordering::SeqCst);
            match client.try_remote_write(&body.body()) {
                Ok(response) if response.status == 200 => {
                    acked.store(first + BATCH, Ordering::SeqCst);
                }
                _ => sleep(Duration::from_millis(5)),
            }
        }
    }

    fn acked(&self) -> [i64; WRITERS] {
        std::array::from_fn(|writer| self.counts[writer].1.load(Ordering::SeqCst))
    }

    fn sent(&self) -> [i64; WRITERS] {
        std::array::from_fn(|writer| self.counts[writer].0.load(Ordering::SeqCst))
    }

    /// Compares what a node has with what it must and what it may have. Returns its samples.
    fn check(&self, node: &Node, must: [i64; WRITERS], may: [i64; WRITERS], what: &str) -> usize {
        let matcher = Matcher::new(MatchOp::Equal, "__name__", "moments");
        let range = (self.begin_ms, now_ms() + 3_600_000);
        let found = read_within(&mut node.client(), vec![vec![matcher]], range).remove(0);
        let mut all = BTreeMap::new();

        for series in &found {
            let mut numbers = iter_canonical(series.labels.as_bytes()).skip(1);
            let mut number = || numbers.next().unwrap().1.parse::<usize>().unwrap();
            let of = number();
            let writer = number();
            for (number, point) in (0..).zip(&series.points) {
                let expected = (self.begin_ms + number * STEP_MS, Self::value(writer, of, number));
                assert_eq!(*point, expected, "{what}: writer {writer}, series {of}");
            }
            all.insert((writer, of), series.points.len() as i64);
        }

        for writer in 0..WRITERS {
            for of in 0..SERIES {
                let has = all.get(&(writer, of)).copied().unwrap_or(0);
                let must = must[writer];
                let may = may[writer];
                assert!(
                    (must..=may).contains(&has),
                    "{what}: writer {writer}, series {of} has {has} samples; {must} were \
                     acknowledged before, {may} were sent"
                );
            }
        }

        all.values().sum::<i64>() as usize
    }
}

/// The fault that is injected during a backup.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum Fault {
    Nothing,
    BackupKilled,
    NodeKilled,
    /// The node was killed before, and its directory is stored as it is.
    NodeDead,
    Prune,
}

const FAULTS: [Fault; 6] = [
    Fault::Nothing,
    Fault::BackupKilled,
    Fault::NodeKilled,
    Fault::BackupKilled,
    Fault::NodeDead,
    Fault::Prune,
];

/// The names of the backups there, whether or not they can be read.
fn names(to: &Path) -> Vec<String> {
    let found = if to.join("backups").is_dir() { files(&to.join("backups")) } else { Vec::new() };
    let name = |path: &std::path::PathBuf| path.file_name().unwrap().to_str().unwrap().to_owned();
    found.iter().map(name).filter(|name| !name.ends_with(".partial")).collect()
}

#[test]
#[ignore = "long"]
fn a_backup_is_consistent_whatever_is_killed() {
    let rounds = setting("M3RING_BACKUP_ROUNDS", 20);
    let mut random = Random::new("a_backup_has_one_moment");

    // Small commit logs, so that many backups overlap with flushes and compactions. Clients go on
    // writing while the node is down, so no other test's node may get its port.
    let api = free_addr().to_string();
    let args = ["--cores", "0,1", "--commitlog.flushBytes", "256KiB", "--http.listen", &api];
    let mut node = Node::start(&args);
    let place = TempDir::new("moments");
    let to = place.path();
    let data = node.dir().path().join("data");

    let clients = Clients {
        begin_ms: now_ms() - 7_200_000,
        api: node.api,
        is_over: AtomicBool::new(false),
        counts: Default::default(),
    };

    let mut made = 0;
    let mut samples = 0;

    std::thread::scope(|scope| {
        let clients = &clients;
        let _end = SetOnDrop(&clients.is_over);
        (0..WRITERS).for_each(|writer| drop(scope.spawn(move || clients.write(writer))));

        for round in 0..rounds {
            let trouble = FAULTS[(round as usize) % FAULTS.len()];
            let what = format!("round {round}, {trouble:?}");
            sleep(Duration::from_millis(random.below(200)));
            if trouble == Fault::NodeDead {
                node.kill();
            }

            let before = names(to);
            let must = clients.acked();
            let mut backup =
                command(&["backup", text(to), "--data-dir", text(&data), "--http.listen", &api]);
            let backup = backup.stdout(Stdio::piped()).stderr(Stdio::piped());
            let mut backup = backup.spawn().unwrap();
            let pause = Duration::from_micros(random.below(150_000));

            match trouble {
                Fault::Nothing | Fault::NodeDead => {}
                Fault::BackupKilled => {
                    sleep(pause);
                    backup.kill().unwrap();
                }
                Fault::NodeKilled => {
                    sleep(pause);
                    node.kill();
                }
                Fault::Prune => {
                    sleep(pause);
                    let outcome = m3ring(&["backup", "prune", text(to), "--backup.keep", "2"]);
                    assert!(
                        outcome.is_good || outcome.error.contains("is running in"),
                        "{what}: {outcome:?}"
                    );
                }
            }

            let outcome = backup.wait_with_output().unwrap();
            let may = clients.sent();
            let error = String::from_utf8_lossy(&outcome.stderr).into_owned();
            let is_undisturbed = [Fault::Nothing, Fault::NodeDead].contains(&trouble);
            assert!(outcome.status.success() || !is_undisturbed, "{what}: {error}");

            let new: Vec<_> = names(to).into_iter().filter(|name| !before.contains(name)).collect();
            assert!(
                new.len() == 1 || !outcome.status.success() && new.is_empty(),
                "{what}: {error}"
            );

            if node.ended().is_some() {
                node.restart(&args);
            }
            if let Some(name) = new.first() {
                samples = check_restored(clients, to, name, (must, may), &what);
                made += 1;
            }
        }
    });

    m3ring(&["backup", "verify", text(to)]).good();
    println!(
        "{made} backups of {rounds} rounds were restored, the last one with {samples} samples"
    );
    assert!(made >= rounds / 3 && samples > 0);
}

fn check_restored(
    clients: &Clients,
    to: &Path,
    name: &str,
    (must, may): ([i64; WRITERS], [i64; WRITERS]),
    what: &str,
) -> usize {
    let (dir, outcome) = restore(&[text(to), name]);
    assert!(outcome.is_good, "{what}: {outcome:?}");
    let node = Node::start_in(&dir, &["--cores", "0"]);
    let count = clients.check(&node, must, may, what);
    assert_eq!(data_warnings(&node), Vec::<String>::new(), "{what}");
    count
}
