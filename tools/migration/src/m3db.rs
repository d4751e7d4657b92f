//! The data directory of an M3DB node, as a source. Each file set is a part.
//!
//! Format: `data/NAMESPACE/SHARD/fileset-START-VOLUME-KIND.db`, where START is the start of the
//! block in nanoseconds. Early releases wrote no VOLUME. `snapshots` has the same layout, for
//! samples that were in memory. A file set exists once its checkpoint file is written.
//!
//! Always holds: a later volume has all samples of the earlier ones, so only the last is read. A
//! snapshot is read after the flushed files of its block, since it can have later writes to it.

mod commit_log;
mod file_set;
mod records;
mod tags;
#[cfg(test)]
mod tests;
mod tsz;

pub use commit_log::scan_commit_log;
pub use file_set::{FileSet, M3File};

use crate::error::{MigrationError, io_error};
use crate::source::{Part, Selection, Sink, Source};
use m3_io::{blocking, helper};
use m3_metric::Timestamp;
use std::collections::{BTreeMap, BTreeSet};
use std::io;
use std::path::{Path, PathBuf};

/// The directories with file sets, in the order in which they are imported.
const AREAS: [&str; 2] = [FLUSHED, SNAPSHOTS];
const FLUSHED: &str = "data";
const SNAPSHOTS: &str = "snapshots";
const COMMIT_LOGS: &str = "commitlogs";

/// One namespace of M3DB.
#[derive(Debug)]
pub struct M3Source {
    /// M3DB's `filePathPrefix`.
    root: PathBuf,
    namespace: String,
    /// The file set of each part.
    volumes: Vec<Volume>,
}

/// Names a file set.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord)]
struct Volume {
    start_ns: i64,
    area: &'static str,
    shard: u32,
    /// `None` in the names of early releases.
    number: Option<u64>,
}

impl M3Source {
    /// `dir` is M3DB's `filePathPrefix`, or its `data`, or a namespace in that.
    pub fn new(dir: &Path, namespace: Option<&str>) -> Result<Self, MigrationError> {
        let name = dir.display().to_string();
        let unsuitable = |why: String| MigrationError::Unsuitable { name: name.clone(), why };
        let whole = dir.canonicalize().map_err(io_error("open", dir))?;
        let mut roots = whole.ancestors().take(3).enumerate();
        let is_root = |(up, root): &(usize, &Path)| match up {
            0 => AREAS.iter().any(|area| root.join(area).is_dir()),
            _ => whole.starts_with(root.join(FLUSHED)),
        };
        let (up, root) = roots.find(is_root).unwrap_or((0, &whole));
        let mut found = BTreeSet::new();

        for area in AREAS {
            let names = list(&root.join(area))?.into_iter().map(|entry| entry.name);
            found.extend(
                names.filter(|name| {
                    shards(&root.join(area).join(name)).is_ok_and(|s| !s.is_empty())
                }),
            );
        }

        let own = whole.file_name().and_then(|name| name.to_str()).filter(|_| up == 2);
        let all = found.iter().map(String::as_str).collect::<Vec<_>>().join(", ");

        let namespace = match namespace.or(own) {
            _ if found.is_empty() => Err(format!(
                "it has no file sets of M3DB. Name the directory that has {FLUSHED}/NAMESPACE/SHARD \
                 (db.filesystem.filePathPrefix, by default /var/lib/m3db). A node that has just \
                 started has its samples only in the commit log"
            )),
            Some(chosen) if found.contains(chosen) => Ok(chosen.to_owned()),
            Some(chosen) => Err(format!("it has no namespace {chosen:?}, but these: {all}")),
            None if found.len() == 1 => Ok(all),
            None => Err(format!("choose one of its namespaces with --source-namespace: {all}")),
        };
        let namespace = namespace.map_err(unsuitable)?;
        Ok(Self { root: root.to_owned(), namespace, volumes: Vec::new() })
    }

    /// The path of a file set from the root, without the kind of file.
    fn name(&self, volume: &Volume) -> String {
        let Volume { start_ns, area, shard, number } = volume;
        let number = number.map(|number| format!("-{number}")).unwrap_or_default();
        format!("{area}/{}/{shard}/fileset-{start_ns}{number}", self.namespace)
    }

    fn open(&self, volume: &Volume, kind: &str) -> Result<OpenFile, MigrationError> {
        OpenFile::new(&self.root.join(format!("{}-{kind}.db", self.name(volume))))
    }

    /// The description of a file set, its index and its data.
    fn open_set(&self, volume: &Volume) -> Result<(FileSet, OpenFile, OpenFile), MigrationError> {
        let open = |kind| self.open(volume, kind);
        let set = FileSet::new(&open("checkpoint")?, &open("digest")?, &open("info")?)?;
        Ok((set, open("index")?, open("data")?))
    }

    /// The last complete volume of each block of a shard.
    fn last_volumes(
        &self,
        (area, shard): (&'static str, u32),
        sink: &mut dyn Sink,
    ) -> Result<Vec<Volume>, MigrationError> {
        let dir = self.root.join(area).join(&self.namespace).join(shard.to_string());
        let mut complete = BTreeMap::new();
        let mut begun = BTreeMap::new();
        for entry in list(&dir)? {
            let Some((start_ns, number, kind)) = parse_name(&entry.name) else { continue };
            let is_complete = kind == "checkpoint" && entry.len > 0;
            let last = if is_complete { &mut complete } else { &mut begun };
            let last = last.entry(start_ns).or_insert(number);
            *last = number.max(*last);
        }

        let volume = |(start_ns, number)| Volume { start_ns, area, shard, number };
        // The commit log has what an incomplete snapshot would have, and is reported by itself.
        for (start_ns, number) in begun.into_iter().filter(|_| area == FLUSHED) {
            if complete.get(&start_ns).is_none_or(|last| *last < number) {
                let name = self.name(&volume((start_ns, number)));
                sink.warn(&format!(
                    "{name} is left out: it has no checkpoint, so it is incomplete"
                ));
            }
        }

        Ok(complete.into_iter().map(volume).collect())
    }

    /// The file sets that have taken the place of one that a running M3DB has removed.
    fn successors(
        &self,
        gone: &Volume,
        sink: &mut dyn Sink,
    ) -> Result<Vec<Volume>, MigrationError> {
        let mut found = Vec::new();
        for area in AREAS {
            let volumes = self.last_volumes((area, gone.shard), sink)?;
            found.extend(volumes.into_iter().filter(|volume| volume.start_ns == gone.start_ns));
        }
        if found.is_empty() {
            sink.warn(&format!("{} is left out: it was removed meanwhile", self.name(gone)));
        }
        Ok(found)
    }

    /// Whether `error` only means that M3DB has removed the file set.
    fn is_removed(&self, volume: &Volume, error: &MigrationError) -> bool {
        is_not_found(error) && self.open(volume, "checkpoint").is_err_and(|e| is_not_found(&e))
    }

    /// Warns of selected samples that were written after the last snapshot and are in no flushed
    /// block.
    fn warn_of_commit_log(
        &self,
        stored: &Stored,
        selection: &Selection<'_>,
        sink: &mut dyn Sink,
    ) -> Result<(), MigrationError> {
        let mut count = 0_u64;
        let mut oldest_ns = i64::MAX;
        let mut note = |written_ns, time_ns| {
            if !stored.has(written_ns, time_ns)
                && selection.times_ms.contains(&Timestamp(time_ns).to_ms())
            {
                count += 1;
                oldest_ns = oldest_ns.min(time_ns);
            }
        };

        let dir = self.root.join(COMMIT_LOGS);
        for entry in list(&dir)?.iter().filter(|entry| entry.name.starts_with("commitlog-")) {
            let file = OpenFile::new(&dir.join(&entry.name));
            match file.and_then(|file| scan_commit_log(&file, &self.namespace, &mut note)) {
                Err(error) if !is_not_found(&error) => sink.warn(&format!(
                    "recent samples may be only in the commit log, which is not imported: {error}"
                )),
                _ => {}
            }
        }

        if count > 0 {
            sink.warn(&format!(
                "recent samples are only in the commit log, which is not imported: up to {count}, from {} \
                 on. Import again after M3DB's next snapshot or flush, or use remote-read",
                Timestamp(oldest_ns).second()
            ));
        }
        Ok(())
    }
}

/// What the file sets have of the commit log.
#[derive(Default)]
struct Stored {
    /// The start and end of each flushed block.
    flushed_ns: BTreeMap<i64, i64>,
    /// When the last snapshot was taken.
    snapshot_ns: Option<i64>,
}

impl Stored {
    fn has(&self, written_ns: i64, time_ns: i64) -> bool {
        let is_flushed = || {
            let block = self.flushed_ns.range(..=time_ns).next_back();
            // What is written after its block has ended may have missed the flush.
            block.is_some_and(|(_, end_ns)| time_ns.max(written_ns) < *end_ns)
        };
        self.snapshot_ns.is_some_and(|ns| written_ns < ns) || is_flushed()
    }
}

impl Source for M3Source {
    fn parts(
        &mut self,
        selection: &Selection<'_>,
        sink: &mut dyn Sink,
    ) -> Result<Vec<Part>, MigrationError> {
        let mut all = Vec::new();
        for area in AREAS {
            for shard in shards(&self.root.join(area).join(&self.namespace))? {
                all.extend(self.last_volumes((area, shard), sink)?);
            }
        }

        all.sort();
        self.volumes.clear();

        let mut parts = Vec::new();
        let mut stored = Stored::default();
        let first_ms = *selection.times_ms.start();
        let last_ms = *selection.times_ms.end();

        for volume in all.iter().filter(|volume| Timestamp(volume.start_ns).to_ms() <= last_ms) {
            let name = self.name(volume);
            let (set, _, data) = match self.open_set(volume) {
                Err(error) if self.is_removed(volume, &error) => {
                    parts.push(Part { name, version: None, size: 0, times_ms: None });
                    self.volumes.push(volume.clone());
                    continue;
                }
                opened => opened?,
            };
            let end_ns = set.info.start_ns.saturating_add(set.info.length_ns);
            let mut is_superseded = false;

            if volume.area == FLUSHED {
                stored.flushed_ns.insert(set.info.start_ns, end_ns);
            } else {
                stored.snapshot_ns = stored.snapshot_ns.max(Some(set.info.snapshot_ns));
                let flushed = (volume.start_ns, FLUSHED, volume.shard);
                let is_flushed =
                    all.binary_search_by_key(&flushed, |v| (v.start_ns, v.area, v.shard));
                is_superseded = is_flushed.is_ok() && set.info.snapshot_ns < end_ns;
            }

            if set.info.series != 0 && !is_superseded && first_ms <= *set.times_ms().end() {
                let version = Some(format!("{:08x}-{}", set.checkpoint, data.bytes));
                parts.push(Part {
                    name,
                    version,
                    size: data.bytes,
                    times_ms: Some(set.times_ms()),
                });
                self.volumes.push(volume.clone());
            }
        }

        self.warn_of_commit_log(&stored, selection, sink)?;
        Ok(parts)
    }

    fn read(
        &mut self,
        part: usize,
        selection: &Selection<'_>,
        sink: &mut dyn Sink,
    ) -> Result<(), MigrationError> {
        let volume = &self.volumes[part];
        let opened = match self.open_set(volume) {
            Err(error) if self.is_removed(volume, &error) => {
                let successors = self.successors(volume, sink)?;
                successors.iter().map(|volume| self.open_set(volume)).collect::<Result<_, _>>()?
            }
            opened => vec![opened?],
        };
        opened.iter().try_for_each(|(set, index, data)| set.read((index, data), selection, sink))
    }
}

/// The start, the volume and the kind in the name of a file.
fn parse_name(name: &str) -> Option<(i64, Option<u64>, &str)> {
    let (numbers, kind) = name.strip_prefix("fileset-")?.strip_suffix(".db")?.rsplit_once('-')?;
    match numbers.split_once('-') {
        Some((start, number)) => Some((start.parse().ok()?, Some(number.parse().ok()?), kind)),
        None => Some((numbers.parse().ok()?, None, kind)),
    }
}

fn shards(namespace: &Path) -> Result<Vec<u32>, MigrationError> {
    Ok(list(namespace)?.iter().filter_map(|entry| entry.name.parse().ok()).collect())
}

/// The entries of `dir`; none if it is no directory.
fn list(dir: &Path) -> Result<Vec<blocking::DirEntry>, MigrationError> {
    use io::ErrorKind::{NotADirectory, NotFound};
    match blocking::list_dir(dir) {
        Err(error) if matches!(error.kind(), NotFound | NotADirectory) => Ok(Vec::new()),
        listed => listed.map_err(io_error("list", dir)),
    }
}

fn is_not_found(error: &MigrationError) -> bool {
    matches!(error, MigrationError::Io { source, .. } if source.kind() == io::ErrorKind::NotFound)
}

struct OpenFile {
    name: String,
    bytes: u64,
    file: helper::Source,
}

impl OpenFile {
    fn new(path: &Path) -> Result<Self, MigrationError> {
        let name = path.display().to_string();
        let opened = helper::Source::open(path).and_then(|file| Ok((file.file_bytes()?, file)));
        let (bytes, file) = opened.map_err(io_error("open", path))?;
        Ok(Self { name, bytes, file })
    }
}

impl M3File for OpenFile {
    fn name(&self) -> &str {
        &self.name
    }

    fn bytes(&self) -> u64 {
        self.bytes
    }

    fn read_at(&self, into: &mut [u8], at: u64) -> io::Result<()> {
        self.file.read_exact_at(into, at)
    }
}
