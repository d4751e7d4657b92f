//! Carbon, Graphite's ingest protocol: lines of `path value seconds`, or Python pickles of them.
//!
//! Suggested reading order: [`Carbon`], [`rules`] (where a path's samples go), `path` (labels of a
//! path), `pickle`.
//!
//! A path `servers.a.load` becomes the labels `__g0__="servers"`, `__g1__="a"`, `__g2__="load"`, as
//! in M3. Like carbon, and unlike M3, the decoder also accepts: tags (`servers.load;host=a`), which
//! become labels; any whitespace between and around the fields; fractional seconds, which are
//! truncated; `-1` or 0 for the current time. Timestamps in milliseconds are recognized by their
//! size.
#![warn(clippy::arithmetic_side_effects)]

mod path;
mod pickle;
pub mod rules;
#[cfg(test)]
mod tests;

use crate::lines::lines;
use crate::{Skipped, number};
use m3_metric::go_regex::TooExpensive;
use m3_metric::memo::Memo;
use m3_metric::{LabelError, Labels, Timestamp, WriteBatch};
use rules::{Rules, Targets};

pub use path::{canonical_path, labels_of, path_of};
use pickle::Pickled;
pub use pickle::{MESSAGE_BYTES_MAX, PREFIX_BYTES};

/// Longest line in bytes, as in M3.
pub const LINE_BYTES_MAX: usize = 256 << 10;
/// The budget for the labels of pickled samples: a fixed part, and a part per byte of the message.
/// A pickle can repeat a long path with two bytes, which costs as much as the path itself.
const LABEL_BYTES_BASE: usize = 1 << 20;
const LABEL_BYTES_PER_BYTE: usize = 16;
/// Bytes of memory for the labels of known paths, on each core.
const KNOWN_BYTES_MAX: usize = 64 << 20;

/// Why a carbon sample is rejected.
#[derive(Debug, thiserror::Error)]
pub enum SampleError {
    #[error("a line is `path value seconds`, separated by whitespace")]
    Shape,
    #[error("the path is not UTF-8")]
    PathNotUtf8,
    #[error(
        "the path has a dot before its first part or two dots in a row; \
         carbon.ingester.rewrite.cleanup removes them"
    )]
    EmptyPart,
    #[error("the tags are neither `path;tag=value;tag=value` nor `path{{tag=\"value\"}}`")]
    Tag,
    #[error("a tag is named __name__ or as a part of the path (__g0__); name it otherwise")]
    ReservedTag,
    #[error("the path gives invalid labels: {0}")]
    Labels(LabelError),
    #[error(transparent)]
    Rules(TooExpensive),
    #[error("the value is not a number")]
    Value,
    #[error("the time is not in seconds since 1970")]
    Time,
    #[error("a pickled sample is `(path, (seconds, value))`")]
    Pickled,
    #[error("too many samples at once with so long a path; send fewer in a message")]
    Full,
}

/// Decodes carbon samples and routes them by the rules. One per core.
#[derive(Debug)]
pub struct Carbon {
    rules: Rules,
    cleanup: bool,
    known: Memo<CachedPath>,
    /// Scratch buffer for cleaning a path.
    clean: Vec<u8>,
    reader: pickle::Reader,
}

/// The cached labels and targets of a path.
#[derive(Debug)]
struct CachedPath {
    labels: Labels,
    targets: Targets,
}

/// The samples of some lines.
#[derive(Debug, Default)]
pub struct Samples {
    /// A batch for each of [`Rules::targets`].
    pub batches: Vec<WriteBatch>,
    /// Samples that no rule matches.
    pub unmatched: u64,
    /// Invalid lines.
    pub skipped: Skipped,
}

impl Samples {
    /// Removes all samples and keeps the memory.
    pub fn clear(&mut self) {
        self.batches.iter_mut().for_each(WriteBatch::clear);
        self.unmatched = 0;
        self.skipped = Skipped::default();
    }
}

impl Carbon {
    /// With `cleanup`, paths are repaired as by M3's `rewrite.cleanup`; without it, paths that need
    /// repair are rejected.
    #[must_use]
    pub fn new(rules: Rules, cleanup: bool) -> Self {
        let known = Memo::new(KNOWN_BYTES_MAX);
        Self { rules, cleanup, known, clean: Vec::new(), reader: pickle::Reader::default() }
    }

    pub fn set_rules(&mut self, rules: Rules) {
        self.rules = rules;
        self.known.clear();
    }

    /// Decodes lines into `out`, which [`Samples::clear`] has emptied. Samples without a timestamp
    /// get `now`.
    pub fn read_lines(&mut self, part: &[u8], now: Timestamp, out: &mut Samples) {
        self.prepare(out);
        for line in lines(part) {
            if let Err(why) = self.read_line(line, now, out) {
                out.skipped.add(line, why);
            }
        }
    }

    /// Decodes complete length-prefixed pickle messages into `out`, like [`Carbon::read_lines`].
    pub fn read_pickles(&mut self, part: &[u8], now: Timestamp, out: &mut Samples) {
        self.prepare(out);
        let mut reader = std::mem::take(&mut self.reader);
        let mut rest = part;

        while let Some(message) = pickle::next_message(&mut rest) {
            let most = message.len().saturating_mul(LABEL_BYTES_PER_BYTE);
            let mut left = most.saturating_add(LABEL_BYTES_BASE);
            let read = reader.read(message, |sample| {
                let path = sample.map_or(b"".as_slice(), |sample| sample.path);
                if let Err(why) = self.add_pickled(sample, now, &mut left, out) {
                    out.skipped.add(path, why);
                }
            });

            if let Err(why) = read {
                out.skipped.add(message, why);
            }
        }

        self.reader = reader;
    }

    fn add_pickled(
        &mut self,
        sample: Option<Pickled<'_>>,
        now: Timestamp,
        left: &mut usize,
        out: &mut Samples,
    ) -> Result<(), SampleError> {
        let Pickled { path, seconds, value } = sample.ok_or(SampleError::Pickled)?;
        let time = time(seconds, now).ok_or(SampleError::Time)?;
        // A path that is rejected or unmatched is charged its own length.
        *left = left.checked_sub(path.len()).ok_or(SampleError::Full)?;
        let added = self.add(path, time, value, out)?;
        *left = left.saturating_sub(added.saturating_sub(path.len()));
        Ok(())
    }

    fn prepare(&self, out: &mut Samples) {
        out.batches.resize_with(self.rules.targets().len(), WriteBatch::default);
    }

    fn read_line(
        &mut self,
        line: &[u8],
        now: Timestamp,
        out: &mut Samples,
    ) -> Result<(), SampleError> {
        let line = trim_start(line);
        let path_len = memchr::memchr2(b' ', b'\t', line).ok_or(SampleError::Shape)?;
        let (path, rest) = line.split_at(path_len);
        let rest = trim_start(rest);
        let value_len = rest.iter().position(is_blank).ok_or(SampleError::Shape)?;
        let (value, rest) = rest.split_at(value_len);
        let value = number::parse(value).ok_or(SampleError::Value)?;
        let rest = trim_start(rest);
        let time_len = rest.iter().rposition(|byte| !is_blank(byte)).ok_or(SampleError::Shape)?;
        let time = time_in_text(&rest[..=time_len], now).ok_or(SampleError::Time)?;
        self.add(path, time, value, out).map(drop)
    }

    /// Adds a sample to the batch of every target of its path. Returns how many bytes of labels it
    /// has there.
    fn add(
        &mut self,
        path: &[u8],
        time: Timestamp,
        value: f64,
        out: &mut Samples,
    ) -> Result<usize, SampleError> {
        let rules = &self.rules;
        let clean = &mut self.clean;
        let cleanup = self.cleanup;

        let known = self.known.get(path, || {
            let (path, tags) = path::cut_tags(path);
            let path = if cleanup { path::clean(path, clean) } else { path };
            let path = std::str::from_utf8(path).map_err(|_| SampleError::PathNotUtf8)?;
            let labels = path::labels(path, tags)?;

            // Rules see tags as carbon's schemas do: after the path, sorted.
            let whole = tags.and_then(|_| path_of(&labels));
            let targets = rules.targets_of(whole.as_deref().unwrap_or(path));
            let targets = targets.map_err(SampleError::Rules)?;
            let known = CachedPath { labels, targets };
            let bytes = known.labels.as_bytes().len();
            Ok((known, bytes))
        })?;

        if known.targets.is_empty() {
            out.unmatched = out.unmatched.saturating_add(1);
        }

        let mut bytes = 0_usize;
        for target in known.targets.iter() {
            bytes = bytes.saturating_add(known.labels.as_bytes().len());
            let batch = &mut out.batches[target];
            let series = batch.series(&known.labels).ok_or(SampleError::Full)?;
            batch.append(series, time, value);
        }

        Ok(bytes)
    }
}

/// Whether `byte` separates the fields of a line, as Python's `split` says.
const fn is_blank(byte: &u8) -> bool {
    matches!(byte, b' ' | b'\t' | b'\r' | 0x0b | 0x0c | 0x1c..=0x1f)
}

/// `text` without the blanks at its beginning.
fn trim_start(text: &[u8]) -> &[u8] {
    let blanks = text.iter().take_while(|byte| is_blank(byte)).count();
    &text[blanks..]
}

/// Parses the timestamp of a line.
fn time_in_text(text: &[u8], now: Timestamp) -> Option<Timestamp> {
    let is_plain = !text.is_empty() && text.len() <= 10 && text.iter().all(u8::is_ascii_digit);
    if !is_plain {
        return time(number::parse(text)?, now);
    }
    let digit = |seconds: i64, byte: &u8| {
        seconds.wrapping_mul(10).wrapping_add(i64::from(byte.wrapping_sub(b'0')))
    };
    dated(text.iter().fold(0_i64, digit), now)
}

/// The time `seconds` after 1970, without the fraction. `None` if nanoseconds cannot express it.
fn time(seconds: f64, now: Timestamp) -> Option<Timestamp> {
    #[expect(clippy::cast_possible_truncation, reason = "what does not fit is no time")]
    seconds.is_finite().then_some(seconds as i64).and_then(|whole| dated(whole, now))
}

/// Converts an integer timestamp. -1 means `now`, and so does 0, which clients send by omission.
fn dated(whole: i64, now: Timestamp) -> Option<Timestamp> {
    if matches!(whole, -1 | 0) { Some(now.second()) } else { number::time(whole) }
}
