//! A lease for changing a bucket. S3 has no locks, so a process writes a lease object, lists the
//! others, and removes its own if there is another.
//!
//! Each process writes before it lists, so of two at least one sees the other (S3 has
//! read-after-write consistency). A lease expires by the storage's clock, and is renewed.
//!
//! Always holds: a lease is held until it expires or its process has certainly exited; an
//! unreadable one counts as held. A holder whose lease is gone, or was not renewed in time, stops.

use crate::error::{BackupError, DestinationError};
use crate::origin::host_name;
use m3_io::time::{self, Monotonic};
use m3_io::{blocking, helper};
use m3_metric::Hex;
use m3_s3::FailureCause;
use m3_s3::client::BlockingClient;
use std::sync::Mutex;
use std::time::Duration;

/// The folder of the lease objects.
const FOLDER: &str = "lock";
/// Random bytes in the name of a lease object.
const NAME_BYTES: usize = 8;
/// Most bytes of a lease object.
const NOTE_BYTES_MAX: u64 = 64 << 10;
/// How long a lease is valid.
const VALID_FOR_NS: i64 = 15 * 60 * 1_000_000_000;
/// The age at which a lease is renewed.
const RENEWED_AFTER: Duration = Duration::from_secs(60);
/// The age at which the holder must consider its lease lost.
const LOST_AFTER: Duration = Duration::from_secs(10 * 60);

/// The exclusive permission to change a bucket.
#[derive(Debug)]
pub(super) struct Lease {
    name: String,
    /// When the last successful write of the lease began.
    written: Mutex<Instant>,
}

/// A time by both clocks: the monotonic one stands still while the machine is suspended.
#[derive(Clone, Copy, Debug)]
struct Instant(Monotonic, i64);

impl Instant {
    fn now() -> Self {
        Self(time::now(), time::wall_ns())
    }

    fn age(self) -> Duration {
        let by_wall = u64::try_from(time::wall_ns().saturating_sub(self.1)).unwrap_or(0);
        time::now().since(self.0).max(Duration::from_nanos(by_wall))
    }
}

impl Lease {
    /// # Errors
    /// `Busy` if another process holds a lease. This takes precedence over the error of a full
    /// bucket.
    pub(super) fn take(bucket: &BlockingClient) -> Result<Self, BackupError> {
        let name = format!("{FOLDER}/{}", Hex(&blocking::random()?[..NAME_BYTES]));
        let lease = Self { name, written: Mutex::new(Instant::now()) };
        lease.look_for_others(bucket)?;
        lease.write(bucket, bucket.now_ns().saturating_add(VALID_FOR_NS))?;

        let error = match lease.look_for_others(bucket) {
            Ok(true) => return Ok(lease),
            Ok(false) => DestinationError::InconsistentListing(bucket.address(&lease.name)).into(),
            Err(error) => error,
        };
        lease.release(bucket);
        Err(error)
    }

    fn write(&self, bucket: &BlockingClient, until_ns: i64) -> Result<(), BackupError> {
        Ok(bucket.put(&self.name, note(until_ns).into_bytes())?)
    }

    /// Fails if another lease is held, and removes stale ones. Returns whether our own is listed.
    fn look_for_others(&self, bucket: &BlockingClient) -> Result<bool, BackupError> {
        let mut is_listed = false;
        for object in bucket.list(FOLDER)? {
            let name = format!("{FOLDER}/{}", object.name);
            is_listed |= name == self.name;

            let is_note = object.name.len() == 2 * NAME_BYTES
                && object.name.bytes().all(|byte| byte.is_ascii_hexdigit());
            if name == self.name || !is_note {
                continue;
            }

            let text = match bucket.get(&name, NOTE_BYTES_MAX) {
                Err(error) if error.is(FailureCause::Missing) => continue,
                read => String::from_utf8_lossy(&read?).into_owned(),
            };
            if let Some(holder) = holder(&text, object.written_ns, bucket.now_ns()) {
                let holder = format!("{holder}, by {}", bucket.address(&name));
                return Err(BackupError::Busy { place: bucket.address(""), holder });
            }

            // A stale lease is harmless if it stays.
            let _ = bucket.remove(&name);
        }

        Ok(is_listed)
    }

    /// Renews the lease if that is due. Other threads wait meanwhile.
    pub(super) fn keep(&self, bucket: &BlockingClient) -> Result<(), BackupError> {
        let mut written = self.written.lock().expect("nothing panics meanwhile");
        if written.age() <= RENEWED_AFTER {
            return Ok(());
        }

        self.check(bucket, *written)?;
        let begun = Instant::now();
        match self.write(bucket, bucket.now_ns().saturating_add(VALID_FOR_NS)) {
            _ if written.age() > LOST_AFTER => return Err(BackupError::LeaseLost),
            // The old lease is still valid, and a prune must continue to make room.
            Err(error) if error.is(FailureCause::Full) => {}
            Err(error) => return Err(error),
            Ok(()) => *written = begun,
        }
        Ok(())
    }

    /// Checks that the lease still exists and is valid.
    pub(super) fn confirm(&self, bucket: &BlockingClient) -> Result<(), BackupError> {
        let written = *self.written.lock().expect("nothing panics meanwhile");
        self.check(bucket, written)
    }

    fn check(&self, bucket: &BlockingClient, written: Instant) -> Result<(), BackupError> {
        match bucket.get(&self.name, NOTE_BYTES_MAX) {
            Err(error) if !error.is(FailureCause::Missing) => Err(error.into()),
            Ok(_) if written.age() <= LOST_AFTER => Ok(()),
            _ => Err(BackupError::LeaseLost),
        }
    }

    pub(super) fn release(self, bucket: &BlockingClient) {
        // A key that may not delete can still end its lease. If that fails too, it expires.
        if bucket.remove(&self.name).is_err_and(|error| error.is(FailureCause::Other)) {
            let _ = self.write(bucket, 0);
        }
    }
}

/// Identifies this process's pid namespace: processes with the same text see the same process ids.
/// A host name alone would not do, because containers share it.
fn place() -> Option<String> {
    helper::pid_scope().map(|scope| format!("{} {scope}", host_name()))
}

fn note(until_ns: i64) -> String {
    let host = place().unwrap_or_else(|| format!("{} unknown", host_name()));
    format!("until {until_ns}\nprocess {}\nhost {host}\n", std::process::id())
}

/// The holder of the lease `text`, if it is still held at `now_ns`.
fn holder(text: &str, written_ns: Option<i64>, now_ns: i64) -> Option<String> {
    let part =
        |name: &str| text.lines().find_map(|line| line.strip_prefix(name)?.strip_prefix(' '));
    let until_ns = part("until").and_then(|until| until.parse().ok());
    let until_ns = until_ns.or_else(|| written_ns?.checked_add(VALID_FOR_NS));
    if until_ns.is_some_and(|until_ns: i64| until_ns <= now_ns) {
        return None;
    }

    let process = part("process").and_then(|process| process.parse::<u32>().ok());
    let Some((process, host)) = process.zip(part("host")) else {
        return Some("an unknown process".to_owned());
    };

    // A process has one lease at a time, so another one with its id is left from before.
    let has_exited = || process == std::process::id() || helper::has_exited(process);
    if place().is_some_and(|here| here == host) && has_exited() {
        return None;
    }

    let until = until_ns.map(|ns| format!(" until {}", m3_metric::Timestamp(ns).second()));
    let host = host.split(' ').next().unwrap_or_default().escape_default();
    Some(format!("process {process} on {host}{}", until.unwrap_or_default()))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_lease_is_held_until_it_expires_or_its_process_has_exited() {
        let counts = |text: &str| holder(text, None, 1000).is_some();
        let of = |pid: u32| {
            let own = format!("process {}", std::process::id());
            note(2000).replace(&own, &format!("process {pid}"))
        };

        // Above the kernel's highest process id.
        let gone = of(1 << 23);
        assert!(counts(&of(1)) && !counts(&gone) && !counts(&note(2000)));
        assert!(!counts(&of(1).replace("until 2000", "until 1000")));
        assert!(counts(&gone.replace("pid:[", "pid:[9")), "another pid namespace");
        assert!(counts(&gone.replace(&place().unwrap(), &host_name())), "only a host name");
        assert!(counts("") && counts("something else"));
        assert!(holder("", Some(0), VALID_FOR_NS - 1).is_some());
        assert!(holder("", Some(0), VALID_FOR_NS).is_none());
    }
}
