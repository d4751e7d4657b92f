//! Free space and kind of a file system.
#![expect(unsafe_code, reason = "statvfs and statfs have no safe wrapper in the standard library")]

use std::ffi::CString;
use std::io;
use std::os::unix::ffi::OsStrExt;
use std::path::Path;

/// Space on a file system, in bytes.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct DiskSpace {
    pub total: u64,
    /// How much this process may still write.
    pub available: u64,
}

/// Whether `error` says that the disk is full, or the user's quota (ENOSPC, EDQUOT). The operation
/// may succeed once files are removed.
#[must_use]
pub fn is_full(error: &io::Error) -> bool {
    matches!(error.kind(), io::ErrorKind::StorageFull | io::ErrorKind::QuotaExceeded)
}

/// Queries the file system that holds `path`. Blocks.
pub(crate) fn statvfs(path: &Path) -> io::Result<DiskSpace> {
    #[cfg(debug_assertions)]
    if let Some(world) = crate::sim::current() {
        return world.disk_space(path);
    }
    let path = c_path(path)?;

    // SAFETY: all-zero is a valid statvfs, which is plain numbers.
    let mut found: libc::statvfs = unsafe { std::mem::zeroed() };
    // SAFETY: the path ends in a zero byte and both outlive the call.
    if unsafe { libc::statvfs(path.as_ptr(), &mut found) } != 0 {
        return Err(io::Error::last_os_error());
    }

    // ramfs and many FUSE file systems report a size of 0. That does not mean that they are full.
    if found.f_blocks == 0 {
        return Err(io::Error::new(io::ErrorKind::Unsupported, "the file system reports no size"));
    }

    let bytes = |blocks: u64| blocks.saturating_mul(found.f_frsize);
    Ok(DiskSpace { total: bytes(found.f_blocks), available: bytes(found.f_bavail) })
}

/// The kind of the file system that holds `path`, as numbered in `statfs(2)`. Blocks. In a
/// simulated world it is ext4; the world itself decides whether direct writes work.
pub(super) fn kind(path: &Path) -> io::Result<u32> {
    #[cfg(debug_assertions)]
    if crate::sim::current().is_some() {
        return Ok(0xef53);
    }
    let path = c_path(path)?;

    // SAFETY: all-zero is a valid statfs, which is plain numbers.
    let mut found: libc::statfs = unsafe { std::mem::zeroed() };
    // SAFETY: the path ends in a zero byte and both outlive the call.
    if unsafe { libc::statfs(path.as_ptr(), &mut found) } != 0 {
        return Err(io::Error::last_os_error());
    }

    // The kernel's numbers have 32 bits, whatever the type of the field is.
    Ok(found.f_type as u32)
}

/// Whether `path` is on a file system in memory (tmpfs, ramfs), which a restart of the machine
/// empties. Blocks.
pub fn is_in_memory(path: &Path) -> io::Result<bool> {
    Ok(matches!(kind(path)?, 0x0102_1994 | 0x8584_58f6))
}

fn c_path(path: &Path) -> io::Result<CString> {
    CString::new(path.as_os_str().as_bytes())
        .map_err(|_| io::Error::new(io::ErrorKind::InvalidInput, "the path holds a zero byte"))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_file_system_without_a_size_is_not_taken_for_a_full_one() {
        assert_eq!(statvfs(Path::new("/proc")).unwrap_err().kind(), io::ErrorKind::Unsupported);
    }
}
