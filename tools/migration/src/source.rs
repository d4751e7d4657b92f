//! What every kind of import provides: parts, and the samples of each.

use crate::MigrationError;
use m3_metric::Histogram;
use std::ops::RangeInclusive;

/// What a source can read without reading what comes before it: a block, a file, a range of time.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Part {
    /// Names the part in messages, and in the record from which an import resumes.
    pub name: String,
    /// Changes with the part's contents, as a file's size and time do. A part without one, such as
    /// standard input, is read whole by every run.
    pub version: Option<String>,
    /// How much there is to read, in a unit that is the same for all parts; 0 if unknown.
    pub size: u64,
    /// The times that its samples can have, if they are known before it is read.
    pub times_ms: Option<RangeInclusive<i64>>,
}

/// Which samples are wanted.
pub struct Selection<'a> {
    /// The user's selectors, for a source that can apply them itself. A series has to match one.
    pub selectors: &'a [Vec<m3_metric::Matcher>],
    /// Whether the series with these canonical label bytes is wanted.
    pub has_series: &'a dyn Fn(&[u8]) -> bool,
    pub times_ms: RangeInclusive<i64>,
}

/// Takes what a source reads. It applies the selection itself, so a source only has to skip what it
/// can skip cheaply. Labels are canonical label bytes, and times are in any order. Of samples of a
/// series with equal times, the one that is passed last is kept.
pub trait Sink {
    fn floats(
        &mut self,
        labels: &[u8],
        times_ms: &[i64],
        values: &[f64],
    ) -> Result<(), MigrationError>;

    fn histograms(
        &mut self,
        labels: &[u8],
        histograms: &[(i64, Histogram)],
    ) -> Result<(), MigrationError>;

    /// Counts samples that were read and cannot be stored, such as those with invalid labels.
    fn reject(&mut self, samples: u64, why: &str);

    /// Tells the user what the import leaves out or changes. Equal texts are shown once.
    fn warn(&mut self, text: &str);

    /// Says how much of the part's size has been read.
    fn progress(&mut self, size: u64);
}

/// The input of an import.
pub trait Source {
    /// The parts in the order in which they are imported: older data first, so that newer wins.
    /// Warnings about the whole source go to `sink`.
    fn parts(
        &mut self,
        selection: &Selection<'_>,
        sink: &mut dyn Sink,
    ) -> Result<Vec<Part>, MigrationError>;

    /// Whether a part with the same name and version gives the same samples in the same order. An
    /// import then resumes within a part, by counting them, and otherwise at its start.
    fn is_ordered(&self) -> bool {
        true
    }

    /// Says with which step the node renders Graphite's series, for a source that has steps.
    fn set_graphite_step(&mut self, _step_ms: i64) {}

    /// Reads the part with this index in [`Self::parts`].
    fn read(
        &mut self,
        part: usize,
        selection: &Selection<'_>,
        sink: &mut dyn Sink,
    ) -> Result<(), MigrationError>;
}
