//! The scrape target that an element of a query result comes from, judging by its `job` and
//! `instance`. This is kept apart from an alert's labels, since the rule may override those two.

use m3_metric::Labels;
use m3_query::promql::Combined;

use crate::scraped::{job_and_instance, key};

/// The hashes of an element's `job`, of its `instance`, and of both. Each is `None` if a label that
/// it needs is missing.
#[derive(Clone, Copy, Debug, Default)]
pub(super) struct Origin {
    job: Option<u64>,
    instance: Option<u64>,
    both: Option<u64>,
}

impl Origin {
    pub(super) fn of(labels: &Labels) -> Self {
        let [job, instance] = job_and_instance(labels);
        Self {
            job: (!job.is_empty()).then(|| key(job, "")),
            instance: (!instance.is_empty()).then(|| key("", instance)),
            both: (!job.is_empty() && !instance.is_empty()).then(|| key(job, instance)),
        }
    }

    /// The hash of the `job` and `instance` of this element of a query result, if the element
    /// depends only on that one scrape target's series of a selector. `combined` says whether the
    /// query mixes the selector's series of several jobs or instances.
    pub(super) fn target(self, combined: Combined) -> Option<u64> {
        self.both.filter(|_| combined == Combined::default())
    }

    /// The hash of the `job` of this element of a query result, if the query does not mix a
    /// selector's series across jobs. Otherwise the hash of its `instance`, if the query does not
    /// mix them across instances.
    pub(super) fn job_or_instance(self, combined: Combined) -> Option<u64> {
        self.job.filter(|_| !combined.jobs).or(self.instance.filter(|_| !combined.instances))
    }
}
