//! The backups at a destination, grouped by data directory.
//!
//! A manifest of version 1 names no directory. It is attributed to the directory of a later backup
//! that has one of its block files, unless that directory was restored or copied; the others form
//! the group [`UNKNOWN`].
//!
//! Always holds: the newest backup is chosen by default only if the choice is unambiguous.

use crate::error::BackupError;
use crate::manifest::{FileId, Kind, Manifest, Origin};
use crate::origin::{DirectoryId, derived_id};
use crate::source::LOG_DIR;
use crate::store::Store;
use m3_metric::btree;
use m3_s3::FailureCause;
use m3_shard::register::missing::LOST_LOG_FILE;
use std::collections::BTreeMap;
use std::fmt::{self, Write};

/// The directory id of backups that name none.
pub(crate) const UNKNOWN: &str = "unknown";
/// Why a node may not own backups that look like its own.
pub const OTHER_DIRECTORIES: &str = "A directory counts as another one after it was restored, \
    copied or moved, after its node name or host name has changed, and once a copy of it has made a \
    backup there";

/// The summary of a manifest.
#[derive(Clone, Debug)]
pub struct Backup {
    /// The backup's name at the destination.
    pub name: String,
    /// The id of its data directory, or `unknown`.
    pub directory: String,
    /// As in [`Manifest`].
    pub taken_ns: i64,
    pub origin: Option<Origin>,
    generation: Option<String>,
    pub(crate) number: u64,
    pub(crate) checked: Option<FileId>,
    pub files: usize,
    pub bytes: u64,
    pub bucket: Option<String>,
    /// Files that are missing or have the wrong length.
    pub missing: usize,
    /// Whether a node had run on the directory, unlike one that was just attached.
    pub(crate) has_run: bool,
    /// Changes whenever the directory loses commit logs.
    pub(crate) lost_log: Option<FileId>,
}

impl Backup {
    /// Whether the data directory of this backup has replaced that of `earlier`: it was restored
    /// from `earlier`, for the same node on the same host. A directory restored for another node or
    /// host does not count, since the original may still be running beside it.
    fn succeeds(&self, earlier: &Self) -> bool {
        let parent = format!("{}/{}", earlier.directory, earlier.name);
        self.origin.as_ref().is_some_and(|own| {
            let is_same_node = |other: &Origin| other.node == own.node && other.host == own.host;
            own.restored_from == Some(parent) && earlier.origin.as_ref().is_none_or(is_same_node)
        })
    }
}

impl fmt::Display for Backup {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let Self { name, files, bytes, directory, missing, .. } = self;
        write!(f, "{name}  {files} files  {bytes} bytes  directory {directory}")?;
        if let Some(Origin { node, host, path, .. }) = &self.origin {
            write!(f, "  node {node}  {host}:{path}")?;
        }
        if let Some(url) = &self.bucket {
            write!(f, "  needs {url}")?;
        }
        if *missing > 0 {
            write!(f, "  incomplete: {missing} files are missing")?;
        }
        Ok(())
    }
}

/// All backups of a destination.
#[derive(Debug, Default)]
pub struct Catalog {
    place: String,
    /// In the order of their names.
    pub backups: Vec<Backup>,
    /// The names of backups whose manifests cannot be read, with the reason.
    pub unreadable: Vec<(String, String)>,
}

impl Catalog {
    /// Reads all manifests.
    pub fn read(store: &Store) -> Result<Self, BackupError> {
        let mut catalog = Self { place: store.place().to_owned(), ..Self::default() };
        let names = store.backups()?;
        let stored = store.files()?;
        let mut owners: BTreeMap<FileId, String> = BTreeMap::new();

        for name in names.into_iter().rev() {
            let manifest = match store.manifest(&name) {
                Ok(manifest) => manifest,
                Err(error) if error.is(FailureCause::Transient) => return Err(error),
                // Skip an unreadable manifest, or it would make all later backups fail.
                Err(error) => {
                    catalog.unreadable.insert(0, (name, error.to_string()));
                    continue;
                }
            };

            let bytes = manifest.bytes();
            let Manifest { taken_ns, origin, generation, number, checked, files, .. } = manifest;
            let blocks = || files.iter().map(|file| file.id).filter(|id| id.kind == Kind::Block);
            let directory = match &origin {
                Some(origin) => Some(origin.directory.clone()),
                None => blocks().find_map(|id| owners.get(&id).cloned()),
            };
            let is_original = origin.as_ref().is_none_or(|origin| origin.restored_from.is_none());
            if let Some(directory) = directory.as_ref().filter(|_| is_original) {
                owners.extend(blocks().map(|id| (id, directory.clone())));
            }

            let missing = files.iter().filter(|file| stored.get(&file.id) != Some(&file.bytes));
            catalog.backups.push(Backup {
                name,
                directory: directory.unwrap_or_else(|| UNKNOWN.to_owned()),
                taken_ns,
                origin,
                generation,
                number,
                checked,
                files: files.len(),
                bytes,
                bucket: manifest.bucket,
                missing: missing.count(),
                has_run: files
                    .iter()
                    .any(|file| file.path.starts_with(LOG_DIR) || file.path == LOST_LOG_FILE),
                lost_log: files.iter().find(|file| file.path == LOST_LOG_FILE).map(|file| file.id),
            });
        }

        catalog.backups.reverse();
        Ok(catalog)
    }

    /// The backups of one data directory, the oldest one first.
    #[must_use]
    pub fn of(&self, directory: &str) -> Vec<&Backup> {
        let mut own: Vec<_> =
            self.backups.iter().filter(|one| one.directory == directory).collect();
        own.sort_by_key(|one| (one.number, one.taken_ns));
        own
    }

    /// The id under which the data directory `own` makes and prunes backups at this destination.
    /// Normally that is the directory's own id.
    ///
    /// A directory gets a new random number, its generation, at each start and snapshot, and a
    /// backup records the latest one. If the newest backup under the id has a generation that `own`
    /// does not know, a copy of the directory made it. Then `own` continues under a derived id, so
    /// that the two do not prune each other's backups.
    #[must_use]
    pub fn directory_of(&self, own: &DirectoryId) -> String {
        let place_of = |backup: &Backup| {
            own.generations.iter().rposition(|known| Some(known) == backup.generation.as_ref())
        };
        let is_foreign =
            |backup: &Backup| backup.generation.is_some() && place_of(backup).is_none();

        let known = self.backups.iter().filter_map(|one| Some((place_of(one)?, &one.directory)));
        let mut id = known.max().map_or(&own.id, |(_, directory)| directory).clone();
        while self.of(&id).pop().is_some_and(is_foreign) {
            id = derived_id(&id, own.generations.last().map_or("", String::as_str));
        }
        id
    }

    /// The newest backup of each data directory.
    fn heads(&self) -> Vec<&Backup> {
        let directories = btree::set(self.backups.iter().map(|one| &one.directory));
        let mut heads: Vec<_> = directories.iter().filter_map(|id| self.of(id).pop()).collect();
        heads.sort_by_key(|head| &head.name);
        heads
    }

    /// The backup that a restore uses if none is named: the newest one, provided that only one data
    /// directory has backups here. A directory that a restored one has replaced does not count.
    pub(crate) fn newest(&self) -> Result<&Backup, BackupError> {
        let place = &self.place;
        let (replaced, heads): (Vec<_>, Vec<_>) = (self.heads().into_iter())
            .partition(|head| self.backups.iter().any(|one| one.succeeds(head)));
        let oldest = heads.first().map_or("", |head| &head.name);
        let unreadable = self.unreadable.iter().filter(|(name, _)| name.as_str() > oldest);
        let mut choices = lines(&heads);
        let mut why = "has backups of several data directories";
        for (name, error) in unreadable {
            why = "has a newer backup that cannot be read";
            let _ = write!(choices, "\n  {name}  {error}");
        }

        match heads[..] {
            [] if choices.is_empty() => Err(BackupError::NoBackup(place.clone())),
            [only] if choices == lines(&heads) => {
                for earlier in replaced {
                    tracing::warn!(
                        "{} is of a restored data directory. If the original is still in use and \
                         is meant, name its newest backup: {earlier}",
                        only.name
                    );
                }
                Ok(only)
            }
            _ => Err(BackupError::AmbiguousRestore { destination: place.clone(), why, choices }),
        }
    }

    /// The data directory whose backups a prune is for: the one that is `named`, or that of the
    /// configured data directory, or the only one at the destination. `own` is `None` if no node
    /// has run on the configured directory, and `Some(None)` if that has no id.
    ///
    /// # Errors
    /// The backups there may be another node's.
    pub fn directory_to_prune(
        &self,
        named: Option<&str>,
        own: Option<Option<&str>>,
    ) -> Result<String, BackupError> {
        let place = &self.place;
        let heads = self.heads();
        let chosen = match (named.or(own.flatten()), &heads[..]) {
            (_, []) => Some(UNKNOWN),
            (Some(id), _) if heads.iter().any(|head| head.directory == id) => Some(id),
            // A configured directory without an id owns only backups without a directory id, which
            // are grouped under `UNKNOWN`.
            (None, [only]) if own.is_none() || only.directory == UNKNOWN => Some(&*only.directory),
            _ => None,
        };

        chosen.map(str::to_owned).ok_or_else(|| {
            let why = match (named, own) {
                (Some(id), _) => format!("has no backups of a data directory with the id {id}"),
                (None, Some(_)) => {
                    format!("has no backups of the configured data directory. {OTHER_DIRECTORIES}")
                }
                (None, None) => "has backups of several data directories".to_owned(),
            };
            BackupError::AmbiguousPrune { destination: place.clone(), why, choices: lines(&heads) }
        })
    }
}

fn lines(backups: &[&Backup]) -> String {
    backups.iter().map(|backup| format!("\n  {backup}")).collect()
}
