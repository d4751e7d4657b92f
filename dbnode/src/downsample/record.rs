//! The dirty-window file, which says what has to be recomputed after a crash.
//!
//! It has one line per dirty time span, and one per series that lost samples, since storage may no
//! longer know that series. A node that stops has such lines for late samples too, instead of
//! spans: it may start with other rules, which must not change the windows of other series.
//!
//! ```text
//! late windows 1
//! 1700000000000000000 1700000600000000000
//! 1700000000000000000 1700000600000000000 5f5f6e616d655f5f...
//! ```
//!
//! Version 2 also has a line for each span that a forwarding target has yet to be sent, with the
//! target's id. A file without such lines is written as version 1. The backlog of a throttled
//! tenant also has its label and name, in hex. A release that ignores those sends all series.
//!
//! ```text
//! late windows 2
//! forward 8c3f5a0e6d1b2477 1700000000000000000 1700000010000000000
//! forward 8c3f5a0e6d1b2477 1700000000000000000 1700000090000000000 7465616d 73686f70
//! ```

use super::{Downsampler, late::WindowRun};
use crate::throttled::{TenantSpan, ThrottledTenant};
use m3_aggregator::{Observed, Slot};
use m3_metric::{Hex, Labels, Sample};
use m3_shard::CoreStore;
use std::fmt::Write as _;

const HEAD: &str = "late windows 1";
const HEAD_WITH_TARGETS: &str = "late windows 2";

/// The contents of a dirty-window file. Time spans are in nanoseconds, with exclusive ends.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct DirtyRecord {
    /// Spans that cover all changes.
    pub spans: Vec<(i64, i64)>,
    /// The time span and canonical labels of each series that lost samples.
    pub losses: Vec<((i64, i64), Vec<u8>)>,
    /// Spans with late samples that are to be forwarded, each with the id of its target.
    pub unsent: Vec<(u64, (i64, i64))>,
    /// The backlogs of throttled tenants, each with the id of its target.
    pub backlogs: Vec<(u64, TenantSpan)>,
}

impl DirtyRecord {
    #[must_use]
    pub fn encode(&self) -> Vec<u8> {
        let has_targets = !self.unsent.is_empty() || !self.backlogs.is_empty();
        let mut text = format!("{}\n", if has_targets { HEAD_WITH_TARGETS } else { HEAD });
        for (id, (from_ns, to_ns)) in &self.unsent {
            let _ = writeln!(text, "forward {id:016x} {from_ns} {to_ns}");
        }

        for (id, (tenant, (from_ns, to_ns))) in &self.backlogs {
            let [label, name] = [&tenant.label, &tenant.name].map(|text| Hex(text.as_bytes()));
            let _ = writeln!(text, "forward {id:016x} {from_ns} {to_ns} {label} {name}");
        }

        for (from_ns, to_ns) in &self.spans {
            let _ = writeln!(text, "{from_ns} {to_ns}");
        }

        for ((from_ns, to_ns), labels) in &self.losses {
            let _ = writeln!(text, "{from_ns} {to_ns} {}", Hex(labels));
        }

        text.into_bytes()
    }

    /// Reads what [`Self::encode`] wrote.
    #[must_use]
    pub fn decode(bytes: &[u8]) -> Option<Self> {
        let mut lines = std::str::from_utf8(bytes).ok()?.lines();
        lines.next().filter(|head| [HEAD, HEAD_WITH_TARGETS].contains(head))?;

        let mut record = Self::default();
        for line in lines {
            let mut words = line.split(' ').peekable();
            let target = match words.next_if_eq(&"forward") {
                Some(_) => Some(u64::from_str_radix(words.next()?, 16).ok()?),
                None => None,
            };
            let mut number = || words.next()?.parse().ok();
            let span = (number()?, number()?);
            match (target, words.next()) {
                (Some(id), None) => record.unsent.push((id, span)),
                (Some(id), Some(label)) => {
                    let text = |hex| String::from_utf8(decode_hex(hex)?).ok();
                    let tenant =
                        ThrottledTenant { label: text(label)?, name: text(words.next()?)? };
                    record.backlogs.push((id, (tenant, span)));
                }
                (None, Some(labels)) => record.losses.push((span, decode_hex(labels)?)),
                (None, None) => record.spans.push(span),
            }
        }

        Some(record)
    }
}

impl Downsampler {
    /// The end of the last closed window of any resolution; `i64::MIN` if nothing is downsampled.
    #[must_use]
    pub fn closed_until(&self) -> i64 {
        let is_used = self.config.is_used();
        let closed = self.levels.iter().filter(|_| is_used).map(m3_aggregator::Windows::closed_ns);
        closed.max().unwrap_or(i64::MIN)
    }

    /// Adds the timestamps of late samples, before these are stored, to the time spans that are
    /// saved on disk and downsampled again after a crash.
    pub fn expect_late(&mut self, times_ns: impl Iterator<Item = i64>) {
        times_ns.for_each(|ts_ns| self.late.expect(ts_ns));
    }

    /// Whether the list of windows to recompute has changed, and has to be written to disk before a
    /// write is acknowledged.
    #[must_use]
    pub const fn needs_saving(&self) -> bool {
        self.late.needs_saving()
    }

    /// The time spans and series to downsample again, as a record to save on disk. Also returns the
    /// record's version, to pass to [`Self::set_saved`] after saving.
    #[must_use]
    pub fn to_save(&self, store: &CoreStore) -> (DirtyRecord, u64) {
        let (spans, number) = self.late.to_save();
        let losses = self.late.losses(self.resolution_ns()).into_iter();
        let losses =
            losses.filter_map(|(slot, span)| Some((span, self.series_labels(slot, store)?)));
        let spans = spans.iter().collect();
        let losses = losses.collect();
        (DirtyRecord { spans, losses, ..DirtyRecord::default() }, number)
    }

    /// Records that this version from [`Self::to_save`] is on disk.
    pub const fn set_saved(&mut self, number: u64) {
        self.late.set_saved(number);
    }

    /// Removes recomputed windows from the list of windows to recompute that is saved on disk.
    pub fn forget_recomputed(&mut self) {
        let resolution_ns = self.resolution_ns();
        self.late.forget_recomputed(resolution_ns);
    }

    /// For shutdown: makes the saved list of windows to recompute identify the changed series by
    /// their labels, instead of time spans that apply to all series.
    pub fn name_changed_series(&mut self) {
        self.late.name_series();
        self.forget_recomputed();
    }

    /// Loads the windows that were still to be recomputed when the node last stopped.
    pub fn restore_late(&mut self, record: &DirtyRecord, now_ns: i64) {
        record.spans.iter().for_each(|(from_ns, to_ns)| self.mark_all_dirty(*from_ns, *to_ns));
        for ((from_ns, to_ns), labels) in &record.losses {
            self.note_loss(labels, (*from_ns, to_ns.saturating_sub(1)), now_ns);
        }
    }

    /// Records that the samples of a series between two instants, both included, are being deleted,
    /// so that their windows are recomputed.
    pub fn note_loss(&mut self, labels: &[u8], (from_ns, to_ns): (i64, i64), now_ns: i64) {
        if !self.has_room_for_loss(labels) {
            self.samples_are_deleted(labels);
            self.changes += 1;
            return self.mark_all_dirty(from_ns.saturating_sub(1), to_ns.saturating_add(1));
        }

        let Some(slot) = self.slot_for(labels) else { return };
        self.samples_are_deleted(labels);
        self.changes += 1;

        let levels = self.aggregated(slot).map_or(0, super::AggregatedSeries::levels);
        for level in (0..self.levels.len()).filter(|level| levels & 1 << level != 0) {
            let windows = &self.levels[level];
            let level = level as u8;
            let resolution_ns = windows.resolution().0;

            // Include the previous window. Its value is stored at its end, so the deletion removes
            // the value too if that end is `from_ns`.
            let first_ns = windows.end_of(from_ns.saturating_sub(1));
            let span = (first_ns, windows.end_of(to_ns.min(now_ns)));
            let extent: WindowRun = self.extent((level, slot), span, true);
            if extent.first_ns <= extent.last_ns {
                self.late.note((level, resolution_ns), slot, extent, now_ns);
            }
        }
    }

    /// Allows `bytes` more memory for listing the series whose samples are being deleted. For a
    /// series that no longer fits, the deleted time span is downsampled again for all series.
    pub const fn set_loss_room(&mut self, bytes: u64) {
        self.late.set_loss_room(bytes);
    }

    fn has_room_for_loss(&mut self, labels: &[u8]) -> bool {
        let slot = self.by_labels.get(&self.identity(labels));
        slot.is_some_and(|slot| self.late.has_losses(*slot))
            || self.config.plan(&Labels::from_canonical(labels)).outputs.is_empty()
            || self.late.admit_loss(labels)
    }

    /// Marks the downsampling windows of `samples`, which were copied from another replica, to be
    /// computed from storage. The labels of the samples are in `buffer`.
    pub fn note_pulled(&mut self, samples: &[Sample], buffer: &[u8], now_ns: i64) {
        for same in samples.chunk_by(|a, b| a.series == b.series) {
            let Some(slot) = self.slot_for(same[0].series.labels_in(buffer)) else { continue };
            let levels = self.aggregated(slot).map_or(0, super::AggregatedSeries::levels);

            for level in (0..self.levels.len()).filter(|level| levels & 1 << level != 0) {
                let mut from_ns = i64::MAX;
                let mut to_ns = i64::MIN;
                for ts_ns in same.iter().map(|sample| sample.timestamp.0) {
                    if self.levels[level].mark_dirty(Slot(slot), ts_ns) == Observed::Later {
                        from_ns = from_ns.min(ts_ns);
                        to_ns = to_ns.max(ts_ns);
                    }
                }

                if from_ns <= to_ns {
                    self.note_late((level as u8, slot), (from_ns, to_ns), now_ns);
                }
            }
        }
    }

    /// The index of the downsampler's entry for a series, which is created if the series has not
    /// been written recently; `None` if no rule applies to the series.
    fn slot_for(&mut self, labels: &[u8]) -> Option<u32> {
        let identity = self.identity(labels);
        let known = self.by_labels.get(&identity).copied();
        if known.and_then(|slot| self.aggregated(slot)).is_some_and(|s| s.version == self.version) {
            return known;
        }

        let plan = self.config.plan(&Labels::from_canonical(labels));
        if plan.outputs.is_empty() {
            return None;
        }

        let slot = self.watch(labels, identity, &plan);
        self.aggregated_mut(slot)?.labels = Some(labels.into());
        Some(slot)
    }

    /// Pauses the recomputation of windows while samples are being deleted, until
    /// [`Self::release_hold`].
    pub const fn hold(&mut self) {
        self.late.hold();
    }

    /// Ends the pause that [`Self::hold`] began, once this core has deleted its samples.
    pub const fn release_hold(&mut self, now_ns: i64) {
        self.late.release(now_ns);
    }
}

fn decode_hex(text: &str) -> Option<Vec<u8>> {
    let digit = |byte: u8| char::from(byte).to_digit(16);
    let byte = |pair: &[u8]| u8::try_from(digit(pair[0])? << 4 | digit(*pair.get(1)?)?).ok();
    text.as_bytes().chunks(2).map(byte).collect()
}

#[cfg(test)]
mod tests {
    use super::DirtyRecord;

    #[test]
    fn the_record_round_trips() {
        let losses = vec![((-5, i64::MAX), vec![0, 1, 127, 128, 255]), ((1, 2), Vec::new())];
        let mut record = DirtyRecord {
            spans: vec![(-600, 1200), (1800, 2400)],
            losses,
            ..DirtyRecord::default()
        };
        assert!(record.encode().starts_with(b"late windows 1\n-600 1200\n"));
        assert_eq!(DirtyRecord::decode(&record.encode()).as_ref(), Some(&record));

        record.unsent.push((255, (10, 20)));
        assert!(record.encode().starts_with(b"late windows 2\nforward 00000000000000ff 10 20\n"));
        assert_eq!(DirtyRecord::decode(&record.encode()), Some(record));
        for corrupt in ["", "late windows 3\n", "late windows 1\n1\n", "late windows 1\n1 2 f\n"] {
            assert_eq!(DirtyRecord::decode(corrupt.as_bytes()), None, "{corrupt}");
        }
    }
}
