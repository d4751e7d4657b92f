//! Closed windows, made again from what storage has now.
//!
//! Core 0 has all cores take out what changed in a stretch of windows ([`Downsampler::take_late`]).
//! Together that is an [`Again`]: the rollups that are concerned, and until when. Then each core
//! reads its series that changed, and all that go into one of these rollups, whether they changed
//! or not. Values come about as they did at first; only transformations begin some time earlier,
//! to know what they would remember.

use super::aggregated::{Destination, Stage, WatchedOutput};
use super::late::{Extent, Place};
use super::targets::final_of;
use super::{Downsampler, RollupKey, RollupPart, Values};
use m3_aggregator::{Reach, Source, Summary};
use m3_metric::labels::iter_canonical;
use m3_metric::{Labels, MatchOp, Matcher, Span};
use m3_shard::CoreStore;
use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

/// Selectors that are searched for one by one. Where more would be needed, all series are gone
/// through.
const SELECTORS_MAX: usize = 4096;
/// How long transformations remember the last window with a value, unless two windows are longer.
const REMEMBERED_NS: i64 = 3600 * 1_000_000_000;
/// So much of that is summed up for the transformations of rollups.
pub(super) const ROLLUPS_REMEMBER_NS: i64 = 5 * 60 * 1_000_000_000;

/// Windows that are made again at once, the same on all cores.
#[derive(Clone, Debug)]
pub struct Again {
    /// Their length.
    pub resolution: Span,
    /// The end of the first and of the last one.
    pub first_ns: i64,
    /// The end of the last one.
    pub last_ns: i64,
    /// The end of the last one of those outputs that depend on earlier windows.
    pub reach_ns: i64,
    /// Whether there are such outputs.
    pub remembers: bool,
    /// The end of the last window that is closed.
    pub closed_ns: i64,
    /// The end of the first window for which samples of dropped series are still there.
    pub inputs_first_ns: i64,
    /// The end of the first window for which all samples of rollups are.
    pub rollups_first_ns: i64,
    /// Whether any series may have changed.
    pub is_every: bool,
    /// Whether windows may have lost their values.
    pub has_losses: bool,
    /// The rollups that are concerned; all are if any series may have changed.
    pub rollups: Vec<Arc<RollupKey>>,
}

/// What one core has taken out of a stretch.
#[derive(Debug, Default)]
pub struct Taken {
    /// All windows that are concerned.
    pub whole: Option<Extent>,
    /// Whether any series may have changed.
    pub is_every: bool,
    /// The rollups to which changed series contribute.
    pub rollups: Vec<Arc<RollupKey>>,
    /// How many rollups there are on this core.
    pub rollup_count: usize,
}

/// What waits to be made again on one core.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct Waiting {
    /// The stretch whose turn it is: where it begins, and its resolution.
    pub due: Option<(i64, Span)>,
    /// How many windows wait.
    pub windows: u64,
    /// Since when the first of them waits.
    pub since_ns: Option<i64>,
    /// Whether samples are being deleted, so that nothing may be made again.
    pub is_held: bool,
}

/// One core's part of an [`Again`].
pub struct Piece {
    again: Arc<Again>,
    level: u8,
    /// The numbers of the rollups that are concerned.
    rollups: BTreeSet<u32>,
    /// What they finally go into. Others that go there as well are needed, too.
    finals: BTreeSet<u64>,
    /// The series that lost samples and were not found yet.
    losses: BTreeSet<u32>,
    /// What this core has of rollups, by their numbers and by windows' ends.
    parts: BTreeMap<(u32, i64), Summary>,
    /// Those of the present series.
    windows: Vec<(i64, Summary)>,
    /// Which of them have changed, if it is among the changed series.
    own: Option<Extent>,
}

/// How long transformations remember the last window with a value.
pub(super) fn remembered_ns(resolution_ns: i64) -> i64 {
    REMEMBERED_NS.max(resolution_ns.saturating_mul(2))
}

impl Again {
    /// From when to when samples are needed, both ends included.
    #[must_use]
    pub fn range_ns(&self) -> (i64, i64) {
        let resolution_ns = self.resolution.0;
        let earlier_ns = if self.remembers { remembered_ns(resolution_ns) } else { 0 };
        let from_ns = self.first_ns.saturating_sub(resolution_ns).saturating_sub(earlier_ns);
        (from_ns, self.until_ns() - 1)
    }

    /// The end of the last window of any output.
    #[must_use]
    pub fn until_ns(&self) -> i64 {
        self.last_ns.max(self.reach_ns)
    }
}

impl Downsampler {
    /// The resolution of each level.
    pub(super) fn resolution_ns(&self) -> impl Fn(u8) -> i64 + use<> {
        let all: Vec<i64> = self.levels.iter().map(|own| own.windows.resolution().0).collect();
        move |level| all.get(usize::from(level)).copied().unwrap_or(1)
    }

    /// What waits to be made again.
    #[must_use]
    pub fn waiting(&self, now_ns: i64) -> Waiting {
        if self.late.is_empty() {
            return Waiting { is_held: self.late.is_held(now_ns), ..Waiting::default() };
        }
        let resolution_ns = self.resolution_ns();
        let due = self.late.due(&resolution_ns, now_ns);
        let due = due.map(|place| (place.start_ns, Span(resolution_ns(place.level))));
        let (windows, since_ns) = self.late.waiting(&resolution_ns);
        Waiting { due, windows, since_ns, is_held: self.late.is_held(now_ns) }
    }

    /// How far the samples of a window matter for the outputs of a series.
    pub(super) fn extent(
        &self,
        (level, slot): (u8, u32),
        (first_ns, last_ns): (i64, i64),
        has_losses: bool,
    ) -> Extent {
        let outputs = self.aggregated(slot).map_or(&[][..], |aggregated| &aggregated.outputs);
        let is_meant = |o: &&WatchedOutput| o.level == level && o.reach != Reach::Unknown;
        let reach = outputs.iter().filter(is_meant).map(|output| output.reach).max();
        let reach_ns = self.reach_ns(level, last_ns, reach.unwrap_or_default());
        Extent { first_ns, last_ns, reach_ns, has_losses }
    }

    fn reach_ns(&self, level: u8, last_ns: i64, reach: Reach) -> i64 {
        let resolution_ns = self.levels[usize::from(level)].windows.resolution().0;
        match reach {
            Reach::Window | Reach::Unknown => last_ns,
            Reach::Next => last_ns.saturating_add(remembered_ns(resolution_ns)),
            Reach::Later => i64::MAX,
        }
    }

    /// Notes that any series may have changed from `from_ns` to `to_ns` (not included).
    pub fn note_all(&mut self, from_ns: i64, to_ns: i64) {
        let reach = self.what.rules.reach();
        for level in 0..self.levels.len() {
            let (own, number) = (&self.levels[level], level as u8);
            let resolution_ns = own.windows.resolution().0;
            let (first_ns, last_ns) =
                (own.windows.end_of(from_ns), own.windows.end_of(to_ns.saturating_sub(1)));
            // The others are open, and take the samples up from storage.
            let last_ns = last_ns.min(own.closed_ns);
            if first_ns <= last_ns {
                let reach_ns = self.reach_ns(number, last_ns, reach);
                let extent = Extent { first_ns, last_ns, reach_ns, has_losses: false };
                self.late.note_all(number, resolution_ns, extent);
            }
        }
    }

    /// Takes out what changed in the stretch that begins at `start_ns`. `None` while samples are
    /// being deleted.
    pub fn take_late(
        &mut self,
        (start_ns, resolution): (i64, Span),
        closed_ns: i64,
        now_ns: i64,
    ) -> Option<Taken> {
        if self.late.is_held(now_ns) {
            return None;
        }
        let rollup_count = self.targets.len();
        let nothing = Taken { rollup_count, ..Taken::default() };
        let Some(level) = self.level_of(resolution) else { return Some(nothing) };
        let place = Place { start_ns, level: level as u8 };
        self.late.take(place, resolution.0, closed_ns);
        let Some(taken) = self.late.taken() else { return Some(nothing) };
        let (whole, is_every) = (Some(taken.whole), taken.every.is_some());
        let mut numbers = BTreeSet::new();
        if taken.every.is_some_and(|every| every.has_losses) {
            numbers.extend(0..rollup_count as u32);
        }
        for slot in taken.series.keys() {
            let Some(aggregated) = self.aggregated(*slot) else { continue };
            let outputs = aggregated.outputs.iter().filter(|output| output.level == place.level);
            numbers.extend(outputs.filter_map(|output| match output.to {
                Destination::Rollup(number) if output.reach != Reach::Unknown => Some(number),
                _ => None,
            }));
        }
        let of_level = |key: &&Arc<RollupKey>| key.policy.resolution_ns == resolution.0;
        let rollups = numbers.iter().filter_map(|number| self.targets.key(*number));
        let rollups = rollups.filter(of_level).chain(&taken.rollups).map(Arc::clone).collect();
        Some(Taken { whole, is_every, rollups, rollup_count })
    }

    /// The stretch that was taken out is made again up to the window that ends at `until_ns`, or it
    /// could not be, and waits on.
    pub fn end_late(&mut self, resolution: Span, made: Option<(i64, i64)>) {
        match made {
            Some((until_ns, closed_ns)) => self.late.end(resolution.0, until_ns, closed_ns),
            None => self.late.give_back(),
        }
    }

    /// Begins this core's part. `None` if it does not know the resolution.
    pub fn begin_again(&mut self, again: &Arc<Again>) -> Option<Piece> {
        let level = self.level_of(again.resolution)? as u8;
        let rollups: BTreeSet<u32> =
            again.rollups.iter().map(|key| self.targets.claim((**key).clone())).collect();
        let mut parts = BTreeMap::new();
        if again.has_losses {
            // The core that puts them together has to know of windows without samples as well.
            for number in &rollups {
                let mut end_ns = again.first_ns.max(again.rollups_first_ns);
                while end_ns <= again.until_ns() {
                    parts.insert((*number, end_ns), Summary::default());
                    end_ns = end_ns.saturating_add(again.resolution.0);
                }
            }
        }
        let series = self.late.taken().into_iter().flat_map(|taken| &taken.series);
        let losses = series.filter(|(_, extent)| extent.has_losses).map(|(slot, _)| *slot);
        let (again, losses) = (Arc::clone(again), losses.collect());
        let (windows, own) = Default::default();
        let finals = again.rollups.iter().map(|key| final_of(key)).collect();
        Some(Piece { again, level, rollups, finals, losses, parts, windows, own })
    }

    /// Selectors of all series that are needed, and perhaps of others.
    #[must_use]
    pub fn needed_series(&self, piece: &Piece, store: &CoreStore) -> Vec<Vec<Matcher>> {
        let everything = || vec![Vec::new()];
        let series = self.late.taken().map(|taken| &taken.series);
        let count = series.map_or(0, BTreeMap::len) + piece.rollups.len();
        if piece.again.is_every || count > SELECTORS_MAX {
            return everything();
        }
        let exactly = |(name, value): (&str, &str)| Matcher::new(MatchOp::Equal, name, value);
        let mut selectors = Vec::with_capacity(count);
        for slot in series.into_iter().flat_map(BTreeMap::keys) {
            let labels = self.series_labels(*slot, store);
            selectors.extend(labels.map(|l| iter_canonical(&l).map(exactly).collect::<Vec<_>>()));
        }
        for key in &piece.again.rollups {
            let common = self.what.rules.common_labels(&key.rollup.last().labels);
            selectors.push(common.into_iter().map(exactly).collect());
        }
        if selectors.iter().any(Vec::is_empty) { everything() } else { selectors }
    }

    /// Whether the samples of a series are needed.
    #[must_use]
    pub fn is_needed(&self, piece: &Piece, labels: &[u8]) -> bool {
        if piece.again.is_every {
            return true;
        }
        let slot = self.by_labels.get(&self.identity(labels));
        let Some((slot, aggregated)) = slot.and_then(|slot| Some((slot, self.aggregated(*slot)?)))
        else {
            // It may have gone into a rollup before it was forgotten.
            return !piece.rollups.is_empty();
        };
        let is_rolled_up = |output: &WatchedOutput| match output.to {
            Destination::Rollup(number) => piece.needs(self.targets.final_of(number)),
            _ => false,
        };
        self.late.taken().is_some_and(|taken| taken.series.contains_key(slot))
            || aggregated.outputs.iter().any(is_rolled_up)
    }

    /// Makes values and parts of the `samples` that storage has of a series (times in ns, in
    /// order).
    pub fn series_again(
        &mut self,
        piece: &mut Piece,
        labels: &[u8],
        samples: &[(i64, f64)],
        out: &mut Values,
    ) {
        let slot = self.by_labels.get(&self.identity(labels)).copied();
        let (mut outputs, is_dropped) = match slot.and_then(|slot| self.aggregated_mut(slot)) {
            Some(aggregated) => (std::mem::take(&mut aggregated.outputs), aggregated.is_dropped),
            None => {
                let plan = self.what.plan(&Labels::from_canonical(labels));
                (self.outputs(labels, &plan).into(), !plan.keep_raw)
            }
        };
        piece.own = None;
        if let Some(slot) = slot {
            let taken = self.late.taken();
            piece.own = taken.and_then(|taken| taken.series.get(&slot).copied());
            piece.losses.remove(&slot);
        }
        let first_ns = if is_dropped { piece.again.inputs_first_ns } else { i64::MIN };
        piece.sum_up(samples);
        let level = piece.level;
        for output in outputs.iter_mut().filter(|output| output.level == level) {
            let mut has_rates = false;
            if let Destination::Rollup(number) = output.to {
                if !piece.needs(self.targets.final_of(number)) {
                    continue;
                }
                has_rates = self.targets.key(number).is_some_and(|key| key.rollup.has_rates());
            }
            let before = out.len();
            piece.make(output, (labels, first_ns), has_rates, out);
            self.stats.values += (out.len() - before) as u64;
        }
        match slot.and_then(|slot| self.aggregated_mut(slot)) {
            Some(aggregated) => aggregated.outputs = outputs,
            None => self.release(&outputs),
        }
    }

    /// Ends this core's part: also series that have no sample left lose their values. Returns the
    /// parts of rollups.
    pub fn finish_again(
        &mut self,
        mut piece: Piece,
        store: &CoreStore,
        out: &mut Values,
    ) -> Vec<RollupPart> {
        for slot in std::mem::take(&mut piece.losses) {
            if let Some(labels) = self.series_labels(slot, store) {
                self.series_again(&mut piece, &labels, &[], out);
            }
        }
        let part = |((number, end_ns), summary): (&(u32, i64), &Summary)| {
            let key = Arc::clone(self.targets.key(*number)?);
            Some(RollupPart { key, end_ns: *end_ns, summary: *summary })
        };
        let parts = piece.parts.iter().filter_map(part).collect();
        self.drop_again(&piece);
        parts
    }

    /// Gives up this core's part.
    pub fn drop_again(&mut self, piece: &Piece) {
        piece.rollups.iter().for_each(|number| self.targets.release(*number));
    }
}

impl Piece {
    /// What is made again.
    #[must_use]
    pub const fn again(&self) -> &Arc<Again> {
        &self.again
    }

    /// Whether values of a rollup are needed that finally goes into this one.
    fn needs(&self, final_rollup: Option<u64>) -> bool {
        self.again.is_every || final_rollup.is_some_and(|rollup| self.finals.contains(&rollup))
    }

    fn sum_up(&mut self, samples: &[(i64, f64)]) {
        let resolution_ns = self.again.resolution.0;
        self.windows.clear();
        for (ts_ns, value) in samples {
            let end_ns = ts_ns.saturating_add(resolution_ns - ts_ns.rem_euclid(resolution_ns));
            if self.windows.last().is_none_or(|(last_ns, _)| *last_ns != end_ns) {
                self.windows.push((end_ns, Summary::default()));
            }
            if let Some((_, summary)) = self.windows.last_mut() {
                summary.add(*ts_ns, *value);
            }
        }
    }

    /// The ends of the first and the last window of an output that are made again, and whether they
    /// may have lost their values.
    fn range_of(&self, output: &WatchedOutput) -> Option<(i64, i64, bool)> {
        let again = &self.again;
        let (first_ns, last_ns, reach_ns) = (again.first_ns, again.last_ns, again.reach_ns);
        let all = Extent { first_ns, last_ns, reach_ns, has_losses: false };
        let extent = match output.to {
            Destination::Rollup(_) => all.from(again.rollups_first_ns)?,
            _ if again.is_every => {
                let has_losses = self.own.is_some_and(|own| own.has_losses);
                Extent { has_losses, ..all }
            }
            _ => self.own?,
        };
        let last_ns = match output.reach {
            Reach::Window => extent.last_ns.min(again.last_ns),
            Reach::Next | Reach::Later => extent.last_ns.max(extent.reach_ns).min(again.until_ns()),
            Reach::Unknown => return None,
        };
        let first_ns = extent.first_ns.max(again.first_ns);
        (first_ns <= last_ns).then_some((first_ns, last_ns, extent.has_losses))
    }

    /// Makes an output of the present series again, as far as that is needed. Storage has all its
    /// samples in windows that end from `kept_ns` on.
    fn make(
        &mut self,
        output: &mut WatchedOutput,
        (labels, kept_ns): (&[u8], i64),
        has_rates: bool,
        out: &mut Values,
    ) {
        let Some((first_ns, last_ns, has_losses)) = self.range_of(output) else { return };
        let first_ns = first_ns.max(kept_ns);
        let labels = match &output.to {
            Destination::Itself => labels,
            Destination::Series(labels) => labels.as_bytes(),
            Destination::Rollup(number) => {
                let number = *number;
                return self.add_parts(output, number, (first_ns, last_ns), has_rates);
            }
        };
        let Source::Value(aggregation) = output.source else { return };
        let resolution_ns = self.again.resolution.0;
        let mut next_ns = first_ns;
        let is_meant = |(end_ns, _): &&(i64, Summary)| (first_ns..=last_ns).contains(end_ns);
        let lose = |from_ns, until_ns, out: &mut Values| {
            let mut end_ns = from_ns;
            while has_losses && end_ns < until_ns {
                out.lose(output.namespace, labels, end_ns);
                end_ns += resolution_ns;
            }
        };
        for (end_ns, summary) in self.windows.iter().filter(is_meant) {
            lose(next_ns, *end_ns, out);
            next_ns = end_ns.saturating_add(resolution_ns);
            match summary.value(aggregation) {
                Some(value) => out.store(output.namespace, labels, *end_ns, value),
                // A marker without a value may have taken the place of its only sample.
                None => out.lose(output.namespace, labels, *end_ns),
            }
        }
        lose(next_ns, last_ns.saturating_add(1), out);
    }

    /// Adds what the present series has of a rollup. Only such outputs have transformations.
    fn add_parts(
        &mut self,
        output: &mut WatchedOutput,
        number: u32,
        (first_ns, last_ns): (i64, i64),
        has_rates: bool,
    ) {
        let remembered_ns = ROLLUPS_REMEMBER_NS.max(2 * self.again.resolution.0);
        let from_ns = first_ns.saturating_sub(if has_rates { remembered_ns } else { 0 });
        let mut stage = output.stage.as_ref().and_then(|stage| Stage::new(&stage.transforms));
        for (end_ns, summary) in self.windows.iter().take_while(|(end_ns, _)| *end_ns <= last_ns) {
            let part = match output.source {
                Source::Samples => *summary,
                Source::Value(aggregation) => {
                    let value = summary.value(aggregation);
                    let value = value.and_then(|value| match &mut stage {
                        Some(stage) => stage.run(*end_ns, value),
                        None => Some(value),
                    });
                    Summary::of(value.map(|value| (*end_ns, value)))
                }
            };
            if *end_ns >= from_ns {
                self.parts.entry((number, *end_ns)).or_default().merge(&part);
            }
        }
        // The next window goes on from what is remembered of the last closed one.
        if last_ns == self.again.closed_ns && stage.as_ref().is_some_and(|stage| stage.remembers())
        {
            output.stage = stage;
        }
    }
}
