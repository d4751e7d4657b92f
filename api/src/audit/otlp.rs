//! Detects OTLP setups that make query results wrong or incomplete, and reports them as problems.
//!
//! Replicas of a service without `service.instance.id` write to the same series, but each has its
//! own `target_info`. A new series always arrives with its labels, which is when its resource
//! starts being watched. The watch lasts long enough to see whether another resource overlaps with
//! it. Writes of known series cost nothing. Replicas whose resources are entirely equal are found
//! by their start times instead.

use super::{Audit, ROUND};
use m3_coordinator::shared::Dialect;
use m3_formats::otlp::{Finding, TARGET_INFO, Writers};
use m3_formats::points::CounterPoint;
use m3_formats::points::DeltaNotes;
use m3_ha::selector;
use m3_io::spawn;
use m3_io::time::{self, Monotonic};
use m3_metric::labels::{METRIC_NAME, fields, is_delta};
use m3_metric::murmur3::murmur3_32;
use m3_metric::quote::quote;
use m3_metric::value::Series;
use m3_metric::{Labels, Sample, WriteBatch, btree};
use m3_status::problems::Topic;
use std::collections::BTreeMap;
use std::rc::Rc;
use std::sync::Mutex;
use std::time::Duration;

/// Two resources must exist side by side for this long to be reported. A shorter overlap is assumed
/// to be a rolling restart.
const OVERLAP_MIN_MS: i64 = 600_000;
/// This many resources around one time are short-lived processes rather than restarts. Their
/// counters need not fall from one process to the next, so queries miss the resets.
const SHORT_LIVED_MIN: usize = 20;
/// How long a resource is watched, and how far `target_info` is read around its time.
const WATCHED_FOR: Duration = Duration::from_secs(900);
/// The time between two checks of the same resource. [`PAUSE`] is the time between any two checks
/// on a core.
const CHECKED_EVERY: Duration = Duration::from_secs(240);
const PAUSE: Duration = Duration::from_millis(500);
/// The most resources that a core watches. A resource with an `instance` label is rarely shared,
/// and is added only while fewer than an eighth of this number are watched.
const RESOURCES_MAX: usize = 512;
/// A resource is not watched if its shared labels take more bytes than this.
const LABEL_BYTES_MAX: usize = 4096;

/// The watched resources, by the labels that their `target_info` shares with their other series.
/// A task checks them as long as there are any.
pub(super) type Resources = BTreeMap<Labels, Watch>;

#[derive(Clone, Copy)]
pub(super) struct Watch {
    /// The timestamp of the resource's last seen `target_info` sample. `seen_at` is when that
    /// arrived.
    time_ms: i64,
    seen_at: Monotonic,
    due_at: Monotonic,
}

impl Audit {
    /// Reports a problem in the status if OTLP points of delta temporality were rejected, or were
    /// stored in a form from which some queries compute wrong rates.
    pub(crate) fn note_deltas(&self, notes: DeltaNotes) {
        if notes.are_rejected {
            let text = "OTLP points of delta temporality are rejected, and their senders may not \
                log that: export cumulative values, or set otlp.delta to store";
            self.problems.note(Topic::Otlp, "rejected deltas", text.to_owned());
        }
        if !notes.are_by_starts {
            return;
        }

        let catalog = self.coordinator.catalog();
        let place = match self.dialect {
            _ if catalog.downsampling.is_used() => "after downsampling",
            Dialect::Prometheus => return,
            Dialect::Auto if !catalog.unaggregated().has_m3_dialect => return,
            Dialect::Auto | Dialect::M3 => "in M3's dialect",
        };
        let text = format!(
            "OTLP deltas are stored by their start timestamps, so their rates are wrong {place}: \
             set otlp.delta to store"
        );
        self.problems.note(Topic::Otlp, "deltas by starts", text);
    }

    /// Reports the counters whose start times show that several processes write them, or that they
    /// restart from zero in each interval. `labels` are those that the request adds to all series.
    pub(crate) fn compare_counters(
        &self,
        writers: &Mutex<Writers>,
        points: &[CounterPoint],
        labels: &Labels,
    ) {
        // If another core has the lock, skip this OTLP request. A later one will show the same
        // problem.
        let Ok(mut writers) = writers.try_lock() else { return };
        let labels = murmur3_32(0, labels.as_bytes());

        for point in points {
            let Some(finding) = writers.compare(point, labels) else { continue };
            let service = selector([("job", point.job.as_str())].into_iter());
            let metric = quote(&point.metric);
            let (subject, text) = match finding {
                Finding::SeveralWriters => (
                    format!("equal {service}"),
                    format!(
                        "several processes with equal OTLP resources write the series of \
                         {service}, so their cumulative sums and the rates of those are wrong, such \
                         as {metric}. Give each its own service.instance.id"
                    ),
                ),
                Finding::DeltaSummary => (
                    format!("summaries {service}"),
                    format!(
                        "the OTLP summaries of {service} count each interval from zero, so rate() \
                         and increase() of their _count and _sum are wrong, such as those of \
                         {metric}. Export histograms instead, or use sum_over_time()"
                    ),
                ),
            };
            self.problems.note(Topic::Otlp, &subject, text);
        }
    }

    /// Registers the OTLP resources of `batch` for a background check that finds several resources
    /// writing the same series. The samples of `batch` must have their labels, and each resource's
    /// `target_info` sample must follow its other samples.
    pub(crate) fn watch_resources(self: &Rc<Self>, batch: &WriteBatch) {
        let is_info = |sample: &Sample| {
            let name =
                || fields(batch.labels_of(sample)).find(|one| one.name == METRIC_NAME.as_bytes());
            sample.value_bits == 1.0_f64.to_bits()
                && name().is_some_and(|name| name.value == TARGET_INFO.as_bytes())
        };
        let mut resources = self.resources.borrow_mut();
        let is_checking = !resources.is_empty();
        let now = time::now();

        for samples in batch.samples.as_slice().split_inclusive(is_info) {
            let Some((info, others)) = samples.split_last().filter(|last| is_info(last.0)) else {
                continue;
            };
            // Skip resources that have only deltas: the deltas of several writers to one series add
            // up correctly.
            let Some(other) = others.iter().rfind(|one| !is_delta(batch.labels_of(one))) else {
                continue;
            };
            let Some(shared) = shared_labels(batch.labels_of(info), batch.labels_of(other)) else {
                continue;
            };

            let room =
                if shared.get("instance").is_some() { RESOURCES_MAX / 8 } else { RESOURCES_MAX };
            let known = resources.get(&shared).map(|watch| watch.due_at);
            if known.is_some() || resources.len() < room {
                let due_at = known.unwrap_or(now.plus(ROUND));
                resources.insert(
                    shared,
                    Watch { time_ms: info.timestamp.to_ms(), seen_at: now, due_at },
                );
            }
        }

        if !is_checking && !resources.is_empty() {
            spawn(Rc::clone(self).check_resources());
        }
    }

    async fn check_resources(self: Rc<Self>) {
        while !self.resources.borrow().is_empty() {
            time::sleep(PAUSE).await;
            let now = time::now();
            let Some((shared, watch)) = self.due_resource(now) else { continue };

            let time_ms = watch.time_ms.saturating_add(now.since(watch.seen_at).as_millis() as i64);
            let is_mixed = self.check_resource(&shared, time_ms).await;

            let mut resources = self.resources.borrow_mut();
            let watch = resources.get_mut(&shared).expect("only this task removes resources");
            watch.due_at = now.plus(CHECKED_EVERY);
            if !is_mixed && now.since(watch.seen_at) >= WATCHED_FOR {
                resources.remove(&shared);
            }
        }
    }

    fn due_resource(&self, now: Monotonic) -> Option<(Labels, Watch)> {
        let resources = self.resources.borrow();
        let (shared, watch) = resources.iter().min_by_key(|(_, watch)| watch.due_at)?;
        (watch.due_at <= now).then(|| (shared.clone(), *watch))
    }

    /// Removes from `found` the `target_info` series whose resources do not write to the same
    /// series as `shared`, because a tenant label or a promoted attribute tells them apart.
    fn remove_distinct(&self, shared: &Labels, found: &mut Vec<Series>) {
        let catalog = self.coordinator.catalog();
        let resources = self.resources.borrow();
        let of_job = resources.keys().filter(|other| other.get("job") == shared.get("job"));
        let mut names = btree::set(of_job.flat_map(Labels::iter).map(|(name, _)| name));
        names.extend(catalog.tenants.as_ref().map(|tenancy| &*tenancy.label));

        found.retain(|one| names.iter().all(|name| one.labels.get(name) == shared.get(name)));
    }

    /// Checks whether several resources write the series with the labels `shared` around `time_ms`.
    /// If so, it reports a problem and returns true.
    async fn check_resource(&self, shared: &Labels, time_ms: i64) -> bool {
        let reach_ms = WATCHED_FOR.as_millis() as i64;
        let range_ms = (time_ms.saturating_sub(reach_ms), time_ms.saturating_add(reach_ms));
        let identity = ["job", "instance"].map(|name| (name, shared.get(name).unwrap_or_default()));
        let labels = shared.iter().chain(identity).chain([(METRIC_NAME, TARGET_INFO)]);
        let mut found = self.read(labels, range_ms).await.unwrap_or_default();
        self.remove_distinct(shared, &mut found);
        let Some([one, other]) = overlapping(&found).or_else(|| short_lived(&found)) else {
            return false;
        };

        let names = one.iter().chain(other.iter()).map(|(name, _)| name);
        let differing = btree::set(names.filter(|name| one.get(name) != other.get(name)));
        let remedy = match shared.get("instance") {
            None => "otlp.instanceAttributes, as in [host.name, process.pid]",
            Some(_) => "otlp.promote_resource_attributes",
        };
        let service = selector(shared.iter());
        let text = format!(
            "several OTLP resources write the series of {service}, so the rates of the counters that \
             they share are wrong. Their target_info differs in {}. Give each its own \
             service.instance.id, or name those attributes in {remedy}",
            Vec::from_iter(differing).join(", "),
        );
        self.problems.note(Topic::Otlp, &format!("mixed {service}"), text);
        true
    }
}

/// The labels that a `target_info` series has in common with another series; `None` if the other
/// series belongs to a different OTLP resource.
fn shared_labels(info: &[u8], other: &[u8]) -> Option<Labels> {
    let info = Labels::from_canonical(info);
    let other = Labels::from_canonical(other);
    let is_shared = |name: &str| info.get(name) == other.get(name);
    let shared = info.filtered(is_shared);
    (is_shared("job") && is_shared("instance") && shared.as_bytes().len() <= LABEL_BYTES_MAX)
        .then_some(shared)
}

/// The labels of two series that exist side by side for [`OVERLAP_MIN_MS`].
fn overlapping(all: &[Series]) -> Option<[&Labels; 2]> {
    let spans = all
        .iter()
        .filter_map(|one| Some((one.points.first()?.0..one.points.last()?.0, &one.labels)));
    let mut long: Vec<_> =
        spans.filter(|(span, _)| span.end - span.start >= OVERLAP_MIN_MS).collect();
    long.sort_by_key(|(span, _)| span.start);

    let [first, second] = long
        .array_windows()
        .find(|[first, second]| first.0.end - second.0.start >= OVERLAP_MIN_MS)?;
    Some([first.1, second.1])
}

/// The labels of the first and the last series, as examples, if there are at least
/// [`SHORT_LIVED_MIN`] series.
fn short_lived(all: &[Series]) -> Option<[&Labels; 2]> {
    let [first, .., last] = all else { return None };
    (all.len() >= SHORT_LIVED_MIN).then_some([&first.labels, &last.labels])
}
