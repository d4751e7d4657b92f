//! Inspects one segment and reports its content and any corruption. Read-only.

use super::edits::LastSeries;
use super::entry::{BadEntry, Entries, Entry};
use super::frame::{self, FrameKind, SEGMENT_HEADER_BYTES, SegmentHeader, SegmentId};

/// The content and the corruption of a segment.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct SegmentReport {
    /// Frames with entries.
    pub frames: u64,
    /// Series that the segment defines.
    pub series: u64,
    pub samples: u64,
    pub exemplars: u64,
    pub deletions: u64,
    /// Bytes up to the end of the last frame.
    pub bytes: u64,
    /// Whether the segment is sealed. The last segment of an active log is not.
    pub is_sealed: bool,
    /// The offset and description of each corruption.
    pub corruption: Vec<(u64, String)>,
}

/// Reads the segment `id` and calls `each` with its entries.
pub fn check(id: SegmentId, bytes: &[u8], mut each: impl FnMut(&Entry<'_>)) -> SegmentReport {
    let mut report = SegmentReport { bytes: SEGMENT_HEADER_BYTES as u64, ..Default::default() };
    match SegmentHeader::decode(bytes) {
        Ok(header) if header.id == id => {}
        Ok(_) => report.corruption.push((0, "this is the content of another segment".to_owned())),
        Err(error) => report.corruption.push((0, error.to_string())),
    }

    let mut at = SEGMENT_HEADER_BYTES;
    loop {
        let rest = bytes.get(at..).unwrap_or_default();
        let Some(found) = frame::decode(id, rest) else {
            let Some(next) = frame::find_frame(id, bytes, at) else { return report };
            report
                .corruption
                .push((at as u64, "unreadable frame before a readable one".to_owned()));
            at = next;
            continue;
        };

        let offset = at as u64;
        at += found.bytes;
        report.bytes = at as u64;
        if found.kind == FrameKind::Seal {
            report.is_sealed = true;
            return report;
        }

        report.frames += 1;
        if let Err(BadEntry(what)) = count(&mut report, found.payload, &mut each) {
            report.corruption.push((offset, what.to_owned()));
        }
    }
}

fn count(
    report: &mut SegmentReport,
    payload: &[u8],
    each: &mut impl FnMut(&Entry<'_>),
) -> Result<(), BadEntry> {
    let mut last = LastSeries::default();
    for entry in Entries(payload) {
        let entry = last.expand(entry?)?;
        each(&entry);

        match entry {
            Entry::Series { .. } => report.series += 1,
            Entry::Deletion { .. } => report.deletions += 1,
            Entry::Histogram { .. } => report.samples += 1,
            Entry::Exemplar { .. } => report.exemplars += 1,
            // Their samples were counted.
            Entry::Details { .. } | Entry::Stamp { .. } => {}
            Entry::Samples { samples, .. } => {
                for sample in samples {
                    sample?;
                    report.samples += 1;
                }
            }
        }
    }

    Ok(())
}
