//! Errors of this crate. Each message says how to fix the problem.
//!
//! There are two kinds: [`IoError`] for what an operator must fix (driver, cores, addresses,
//! locks), and `std::io::Error` for a failed operation. The latter carries a [`PathError`] if a
//! path is known. Its kind is kept, and [`os_code`] finds the operating system's error number in
//! both.

use std::io;
use std::net::SocketAddr;
use std::path::{Path, PathBuf};
use std::time::Duration;

/// A failure that prevents startup or needs an operator.
#[derive(Debug, thiserror::Error)]
pub enum IoError {
    #[error("unknown I/O driver {given:?}; it is one of auto, io_uring, epoll")]
    UnknownDriver { given: String },
    /// `reason` names the failed call and its cause, `remedy` the setting that would allow it.
    #[error(
        "io_uring is required but unavailable: {reason}; {remedy}, or set the driver to auto or \
         epoll"
    )]
    UringUnavailable { reason: String, remedy: String },
    #[error("bad cpu list {given:?}: {why}; write it as 0-3,8")]
    BadCpuList { given: String, why: String },
    /// `allowed` is the affinity mask of the process.
    #[error(
        "cpu {cpu} is not among the cpus this process may use ({}); choose from those or widen \
         its cpuset or affinity mask",
        format_cpus(.allowed)
    )]
    CpuNotAllowed { cpu: usize, allowed: Vec<usize> },
    /// A runtime option is out of range.
    #[error("{name} is {given}; it must be {allowed}")]
    BadOption { name: &'static str, given: String, allowed: String },
    /// The thread or the runtime of a core could not be created.
    #[error("core {core} (cpu {cpu}) could not start: {step}: {source}")]
    CoreStart { core: u16, cpu: usize, step: &'static str, source: io::Error },
    #[error(
        "address {addr} is already in use; stop the process that listens there (`ss -ltnp 'sport = \
         :{}'` names it) or choose another address",
        .addr.port()
    )]
    AddressInUse { addr: SocketAddr },
    #[error("cannot listen on {addr}: {source}{}", bind_hint(.source))]
    Bind { addr: SocketAddr, source: io::Error },
    /// `path` is the lock file, and `holder` the pid in it.
    #[error(
        "{} is locked by {}; stop that process or choose another data directory (do not delete \
         the lock file)",
        .path.display(),
        holder_name(*.holder)
    )]
    DirLocked { path: PathBuf, holder: Option<u32> },
    /// An address or a directory was still in use when startup stopped waiting for it.
    #[error("{held} (waited {:.1} s)", .waited.as_secs_f64())]
    StillHeld {
        #[source]
        held: Box<IoError>,
        waited: Duration,
    },
    #[error("{0}")]
    File(#[from] io::Error),
}

impl IoError {
    /// Whether another process holds the address or directory, and may still release it.
    pub(crate) fn is_held(&self) -> bool {
        matches!(self, IoError::AddressInUse { .. } | IoError::DirLocked { .. })
    }
}

fn holder_name(pid: Option<u32>) -> String {
    pid.map_or("another running process".to_owned(), |pid| format!("the running process {pid}"))
}

/// A hint on how to fix a failed bind.
fn bind_hint(source: &io::Error) -> &'static str {
    match source.kind() {
        io::ErrorKind::PermissionDenied => {
            "; ports below 1024 need CAP_NET_BIND_SERVICE: choose a higher port or grant it"
        }
        io::ErrorKind::AddrNotAvailable => "; no interface of this machine has that address",
        _ => "",
    }
}

/// A list of CPUs as people write it: `0-3,8`.
pub(crate) fn format_cpus(cpus: &[usize]) -> String {
    let mut text = String::new();
    let mut rest = cpus;
    while let Some((&first, _)) = rest.split_first() {
        let run = rest.iter().enumerate().take_while(|(i, cpu)| **cpu == first + i).count();
        if !text.is_empty() {
            text.push(',');
        }

        text.push_str(&first.to_string());
        if run > 1 {
            text.push('-');
            text.push_str(&(first + run - 1).to_string());
        }
        rest = &rest[run..];
    }

    text
}

/// The other end of a channel was dropped, stopped or panicked. What was sent to it is lost.
#[derive(Clone, Copy, Debug, PartialEq, Eq, thiserror::Error)]
#[error("the other side is gone")]
pub struct Gone;

/// An operating system error together with the operation and the path it concerns.
#[derive(Debug, thiserror::Error)]
#[error("cannot {op} {}: {source}", .path.display())]
pub struct PathError {
    op: &'static str,
    path: PathBuf,
    source: io::Error,
}

/// Adds the operation and the path to `source`, keeping its kind.
pub(crate) fn at_path(op: &'static str, path: &Path, source: io::Error) -> io::Error {
    if source.get_ref().is_some_and(|inner| inner.is::<PathError>()) {
        return source;
    }
    io::Error::new(source.kind(), PathError { op, path: path.to_owned(), source })
}

/// The error without the operation and the path, for a message that names them itself.
pub fn without_path(error: &io::Error) -> &io::Error {
    let inner = error.get_ref().and_then(|inner| inner.downcast_ref::<PathError>());
    inner.map_or(error, |inner| &inner.source)
}

/// The operating system's error number, even if a path was added to the error.
pub fn os_code(error: &io::Error) -> Option<i32> {
    without_path(error).raw_os_error()
}
