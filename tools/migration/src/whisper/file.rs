//! One whisper file.
//!
//! Format: all numbers are big endian, with 32 bits. The header has the aggregation, the longest
//! retention, the xFilesFactor and the number of archives, and then the offset, the step in seconds
//! and the number of slots of each archive, the finest first. An archive is a ring of slots, each
//! with a time in seconds and a value of 64 bits. The time of the first slot fixes where all others
//! belong. A slot keeps an old point until a new one falls into it.
//!
//! Always holds: a point that is returned is in the file, and times ascend.

use crate::error::MigrationError;

const HEADER_BYTES: usize = 16;
/// Bytes of the description of an archive, and of a slot.
const SLOT_BYTES: usize = 12;
/// How go-carbon's compressed files begin.
const COMPRESSED: &[u8] = b"whisper_compressed";
/// How far the clock of a sender may be ahead, in seconds. Later points age no others.
const AHEAD_S_MAX: i64 = 600;

/// The number of the aggregation `sum`.
const SUM: u32 = 2;

/// Where a file is corrupt, and why.
type Corrupt = (usize, String);

struct Archive<'a> {
    offset: usize,
    step_s: i64,
    slots: &'a [[u8; SLOT_BYTES]],
}

/// The points of a file in seconds: for each time, that of the finest archive.
///
/// Retentions count back from the file's last point, not from `now_s`. So a copy of a directory
/// gives the same points whenever it is imported.
pub fn whisper_points(
    name: &str,
    bytes: &[u8],
    now_s: i64,
) -> Result<Vec<(i64, f64)>, MigrationError> {
    let name = name.to_owned();
    if bytes.starts_with(COMPRESSED) {
        let why = "it has go-carbon's compressed format; convert it to standard whisper first";
        return Err(MigrationError::Unsuitable { name, why: why.to_owned() });
    }

    let archives =
        archives(bytes).and_then(|all| all.iter().try_for_each(Archive::check).map(|()| all));
    let archives =
        archives.map_err(|(at, why)| MigrationError::Corrupt { name, offset: at as u64, why })?;
    let times = archives.iter().flat_map(Archive::points).map(|(time_s, _)| time_s);
    let last_s = times.filter(|time_s| *time_s <= now_s + AHEAD_S_MAX).max().unwrap_or(now_s);
    let mut points: Vec<(i64, f64)> = Vec::new();

    // The finer archives cover what is after this.
    let mut finer_after_s = i64::MAX;

    for archive in &archives {
        let stale_s = last_s - last_s % archive.step_s - archive.retention_s();
        // Points that were too old for the finer archives when they arrived are only here.
        let is_in_finer = |time_s: i64| {
            let next = points.get(points.partition_point(|point| point.0 < time_s));
            time_s > finer_after_s && next.is_some_and(|next| next.0 < time_s + archive.step_s)
        };
        let is_wanted = |(time_s, _): &(i64, f64)| *time_s > stale_s && !is_in_finer(*time_s);
        let mut more: Vec<_> = archive.points().filter(is_wanted).collect();

        if word(bytes, 0) == SUM {
            // The finer archives may begin within a step, whose total includes their points.
            for (time_s, total) in &mut more {
                let later = &points[points.partition_point(|point| point.0 < *time_s)..];
                let within = later.iter().take_while(|point| point.0 < *time_s + archive.step_s);
                *total = within.fold(*total, |rest, point| rest - point.1);
            }
        }

        points.append(&mut more);
        points.sort_by_key(|point| point.0);
        finer_after_s = finer_after_s.min(stale_s);
    }

    Ok(points)
}

/// The step of the finest archive; `None` if the file is corrupt.
pub(super) fn step_s(bytes: &[u8]) -> Option<i64> {
    Some(archives(bytes).ok()?.first()?.step_s)
}

fn word(bytes: &[u8], index: usize) -> u32 {
    u32::from_be_bytes(bytes.as_chunks().0[index])
}

fn archives(bytes: &[u8]) -> Result<Vec<Archive<'_>>, Corrupt> {
    let part = |what: &str, offset: usize, len: usize| {
        let end = offset + len;
        let why = || format!("the file ends here, but {what} goes on to offset {end}");
        bytes.get(offset..end).ok_or_else(|| (bytes.len(), why()))
    };
    let header = part("its header", 0, HEADER_BYTES)?;
    let aggregation = word(header, 0);
    let count = word(header, 3) as usize;

    if !(1..=8).contains(&aggregation) {
        return Err((0, format!("whisper has no aggregation with the number {aggregation}")));
    } else if !(0.0..=1.0).contains(&f32::from_bits(word(header, 2))) {
        return Err((8, "the xFilesFactor is not between 0 and 1".to_owned()));
    } else if count == 0 {
        return Err((12, "it has no archive".to_owned()));
    }

    let descriptions = part("its header", HEADER_BYTES, count * SLOT_BYTES)?;
    let mut archives: Vec<Archive<'_>> = Vec::new();
    let mut end = HEADER_BYTES + descriptions.len();

    for (index, description) in descriptions.chunks(SLOT_BYTES).enumerate() {
        let [offset, step_s, slots] = [0, 1, 2].map(|at| word(description, at));
        let offset = offset as usize;
        let step_s = i64::from(step_s);
        // Each step is a multiple of the one before, which also bounds the number of archives.
        let is_coarser = |last: &Archive<'_>| step_s > last.step_s && step_s % last.step_s == 0;
        if offset != end || slots == 0 || step_s == 0 || !archives.last().is_none_or(is_coarser) {
            let why =
                format!("an archive cannot have {slots} points of {step_s}s at offset {offset}");
            return Err((HEADER_BYTES + index * SLOT_BYTES, why));
        }

        let slots = part("an archive", offset, slots as usize * SLOT_BYTES)?;
        end += slots.len();
        archives.push(Archive { offset, step_s, slots: slots.as_chunks().0 });
    }

    Ok(archives)
}

impl Archive<'_> {
    const fn retention_s(&self) -> i64 {
        self.step_s * self.slots.len() as i64
    }

    /// The points in the order of their slots, stale ones too.
    fn points(&self) -> impl Iterator<Item = (i64, f64)> {
        let point = |slot: &[u8; SLOT_BYTES]| {
            let bits = u64::from(word(slot, 1)) << 32 | u64::from(word(slot, 2));
            (i64::from(word(slot, 0)), f64::from_bits(bits))
        };
        self.slots.iter().map(point).filter(|(time_s, _)| *time_s != 0)
    }

    /// Whisper has no checksums, but each time has only one slot that it can be in.
    fn check(&self) -> Result<(), Corrupt> {
        let first_s = i64::from(word(&self.slots[0], 0));
        let mut due_s = first_s - first_s % self.step_s;
        for (index, slot) in self.slots.iter().enumerate() {
            let time_s = i64::from(word(slot, 0));
            if time_s != 0 && (time_s - due_s) % self.retention_s() != 0 {
                let why =
                    format!("the time {time_s} does not belong into this slot of its archive");
                return Err((self.offset + index * SLOT_BYTES, why));
            }
            due_s += self.step_s;
        }

        Ok(())
    }
}
