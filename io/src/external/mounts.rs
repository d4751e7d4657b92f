//! Detects a file system that hangs, and distinguishes deleted files from unmounted ones.
//!
//! An operator may unmount a network file system that hangs. Until it is mounted again, the mount
//! point is an empty directory, which would look as if all rules or targets had been removed.

use std::collections::BTreeMap;
use std::io;
use std::path::{Path, PathBuf};
use std::sync::Mutex;

use super::{CallError, FILE_TIMEOUT};
use crate::blocking;
use crate::process_wide::{ProcessWide, lock};

/// For each file pattern of the configuration, the device on which it last matched files.
static DEVICES: ProcessWide<Mutex<BTreeMap<PathBuf, u64>>> = ProcessWide::new();

/// Checks that the file system of `pattern` is still mounted, and remembers its device. `paths` are
/// the files that `pattern` matches now. Blocks.
///
/// # Errors
/// None of `paths` exists, and the pattern's directory is on another device than when it last had
/// files. The same check applies to the target of each symbolic link in `paths`.
pub fn check_mounted(pattern: &Path, paths: &[PathBuf]) -> io::Result<()> {
    let exists = |path: &PathBuf| blocking::device(path).is_ok();
    for target in paths.iter().filter_map(|path| blocking::link_target(path)) {
        check_device(&target, exists(&target))?;
    }
    check_device(pattern, paths.iter().any(exists))
}

/// Like [`check_mounted`], for all files in `directory`.
pub fn check_directory_mounted(directory: &Path) -> io::Result<()> {
    let has_files = blocking::list_dir(directory).is_ok_and(|entries| !entries.is_empty());
    check_device(&directory.join("*"), has_files)
}

fn check_device(pattern: &Path, has_files: bool) -> io::Result<()> {
    let absolute = std::path::absolute(pattern)?;
    let device = absolute.ancestors().skip(1).find_map(|dir| blocking::device(dir).ok());
    let Some(device) = device else { return Ok(()) };

    let devices = DEVICES.get();
    let mut devices = lock(&devices);
    if has_files {
        devices.insert(absolute, device);
    } else if devices.get(&absolute).is_some_and(|before| *before != device) {
        return Err(io::Error::other(format!(
            "the file system that had {} is no longer mounted; mount it again, or restart the node",
            pattern.display()
        )));
    }
    Ok(())
}

/// Whether the file system at `path` responds within [`FILE_TIMEOUT`]. An error counts as a
/// response.
pub async fn responds(path: &Path) -> bool {
    let subject = path.display().to_string();
    let path = path.to_owned();
    // Query the free space: the kernel asks the file server for that, whereas it caches the
    // attributes of files.
    let probed = super::run(&subject, FILE_TIMEOUT, move || drop(blocking::disk_space(&path)));
    !matches!(probed.await, Err(CallError::Overdue(_)))
}
