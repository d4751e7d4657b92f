//! One core's part of a job: turns the windows of its series into values and rollup shares,
//! whether their summaries come from memory or from stored samples.

use super::aggregated::{Destination, WatchedOutput};
use super::job::{INCREASES_REMEMBER_NS, NEAR_NS, merge_window, remembered_ns};
use super::targets::{NumberedRollup, Targets};
use super::{ChangedSeries, Downsampler, Lookback, RollupShare, WindowJob, WindowValues};
use crate::retention::Cutoffs;
use m3_aggregator::{
    Aggregation, Cover, Reach, Rollup, Source, Summary, TransformState, transform,
};
use m3_metric::labels::{is_delta, iter_canonical};
use m3_metric::{Labels, Matcher, NamespaceId};
use std::collections::{BTreeMap, HashSet};
use std::rc::Rc;

/// One core's state while it runs a [`WindowJob`].
pub struct WindowBuilder<'a> {
    pub(super) job: &'a WindowJob,
    pub(super) level: u8,
    /// How far back the current pass over stored samples reads.
    pub look: Lookback,
    /// In a recomputation, the cutoffs before which retention rules may have freed samples.
    pub cutoffs: Option<Cutoffs>,
    /// The time before which an earlier, shorter retention may have freed samples.
    pub freed_until_ns: Option<i64>,
    /// Whether raw samples may have been freed since their windows were computed. This node's
    /// cutoffs cannot tell: another replica or an earlier rule may have had later cutoffs.
    may_lack_samples: bool,
    /// The values of [`Downsampler::version`], `changes` and `evictions` when the job began.
    pub(super) version: u32,
    pub(super) changes: u64,
    pub(super) evictions: u64,
    /// The job's changed series that have not been added yet, by labels.
    changed: BTreeMap<&'a [u8], &'a ChangedSeries>,
    changed_rollups: HashSet<Rollup>,
    /// `Some` if the job uses summaries in memory. It then has the slots of the series without
    /// usable summaries, which must be read from storage.
    pub(super) doubtful: Option<HashSet<u32>>,
    /// The slot of the next series whose summaries are taken from memory.
    pub(super) next_slot: u32,
    /// The windows of the current series.
    pub(super) windows: Vec<(i64, Summary)>,
    states: Vec<TransformState>,
    /// The windows of each rollup, by its number.
    shares: Vec<Vec<(i64, Summary)>>,
    /// Collects a selector of the series that the next pass must read from storage.
    pub(super) next_pass: Cover,
    /// The counters that have no earlier sample even within [`Lookback::Far`], by labels, with
    /// their windows. Their previous value is looked up further back.
    without_previous: BTreeMap<Vec<u8>, Vec<(i64, Summary)>>,
    /// Whether the earlier samples of those counters are being read.
    reads_history: bool,
    /// The end of the first window that any output needs. Earlier windows are read only to give
    /// rates a previous value.
    shares_first_ns: i64,
    /// In the first job after an aggregator tier was removed: the inputs namespace, which gets the
    /// last samples of dropped series from the tier.
    taken_over_to: Option<NamespaceId>,
    /// [`super::Downsampling::inputs_lost_ns`].
    inputs_lost_ns: Option<i64>,
    _pin: Rc<()>,
}

/// The series that a builder is processing.
#[derive(Clone, Copy)]
pub(super) struct Current<'s> {
    /// The canonical labels. For a series from the summaries in memory they are empty, unless an
    /// output is stored under the same labels.
    pub(super) labels: &'s [u8],
    pub(super) outputs: &'s [WatchedOutput],
    pub(super) is_dropped: bool,
    /// Whether the builder has the previous window that the rates of this series need, however far
    /// back it lies. No pass with a longer lookback is needed then.
    pub(super) is_complete: bool,
}

impl Downsampler {
    /// Starts this core's part of a downsampling job. `None` if the resolution is unknown.
    pub fn begin_job<'a>(&mut self, job: &'a WindowJob) -> Option<WindowBuilder<'a>> {
        let has_rates = self.config.rules.has_rates_of_rollups();
        Some(WindowBuilder {
            job,
            level: self.level_of(job.resolution)? as u8,
            look: Lookback::Near,
            cutoffs: None,
            freed_until_ns: None,
            may_lack_samples: job.is_recompute
                && self.config.retentions.as_ref().is_some_and(|all| all.downsamples()),
            version: self.version,
            changes: self.changes,
            evictions: self.evictions,
            changed: job.changed.iter().map(|one| (one.labels.as_bytes(), one)).collect(),
            changed_rollups: job.changed_rollups(&self.config),
            doubtful: None,
            next_slot: 0,
            windows: Vec::new(),
            states: Vec::new(),
            shares: Vec::new(),
            next_pass: Cover::default(),
            without_previous: BTreeMap::new(),
            reads_history: false,
            shares_first_ns: job.shares_first_ns(job.rollups_first_ns, has_rates),
            taken_over_to: self.config.inputs.filter(|_| job.takes_over_inputs(&self.config)),
            inputs_lost_ns: self.config.inputs_lost_ns,
            _pin: self.targets.pin(),
        })
    }

    /// Whether the current pass of a downsampling job needs the stored samples of the series with
    /// `labels`.
    #[must_use]
    pub fn is_needed(&self, builder: &WindowBuilder<'_>, labels: &[u8]) -> bool {
        if builder.reads_history {
            return builder.without_previous.contains_key(labels);
        }

        let slot = || self.by_labels.get(&self.identity(labels));
        if let Some(doubtful) = &builder.doubtful {
            return slot().is_some_and(|slot| doubtful.contains(slot));
        }
        if builder.job.is_every || builder.changed.contains_key(labels) {
            return true;
        }

        let feeds_changed = |output: &WatchedOutput| match output.to {
            Destination::Rollup(number) => {
                self.targets.get(number).is_some_and(|target| builder.covers(target))
            }
            _ => false,
        };

        let known = slot().and_then(|slot| self.aggregated(*slot));
        match known.filter(|known| known.version == self.version) {
            Some(known) => known.outputs.iter().any(feeds_changed),
            None => !builder.changed_rollups.is_empty(),
        }
    }

    /// Downsamples the stored `samples` (times in ns, in order) of one series, as part of the job
    /// of `builder`.
    pub fn add_stored(
        &mut self,
        builder: &mut WindowBuilder<'_>,
        labels: &[u8],
        samples: &[(i64, f64)],
        out: &mut WindowValues,
    ) {
        let job = builder.job;
        let start_of = |sample: &(i64, f64)| job.before(sample.0, 0);
        let window = |samples: &[(i64, f64)]| {
            (start_of(&samples[0]) + job.resolution.0, Summary::of(samples.iter().copied()))
        };
        builder.windows.clear();
        builder.windows.extend(samples.chunk_by(|a, b| start_of(a) == start_of(b)).map(window));
        if builder.reads_history {
            let previous = builder.windows.iter().rfind(|(_, summary)| summary.count() > 0);
            if let Some((later, previous)) = builder.without_previous.get_mut(labels).zip(previous)
            {
                later.insert(0, *previous);
            }
            return;
        }

        self.stats.read_series += 1;
        self.with_series(labels, |series, targets| {
            if builder.look == Lookback::Far {
                builder.take_over(series, samples, out);
                if builder.lacks_previous(series) {
                    builder.without_previous.insert(labels.to_vec(), builder.windows.clone());
                    return;
                }
            }
            builder.add(series, targets, out);
        });
    }

    /// Ends the pass over older samples that [`WindowBuilder::begin_history`] began. Computes the
    /// downsampled values of the counters whose previous values that pass has looked up.
    pub fn end_history(&mut self, builder: &mut WindowBuilder<'_>, out: &mut WindowValues) {
        for (labels, windows) in std::mem::take(&mut builder.without_previous) {
            builder.windows = windows;
            self.with_series(&labels, |series, targets| builder.add(series, targets, out));
        }
    }

    /// Calls `work` with the series of these `labels` and the aggregations that the rules define
    /// for it. A series that the downsampler does not track is matched against the rules for this
    /// call only.
    fn with_series(&mut self, labels: &[u8], work: impl FnOnce(Current<'_>, &Targets)) {
        let known = self.by_labels.get(&self.identity(labels));
        let known = known.and_then(|slot| self.aggregated(*slot));
        if let Some(known) = known.filter(|known| known.version == self.version) {
            let outputs = &known.outputs[..];
            let is_dropped = known.is_dropped;
            let series = Current { labels, outputs, is_dropped, is_complete: false };
            return work(series, &self.targets);
        }

        let plan = self.config.plan(&Labels::from_canonical(labels));
        let outputs = self.outputs(labels, &plan);
        let is_dropped = !plan.keep_raw;
        let series = Current { labels, outputs: &outputs, is_dropped, is_complete: false };
        work(series, &self.targets);
        self.release(&outputs);
    }

    /// Ends a job's first pass over stored samples ([`Lookback::Near`]). The pass does not find
    /// series whose samples were all deleted, so this removes their downsampled values. `serves`
    /// tells whether this core is responsible for a series.
    pub fn add_emptied(
        &mut self,
        builder: &mut WindowBuilder<'_>,
        serves: impl Fn(&[u8]) -> bool,
        out: &mut WindowValues,
    ) {
        let unseen: Vec<&ChangedSeries> = builder.changed.values().copied().collect();
        for gone in unseen.iter().filter(|one| one.has_losses && serves(one.labels.as_bytes())) {
            self.add_stored(builder, gone.labels.as_bytes(), &[], out);
        }
    }

    /// Takes this core's partial aggregates of each rollup that the job has computed; `None` if the
    /// rules have changed since the job began.
    #[must_use]
    pub fn shares(&self, builder: &mut WindowBuilder<'_>) -> Option<Vec<RollupShare>> {
        let share = |(number, windows): (u32, Vec<_>)| {
            let key = &self.targets.get(number).filter(|_| !windows.is_empty())?.key;
            Some(RollupShare { policy: key.policy, rollup: key.rollup.clone(), windows })
        };
        let shares = (0..).zip(std::mem::take(&mut builder.shares));
        (builder.version == self.version).then(|| shares.filter_map(share).collect())
    }
}

impl WindowBuilder<'_> {
    /// A selector of the series whose stored samples the job must read in its next pass; `None` if
    /// there are none.
    pub fn next_pass(&mut self) -> Option<Vec<Matcher>> {
        std::mem::take(&mut self.next_pass).selector()
    }

    /// Begins a job's last pass, which looks further back than [`Lookback::Far`] for the previous
    /// values of counters. Returns a selector of the counters without a previous value, which are
    /// either new or were idle, or `None` if there are none. The caller adds their samples in
    /// [`WindowJob::history_ns`].
    pub fn begin_history(&mut self) -> Option<Vec<Matcher>> {
        let mut cover = Cover::default();
        self.without_previous.keys().for_each(|labels| cover.add(iter_canonical(labels)));
        self.reads_history = true;
        cover.selector()
    }

    /// Whether the current series is a counter whose increase a rule computes, and has no known
    /// sample before the job's windows. Its first value would then count in full: a counter at 1000
    /// would increase by 1000.
    fn lacks_previous(&self, series: Current<'_>) -> bool {
        let first = self.windows.iter().find(|(_, summary)| summary.count() > 0);
        first.is_some_and(|(end_ns, _)| *end_ns >= self.shares_first_ns)
            && series.outputs.iter().any(|one| one.level == self.level && one.has_increase())
    }

    /// In the first job after the dedicated aggregators were removed, copies the last samples of a
    /// series that a rule drops from raw storage. They go to the hidden namespace for downsampling
    /// inputs. Only the aggregators have these samples, and the next rates need them.
    fn take_over(&self, series: Current<'_>, samples: &[(i64, f64)], out: &mut WindowValues) {
        let Some(inputs) = self.taken_over_to.filter(|_| series.is_dropped) else { return };
        let has_rates = series.outputs.iter().any(|output| output.reach > Reach::Window);
        if !has_rates || is_delta(series.labels) {
            return;
        }

        let start_ns = self.job.first_ns - self.job.resolution.0;
        let last_ns = samples.iter().map(|(ts_ns, _)| *ts_ns).rfind(|ts_ns| *ts_ns < start_ns);
        let from_ns = self.job.shares_first_ns(last_ns.unwrap_or(start_ns), true);
        for (ts_ns, value) in samples.iter().filter(|(ts_ns, _)| *ts_ns >= from_ns) {
            out.store(inputs, series.labels, *ts_ns, *value);
        }
    }

    fn covers(&self, target: &NumberedRollup) -> bool {
        self.job.is_every || self.changed_rollups.contains(target.key.rollup.last())
    }

    /// Computes the downsampled values of a series, and its contributions to rollups, from its
    /// per-window aggregates in [`Self::windows`].
    pub(super) fn add(&mut self, series: Current<'_>, targets: &Targets, out: &mut WindowValues) {
        let changed = self.changed.remove(series.labels);
        let level = self.level;
        let kept_ns = if series.is_dropped { self.job.inputs_first_ns } else { i64::MIN };
        let cutoffs = self.cutoffs.as_ref().filter(|_| changed.is_some());
        let cutoff_ns = cutoffs.map(|cutoffs| cutoffs.of(series.labels)).max(self.freed_until_ns);
        let from = (kept_ns, cutoff_ns.unwrap_or(i64::MIN));

        for output in series.outputs.iter().filter(|output| output.level == level) {
            match &output.to {
                Destination::Itself => self.store(output, series.labels, changed, from, out),
                Destination::Series(to) => self.store(output, to.as_bytes(), changed, from, out),
                Destination::Rollup(number) => {
                    if let Some(target) = targets.get(*number).filter(|one| self.covers(one)) {
                        let has_losses = changed.is_some_and(|changed| changed.has_losses);
                        self.share(output, (*number as usize, target), series, has_losses);
                    }
                }
            }
        }
    }

    /// Computes one aggregation of the current series for the windows that end at `kept_ns` or
    /// later. An empty window that begins before `cutoff_ns` keeps its stored value, since
    /// retention may have freed its samples.
    fn store(
        &self,
        output: &WatchedOutput,
        labels: &[u8],
        changed: Option<&ChangedSeries>,
        (kept_ns, cutoff_ns): (i64, i64),
        out: &mut WindowValues,
    ) {
        let job = self.job;
        let namespace = output.namespace;
        let (Lookback::Near, Source::Value(aggregation)) = (self.look, output.source) else {
            return;
        };

        let (first_ns, last_ns) = match changed {
            _ if job.is_every => (job.first_ns, job.last_ns),
            Some(own) => (own.first_ns.max(job.first_ns), own.last_ns.min(job.last_ns)),
            None => return,
        };

        let has_losses = changed.is_some_and(|changed| changed.has_losses);
        for end_ns in job.ends(first_ns.max(kept_ns), last_ns) {
            let at = self.windows.binary_search_by_key(&end_ns, |window| window.0).ok();
            let value_of = |aggregation| self.windows[at?].1.value(aggregation);
            let is_expired = end_ns - job.resolution.0 < cutoff_ns;
            // A recomputed sum of deltas may lack expired samples. So it may lower the stored sum
            // only if samples were deleted or are negative. `has_losses` is no proof of a deletion
            // in an expired window: after a restart it is set for all changed series.
            let may_fall = || has_losses && !is_expired || value_of(Aggregation::Min) < Some(0.0);
            match value_of(aggregation) {
                Some(sum) if self.may_lack_samples && is_delta(labels) && !may_fall() => {
                    out.raise(namespace, labels, end_ns, sum)
                }
                Some(value) => out.store(namespace, labels, end_ns, value),
                None if is_expired => {}
                // A stale marker may have replaced the window's only sample.
                None if has_losses || at.is_some() => out.lose(namespace, labels, end_ns),
                None => {}
            }
        }
    }

    /// Adds the current series' contribution to a rollup.
    fn share(
        &mut self,
        output: &WatchedOutput,
        (number, target): (usize, &NumberedRollup),
        series: Current<'_>,
        has_losses: bool,
    ) {
        let job = self.job;
        // All series of a rollup must cover the same windows, whatever their own transformations.
        // If the rollup computes rates, that includes earlier windows. A job that uses the
        // aggregates in memory gets the earlier windows from the previous job's results instead.
        let needs_earlier = target.has_rates && self.doubtful.is_none();
        let first_ns = job.shares_first_ns(job.rollups_first_ns, needs_earlier);
        if self.shares.len() <= number {
            self.shares.resize_with(number + 1, Vec::new);
        }
        if has_losses {
            // The node that combines the cores' partial aggregates must also learn of empty
            // windows.
            for end_ns in job.ends(job.rollups_first_ns, job.reach_ns) {
                merge_window(&mut self.shares[number], end_ns, &Summary::default());
            }
        }

        if !series.is_complete && self.lookback_for(output, first_ns) != self.look {
            let has_window = self.windows.last().is_some_and(|(end_ns, _)| *end_ns >= first_ns);
            if has_window && self.look == Lookback::Near {
                self.next_pass.add(iter_canonical(series.labels));
            }
            return;
        }

        let rates_ns = remembered_ns(job.resolution.0);
        let remembered_ns =
            if output.has_increase() { INCREASES_REMEMBER_NS.max(rates_ns) } else { rates_ns };
        let lost_ns = self.inputs_lost_ns.filter(|_| series.is_dropped);
        let mut seen_ns = i64::MIN;

        for &(end_ns, mut part) in &self.windows {
            if output.source != Source::Samples {
                let value = output.source.value(&part, job.resolution).and_then(|value| {
                    // Forget the previous value after a long gap. Otherwise the result would depend
                    // on how many windows are computed together.
                    if end_ns.saturating_sub(seen_ns) > remembered_ns {
                        self.states.clear();
                        self.states.resize(output.transforms.len(), TransformState::default());
                    }

                    // The previous value may be among the samples that were lost when the dedicated
                    // aggregators were removed. So this value only serves as the base for the next
                    // one.
                    if lost_ns.is_some_and(|lost_ns| {
                        (seen_ns..end_ns).contains(&lost_ns)
                            && (seen_ns > i64::MIN || end_ns - lost_ns <= rates_ns)
                    }) {
                        self.states.fill(TransformState::after(end_ns, f64::INFINITY));
                    }

                    seen_ns = end_ns;
                    transform::run(&output.transforms, &mut self.states, end_ns, value)
                });
                part = Summary::of(value.map(|value| (end_ns, value)));
            }
            if end_ns >= first_ns {
                merge_window(&mut self.shares[number], end_ns, &part);
            }
        }
    }

    /// How far back samples must be read to compute `output` for the windows from `first_ns` on. A
    /// rate needs the long lookback if the current series has no sample within the short one. A
    /// rate of rates always needs the long one.
    fn lookback_for(&self, output: &WatchedOutput, first_ns: i64) -> Lookback {
        let near = self.job.before(first_ns, NEAR_NS)..first_ns;
        let is_near = |(end_ns, sum): &(i64, Summary)| near.contains(end_ns) && sum.count() > 0;
        match output.rates() {
            0 => Lookback::Near,
            1 if self.windows.iter().any(is_near) => Lookback::Near,
            _ => Lookback::Far,
        }
    }
}
