//! The files of the commit log: their names, their order, and their reuse.
//!
//! A segment is `EPOCH-CORE-SEQ.log`. When nothing in it is needed any more, it becomes
//! `free-EPOCH-CORE-SEQ.log` and a later segment reuses the file, because overwriting written
//! blocks is cheaper to sync than growing a file. While a segment's file is being prepared, it is
//! `next-EPOCH-CORE-SEQ.log`. It gets its final name when its header is on disk.
//!
//! `gone-EPOCH-CORE-SEQ.log` and `corrupt-EPOCH-CORE-SEQ.log` mark the log as released up to this
//! segment: it and all before it are never read again (see [`release`](super::release)).
//!
//! Always holds: the epoch in a file's name is at least that of every frame in the file. So an
//! epoch above all names is above all frames, and a frame from an earlier use of a file can never
//! be mistaken for a current one.

use super::frame::SegmentId;
use super::release::Disposal;
use std::collections::BTreeMap;
use std::path::{Path, PathBuf};

const FREE: &str = "free-";
const NEXT: &str = "next-";
const GONE: &str = "gone-";
const CORRUPT: &str = "damaged-";

#[must_use]
pub fn file_name(id: SegmentId) -> String {
    format!("{:08}-{:04}-{:08}.log", id.epoch, id.core, id.seq)
}

/// The file name of segment `id` after it is released.
#[must_use]
pub fn free_name(id: SegmentId) -> String {
    format!("{FREE}{}", file_name(id))
}

/// The file name of segment `id` before its header is durable.
#[must_use]
pub fn next_name(id: SegmentId) -> String {
    format!("{NEXT}{}", file_name(id))
}

/// The file name that marks a log as released up to segment `id`.
#[must_use]
pub fn released_name(id: SegmentId, disposal: Disposal) -> String {
    let prefix = match disposal {
        Disposal::Free => GONE,
        Disposal::Corrupt => CORRUPT,
    };
    format!("{prefix}{}", file_name(id))
}

/// The meaning of a file name.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Name {
    Segment(SegmentId),
    /// A file that was this segment and may be reused.
    Free(SegmentId),
    /// A file that is prepared to become this segment.
    Next(SegmentId),
    /// Marks this segment and all before it in its log as released.
    Released(SegmentId, Disposal),
}

/// Parses the file name `name`; `None` if it is not one of the log's.
#[must_use]
pub fn parse_name(name: &str) -> Option<Name> {
    let id = |prefix: &str| name.strip_prefix(prefix).and_then(parse_id);
    let released = |disposal: Disposal| move |id: SegmentId| Name::Released(id, disposal);
    (parse_id(name).map(Name::Segment))
        .or_else(|| id(FREE).map(Name::Free))
        .or_else(|| id(NEXT).map(Name::Next))
        .or_else(|| id(GONE).map(released(Disposal::Free)))
        .or_else(|| id(CORRUPT).map(released(Disposal::Corrupt)))
}

fn parse_id(name: &str) -> Option<SegmentId> {
    let mut parts = name.strip_suffix(".log")?.split('-');
    let id = SegmentId {
        epoch: parts.next()?.parse().ok()?,
        core: parts.next()?.parse().ok()?,
        seq: parts.next()?.parse().ok()?,
    };
    // The last epoch is never used, so there is always a next one.
    let ours = parts.next().is_none() && file_name(id) == name && id.epoch < u32::MAX;
    ours.then_some(id)
}

/// The content of the log's directory.
#[derive(Debug, Default, Clone)]
pub struct Listing {
    /// The segments to read, ordered by epoch, core and position.
    pub segments: Vec<SegmentId>,
    /// The release marker of each log that has one. Earlier segments may still have their names;
    /// they are not in `segments`.
    pub released: Vec<(SegmentId, Disposal)>,
    /// The number of files that may be reused.
    pub free: usize,
    /// The highest epoch in any name, 0 if there is none.
    pub last_epoch: u32,
}

impl Listing {
    /// Parses file names and ignores those that are not the log's.
    pub fn from_names<'a>(names: impl Iterator<Item = &'a str>) -> Self {
        let mut listing = Self::default();
        let mut released = BTreeMap::new();

        for name in names.filter_map(parse_name) {
            let (Name::Segment(id) | Name::Free(id) | Name::Next(id) | Name::Released(id, _)) =
                name;
            listing.last_epoch = listing.last_epoch.max(id.epoch);

            match name {
                Name::Segment(id) => listing.segments.push(id),
                Name::Free(_) | Name::Next(_) => listing.free += 1,
                Name::Released(_, disposal) => {
                    let last = released.entry((id.epoch, id.core)).or_insert((id, disposal));
                    if id.seq > last.0.seq {
                        *last = (id, disposal);
                    }
                }
            }
        }

        listing.segments.retain(|id| {
            released.get(&(id.epoch, id.core)).is_none_or(|(last, _)| id.seq > last.seq)
        });
        listing.segments.sort_unstable();
        listing.released = released.into_values().collect();
        listing
    }

    /// The epoch of a new run: above that of every frame in any file of the directory.
    ///
    /// # Panics
    /// After 2^32 - 2 starts.
    #[must_use]
    pub fn next_epoch(&self) -> u32 {
        let next = self.last_epoch + 1;
        assert!(next < u32::MAX, "fewer than 2^32 starts");
        next
    }
}

#[must_use]
pub fn path(dir: &Path, id: SegmentId) -> PathBuf {
    dir.join(file_name(id))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn names_round_trip_and_foreign_files_are_ignored() {
        let id = SegmentId { epoch: 3, core: 1, seq: 12 };
        assert_eq!(file_name(id), "00000003-0001-00000012.log");
        assert_eq!(parse_name(&file_name(id)), Some(Name::Segment(id)));
        assert_eq!(parse_name(&free_name(id)), Some(Name::Free(id)));
        assert_eq!(parse_name(&next_name(id)), Some(Name::Next(id)));

        for (disposal, name) in [
            (Disposal::Free, "gone-00000003-0001-00000012.log"),
            (Disposal::Corrupt, "damaged-00000003-0001-00000012.log"),
        ] {
            assert_eq!(released_name(id, disposal), name);
            assert_eq!(parse_name(name), Some(Name::Released(id, disposal)));
        }

        let strangers = [
            "3-1-12.log",
            "00000003-0001-00000012",
            "LOCK",
            "free-00000001.log",
            "free-next-00000003-0001-00000012.log",
            "4294967295-0000-00000000.log",
            "-0000-00000000.log",
        ];

        for name in strangers {
            assert_eq!(parse_name(name), None, "{name}");
        }
    }

    #[test]
    fn an_epoch_is_above_all_names_of_files_whatever_they_are_for() {
        let epoch = |names: &[&str]| Listing::from_names(names.iter().copied()).next_epoch();
        assert_eq!(epoch(&[]), 1);
        assert_eq!(epoch(&["00000002-0000-00000000.log", "x", "00000001-0001-00000000.log"]), 3);
        assert_eq!(epoch(&["00000002-0000-00000000.log", "free-00000007-0000-00000000.log"]), 8);
        assert_eq!(epoch(&["next-00000009-0003-00000000.log"]), 10);
        assert_eq!(epoch(&["gone-00000009-0003-00000000.log"]), 10);
        assert_eq!(epoch(&["damaged-00000009-0003-00000000.log"]), 10);

        let names = ["00000002-0000-00000000.log", "00000001-0001-00000000.log"];
        let listing = Listing::from_names(names.into_iter());
        assert_eq!((listing.segments[0].epoch, listing.free), (1, 0));
    }
}
