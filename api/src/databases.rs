//! Finds series that InfluxDB clients write to several databases, where their samples mix.
//!
//! Now and then each core sends core 0 some series of each database. It chooses those with the
//! least hashes, so two databases that have the same series are represented by the same ones. The
//! hash changes with the time, so that a few shared series among many are found too.

use super::WriteHandler;
use m3_http::api::InfluxDatabase;
use m3_io::CoreId;
use m3_io::time::{self, Monotonic};
use m3_metric::murmur3::murmur3_32;
use m3_metric::time::NS_PER_S;
use m3_metric::{Labels, WriteBatch};
use m3_state::message::NodeMessage;
use m3_status::problems::Topic;
use std::cell::RefCell;
use std::collections::BTreeMap;
use std::time::Duration;

/// How often a core samples the series of one database.
const SAMPLED_EVERY: Duration = Duration::from_secs(30);
/// For how long all cores choose the same series, in nanoseconds.
const SAME_HASH_FOR_NS: i64 = 120 * NS_PER_S;
/// The most databases that a core samples in that time.
const DATABASES_MAX: usize = 64;
/// The samples of a request that are examined, and the series that are chosen of them.
const EXAMINED_MAX: usize = 4096;
const CHOSEN_MAX: usize = 32;
/// Series with longer labels are not chosen.
const LABEL_BYTES_MAX: usize = 1024;
/// The most series that core 0 remembers, and for how long.
const REMEMBERED_MAX: usize = 8192;
const REMEMBERED_FOR: Duration = Duration::from_secs(300);

#[derive(Default)]
pub(super) struct Databases {
    /// When this core has last sampled each database.
    sampled_at: RefCell<BTreeMap<InfluxDatabase, Monotonic>>,
    /// On core 0: by their label bytes, the last database of the series, and when that was.
    written_to: RefCell<BTreeMap<Vec<u8>, (InfluxDatabase, Monotonic)>>,
}

impl Databases {
    /// Whether a write to `database` is to be sampled. If so, the next ones are not.
    pub(super) fn take_turn(&self, database: &InfluxDatabase) -> bool {
        let now = time::now();
        let mut sampled_at = self.sampled_at.borrow_mut();
        sampled_at.retain(|_, at| now.since(*at) < SAMPLED_EVERY);

        let is_due = !sampled_at.contains_key(database) && sampled_at.len() < DATABASES_MAX;
        if is_due {
            sampled_at.insert(database.clone(), now);
        }
        is_due
    }
}

impl WriteHandler {
    /// Sends core 0 some series of a batch with labels.
    pub(super) async fn sample_database(&self, database: &InfluxDatabase, batch: &WriteBatch) {
        let seed = (time::wall_ns() / SAME_HASH_FOR_NS) as u32;
        let mut chosen = BTreeMap::new();
        for (sample, _) in batch.samples.iter().take(EXAMINED_MAX) {
            let labels = batch.labels_of(&sample);
            if labels.len() <= LABEL_BYTES_MAX {
                chosen.insert(murmur3_32(seed, labels), labels);
            }
        }

        let series = chosen.into_values().take(CHOSEN_MAX).map(<[u8]>::to_vec).collect();
        let message = NodeMessage::Database(Box::new(database.clone()), series);
        // This fails only while the node stops.
        let _ = self.core.port.send(CoreId::FIRST, message).await;
    }

    /// On core 0: notes a problem if one of these series was recently written to another database.
    pub fn compare_database(&self, database: &InfluxDatabase, series: Vec<Vec<u8>>) {
        let now = time::now();
        let mut written_to = self.databases.written_to.borrow_mut();
        written_to.retain(|_, (_, at)| now.since(*at) < REMEMBERED_FOR);

        for labels in series {
            if let Some((other, _)) = written_to.get(&labels)
                && other.is_distinct_from(database)
                && let Ok(labels) = Labels::parse(&labels)
            {
                let first = database.min(other);
                let second = database.max(other);
                let text = format!(
                    "InfluxDB clients write {} to {first} and to {second}, so its samples mix \
                     and overwrite each other: set influx.databaseLabel to keep databases apart, \
                     and give each retention policy or organization an extra_label",
                    labels.quoted_id()
                );
                self.core.problems.note(Topic::Relabeling, &format!("{first} {second}"), text);
            }

            if written_to.len() < REMEMBERED_MAX || written_to.contains_key(&labels) {
                written_to.insert(labels, (database.clone(), now));
            }
        }
    }
}
