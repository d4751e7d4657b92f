//! The deleted samples of an immutable block file.

use super::{Access, BlockError, BlockFile};
use crate::runs::Runs;
use crate::stamps::DeletionScope;
use m3_index::Postings;
use m3_metric::SeriesOrdinal;
use std::sync::Arc;

/// Samples that [`DeletedSamples::resolve`] decodes in one call: about a millisecond.
const SAMPLES_AT_ONCE: u64 = 1 << 17;

#[derive(Clone, Debug, Default)]
pub struct DeletedSamples {
    /// Series with the ranges in which they have deleted samples, in nanoseconds since the epoch.
    parts: Vec<(Postings, (i64, i64))>,
    /// Deletions whose stamp is lower than the file's highest stamp. They delete only the samples
    /// that were written before them, so each sample's stamp must be checked.
    by_stamps: Vec<(Postings, DeletionScope)>,
    /// Series whose samples are known to be all deleted.
    whole: Postings,
    /// Series whose first sample is in the range of a deletion. `resolve` removes a series from
    /// here once it has read its samples.
    first_covered: Postings,
    /// Series whose last sample is in the range of a deletion.
    last_covered: Postings,
}

impl DeletedSamples {
    pub(crate) fn add(&mut self, file: &BlockFile, rows: Postings, cover: DeletionScope) {
        if rows.is_empty() {
            return;
        }
        let DeletionScope { from_ns, to_ns, stamp_ms } = cover;
        let summary = file.summary();
        let (touched, first, last) = if from_ns <= summary.first_ns && to_ns >= summary.last_ns {
            (rows.clone(), rows.clone(), rows)
        } else {
            covered_rows(file, &rows, cover)
        };
        if touched.is_empty() {
            return;
        }

        if stamp_ms != 0 && stamp_ms < file.stamp_ms_max() {
            self.by_stamps.push((touched, cover));
        } else {
            self.whole = self.whole.or(&first.and(&last));
            self.parts.push((touched, (from_ns, to_ns)));
        }
        self.first_covered = self.first_covered.or(&first);
        self.last_covered = self.last_covered.or(&last);
    }

    /// The series among `rows` of which only a read can tell whether any sample is left.
    ///
    /// Their first and last samples are both in deleted time ranges. But these are two different
    /// deletions, which may leave samples between them, or the deletion spares samples that were
    /// written after it.
    #[must_use]
    pub fn unresolved(&self, rows: &Postings) -> Postings {
        rows.and(&self.first_covered).and(&self.last_covered).and_not(&self.whole)
    }

    /// Reads the first few of the `unresolved` series, to learn whether deletions have left them
    /// any sample.
    ///
    /// Returns a copy of `self` in which these series are no longer [`Self::unresolved`], and those
    /// without a remaining sample are in [`Self::whole`].
    pub(crate) async fn resolve(
        self: &Arc<Self>,
        file: &BlockFile,
        unresolved: &Postings,
        access: Access<'_>,
    ) -> Result<Self, BlockError> {
        let mut samples = 0;
        let has_room = |row: &u32| {
            let samples_before = samples;
            samples += file.weight(*row);
            samples_before < SAMPLES_AT_ONCE
        };
        let rows: Vec<u32> = unresolved.iter().map(|row| row.0).take_while(has_room).collect();
        let loaded = file.load_for(access, &rows, (i64::MIN, i64::MAX)).await?.without(self);

        let mut resolved = Self::clone(self);
        let mut runs = Runs::default();
        for row in &rows {
            runs.clear();
            loaded.read(*row, &mut runs)?;
            resolved.whole.extend(runs.times().is_empty().then_some(SeriesOrdinal(*row)));
        }
        resolved.first_covered.remove(rows.into_iter().map(SeriesOrdinal));
        Ok(resolved)
    }

    /// A copy for the file that [`BlockFile::extract`] makes of `rows`, in which these rows are
    /// numbered from 0.
    #[must_use]
    pub fn extract(&self, rows: &[u32]) -> Self {
        let renumber = |of: &Postings| {
            let kept = (0..).zip(rows).filter(|(_, row)| of.contains(SeriesOrdinal(**row)));
            kept.map(|(at, _)| SeriesOrdinal(at)).collect::<Postings>()
        };
        Self {
            parts: self.parts.iter().map(|(of, range_ns)| (renumber(of), *range_ns)).collect(),
            by_stamps: self.by_stamps.iter().map(|(of, cover)| (renumber(of), *cover)).collect(),
            whole: renumber(&self.whole),
            first_covered: renumber(&self.first_covered),
            last_covered: renumber(&self.last_covered),
        }
    }

    /// Marks all samples of the series `rows` as deleted, although no tombstone covers them.
    pub(crate) fn omit(&mut self, file: &BlockFile, rows: Postings) {
        self.add(file, rows, DeletionScope { from_ns: i64::MIN, to_ns: i64::MAX, stamp_ms: 0 });
    }

    #[must_use]
    pub const fn is_empty(&self) -> bool {
        self.parts.is_empty() && self.by_stamps.is_empty()
    }

    /// Whether a deletion may cover samples of series `row` in a range.
    #[must_use]
    pub fn overlaps(&self, row: u32, (first_ns, last_ns): (i64, i64)) -> bool {
        let parts = self.parts.iter().map(|(rows, range_ns)| (rows, *range_ns));
        let by_stamps = self.by_stamps.iter().map(|(rows, of)| (rows, (of.from_ns, of.to_ns)));
        parts.chain(by_stamps).any(|(rows, (from_ns, to_ns))| {
            from_ns <= last_ns && first_ns <= to_ns && rows.contains(SeriesOrdinal(row))
        })
    }

    /// The series that are known to have only deleted samples. Some of the [`Self::unresolved`]
    /// series may have none left either.
    #[must_use]
    pub const fn whole(&self) -> &Postings {
        &self.whole
    }

    /// Removes the samples of series `row` that were written before a deletion which covers them,
    /// according to the write times stored with them. `runs` holds exactly the file's samples of
    /// that series.
    pub(crate) fn strip_by_stamps(&self, row: u32, runs: &mut Runs) {
        for (rows, cover) in &self.by_stamps {
            if rows.contains(SeriesOrdinal(row)) {
                runs.finalize();
                runs.hide(*cover);
            }
        }
    }

    /// Removes the deleted samples of series `row` from those that were last added to `runs`.
    pub(crate) fn strip(&self, row: u32, runs: &mut Runs) {
        for (rows, (from_ns, to_ns)) in &self.parts {
            if rows.contains(SeriesOrdinal(row)) {
                runs.remove(*from_ns, *to_ns);
            }
        }
    }
}

/// Returns three subsets of `rows`: the series whose time range overlaps the deletion `cover`, the
/// series whose first sample is in it, and the series whose last sample is in it.
fn covered_rows(
    file: &BlockFile,
    rows: &Postings,
    cover: DeletionScope,
) -> (Postings, Postings, Postings) {
    let [mut touched, mut first, mut last] = [(); 3].map(|()| Vec::new());
    for row in rows.iter() {
        let bounds = file.bounds(row.0).filter(|bounds| cover.overlaps(*bounds));
        let Some((first_ns, last_ns)) = bounds else { continue };
        touched.push(row);
        first.extend((cover.from_ns <= first_ns).then_some(row));
        last.extend((cover.to_ns >= last_ns).then_some(row));
    }
    [touched, first, last].map(Postings::from_iter).into()
}
