//! Validates the destination of backups before anything is stored there.
//!
//! Always holds: the URL of an unsupported storage is never mistaken for a relative path.

use crate::error::{BackupError, DestinationError};
use crate::source::NODE_DIRS;
use m3_io::blocking;
use m3_s3::S3_SCHEME;
use m3_shard::volumes::BLOCKS_DIR;
use std::path::{Component, Path, PathBuf};

/// A destination, as it was written.
#[derive(Debug, PartialEq, Eq)]
pub(crate) enum Destination<'a> {
    Dir(&'a Path),
    /// The prefix has no slash at either end, and may be empty.
    S3 {
        bucket: &'a str,
        prefix: &'a str,
    },
}

impl<'a> Destination<'a> {
    pub(crate) fn parse(text: &'a str) -> Result<Self, BackupError> {
        if let Some(rest) = text.strip_prefix(S3_SCHEME) {
            let (bucket, prefix) = rest.split_once('/').unwrap_or((rest, ""));
            let prefix = prefix.trim_matches('/');
            let is_plain = |name: &str| !["", ".", ".."].contains(&name);
            let is_allowed = |c: char| c.is_ascii_alphanumeric() || "._-".contains(c);
            if !(is_plain(bucket) && bucket.chars().all(is_allowed))
                || !(prefix.is_empty() || prefix.split('/').all(is_plain))
            {
                return Err(DestinationError::BadBucket.into());
            }

            return Ok(Self::S3 { bucket, prefix });
        }

        let first = text.split('/').next().unwrap_or_default();
        if let Some((scheme, _)) = first.split_once(':') {
            return Err(DestinationError::Scheme(scheme.to_owned()).into());
        }
        if text.trim().is_empty() || first.starts_with(['~', '$']) || text.starts_with("s3//") {
            return Err(DestinationError::BadPath(text.to_owned()).into());
        }

        Ok(Self::Dir(Path::new(text)))
    }
}

/// Checks that `to` is a valid destination for backups of the data directory `dir`. Neither has to
/// exist.
///
/// # Errors
/// The destination is invalid, or inside the data directory, where it would be lost with the
/// original.
pub fn check_destination(dir: &Path, to: &str) -> Result<(), BackupError> {
    let Destination::Dir(path) = Destination::parse(to)? else { return Ok(()) };
    let path = resolve(path)?;

    // Check each subdirectory too, since it may be a symbolic link to another disk.
    let blocks = dir.join(BLOCKS_DIR);
    let namespaces = blocking::list_dir(&blocks).unwrap_or_default().into_iter();
    let parts = NODE_DIRS.iter().map(|name| dir.join(name));
    let parts = parts.chain(namespaces.map(|entry| blocks.join(entry.name)));
    for part in parts.chain([dir.to_owned()]) {
        if path.starts_with(resolve(&part)?) {
            return Err(BackupError::Destination(DestinationError::InsideDataDir {
                destination: to.to_owned(),
                dir: dir.to_owned(),
            }));
        }
    }

    Ok(())
}

/// The directory that the destination `to` names, unless it is in a bucket.
#[must_use]
pub fn directory_of(to: &str) -> Option<&Path> {
    match Destination::parse(to) {
        Ok(Destination::Dir(path)) => Some(path),
        _ => None,
    }
}

/// Checks that a restore into `dir` does not write among the backups at `from`.
pub fn check_apart(dir: &Path, from: &str) -> Result<(), BackupError> {
    match Destination::parse(from)? {
        Destination::Dir(path) if resolve(dir)?.starts_with(resolve(path)?) => {
            Err(BackupError::Destination(DestinationError::ContainsDataDir {
                destination: from.to_owned(),
                dir: dir.to_owned(),
            }))
        }
        _ => Ok(()),
    }
}

/// The absolute path without links and `..`, also if its end does not exist yet.
fn resolve(path: &Path) -> Result<PathBuf, BackupError> {
    let mut resolved = PathBuf::new();
    for part in std::path::absolute(path)?.components() {
        if part == Component::ParentDir {
            resolved.pop();
        } else {
            resolved.push(part);
            resolved = resolved.canonicalize().unwrap_or(resolved);
        }
    }

    Ok(resolved)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_paths_and_s3_addresses_are_destinations() {
        for path in ["/backup", "backup", "./gs:/b", "/mnt/12:30", "../x", "a/b:c"] {
            assert_eq!(Destination::parse(path).unwrap(), Destination::Dir(Path::new(path)));
        }

        let bucket = Destination::parse("s3://my.bucket/a/b/").unwrap();
        assert_eq!(bucket, Destination::S3 { bucket: "my.bucket", prefix: "a/b" });

        for text in [
            "",
            "gs://b/x",
            "S3://b/x",
            "s3:/b/x",
            "s3//b/x",
            " s3://b/x",
            "s3:b",
            "file:///x",
            "user@host:dir",
            "~/backups",
            "$HOME/backups",
            "s3://",
            "s3://b/a//c",
            "s3://b/../c",
            "s3://host:9000/b",
            "s3://key:hunter2@b/x",
        ] {
            let message = Destination::parse(text).unwrap_err().to_string();
            assert!(
                message.contains("s3://BUCKET/PREFIX") && !message.contains("hunter2"),
                "{message}"
            );
        }
    }
}
