//! A [`Client`] for the blocking threads of a backup or restore, which share it.

use super::exchange::RetryPolicy;
use super::{Client, Listed, Multipart};
use crate::Env;
use crate::bucket::Bucket;
use crate::error::RequestError;
use crate::s3::{Listing, Parts};
use m3_io::helper::{Items, Runner};
use std::mem::take;
use std::sync::Arc;

/// Each method blocks until the client's thread has done the request.
#[derive(Debug)]
pub struct BlockingClient {
    bucket: Arc<Bucket>,
    runner: Runner<Client>,
}

impl BlockingClient {
    /// Reads the settings, and fetches the first credentials.
    pub fn new(name: &str, prefix: &str, env: Env<'_>) -> Result<Self, RequestError> {
        let bucket = Arc::new(Bucket::configure(name, prefix, env)?);
        bucket.credentials.start()?;

        let shared = Arc::clone(&bucket);
        let create = move || {
            let client = Client::new(shared, 1)?;
            Ok::<_, RequestError>(Client { patience: RetryPolicy::BACKUP, ..client })
        };
        Ok(Self { bucket, runner: Runner::start("m3-s3", create)? })
    }

    /// See [`Bucket::address`].
    #[must_use]
    pub fn address(&self, name: &str) -> String {
        self.bucket.address(name)
    }

    /// See [`Bucket::now_ns`].
    #[must_use]
    pub fn now_ns(&self) -> i64 {
        self.bucket.now_ns()
    }

    /// The objects directly in `folder`.
    pub fn list(&self, folder: &str) -> Result<Vec<Listed>, RequestError> {
        let folder = folder.to_owned();
        self.runner.run(async move |client: &Client| {
            let listing = Listing::shallow(&client.bucket.location, &folder);
            Ok(client.read_pages(listing).await?.objects)
        })
    }

    pub fn get(&self, name: &str, bytes_max: u64) -> Result<Vec<u8>, RequestError> {
        let name = name.to_owned();
        self.runner.run(async move |client: &Client| client.get(&name, bytes_max).await)
    }

    pub fn put(&self, name: &str, bytes: Vec<u8>) -> Result<(), RequestError> {
        let name = name.to_owned();
        self.runner.run(async move |client: &Client| client.put(&name, &bytes).await)
    }

    /// Removes an object, if it is there.
    pub fn remove(&self, name: &str) -> Result<(), RequestError> {
        let name = name.to_owned();
        self.runner.run(async move |client: &Client| client.remove(&name).await)
    }

    /// Gives the first `bytes` of an object to `take`, piece by piece.
    pub fn download<E: From<RequestError>>(
        &self,
        name: &str,
        bytes: u64,
        take: &mut dyn FnMut(&[u8]) -> Result<(), E>,
    ) -> Result<(), E> {
        let name = name.to_owned();
        let pieces = self.runner.stream(async move |client: &Client, pieces: Items<_>| {
            let send = async |piece| pieces.send(Ok(piece)).await;
            if let Err(error) = client.download(&name, bytes, send).await {
                pieces.send(Err(error)).await;
            }
        });

        let mut taken = 0;
        for piece in pieces {
            let piece = piece?;
            taken += piece.len() as u64;
            take(&piece)?;
        }
        assert_eq!(taken, bytes, "a download ends with its last byte or with an error");
        Ok(())
    }

    pub fn begin_upload(&self, name: &str) -> Result<BlockingUpload<'_>, RequestError> {
        let name = name.to_owned();
        let begin =
            async move |client: &Client| client.begin_upload(&name).await.map(|of| of.parts);
        Ok(BlockingUpload { runner: &self.runner, parts: self.runner.run(begin)? })
    }
}

/// A [`Multipart`] upload of a blocking thread.
#[derive(Debug)]
pub struct BlockingUpload<'a> {
    runner: &'a Runner<Client>,
    parts: Parts,
}

impl BlockingUpload<'_> {
    pub fn send(&mut self, part: Vec<u8>) -> Result<(), RequestError> {
        self.step(async move |upload: &mut Multipart<'_>| upload.send(&part).await)
    }

    pub fn complete(&mut self) -> Result<(), RequestError> {
        self.step(async |upload: &mut Multipart<'_>| upload.complete().await)
    }

    pub fn abort(&mut self) {
        self.step(async |upload: &mut Multipart<'_>| upload.abort().await);
    }

    /// Runs `work` on the client's thread, and waits for it. The state of the multipart upload
    /// moves to that thread and back.
    fn step<T: Send + 'static>(
        &mut self,
        work: impl AsyncFnOnce(&mut Multipart<'_>) -> T + Send + 'static,
    ) -> T {
        let parts = take(&mut self.parts);
        let (result, parts) = self.runner.run(async move |client: &Client| {
            let mut upload = Multipart { client, parts };
            (work(&mut upload).await, upload.parts)
        });
        self.parts = parts;
        result
    }
}
