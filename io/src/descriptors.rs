//! File descriptors: one budget for storage and connections.
//!
//! A process without free descriptors cannot start the next commit log segment or read a block
//! file. So storage gets its share before connections do ([`DescriptorShares`]), and each core
//! enforces both: connections in `net/connection_limit.rs`, block files in
//! [`crate::file::KeptFile`]. If other processes exhaust the descriptors anyway, an open closes
//! unused ones and retries ([`retry`]).

use std::io;
use std::time::Duration;

use crate::error::os_code;
use crate::file::close_unused;
use crate::net::connection_limit;
use crate::time;

/// Descriptors that every node has open: standard streams, locks, listeners of core 0, the KV.
const OWN: u64 = 16;
/// Descriptors of each core besides block files: its ring, listeners, commit log, lookups, and
/// connections that are about to be rejected.
const OWN_PER_CORE: u64 = 16 + connection_limit::REJECTED_MAX as u64;
/// The descriptors per core that go to storage and the core's own needs, if the limit is high
/// enough. Connections get the rest.
const STORAGE_PER_CORE: u64 = 512;
/// With a high limit on open files, block files get 1/16 of the descriptors that a core has beyond
/// [`HIGH_PER_CORE`], so that a query over years does not keep reopening files. The default number
/// of connections fits into the first [`HIGH_PER_CORE`].
const FILES_PART: u64 = 16;
const HIGH_PER_CORE: u64 = 10_000;
const FILES_MAX: u64 = 8192;
/// With fewer open block files than this, a core would spend most of its time reopening them.
const FILES_MIN: u64 = 4;
const CONNECTIONS_MIN: u64 = 4;

/// The descriptor limits of each core.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct DescriptorShares {
    /// Block files, read and written.
    pub files: usize,
    /// Accepted connections.
    pub connections: usize,
}

impl DescriptorShares {
    /// Divides `open_files`, the process's limit, among `cores` cores: connections get the
    /// descriptors that block files do not need. Under a low limit, block files get a quarter.
    pub fn new(open_files: u64, cores: usize) -> Self {
        let cores = cores.max(1) as u64;
        let each = open_files.saturating_sub(OWN + OWN_PER_CORE * cores) / cores;
        let most = STORAGE_PER_CORE - OWN_PER_CORE - OWN.div_ceil(cores);
        let of_high_limit = each.saturating_sub(HIGH_PER_CORE) / FILES_PART;
        let files = (each / 4).min(most).max(of_high_limit.clamp(FILES_MIN, FILES_MAX));
        let connections = each.saturating_sub(files).max(CONNECTIONS_MIN);
        let number = |count: u64| usize::try_from(count).unwrap_or(usize::MAX / 4);
        Self { files: number(files), connections: number(connections).min(usize::MAX / 4) }
    }

    /// The limit on open files that the process needs so that its `cores` cores together can have
    /// `connections` connections, besides the descriptors for storage.
    pub fn wanted(connections: u64, cores: usize) -> u64 {
        let cores = cores.max(1) as u64;
        let beyond = connections.saturating_sub(HIGH_PER_CORE * cores);
        let of_high_limit = beyond.div_ceil(FILES_PART - 1) + (OWN + OWN_PER_CORE + 1) * cores;
        connections.saturating_add(of_high_limit.max(STORAGE_PER_CORE * cores))
    }

    /// Applies the limits on open connections and open block files to the calling core.
    pub fn apply(self) {
        connection_limit::limit(self.connections);
        // Half of the descriptors for block files are for files that are read, half for those that
        // flushes and compactions write.
        crate::file::keep_open(self.files.div_ceil(2), self.files / 2);
    }
}

/// How many times an operation sleeps for [`WAIT`] while no descriptor is free.
const WAITS_MAX: u32 = 500;
const WAIT: Duration = Duration::from_millis(10);

/// Whether `error` says that the process or the system has no descriptor left (EMFILE, ENFILE).
pub fn are_exhausted(error: &io::Error) -> bool {
    matches!(os_code(error), Some(libc::EMFILE | libc::ENFILE))
}

/// Retries `open` for some seconds while descriptors are exhausted. Meanwhile closes unused block
/// files, then idle connections.
pub(crate) async fn retry<T>(open: impl AsyncFn() -> io::Result<T>) -> io::Result<T> {
    let mut waits = 0;
    loop {
        match open().await {
            Err(error) if are_exhausted(&error) && waits < WAITS_MAX => {
                if waits == 0 {
                    tracing::warn!(%error, "out of file descriptors: retrying");
                }
                waits += 1;
                if !close_unused() {
                    connection_limit::end_idle();
                }
                time::sleep(WAIT).await;
            }
            opened => return opened,
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn storage_comes_first_and_everything_fits_into_the_limit() {
        for cores in [1, 2, 4, 16, 64] {
            for limit in [150, 256, 1024, 4096, 20_000, 1 << 20, u64::MAX] {
                let DescriptorShares { files, connections } = DescriptorShares::new(limit, cores);
                assert!(files >= 4 && connections >= 4, "{limit} for {cores} cores");
                let n = cores as u64;
                let all = (files as u64 + connections as u64).saturating_mul(n);
                let own = OWN + OWN_PER_CORE * n;
                let least = own + (FILES_MIN + CONNECTIONS_MIN) * n;
                assert!(all.saturating_add(own) <= limit.max(least), "{limit} for {cores} cores");
            }
        }
        assert_eq!(DescriptorShares::new(150, 2), DescriptorShares { files: 11, connections: 36 });
    }

    #[test]
    fn the_recommended_limit_is_sufficient() {
        for cores in [1, 2, 16, 64] {
            for connections in [100, 10_000, 17_500, 100_000] {
                let wanted = DescriptorShares::wanted(connections * cores as u64, cores);
                let shares = DescriptorShares::new(wanted, cores);
                assert!(shares.connections as u64 >= connections, "{shares:?} of {wanted}");
            }
        }
    }
}
