//! Reads a source without sending it: for a dry run, and to find out before an import starts
//! whether samples are too old or too many for the node.

use super::labels::Labeler;
use super::size::SizeCheck;
use super::{Counts, Observer, Progress, SelectedPart, Target};
use crate::{MigrationError, Selection, Sink, Source};
use m3_metric::Histogram;

const TOO_OLD: &str = "too old for the namespace";
const TOO_NEW: &str = "too far in the future for the namespace: check the unit of the timestamps";

/// Counts samples by whether the node would accept their times.
pub(super) struct Scan<'a> {
    pub(super) selection: &'a Selection<'a>,
    target: &'a Target,
    observer: &'a mut dyn Observer,
    pub(super) counts: Counts,
    labeler: Labeler<'a>,
    oldest_ms: i64,
    pub(super) size: Option<SizeCheck>,
    /// The name and size of the part that is being read, and the fraction of the import that is
    /// done at the part's start and at its end.
    part: (String, u64, Option<(f64, f64)>),
    shows_progress: bool,
}

impl<'a> Scan<'a> {
    pub(super) fn new(
        selection: &'a Selection<'a>,
        target: &'a Target,
        observer: &'a mut dyn Observer,
    ) -> Self {
        let oldest_ms = i64::MAX;
        Self {
            selection,
            target,
            observer,
            counts: Counts::default(),
            labeler: Labeler::new(&target.labels),
            oldest_ms,
            size: SizeCheck::new(target, &selection.times_ms),
            part: Default::default(),
            shows_progress: true,
        }
    }

    /// Reads, without sending them, those parts of the source (such as blocks or files) for which
    /// `is_needed` returns true. Its second argument says whether a sample that is too old for the
    /// node has been found so far.
    pub(super) fn read(
        &mut self,
        source: &mut dyn Source,
        parts: &[SelectedPart],
        is_needed: impl Fn(&SelectedPart, bool) -> bool,
    ) -> Result<(), MigrationError> {
        for selected in parts {
            if is_needed(selected, self.oldest_ms < self.target.oldest_ms) {
                let SelectedPart { index, part, .. } = selected;
                let ends = selected.done(0).zip(selected.done(part.size));
                self.part = (part.name.clone(), part.size, ends);
                source.read(*index, self.selection, self)?;
                self.progress(part.size);
            }
        }
        Ok(())
    }

    /// Fails if a selected sample is too old for the node, or if the samples do not fit into its
    /// `retentionSize`. Reads only those parts of the source, such as blocks or files, that can be
    /// read twice, and stops after the first part with a sample that is too old. If the node has no
    /// size limit, skips the parts that begin too late to have such a sample.
    pub(super) fn check(
        &mut self,
        source: &mut dyn Source,
        parts: &[SelectedPart],
    ) -> Result<(), MigrationError> {
        let limit_ms = self.target.oldest_ms;
        let start_ms = *self.selection.times_ms.start();
        let may_be_too_old = |selected: &SelectedPart| {
            // Assume that a part with unknown times begins in 1970. So it is scanned in advance,
            // unless the node accepts samples of any age, where that extra read would be useless.
            let first_ms = selected.part.times_ms.as_ref().map_or(0, |times| *times.start());
            selected.part.version.is_some() && first_ms.max(start_ms) < limit_ms
        };
        let has_limit = self.size.is_some();
        let is_measured = |selected: &SelectedPart| has_limit && selected.part.version.is_some();
        if parts.iter().any(is_measured) {
            self.observer.note("checking whether the samples fit on the node");
        } else if parts.iter().any(may_be_too_old) {
            self.observer.note("checking whether the node accepts the oldest samples");
        }

        self.shows_progress = false;
        self.read(source, parts, |part, has_found| {
            !has_found && (is_measured(part) || may_be_too_old(part))
        })?;
        if let Some(advice) = self.advice(parts) {
            return Err(MigrationError::TooOld(advice));
        }
        self.size.as_mut().map_or(Ok(()), SizeCheck::require_fit)
    }

    /// The advice for the user if samples were too old for the node; otherwise `None`.
    pub(super) fn advice(&self, parts: &[SelectedPart]) -> Option<String> {
        // The scan has stopped at the first part of the source (block or file) with a sample that
        // is too old. Later parts may begin even earlier, so include their start times.
        let later = parts.iter().skip_while(|selected| selected.part.name != self.part.0).skip(1);
        let starts = later.filter_map(|selected| selected.part.times_ms.as_ref());
        let starts = starts.map(|times| *times.start().max(self.selection.times_ms.start()));
        let oldest_ms = starts.fold(self.oldest_ms, i64::min);
        (self.oldest_ms < self.target.oldest_ms).then(|| self.target.advice(oldest_ms))
    }

    /// If the series is selected, counts its samples and calls `measure` to add them to the size
    /// estimate.
    fn count(
        &mut self,
        labels: &[u8],
        times_ms: impl Iterator<Item = i64>,
        measure: impl FnOnce(&mut SizeCheck),
    ) -> Result<(), MigrationError> {
        if !(self.selection.has_series)(labels) {
            return Ok(());
        }
        self.labeler.apply(labels, self.observer)?;
        if let Some(size) = &mut self.size {
            measure(size);
        }

        let mut read = 0;
        let mut old = 0;
        let mut new = 0;
        let newest_ms = self.target.newest_ms();
        for ms in times_ms.filter(|ms| self.selection.times_ms.contains(ms)) {
            self.oldest_ms = self.oldest_ms.min(ms);
            read += 1;
            old += u64::from(ms < self.target.oldest_ms);
            new += u64::from(ms > newest_ms);
        }
        self.counts.read += read;
        self.counts.stored += read - old - new;
        for (count, why) in [(old, TOO_OLD), (new, TOO_NEW)] {
            if count > 0 {
                self.counts.rejected.add(count, why);
            }
        }
        Ok(())
    }
}

impl Sink for Scan<'_> {
    fn floats(
        &mut self,
        labels: &[u8],
        times_ms: &[i64],
        values: &[f64],
    ) -> Result<(), MigrationError> {
        self.count(labels, times_ms.iter().copied(), |size| {
            size.add_floats(labels, times_ms, values)
        })
    }

    fn histograms(
        &mut self,
        labels: &[u8],
        histograms: &[(i64, Histogram)],
    ) -> Result<(), MigrationError> {
        let times_ms = histograms.iter().map(|(ms, _)| *ms);
        self.count(labels, times_ms, |size| size.add_histograms(labels, histograms))
    }

    fn reject(&mut self, samples: u64, why: &str) {
        self.counts.read += samples;
        self.counts.rejected.add(samples, why);
    }

    fn warn(&mut self, text: &str) {
        self.observer.warn(text);
    }

    fn progress(&mut self, size: u64) {
        if self.shows_progress {
            let (part, size_of_part, ends) = &self.part;
            let share = (size as f64 / (*size_of_part).max(1) as f64).min(1.0);
            let done = ends.map(|(start, end)| start + (end - start) * share);
            self.observer.progress(Progress { part, done, counts: &self.counts });
        }
    }
}
