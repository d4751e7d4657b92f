//! Reports nodes that disagree on what to scrape.
//!
//! Each node follows its own files, and any target that some node has is scraped. So a target that
//! two nodes label differently is scraped twice, and counts twice in every sum.
//!
//! A peer that does not understand the request, such as a node of an earlier release, is not
//! compared.

use crate::environment::Environment;
use crate::job_targets::Targets;
use crate::owners::{Division, PeerRequest, is_loopback};
use m3_io::join_all;
use serde::{Deserialize, Serialize};
use std::cell::RefCell;
use std::collections::BTreeMap;
use std::rc::Rc;
use std::sync::Arc;
use std::time::Duration;
use twox_hash::XxHash64;

pub(crate) const COMPARED_EVERY: Duration = Duration::from_secs(10);
/// A difference is reported only after this many consecutive comparisons, since a peer may just be
/// applying a change.
const COMPARISONS_MIN: u32 = 3;

/// What a node scrapes, by the names of its jobs.
#[derive(Default, Serialize, Deserialize)]
struct Summary(BTreeMap<String, JobSummary>);

#[derive(Default, Serialize, Deserialize)]
#[serde(default)]
struct JobSummary {
    /// See [`Job::digest`].
    digest: u32,
    /// For the hash of each URL, the sum of the ids of its targets.
    targets: BTreeMap<u64, u64>,
}

#[derive(Debug, PartialEq, Eq, thiserror::Error)]
enum Difference {
    #[error("only one of them has the job {0:?}")]
    Missing(String),
    #[error("they define the job {0:?} differently")]
    Definition(String),
    #[error("they discover a target of the job {0:?} with different labels")]
    Labels(String),
}

impl JobSummary {
    /// Hashes a job's configuration and targets, for comparison with other nodes. If the nodes run
    /// on different machines (`is_distributed`), targets with a loopback address are left out,
    /// since such an address means a different machine on each node.
    fn new(targets: &Targets, is_distributed: bool) -> Self {
        let mut summary = Self { digest: targets.pool.job.digest(), targets: BTreeMap::new() };
        for target in targets.active.values().map(|active| &active.target) {
            if !is_distributed || !target.url.as_ref().is_ok_and(|url| is_loopback(url.address())) {
                let url = XxHash64::oneshot(0, target.url_text.as_bytes());
                let ids = summary.targets.entry(url).or_default();
                *ids = ids.wrapping_add(target.id);
            }
        }
        summary
    }
}

impl Summary {
    fn encode(&self) -> Vec<u8> {
        serde_json::to_vec(self).expect("texts and numbers are JSON")
    }

    /// The first difference between two nodes' scrape jobs: a missing job, another configuration,
    /// or other labels for the same URL. A target that only one node has discovered is no
    /// difference, since it is scraped once.
    fn difference(&self, other: &Self) -> Option<Difference> {
        self.0.keys().chain(other.0.keys()).find_map(|name| {
            let Some((ours, theirs)) = self.0.get(name).zip(other.0.get(name)) else {
                return Some(Difference::Missing(name.clone()));
            };
            if ours.digest != theirs.digest {
                return Some(Difference::Definition(name.clone()));
            }

            let differs = |(url, ids)| theirs.targets.get(url).is_some_and(|other| other != ids);
            ours.targets.iter().any(differs).then(|| Difference::Labels(name.clone()))
        })
    }
}

pub(crate) struct Agreement {
    env: Rc<Environment>,
    /// This node's summary, and the hash of its JSON.
    own: RefCell<(Arc<Summary>, u64)>,
    /// In how many comparisons in a row each peer has differed.
    differing: RefCell<BTreeMap<Arc<str>, u32>>,
}

impl Agreement {
    pub(crate) fn new(env: &Rc<Environment>) -> Self {
        Self { env: Rc::clone(env), own: RefCell::default(), differing: RefCell::default() }
    }

    pub(crate) async fn set_jobs(&self, jobs: Vec<Arc<Targets>>, is_distributed: bool) {
        let summarize = move || {
            let mut summary = Summary::default();
            for targets in &jobs {
                let name = targets.pool.job.name.clone();
                summary.0.insert(name, JobSummary::new(targets, is_distributed));
            }
            let hash = XxHash64::oneshot(0, &summary.encode());
            (Arc::new(summary), hash)
        };
        let own = self.env.offload(summarize).await;
        self.own.replace(own);
    }

    /// The response to a [`PeerRequest::Jobs`]: a summary of this node's scrape jobs and targets as
    /// JSON, or nothing if the peer's `hash` shows that it has the same summary.
    pub(crate) async fn respond(&self, hash: u64) -> Vec<u8> {
        let (summary, own_hash) = self.own.borrow().clone();
        if hash == own_hash { Vec::new() } else { self.env.offload(move || summary.encode()).await }
    }

    /// Compares this node's scrape jobs with those of the other nodes that scrape, and reports a
    /// problem if they differ in several comparisons in a row.
    pub(crate) async fn compare(&self, Division { me, candidates, .. }: &Division) {
        let peers = candidates.iter().filter(|node| *node != me && candidates.contains(me));
        let compare = async |peer: &Arc<str>| {
            self.difference_of(peer).await.map(|difference| (Arc::clone(peer), difference))
        };
        let differences = join_all(peers.map(compare)).await;

        let before = self.differing.take();
        let mut problem = None;
        for (peer, difference) in differences.into_iter().flatten() {
            let count = before.get(&peer).map_or(1, |count| count.saturating_add(1));
            if count >= COMPARISONS_MIN {
                problem = Some(format!(
                    "the scrape jobs of the nodes {me} and {peer} differ: {difference}. Targets \
                     may count twice, or change when they move: give all storage nodes the same \
                     jobs and files of targets"
                ));
            }
            self.differing.borrow_mut().insert(peer, count);
        }
        self.env.set_problem(&format!("jobs of {me}"), problem);
    }

    async fn difference_of(&self, peer: &Arc<str>) -> Option<Difference> {
        let others = (self.env.core.others)()?;
        let (own, hash) = self.own.borrow().clone();
        let response = others.call(peer, PeerRequest::Jobs(hash).encode()).await.result.ok()?;
        if response.bytes.is_empty() {
            return None;
        }

        let compare = move || own.difference(&serde_json::from_slice(&response.bytes).ok()?);
        self.env.offload(compare).await
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn nodes_may_discover_other_targets_but_not_label_one_differently() {
        let summary = |name: &str, digest, targets: &[(u64, u64)]| {
            let job = JobSummary { digest, targets: targets.iter().copied().collect() };
            let summary = Summary(BTreeMap::from([(name.to_owned(), job)]));
            serde_json::from_slice::<Summary>(&summary.encode()).unwrap()
        };
        let own = summary("web", 1, &[(1, 10), (2, 20)]);

        for (other, expected) in [
            (summary("web", 1, &[(1, 10), (2, 20)]), None),
            (summary("web", 1, &[(2, 20), (3, 30)]), None),
            (summary("web", 1, &[(2, 21), (3, 30)]), Some(Difference::Labels("web".into()))),
            (summary("web", 2, &[(1, 10), (2, 20)]), Some(Difference::Definition("web".into()))),
            (Summary::default(), Some(Difference::Missing("web".into()))),
        ] {
            assert_eq!(own.difference(&other), expected);
            assert_eq!(other.difference(&own), expected);
        }
    }
}
