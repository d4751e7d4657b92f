//! What tests need from outside the repository: shared files, programs, and a capable machine.
//!
//! This is the only way to skip a test, because a check that silently did not run would be taken
//! for one that passed. Every skip is printed at once and recorded for [`summary`].
//!
//! - A missing file or program ([`shared`], [`peer`]) is a skip on a developer's machine. It is a
//!   failure where `M3RING_REQUIRE_PEERS` is `1`, as in `.ci/run`.
//! - What cannot be installed ([`unable`], [`machine`], [`root`]) is a skip everywhere: privileges,
//!   kernel features, a second CPU. So is the shared test data as a whole, which a public clone
//!   does not have.
//!
//! A test may run a shell and the POSIX utilities by name. Any other program it must ask for, and
//! run by the path that it gets, or through [`path_with`]. The gate enforces that: its `PATH` has
//! only the base system, and `M3RING_PEER_PATH` says where [`peer`] looks instead.

use crate::TempDir;
use std::ffi::OsString;
use std::fmt::Display;
use std::os::unix::fs::MetadataExt;
use std::path::{Path, PathBuf};
use std::process::Command;

mod skips;
#[cfg(test)]
mod tests;

use skips::Cause;
pub use skips::summary;

/// The file or directory `name` of the shared test data: in `M3RING_SHARED`, or in `shared` beside
/// the checkout.
///
/// # Panics
///
/// If it is required, and missing from shared test data that exists.
#[track_caller]
pub fn shared(name: &str) -> Option<PathBuf> {
    let root = shared_root();
    if !root.exists() {
        skips::record_use();
        unable(format_args!("{} does not exist (M3RING_SHARED sets the path)", root.display()));
        return None;
    }

    let path = root.join(name);
    let missing = || format!("{} does not exist", path.display());
    have(path.exists().then(|| path.clone()), missing, are_required())
}

/// The directory of the shared test data, for a test that is complete without it.
pub fn shared_root() -> PathBuf {
    let checkout =
        Path::new(env!("CARGO_MANIFEST_DIR")).ancestors().nth(2).expect("in tests/support");
    let beside = || checkout.with_file_name("shared");
    std::env::var_os("M3RING_SHARED").map_or_else(beside, PathBuf::from)
}

/// The text of the shared file `name`. If the name ends in `.zst`, it is decompressed.
///
/// # Panics
///
/// If the file or the program `zstd` is required and missing, or if the file is corrupt.
#[track_caller]
pub fn shared_text(name: &str) -> Option<String> {
    let path = shared(name)?;
    if path.extension().is_none_or(|extension| extension != "zst") {
        let text = std::fs::read_to_string(&path);
        return Some(text.unwrap_or_else(|error| panic!("{}: {error}", path.display())));
    }

    let zstd = peer("zstd")?;
    let output = Command::new(zstd).arg("-dc").arg(&path).output();
    let output = output.unwrap_or_else(|error| panic!("zstd {}: {error}", path.display()));
    let stderr = String::from_utf8_lossy(&output.stderr);
    assert!(output.status.success(), "zstd {}: {stderr}", path.display());
    Some(String::from_utf8(output.stdout).expect("shared files are UTF-8"))
}

/// A real program that a test needs, found on `M3RING_PEER_PATH`, or else on `PATH`.
///
/// # Panics
///
/// If it is required and missing.
#[track_caller]
pub fn peer(name: &str) -> Option<PathBuf> {
    let path = std::env::var_os("M3RING_PEER_PATH").or_else(|| std::env::var_os("PATH"));
    let path = path.unwrap_or_default();
    let found = std::env::split_paths(&path).map(|dir| dir.join(name)).find(|file| file.is_file());
    have(found, || format!("the program {name} is not installed"), are_required())
}

/// The Python beside graphite-web's program. Another one on the path does not see its packages.
///
/// # Panics
///
/// If it is required and missing.
#[track_caller]
pub fn python_of_graphite() -> Option<PathBuf> {
    let python = peer("graphite-manage")?.with_file_name("python3");
    let missing = || format!("the program {} is not installed", python.display());
    have(python.is_file().then(|| python.clone()), missing, are_required())
}

/// The `PATH` for a shell script that runs the programs `names`. It has links to them in `dir`.
///
/// # Panics
///
/// If one is required and missing.
#[track_caller]
pub fn path_with(names: &[&str], dir: &TempDir) -> Option<OsString> {
    let links = dir.path().join("peers");
    std::fs::create_dir_all(&links).expect("the directory is writable");
    for name in names {
        let program = std::path::absolute(peer(name)?).expect("there is a current directory");
        if !links.join(name).exists() {
            std::os::unix::fs::symlink(program, links.join(name)).expect("the link is new");
        }
    }

    let rest = std::env::var_os("PATH").unwrap_or_default();
    let dirs = std::iter::once(links).chain(std::env::split_paths(&rest));
    Some(std::env::join_paths(dirs).expect("no path has a colon"))
}

/// Records that the calling test, or a part of it, is skipped because this machine cannot run it.
/// `why` says what the machine lacks. For programs, use [`peer`].
pub fn unable(why: impl Display) {
    skips::record(Cause::Machine, &why.to_string());
}

/// The result of an attempt to use the machine's `feature`; an error is recorded as by [`unable`].
pub fn machine<T>(feature: &str, attempt: Result<T, impl Display>) -> Option<T> {
    attempt.map_err(|error| unable(format_args!("no {feature}: {error}"))).ok()
}

/// Whether the test runs as root; if not, that is recorded as by [`unable`].
pub fn root() -> bool {
    let is_root = std::fs::metadata("/proc/self").is_ok_and(|process| process.uid() == 0);
    if !is_root {
        unable("not running as root");
    }
    is_root
}

fn are_required() -> bool {
    std::env::var("M3RING_REQUIRE_PEERS").is_ok_and(|value| value == "1")
}

#[track_caller]
fn have<T>(found: Option<T>, missing: impl FnOnce() -> String, is_required: bool) -> Option<T> {
    skips::record_use();
    if found.is_none() {
        let missing = missing();
        assert!(!is_required, "{missing}, and M3RING_REQUIRE_PEERS=1 requires it");
        skips::record(Cause::Missing, &missing);
    }
    found
}
