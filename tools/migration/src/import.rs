//! Runs an import: checks that the node would accept it, and sends the source's parts in order.
//!
//! Samples go by remote write, so an import is a write like any other. It is as durable, and a
//! sample that is sent twice is stored once. That makes an import safe to repeat; the checkpoint
//! only saves time.

mod check;
mod checkpoint;
mod labels;
mod size;
mod target;
mod writer;

pub use checkpoint::Checkpoint;
pub use labels::AddedLabels;
pub use target::Target;

use crate::{MigrationError, Part, Selection, Source};
use check::Scan;
use m3_metric::RejectedSamples;
use std::sync::mpsc::sync_channel;
use writer::Writer;

/// What has become of the selected samples.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Counts {
    pub read: u64,
    /// The samples that the node has stored, or would store in a dry run.
    pub stored: u64,
    pub rejected: RejectedSamples,
    /// Dropped by the node, since another replica of their HA pair is elected for their time.
    pub deduplicated: u64,
    /// Dropped by the node's relabeling rules.
    pub relabeled: u64,
    /// Dropped by the node's downsampling rules, and not aggregated either.
    pub discarded: u64,
    /// Hidden at once, since they are past the retention of their rule or tenant.
    pub hidden: u64,
    /// The stored samples that are too old for the aggregator tier to aggregate.
    pub unaggregated: u64,
}

impl std::ops::AddAssign for Counts {
    fn add_assign(&mut self, other: Self) {
        self.read += other.read;
        self.stored += other.stored;
        self.rejected += other.rejected;
        self.deduplicated += other.deduplicated;
        self.relabeled += other.relabeled;
        self.discarded += other.discarded;
        self.hidden += other.hidden;
        self.unaggregated += other.unaggregated;
    }
}

/// How far an import is.
#[derive(Clone, Copy, Debug)]
pub struct Progress<'a> {
    pub part: &'a str,
    /// From 0 to 1; `None` if the source does not know its size.
    pub done: Option<f64>,
    pub counts: &'a Counts,
}

/// Shows an import to the user.
pub trait Observer {
    fn warn(&mut self, text: &str);
    /// Says what the import does next.
    fn note(&mut self, text: &str);
    fn progress(&mut self, progress: Progress<'_>);
}

pub struct Import<'a> {
    pub source: &'a mut dyn Source,
    pub selection: &'a Selection<'a>,
    pub target: &'a Target,
    pub observer: &'a mut dyn Observer,
}

impl Import<'_> {
    /// Reads everything and sends nothing.
    pub fn dry_run(self, counts: &mut Counts) -> Result<(), MigrationError> {
        let mut scan = Scan::new(self.selection, self.target, self.observer);
        let parts = selected_parts(self.source, &mut scan)?;
        let result = scan.read(self.source, &parts, |_, _| true);
        *counts = scan.counts.clone();
        let too_large = scan.size.as_mut().and_then(|size| size.require_fit().err());
        for advice in scan.advice(&parts).into_iter().chain(too_large.map(|why| why.to_string())) {
            self.observer.warn(&advice);
        }
        result
    }

    /// Sends the samples that `checkpoint` does not cover yet. Unless `is_forced`, stops before it
    /// sends a sample that is too old for the node, or that does not fit into the node's
    /// `retentionSize`. `counts` is set even if the import fails.
    pub fn run(
        self,
        checkpoint: &mut Checkpoint,
        is_forced: bool,
        counts: &mut Counts,
    ) -> Result<(), MigrationError> {
        let Self { source, selection, target, observer } = self;
        let mut scan = Scan::new(selection, target, observer);
        let parts = selected_parts(source, &mut scan)?;
        let resumed = checkpoint.resume(&parts);
        if !is_forced && resumed.is_none() {
            scan.check(source, &parts)?;
        }

        let is_read_once = parts.iter().any(|selected| selected.part.version.is_none());
        let must_fit = !is_forced && (is_read_once || resumed.is_some());
        if must_fit && target.room.is_some() {
            observer.note("the size is not known in advance: the import stops if the node is full");
        }
        if let Some(resumed) = &resumed {
            let read = resumed.counts.read;
            observer.note(&format!("resuming an interrupted import after {read} samples"));
        }

        // The next request is encoded while the node stores one. Only one is in flight, so that
        // later samples overwrite earlier ones.
        let (requests, bodies) = sync_channel::<(Vec<u8>, u64)>(1);
        let (acknowledge, responses) = sync_channel(1);

        std::thread::scope(|scope| {
            scope.spawn(move || {
                for (body, samples) in bodies {
                    // This fails only if the import has ended with another error.
                    let _ = acknowledge.send((target.write(&body, samples), body));
                }
            });

            let link = writer::Link { requests, responses };
            let mut writer =
                Writer::new(selection, (target, is_forced), link, checkpoint, observer);
            writer.must_fit = must_fit;
            let result = writer.send(source, &parts, resumed.unwrap_or_default());
            let size = writer.size.take();
            *counts = writer.into_counts();
            result.and_then(|()| size.map_or(Ok(()), |size| size.require_kept(target)))
        })
    }
}

/// A part that may have selected samples.
struct SelectedPart {
    /// Its index for [`Source::read`].
    index: usize,
    part: Part,
    /// The total size of the selected parts before this part. `size_of_all` is that of all selected
    /// parts.
    size_before: u64,
    size_of_all: u64,
}

impl SelectedPart {
    /// The fraction of the whole import that is done once `size` of this part of the source, such
    /// as a block or a file, has been read.
    fn done(&self, size: u64) -> Option<f64> {
        let size = self.size_before.saturating_add(size.min(self.part.size));
        (self.size_of_all > 0).then(|| size as f64 / self.size_of_all as f64)
    }
}

fn selected_parts(
    source: &mut dyn Source,
    scan: &mut Scan<'_>,
) -> Result<Vec<SelectedPart>, MigrationError> {
    let selection = scan.selection;
    let mut selected = Vec::new();
    let mut size = 0_u64;
    for (index, part) in source.parts(selection, scan)?.into_iter().enumerate() {
        let is_outside = part.times_ms.as_ref().is_some_and(|times| {
            times.end() < selection.times_ms.start() || times.start() > selection.times_ms.end()
        });
        if !is_outside {
            let size_before = size;
            size = size.saturating_add(part.size);
            selected.push(SelectedPart { index, part, size_before, size_of_all: 0 });
        }
    }

    selected.iter_mut().for_each(|part| part.size_of_all = size);
    Ok(selected)
}
