//! Backups in a bucket of S3-compatible storage.
//!
//! A file is sent in one request or, if it is larger than a part, in parts; it becomes visible only
//! when complete. Long transfers renew the lease as they go.

use super::lease::Lease;
use super::{Access, Feed, Sink};
use crate::error::BackupError;
use crate::identity::Check;
use crate::manifest::Entry;
use crate::throttle::Throttle;
use m3_io::helper;
use m3_s3::Env;
use m3_s3::FailureCause;
use m3_s3::client::BlockingClient;
use std::sync::OnceLock;

/// Files that are sent or fetched at once, each with a part in memory, and its request.
pub(super) const THREADS: usize = 4;
/// Bytes of a part, unless the file has too many.
const PART_BYTES: u64 = 8 << 20;
/// Parts of a file.
const PARTS_MAX: u64 = 10_000;

#[derive(Debug)]
pub(super) struct S3 {
    bucket: BlockingClient,
    lease: OnceLock<Lease>,
}

impl S3 {
    pub(super) fn open(
        name: &str,
        prefix: &str,
        access: Access,
        env: Env<'_>,
    ) -> Result<Self, BackupError> {
        let s3 = Self { bucket: BlockingClient::new(name, prefix, env)?, lease: OnceLock::new() };
        match access {
            Access::Read => {}
            Access::Change => s3.lock()?,
            Access::Remove => drop(s3.try_lock()?),
        }
        Ok(s3)
    }

    fn lock(&self) -> Result<(), BackupError> {
        if self.lease.get().is_none() {
            let lease = Lease::take(&self.bucket)?;
            self.lease.get_or_init(|| lease);
        }
        Ok(())
    }

    pub(super) fn try_lock(&self) -> Result<bool, BackupError> {
        match self.lock() {
            Err(error) if error.is(FailureCause::Full) => Ok(false),
            locked => locked.map(|()| true),
        }
    }

    pub(super) fn keep_lock(&self) -> Result<(), BackupError> {
        self.lease.get().map_or(Ok(()), |lease| lease.keep(&self.bucket))
    }

    pub(super) fn confirm_lock(&self) -> Result<(), BackupError> {
        self.lease.get().map_or(Ok(()), |lease| lease.confirm(&self.bucket))
    }

    pub(super) fn list(&self, folder: &str) -> Result<Vec<(String, u64)>, BackupError> {
        let objects = self.bucket.list(folder)?.into_iter();
        Ok(objects.map(|object| (object.name, object.bytes)).collect())
    }

    pub(super) fn get(&self, name: &str, bytes_max: u64) -> Result<Vec<u8>, BackupError> {
        self.keep_lock()?;
        Ok(self.bucket.get(name, bytes_max)?)
    }

    pub(super) fn put(&self, name: &str, bytes: Vec<u8>) -> Result<(), BackupError> {
        self.keep_lock()?;
        Ok(self.bucket.put(name, bytes)?)
    }

    pub(super) fn remove(&self, names: &[String]) -> Result<(), BackupError> {
        helper::each(THREADS, names, |name| {
            self.keep_lock()?;
            Ok(self.bucket.remove(name)?)
        })
    }

    pub(super) fn remove_unlocked(&self, name: &str) -> Result<(), BackupError> {
        Ok(self.bucket.remove(name)?)
    }

    pub(super) fn read(
        &self,
        name: &str,
        bytes: u64,
        throttle: &Throttle,
        take: Sink<'_>,
    ) -> Result<(), BackupError> {
        self.bucket.download(name, bytes, &mut |piece| {
            throttle.pass(piece.len());
            self.keep_lock()?;
            take(piece)
        })
    }

    pub(super) fn add(
        &self,
        name: &str,
        from: Feed<'_>,
        entry: &Entry,
        throttle: &Throttle,
    ) -> Result<(), BackupError> {
        let part_bytes = PART_BYTES.max(entry.bytes.div_ceil(PARTS_MAX));
        if entry.bytes <= part_bytes {
            return self.put(name, self.each_part(from, entry, u64::MAX, &mut |_| Ok(()))?);
        }

        let mut upload = self.bucket.begin_upload(name)?;
        let rest = self.each_part(from, entry, part_bytes, &mut |part| Ok(upload.send(part)?));
        let sent =
            rest.and_then(|rest| if rest.is_empty() { Ok(()) } else { Ok(upload.send(rest)?) });

        // An attempt whose response was lost may have succeeded. The length would not tell, since
        // this may be the repair of a corrupt object.
        let done = sent.and_then(|()| {
            upload
                .complete()
                .or_else(|error| self.read_back(name, entry, throttle).map_err(|_| error.into()))
        });
        done.inspect_err(|_| upload.abort())
    }

    /// Gives `take` the file in parts of at least `part_bytes`. Returns the rest, once the whole
    /// file is checked.
    fn each_part(
        &self,
        from: Feed<'_>,
        entry: &Entry,
        part_bytes: u64,
        take: &mut dyn FnMut(Vec<u8>) -> Result<(), BackupError>,
    ) -> Result<Vec<u8>, BackupError> {
        let mut check = Check::new(entry);
        let mut part = Vec::new();
        from(&mut |piece| {
            self.keep_lock()?;
            check.push(piece)?;
            part.extend_from_slice(piece);
            if part.len() as u64 >= part_bytes {
                take(std::mem::take(&mut part))?;
            }
            Ok(())
        })?;
        check.finish().map(|()| part)
    }

    fn read_back(&self, name: &str, entry: &Entry, throttle: &Throttle) -> Result<(), BackupError> {
        let mut check = Check::new(entry);
        self.read(name, entry.bytes, throttle, &mut |piece| check.push(piece))?;
        check.finish()
    }
}

impl Drop for S3 {
    fn drop(&mut self) {
        if let Some(lease) = self.lease.take() {
            lease.release(&self.bucket);
        }
    }
}
