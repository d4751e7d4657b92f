//! Background work that takes longer than a node stays up, on a node that is killed regularly.

use m3_formats::remote_write::WriteRequestWriter;
use m3_io::sim::{Crash, EPOCH_NS};
use m3_io::{blocking, time};
use m3_shard::block::BlockName;
use m3_sim::session::Session;
use std::path::{Path, PathBuf};
use std::rc::Rc;
use std::time::Duration;

const MINUTE: Duration = Duration::from_secs(60);
const DAY_MS: i64 = 86_400_000;
const FILES: usize = 4;

/// The node's block files, except those that it has set aside as corrupt.
fn block_files() -> Vec<PathBuf> {
    let dir = Path::new("/data/blocks/00000000");
    let entries = blocking::list_dir(dir).unwrap_or_default().into_iter();
    let blocks = entries.filter(|entry| BlockName::parse(&entry.name).is_some());
    blocks.map(|entry| dir.join(entry.name)).collect()
}

/// The scrub, a background check of all block files, is paced by the node's uptime summed over
/// restarts. The node must save that uptime to disk whatever the value of `blocks.freeAfter`.
#[test]
fn a_scrub_of_half_an_hour_ends_although_the_node_is_killed_every_six_minutes() {
    for (seed, free_after) in [(1, Duration::ZERO), (2, 30 * 24 * 60 * MINUTE)] {
        Session::with(seed, |session| {
            let settings = session.settings_mut();
            settings.config.scrub_every = 30 * MINUTE;
            settings.config.free_after = free_after;
            settings.tick_every = Duration::from_secs(10);
            settings.flush.check_every = Duration::from_secs(10);
            settings.flush.log_bytes_max = 1;

            session.run(1, |mut client| async move {
                let days = (1..=FILES as i64).rev();
                let samples = days.map(|ago| (EPOCH_NS / 1_000_000 - ago * DAY_MS, 1.0));
                let mut body = WriteRequestWriter::default();
                body.push(&[("__name__", "water")], &Vec::from_iter(samples));
                client.write(&[], &body.body()).await.expect("a response").assert_status(200);
                time::sleep(MINUTE).await;
            });

            let files = block_files();
            assert_eq!(files.len(), FILES, "seed {seed}");
            assert!(files.iter().all(|path| session.world().corrupt(path, 100)));

            // In each run of six minutes the node records five minutes of uptime on disk, so six
            // runs add up to the half hour.
            for _ in 0..6 {
                let world = Rc::clone(session.world());
                session.run_node(1, |_| async move {
                    time::sleep(6 * MINUTE).await;
                    world.crash(Crash::Process);
                });
            }
            assert_eq!(block_files(), Vec::<PathBuf>::new(), "seed {seed}: these were not read");
        });
    }
}
