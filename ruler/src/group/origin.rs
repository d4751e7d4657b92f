//! The target that an element of a result names. A rule's own labels may change that in its alert.

use m3_metric::Labels;
use m3_query::promql::Combined;

use crate::scraped::{job_and_instance, key};

/// The keys of a job and an instance, each `None` if a label for it is missing.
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

    /// The key of the one target on whose series of a selector the element depends.
    pub(super) fn target(self, combined: Combined) -> Option<u64> {
        self.both.filter(|_| combined == Combined::default())
    }

    /// The key of the job or the instance, if it depends on all their series.
    pub(super) fn job_or_instance(self, combined: Combined) -> Option<u64> {
        self.job.filter(|_| !combined.jobs).or(self.instance.filter(|_| !combined.instances))
    }
}
