//! Finds files that the registers list but the data directory lacks. A register is a core's list of
//! the block files and log segments that must exist.
//!
//! If the directory is a copy of a running node's, its files and registers date from different
//! moments. A listed file may then be absent, while its samples are in a newer compacted file, in
//! the older inputs of a compaction, or in the commit log. That loses no data and is not reported.
//! Neither are cases that cannot be decided.

use super::read::{RegisterHistory, RegisterStep};
use super::{LogId, NamespaceFile, NeededSegments, RegisterOwner, read_all};
use crate::block::{self, BlockName};
use crate::commitlog::segment::Listing;
use crate::owner::ShardRange;
use crate::periods::PERIOD_MAX;
use crate::volumes::BLOCKS_DIR;
use m3_io::file;
use m3_io::{CoreId, boxed};
use m3_metric::{NamespaceId, Timestamp, btree};
use std::cmp::Reverse;
use std::collections::{BTreeMap, BTreeSet};
use std::fmt;
use std::io;
use std::ops::RangeInclusive;
use std::path::Path;

/// The file in a data directory that has the last time at which a start found commit logs missing.
pub const LOST_LOG_FILE: &str = "kv/lost-log";

/// Data that is missing from a data directory.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub enum MissingData {
    File(NamespaceId, BlockName),
    /// Segments of a log, the first and the last one.
    Log {
        log: LogId,
        segments: (u32, u32),
        /// Their samples arrived after this time; 0 if unknown.
        since_ns: i64,
    },
}

impl fmt::Display for MissingData {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Self::File(namespace, name) => {
                let [from, to] = [name.start_ns, name.last_ns].map(|ns| Timestamp(ns).second());
                let number = namespace.0;
                let name = name.file_name();
                write!(f, "namespace number {number} lacks samples from {from} to {to}: no {name}")
            }
            Self::Log { log: (epoch, core), segments: (first, last), since_ns } => {
                write!(f, "all namespaces may lack samples")?;
                if *since_ns != 0 {
                    write!(f, " that arrived after {}", Timestamp(*since_ns).second())?;
                }
                write!(
                    f,
                    ": the commit log of core {core} in run {epoch} has no segments {first} to \
                     {last}"
                )
            }
        }
    }
}

/// The files that exist in a data directory.
#[derive(Debug, Default)]
struct DirContents {
    files: BTreeSet<NamespaceFile>,
    log: Listing,
}

/// Finds what is missing from `data_dir`. Files for which `is_kept` is false are ignored: their
/// namespace is deleted, or their samples are past retention.
pub async fn find(
    data_dir: &Path,
    namespaces: &[NamespaceId],
    is_kept: impl Fn(&NamespaceFile) -> bool,
) -> io::Result<Vec<MissingData>> {
    let log_dir = data_dir.join("commitlog");
    if !file::exists(&log_dir).await? {
        return Ok(Vec::new());
    }

    let registers = read_all(&log_dir).await?;
    if registers.is_empty() {
        return Ok(Vec::new());
    }

    let mut found = DirContents::default();
    for namespace in namespaces {
        let dir = block::directory(&data_dir.join(BLOCKS_DIR), *namespace);
        if !file::exists(&dir).await? {
            continue;
        }
        for entry in file::list_dir(&dir).await? {
            let name =
                BlockName::parse(&entry.name).or_else(|| BlockName::parse_corrupt(&entry.name));
            found.files.extend(name.map(|name| (*namespace, name)));
        }
    }

    let entries = file::list_dir(&log_dir).await?;
    found.log = Listing::from_names(entries.iter().map(|entry| entry.name.as_str()));
    Ok(missing(registers, &found, is_kept))
}

/// Marks the block file `name` as missing, by durably creating an empty file with its quarantine
/// name in `dir`. Responses that lack its samples then carry a warning, also after restarts.
/// Returns false if the quarantine name existed already.
#[boxed]
pub async fn mark(dir: &Path, name: &BlockName) -> io::Result<bool> {
    let is_new = match file::File::create_new(dir.join(name.corrupt_name())).await {
        Err(error) if error.kind() == io::ErrorKind::AlreadyExists => false,
        made => made?.close().await.map(|()| true)?,
    };
    file::sync_dir(dir).await?;
    Ok(is_new)
}

fn missing(
    mut registers: Vec<RegisterHistory>,
    found: &DirContents,
    is_kept: impl Fn(&NamespaceFile) -> bool,
) -> Vec<MissingData> {
    let owners = || registers.iter().map(|history| history.register.owner);
    let Some(last) = owners().max_by_key(|owner| (owner.epoch, Reverse(owner.core))) else {
        return Vec::new();
    };

    let volume_epoch = owners().map(|owner| owner.volume_epoch).max().unwrap_or_default();
    let is_newer = |(_, name): &NamespaceFile| name.volume.epoch > volume_epoch;
    if found.log.last_epoch > last.epoch || found.files.iter().any(is_newer) {
        // A release that writes no registers (the cores' lists of files that must exist) has run on
        // the directory since, so they are outdated.
        return Vec::new();
    }

    // At a start, each core writes its register (its list of files that must exist) before any file
    // changes. So once all cores of the last run have a register, those of earlier runs are
    // ignored; until then they apply too. A run is identified by its epoch (the number of its
    // commit log) and its core count. The epoch alone is not enough: a run that ended before it
    // wrote any segment has the same epoch as the next, and may have had more cores.
    let is_of_last = |history: &RegisterHistory| {
        let RegisterOwner { epoch, core_count, .. } = history.register.owner;
        (epoch, core_count) == (last.epoch, last.core_count)
    };
    if registers.iter().filter(|history| is_of_last(history)).count() >= last.core_count.into() {
        registers.retain(is_of_last);
    }

    let named: BTreeSet<NamespaceFile> =
        btree::set(registers.iter().flat_map(|history| history.register.files.iter().copied()));
    let look = Checker { found, named: &named };
    let mut missing = BTreeSet::new();
    for history in &registers {
        let files = history.register.files.iter().filter(|file| is_kept(file));
        let lacking = files.filter(|file| !look.has(file, history, history.steps.len()));
        missing.extend(lacking.map(|(namespace, name)| MissingData::File(*namespace, *name)));
        missing.extend(look.missing_log(history));
    }

    missing.into_iter().collect()
}

struct Checker<'a> {
    found: &'a DirContents,
    /// All files that registers name.
    named: &'a BTreeSet<NamespaceFile>,
}

impl Checker<'_> {
    /// Whether the samples of a `file` that a register (a core's list of files that must exist)
    /// names are still there: in the file itself, in a later compaction, in the inputs that it was
    /// compacted from, or in the commit log that it was flushed from. Only the first `until` steps
    /// of the register's `history` are searched for the file's origin.
    fn has(&self, file: &NamespaceFile, history: &RegisterHistory, until: usize) -> bool {
        if self.found.files.contains(file) || self.is_merged_since(file) {
            return true;
        }

        let steps = history.steps[..until].iter().enumerate();
        let Some((at, step)) = steps.rev().find(|(_, step)| step.change.new.contains(file)) else {
            return self.has_source(file);
        };
        if step.change.gone.is_empty() {
            return self.has_logs_of(step, history.register.owner);
        }

        step.change.gone.iter().all(|source| self.has(source, history, at))
    }

    /// The existing files that no register (a core's list of files that must exist) names, that
    /// have the same namespace and shard range as the given file, and whose time range begins in
    /// `starts_ns`.
    fn others(
        &self,
        (namespace, name): &NamespaceFile,
        starts_ns: RangeInclusive<i64>,
    ) -> impl Iterator<Item = BlockName> {
        let first = BlockName { start_ns: *starts_ns.start(), last_ns: i64::MIN, ..*name };
        let near = self.found.files.range((*namespace, first)..);
        let near = near.take_while(move |(other, found)| {
            other == namespace && starts_ns.contains(&found.start_ns)
        });
        let others = near.filter(move |file| !self.named.contains(file));
        others.map(|(_, found)| *found).filter(move |found| found.part == name.part)
    }

    /// Whether `file` is missing only because it was compacted into another file. In a copy of a
    /// running node's directory, that can happen after the register (the list of files that must
    /// exist) was copied. It is assumed if an unlisted compacted file covers the time range of
    /// `file`, and is at its position in write order or later.
    fn is_merged_since(&self, file: &NamespaceFile) -> bool {
        let place = |name: &BlockName| (name.volume.epoch, name.volume.number);
        let is_later = |other: BlockName| {
            other.volume.merges > 0
                && place(&other) >= place(&file.1)
                && (place(&other) > place(&file.1) || other.volume.merges > file.1.volume.merges)
        };
        let start_ns = file.1.start_ns;
        let mut others = self.others(file, start_ns.saturating_sub(PERIOD_MAX.0)..=start_ns);
        others.any(|other| other.last_ns >= file.1.last_ns && is_later(other))
    }

    /// Whether the newest input of a compacted file exists.
    fn has_source(&self, file: &NamespaceFile) -> bool {
        let volume = file.1.volume;
        let is_source = |other: BlockName| {
            (other.volume.epoch, other.volume.number) == (volume.epoch, volume.number)
                && other.volume.merges < volume.merges
        };
        let mut others = self.others(file, file.1.start_ns..=file.1.last_ns);
        others.any(|other| other.last_ns <= file.1.last_ns && is_source(other))
    }

    /// Whether the commit log segments still exist that held the samples of the flush `step`.
    fn has_logs_of(&self, step: &RegisterStep, owner: RegisterOwner) -> bool {
        let own = (owner.epoch, owner.core);
        let flushed = step.change.logs.iter().find(|(log, _)| *log == own);
        let end = flushed.and_then(|(_, needed)| needed.map(|needed| needed.until));
        step.logs_before.iter().all(|(log, needed)| {
            let until = end.filter(|_| *log == own).unwrap_or(needed.until);
            self.lacking(*log, NeededSegments { until, ..*needed }).is_none()
        })
    }

    /// The first and the last of the `needed` segments of `log` that do not exist. `None` if all
    /// exist.
    fn lacking(&self, log: LogId, needed: NeededSegments) -> Option<(u32, u32)> {
        let segments = self.found.log.segments.iter();
        let there: Vec<u32> =
            segments.filter(|id| (id.epoch, id.core) == log).map(|id| id.seq).collect();
        // Segments are numbered without gaps, so all segments before the first existing one once
        // existed too, even if the register does not know of them yet.
        let until = there.first().map_or(needed.until, |first| needed.until.max(*first));
        let mut lacking = (needed.from..until).filter(|seq| there.binary_search(seq).is_err());
        let first = lacking.next()?;
        Some((first, lacking.next_back().unwrap_or(first)))
    }

    /// Whether there are block files from a flush that the core's register (its list of files that
    /// must exist) does not name. These files were copied later than the register, and may hold the
    /// samples of missing log segments.
    fn is_of_later_moment(&self, owner: RegisterOwner) -> bool {
        let part = ShardRange::of_core(CoreId(owner.core), owner.core_count);
        let is_of_run =
            |name: &&BlockName| name.volume.epoch == owner.volume_epoch && name.part.overlaps(part);
        let mut last_named: BTreeMap<ShardRange, u32> = BTreeMap::new();
        for name in self.named.iter().map(|(_, name)| name).filter(is_of_run) {
            let last = last_named.entry(name.part).or_default();
            *last = name.volume.number.max(*last);
        }

        let mut found = self.found.files.iter().map(|(_, name)| name).filter(is_of_run);
        found.any(|name| last_named.get(&name.part).is_none_or(|last| name.volume.number > *last))
    }

    fn missing_log(&self, history: &RegisterHistory) -> Vec<MissingData> {
        if self.is_of_later_moment(history.register.owner) {
            return Vec::new();
        }

        let lacking = history.register.logs.iter().filter_map(|(log, needed)| {
            let log = *log;
            let since_ns = needed.since_ns;
            let segments = self.lacking(log, *needed)?;
            Some(MissingData::Log { log, segments, since_ns })
        });
        lacking.collect()
    }
}

#[cfg(test)]
mod tests;
