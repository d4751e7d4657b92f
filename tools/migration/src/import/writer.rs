//! Collects the selected samples into remote write requests, and records what the node has stored.

use super::checkpoint::{Checkpoint, Position};
use super::labels::Labeler;
use super::size::SizeCheck;
use super::{Counts, Observer, Progress, SelectedPart, Target};
use crate::{MigrationError, Selection, Sink, Source};
use m3_formats::remote_write::forward::{append_floats, append_histograms, compress_into};
use m3_io::time::{self, Monotonic};
use m3_metric::{Histogram, Labels, RejectedSamples};
use std::ops::Range;
use std::sync::mpsc::{Receiver, SyncSender};
use std::time::Duration;

/// A request is sent when its message has this many bytes: about 60,000 floats.
const MESSAGE_BYTES: usize = 1 << 20;
/// Samples of one series that are added to a message at once, which bounds how far it can exceed
/// [`MESSAGE_BYTES`].
const FLOATS_AT_ONCE: usize = 16_384;
const HISTOGRAMS_AT_ONCE: usize = 128;
const SAVE_EVERY: Duration = Duration::from_secs(1);

/// The channels to the thread that sends the requests.
pub(super) struct Link {
    /// Bodies, each with the number of its samples.
    pub(super) requests: SyncSender<(Vec<u8>, u64)>,
    /// The result of each request, with its body's buffer for reuse. Otherwise the allocator would
    /// keep many freed buffers resident.
    pub(super) responses: Receiver<(Result<Counts, MigrationError>, Vec<u8>)>,
}

/// The samples of one request, and the position in the source after them.
#[derive(Default)]
struct Batch {
    /// The selected part in which the batch ends. `samples_of_part` counts that part's samples up
    /// to the batch's end.
    part: usize,
    samples_of_part: u64,
    /// The samples in its request.
    sent: u64,
    /// The samples that the source has rejected.
    rejected: RejectedSamples,
}

pub(super) struct Writer<'a> {
    selection: &'a Selection<'a>,
    /// The target whose age limit is enforced: a sample that is too old for it ends the import.
    /// `None` with `--force`.
    limit: Option<&'a Target>,
    /// The size estimate of the samples that this run has added to requests.
    pub(super) size: Option<SizeCheck>,
    /// Whether the import ends when the samples no longer fit into the node's `retentionSize`.
    pub(super) must_fit: bool,
    labeler: Labeler<'a>,
    link: Link,
    checkpoint: &'a Checkpoint,
    observer: &'a mut dyn Observer,
    parts: &'a [SelectedPart],
    message: Vec<u8>,
    /// The buffer for the next body.
    spare: Vec<u8>,
    open: Batch,
    in_flight: Option<Batch>,
    /// The position in the source up to which the node has acknowledged the samples.
    done: Position,
    /// Samples at the start of the current part that an earlier run has sent.
    to_skip: u64,
    /// When `done` was saved; `None` before the first time.
    saved: Option<Monotonic>,
    is_ordered: bool,
    has_failed: bool,
}

impl<'a> Writer<'a> {
    pub(super) fn new(
        selection: &'a Selection<'a>,
        (target, is_forced): (&'a Target, bool),
        link: Link,
        checkpoint: &'a Checkpoint,
        observer: &'a mut dyn Observer,
    ) -> Self {
        Self {
            selection,
            limit: (!is_forced).then_some(target),
            size: SizeCheck::new(target, &selection.times_ms),
            must_fit: false,
            labeler: Labeler::new(&target.labels),
            link,
            checkpoint,
            observer,
            parts: &[],
            message: Vec::new(),
            spare: Vec::new(),
            open: Batch::default(),
            in_flight: None,
            done: Position::default(),
            to_skip: 0,
            saved: None,
            is_ordered: true,
            has_failed: false,
        }
    }

    /// Sends the samples of the source's `parts`, such as blocks or files, to the node. Resumes at
    /// `start`, the position that an earlier run has reached.
    pub(super) fn send(
        &mut self,
        source: &mut dyn Source,
        parts: &'a [SelectedPart],
        start: Position,
    ) -> Result<(), MigrationError> {
        let first = start.part;
        self.is_ordered = source.is_ordered();
        self.parts = parts;
        self.to_skip = start.samples;
        self.done = start;

        let read = parts.iter().enumerate().skip(first).try_for_each(|(at, selected)| {
            (self.open.part, self.open.samples_of_part) = (at, self.to_skip);
            if !self.is_ordered {
                self.flush().and_then(|()| self.wait())?;
                self.save();
            }
            source.read(selected.index, self.selection, self)?;
            self.to_skip = 0;
            self.progress(selected.part.size);
            Ok(())
        });

        // After a read error, still send the samples that were read before it, so that the counts
        // add up.
        let sent = if self.has_failed { Ok(()) } else { self.flush().and_then(|()| self.wait()) };
        let result = read.and(sent);
        if result.is_err() {
            self.save();
        } else if let Err(error) = self.checkpoint.remove() {
            self.observer.warn(&error.to_string());
        }
        result
    }

    pub(super) fn into_counts(self) -> Counts {
        self.done.counts
    }

    /// Sends the samples collected so far as one request, once the node has responded to the
    /// previous request.
    fn flush(&mut self) -> Result<(), MigrationError> {
        if let Err(error) = self.check_size() {
            self.has_failed = true;
            return self.wait().and(Err(error));
        }

        let body = (self.open.sent > 0).then(|| {
            compress_into(&self.message, &mut self.spare);
            std::mem::take(&mut self.spare)
        });
        self.message.clear();
        self.wait()?;

        let next = Batch { sent: 0, rejected: RejectedSamples::default(), ..self.open };
        let batch = std::mem::replace(&mut self.open, next);
        if let Some(body) = body {
            self.link.requests.send((body, batch.sent)).expect("the sender outlives the writer");
        }

        self.in_flight = Some(batch);
        Ok(())
    }

    fn check_size(&mut self) -> Result<(), MigrationError> {
        let Some(size) = &mut self.size else { return Ok(()) };
        if self.must_fit {
            size.require_fit()?;
        }
        size.warn(self.observer);
        Ok(())
    }

    fn wait(&mut self) -> Result<(), MigrationError> {
        let Some(batch) = self.in_flight.take() else { return Ok(()) };
        if batch.sent > 0 {
            let response;
            (response, self.spare) =
                self.link.responses.recv().expect("the sender outlives the writer");
            self.done.counts += response.inspect_err(|_| self.has_failed = true)?;
        }

        let Position { part, samples, counts } = &mut self.done;
        *part = batch.part;
        *samples = batch.samples_of_part;
        counts.read += batch.rejected.count;
        counts.rejected += batch.rejected;
        if self.saved.is_none_or(|saved| time::now().since(saved) >= SAVE_EVERY) {
            self.save();
        }
        Ok(())
    }

    fn save(&mut self) {
        self.saved = Some(time::now());
        if self.done.counts.read == 0 || !self.is_ordered && self.done.samples > 0 {
            return;
        }

        if let Err(error) = self.checkpoint.save(&self.done) {
            self.observer.warn(&format!(
                "an interrupted import will start over, unless XDG_STATE_HOME names a writable \
                 directory: {error}"
            ));
        }
    }

    /// Skips up to `count` samples that an earlier run has already sent. Returns how many were
    /// skipped.
    fn skip(&mut self, count: u64) -> u64 {
        let skipped = self.to_skip.min(count);
        self.to_skip -= skipped;
        skipped
    }

    /// Adds the selected samples of one series, in ranges of at most `at_once`. For each range it
    /// calls `append` to encode the samples, and `measure` to add them to the size estimate.
    fn add<T>(
        &mut self,
        labels: &[u8],
        (samples, at_once): (&[T], usize),
        time_ms: impl Fn(&T) -> i64,
        append: impl Fn(&mut Vec<u8>, &[u8], Range<usize>),
        measure: impl Fn(&mut SizeCheck, Range<usize>),
    ) -> Result<(), MigrationError> {
        if !(self.selection.has_series)(labels) {
            return Ok(());
        }
        let changed = self.labeler.apply(labels, self.observer)?;
        let labels = changed.as_ref().map_or(labels, Labels::as_bytes);

        let wanted = self.selection.times_ms.clone();
        let mut at = 0;
        while at < samples.len() {
            let run = samples[at..].iter().take(at_once).map(&time_ms);
            let run = run.take_while(|ms| wanted.contains(ms));
            let (len, oldest_ms) = run.fold((0, i64::MAX), |(len, min), ms| (len + 1, ms.min(min)));
            let range = at + self.skip(len as u64) as usize..at + len;
            at += len.max(1);
            if range.is_empty() {
                continue;
            }
            if let Some(target) = self.limit.filter(|target| oldest_ms < target.oldest_ms) {
                return Err(MigrationError::TooOld(target.advice(oldest_ms)));
            }
            self.open.sent += range.len() as u64;
            self.open.samples_of_part += range.len() as u64;
            if let Some(size) = &mut self.size {
                measure(size, range.clone());
            }
            append(&mut self.message, labels, range);
            if self.message.len() >= MESSAGE_BYTES {
                self.flush()?;
            }
        }
        Ok(())
    }
}

impl Sink for Writer<'_> {
    fn floats(
        &mut self,
        labels: &[u8],
        times_ms: &[i64],
        values: &[f64],
    ) -> Result<(), MigrationError> {
        let append = |message: &mut Vec<u8>, labels: &[u8], range: Range<usize>| {
            append_floats(message, labels, &times_ms[range.clone()], &values[range]);
        };
        let measure = |size: &mut SizeCheck, range: Range<usize>| {
            size.add_floats(labels, &times_ms[range.clone()], &values[range]);
        };
        self.add(labels, (times_ms, FLOATS_AT_ONCE), |ms| *ms, append, measure)
    }

    fn histograms(
        &mut self,
        labels: &[u8],
        histograms: &[(i64, Histogram)],
    ) -> Result<(), MigrationError> {
        let append = |message: &mut Vec<u8>, labels: &[u8], range: Range<usize>| {
            append_histograms(message, labels, &histograms[range]);
        };
        let measure = |size: &mut SizeCheck, range: Range<usize>| {
            size.add_histograms(labels, &histograms[range]);
        };
        self.add(labels, (histograms, HISTOGRAMS_AT_ONCE), |(ms, _)| *ms, append, measure)
    }

    fn reject(&mut self, samples: u64, why: &str) {
        let samples = samples - self.skip(samples);
        if samples > 0 {
            self.open.samples_of_part += samples;
            self.open.rejected.add(samples, why);
        }
    }

    fn warn(&mut self, text: &str) {
        self.observer.warn(text);
    }

    fn progress(&mut self, size: u64) {
        // Report no progress while a resumed import skips the samples that were already sent.
        // Skipping is fast, and would make the estimated time left too short.
        if let Some(selected) = self.parts.get(self.open.part).filter(|_| self.to_skip == 0) {
            let part = &selected.part.name;
            let done = selected.done(size);
            self.observer.progress(Progress { part, done, counts: &self.done.counts });
        }
    }
}
