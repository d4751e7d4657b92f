//! Checks that a directory can be the data directory: it is new, empty, or already a node's.
//!
//! Another program's directory is rejected before anything is written to it: neither program would
//! expect the other's files, and its samples would not be found.

use m3_backup::RESTORING;
use m3_dbnode::replica::state_file::REPLICA_STATE_DIR;
use m3_dbnode::snapshots::{MANIFEST_FILE, SNAPSHOTS_DIR};
use m3_io::blocking::{self, DirEntry, LOCK_FILE};
use m3_shard::commitlog::segment;
use m3_shard::volumes::BLOCKS_DIR;
use std::path::{Path, PathBuf};

/// The entries that a node creates. A later version may create others, but only after
/// [`has_node_data`] has become true, so that this version still accepts the directory.
const OURS: [&str; 10] = [
    LOCK_FILE,
    "commitlog",
    "kv",
    BLOCKS_DIR,
    m3_bucket::CACHE_DIR,
    "late-windows",
    "quarantine",
    REPLICA_STATE_DIR,
    SNAPSHOTS_DIR,
    MANIFEST_FILE,
];
/// What `mkfs` leaves in a file system. Names that begin with a dot are also ignored.
const OF_FILE_SYSTEMS: [&str; 1] = ["lost+found"];
/// Other programs, with entries that identify their directories. The first match wins.
const PROGRAMS: [(&str, &[&str]); 6] = [
    ("VictoriaMetrics", &["flock.lock", "indexdb"]),
    ("M3DB", &["commitlogs"]),
    ("InfluxDB", &["influxd.bolt", "engine", "meta"]),
    ("Graphite", &["whisper"]),
    ("Prometheus", &["chunks_head", "queries.active", "wal"]),
    ("PostgreSQL", &["PG_VERSION"]),
];
/// Maximum number of names in an error.
const SHOWN_MAX: usize = 3;

/// Why a directory cannot be the data directory.
#[derive(Debug, PartialEq, Eq, thiserror::Error)]
pub enum DataDirError {
    #[error(
        "{} has a part of a backup, since its restore did not finish: run the same m3ring restore again",
        .0.display()
    )]
    Restoring(PathBuf),
    #[error(
        "{} is not a node's data directory, but has one: start with --data-dir {}",
        .dir.display(),
        .inside.display()
    )]
    Parent { dir: PathBuf, inside: PathBuf },
    #[error(
        "{} seems to be the data directory of {program}, whose files this node does not read; \
         nothing was changed there. Give the node a directory of its own with --data-dir (dataDir \
         in a file){}",
        .dir.display(),
        if *.program == "Prometheus" { ", and name this one in --import.prometheus" } else { "" }
    )]
    OtherProgram { dir: PathBuf, program: &'static str },
    #[error(
        "{} is not empty and not a node's data directory: it has {}. Nothing was changed there. \
         Give an empty or a new directory with --data-dir (dataDir in a file)",
        .dir.display(),
        first_few(.names)
    )]
    NotEmpty { dir: PathBuf, names: Vec<String> },
}

fn first_few(names: &[String]) -> String {
    let shown: Vec<_> = names.iter().take(SHOWN_MAX).map(|name| format!("{name:?}")).collect();
    match names.len() - shown.len() {
        0 => shown.join(", "),
        more => format!("{} and {more} more", shown.join(", ")),
    }
}

/// Rejects a data directory with an unfinished restore, or with other files than a node's. If it
/// cannot be listed, the code that uses it reports the error.
pub fn check(dir: &Path) -> Result<(), DataDirError> {
    let Ok(entries) = blocking::list_dir(dir) else { return Ok(()) };
    if entries.iter().any(|entry| entry.name == RESTORING) {
        return Err(DataDirError::Restoring(dir.to_owned()));
    }

    let is_foreign = |entry: &&DirEntry| {
        let name = entry.name.as_str();
        !(name.starts_with('.') || OURS.contains(&name) || OF_FILE_SYSTEMS.contains(&name))
    };
    let foreign: Vec<_> = entries.iter().filter(is_foreign).collect();
    if foreign.is_empty() || has_node_data(dir) {
        return Ok(());
    }

    let has = |name: &&str| foreign.iter().any(|entry| entry.name == **name);
    let program = PROGRAMS.iter().find(|(_, names)| names.iter().any(has));
    let nodes = foreign.iter().find(|entry| entry.is_dir && has_node_data(&dir.join(&entry.name)));
    let dir = dir.to_owned();
    Err(match (program, nodes) {
        (_, Some(inside)) => DataDirError::Parent { inside: dir.join(&inside.name), dir },
        (Some((program, _)), None) => DataDirError::OtherProgram { dir, program },
        (None, None) => {
            let names = foreign.iter().map(|entry| entry.name.clone()).collect();
            DataDirError::NotEmpty { dir, names }
        }
    })
}

/// Whether a node has stored something there.
pub(crate) fn has_node_data(dir: &Path) -> bool {
    let has = |name: &str, is_ours: fn(&str) -> bool| {
        let entries = blocking::list_dir(dir.join(name));
        entries.is_ok_and(|entries| entries.iter().any(|entry| is_ours(&entry.name)))
    };
    has("kv", |name| name == "store.kv")
        || has("commitlog", |name| segment::parse_name(name).is_some())
}

#[cfg(test)]
#[allow(clippy::disallowed_methods, reason = "tests make directories of other programs")]
mod tests {
    use super::check;
    use m3_testing::TempDir;
    use std::fs;

    /// The error for a directory with these files. A name that ends in a slash is a directory.
    fn error_for(files: &[&str]) -> Option<String> {
        let dir = TempDir::new("data-dir");
        for name in files {
            let path = dir.path().join(name);
            let parent = if name.ends_with('/') { Some(&*path) } else { path.parent() };
            fs::create_dir_all(parent.unwrap()).unwrap();
            if !name.ends_with('/') {
                fs::write(path, "x").unwrap();
            }
        }

        check(dir.path()).err().map(|error| error.to_string())
    }

    #[test]
    fn a_nodes_directory_and_an_empty_one_are_accepted() {
        assert_eq!(check(std::path::Path::new("/no/such/directory")), Ok(()));
        for files in [
            &[][..],
            &["lost+found/"],
            &[".snapshot/", "lost+found/"],
            &["LOCK"],
            &["LOCK", "commitlog/", "kv/"],
            &["snapshot.json", "blocks/", "commitlog/register-0000", "kv/", "late-windows/"],
            &["LOCK", "commitlog/00000001-0000-00000000.log", "kv/store.kv", "blocks/"],
            &["kv/store.kv", "notes.txt", "made-by-a-later-version/"],
            &["commitlog/next-00000001-0000-00000001.log", "notes.txt"],
        ] {
            assert_eq!(error_for(files), None, "{files:?}");
        }
    }

    #[test]
    fn another_programs_directory_is_rejected_by_name() {
        for (files, words) in [
            (&["wal/00000000", "chunks_head/", "lock", "queries.active"][..], "Prometheus"),
            (&["data/small/", "indexdb/", "flock.lock"], "VictoriaMetrics"),
            (&["data/", "index/", "commitlogs/commitlog-0-0.db", "snapshots/"], "M3DB"),
            (&["data/", "meta/", "wal/"], "InfluxDB"),
            (&["LOCK", "a.txt", "b", "c", "d"], "\"a.txt\", \"b\", \"c\" and 1 more"),
            (&["m3ring_data/kv/store.kv", "src/main.rs"], "m3ring_data"),
            // Cassandra also has a `commitlog` directory, which must not be mistaken for a node's.
            (&["commitlog/CommitLog-7-1.log", "saved_caches/"], "\"saved_caches\""),
        ] {
            let error = error_for(files).unwrap_or_else(|| panic!("{files:?} are taken"));
            assert!(error.contains(words) && error.contains("--data-dir"), "{error}");
        }
    }
}
