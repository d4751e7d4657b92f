//! What deletions have taken from a block file, which itself never changes.

use super::BlockFile;
use crate::runs::Runs;
use crate::stamps::Cover;
use m3_index::Postings;
use m3_metric::SeriesOrdinal;

/// The samples of one block file that are deleted.
#[derive(Debug, Default)]
pub struct Deleted {
    /// Series with the ranges in which they have deleted samples, in nanoseconds since the epoch.
    parts: Vec<(Postings, (i64, i64))>,
    /// The same for deletions after which some of the file's samples were written.
    by_stamps: Vec<(Postings, Cover)>,
    /// Series of which nothing is left.
    whole: Postings,
}

impl Deleted {
    pub(crate) fn add(&mut self, file: &BlockFile, rows: Postings, cover: Cover) {
        if rows.is_empty() {
            return;
        }
        let Cover { from_ns, to_ns, stamp_ms } = cover;
        if stamp_ms != 0 && stamp_ms < file.stamp_ms_max() {
            self.by_stamps.push((rows, cover));
            return;
        }
        let summary = file.summary();
        if from_ns <= summary.first_ns && to_ns >= summary.last_ns {
            self.whole = self.whole.or(&rows);
            self.parts.push((rows, (from_ns, to_ns)));
            return;
        }
        let (mut whole, mut touched) = (Vec::new(), Vec::new());
        for row in rows.iter() {
            let Some((first_ns, last_ns)) = file.bounds(row.0) else { continue };
            if from_ns <= last_ns && to_ns >= first_ns {
                touched.push(row);
                whole.extend((from_ns <= first_ns && to_ns >= last_ns).then_some(row));
            }
        }
        if !touched.is_empty() {
            self.whole.extend(whole);
            self.parts.push((touched.into_iter().collect(), (from_ns, to_ns)));
        }
    }

    /// Whether nothing is deleted.
    #[must_use]
    pub const fn is_empty(&self) -> bool {
        self.parts.is_empty() && self.by_stamps.is_empty()
    }

    /// Series of which nothing is left.
    #[must_use]
    pub const fn whole(&self) -> &Postings {
        &self.whole
    }

    /// Removes what is deleted of the series `row` where its stamps decide. `runs` has all that the
    /// file has of it, and nothing else.
    pub(crate) fn strip_by_stamps(&self, row: u32, runs: &mut Runs) {
        for (rows, cover) in &self.by_stamps {
            if rows.contains(SeriesOrdinal(row)) {
                runs.settle();
                runs.hide(*cover);
            }
        }
    }

    /// Removes what is deleted of the series `row` from the present run.
    pub(crate) fn strip(&self, row: u32, runs: &mut Runs) {
        for (rows, (from_ns, to_ns)) in &self.parts {
            if rows.contains(SeriesOrdinal(row)) {
                runs.remove(*from_ns, *to_ns);
            }
        }
    }
}
