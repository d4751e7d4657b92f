//! The metric families that show mistakes in a set-up.

use super::exposition::{Exposition, GAUGE};
use super::problems_of;
use super::scrape::Scrape;
use m3_status::problems::{Topic, texts};

pub(super) fn setup(text: &mut Exposition, s: &Scrape<'_>) {
    let problems = problems_of(s.cores);
    let counts = Topic::ALL.map(|topic| (topic.name(), texts(&problems, topic).len() as u64));
    // Problems with object storage are not among `problems`, so they are counted from the bucket's
    // own status.
    let bucket = s.sum(|core| core.bucket_status.as_ref().map_or(0, |of| of.problems.len() as u64));
    let counts = [&counts[..], &[("bucket", bucket)]].concat();
    let help = "Current configuration or environment problems, by topic. The node's status and its \
                log describe each problem.";
    text.by(GAUGE, "m3ring_problems", "topic", help, &counts);

    let shared = s.cores.iter().find_map(|core| core.shared_settings.as_ref());
    let digests = shared.into_iter().flat_map(|(cluster, digests)| {
        digests.iter().map(move |(name, digest)| ([cluster, name], f64::from(*digest)))
    });
    let help = "A hash of the value of each setting that all nodes of a cluster must share. If \
                two nodes report different hashes, their configurations disagree.";
    text.family(GAUGE, "m3ring_setting_digest", ["cluster_id", "setting"], help, digests);
}
