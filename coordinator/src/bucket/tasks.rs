//! Handles the messages about the bucket: on any core those of core 0, and there those of others.

use crate::message::bucket::{BucketCommand, BucketRequest, CoreTask};
use crate::{Coordinator, CoordinatorError};
use m3_bucket::BucketError;
use m3_bucket::status::{BucketStatus, Phase};
use m3_dbnode::DbNode;
use m3_io::{CoreId, boxed};

pub(crate) async fn run_task(node: &DbNode, task: CoreTask) {
    match task {
        CoreTask::ListFiles(namespace, back) => back.send(node.core_files(namespace)),
        CoreTask::Pin(period, back) => {
            node.pin_files(period).await;
            back.send(());
        }
        CoreTask::LastVolume(back) => back.send(node.last_volume()),
        CoreTask::Reserve(numbers, back) => back.send(node.reserve_numbers(numbers)),
        CoreTask::Run(assignment, back) => back.send(Box::pin(node.run_job(&assignment)).await),
        CoreTask::AddStub(assignment, stub, back) => {
            node.add_stub(&assignment, stub);
            back.send(());
        }
        CoreTask::Replace(namespace, files, back) => {
            node.replace_files(namespace, &files).await;
            back.send(());
        }
        CoreTask::Exclude(file, back) => {
            node.files.exclude_corrupt(file);
            back.send(());
        }
        CoreTask::RemoveCorrupt(file, back) => {
            node.files.remove_repaired(file).await;
            node.files.publish_corrupt();
            back.send(());
        }
        CoreTask::Scrub(period, back) => {
            node.scrubber.scrub_now(period).await;
            back.send(());
        }
        CoreTask::Flush(back) => {
            node.flusher.request_cleanup();
            back.send(());
        }
        CoreTask::CacheBytes(back) => {
            back.send(node.bucket().map_or(0, |store| store.stats().cache_bytes));
        }
    }
}

impl Coordinator {
    /// The state of the node's bucket. Sends no request to it.
    #[boxed]
    pub async fn bucket_status(&self) -> Result<BucketStatus, CoordinatorError> {
        Ok(self.port.call(CoreId::FIRST, |back| BucketRequest::Status(back).into()).await?)
    }

    /// On core 0: as [`Self::bucket_status`], without the cache. `None` until the bucket is used.
    #[must_use]
    pub fn known_bucket_status(&self) -> Option<BucketStatus> {
        self.deleter.bucket.get().map(|manager| manager.status())
    }

    #[boxed]
    pub async fn command_bucket(&self, command: BucketCommand) -> Result<(), BucketError> {
        self.port.call(CoreId::FIRST, |back| BucketRequest::Command(command, back).into()).await?
    }

    pub(crate) async fn serve_bucket(&self, request: BucketRequest) {
        let manager = match (self.deleter.bucket.get(), self.node.bucket()) {
            (Some(manager), _) => Ok(manager),
            (None, Some(_)) => Err(BucketError::Unverified("the node is starting".to_owned())),
            (None, None) => Err(BucketError::NoBucket),
        };

        match (request, manager) {
            (BucketRequest::Offers(_, back), Err(BucketError::NoBucket)) => back.send(Ok(None)),
            (BucketRequest::Offers(digest, back), manager) => {
                back.send(manager.and_then(|manager| manager.object_list(digest)).map(Some));
            }
            (BucketRequest::Adopt(adoption, back), manager) => {
                back.send(async { Box::pin(manager?.adopt(&adoption)).await }.await);
            }
            (BucketRequest::Command(command, back), manager) => {
                back.send(async { Box::pin(manager?.command(command)).await }.await);
            }
            (BucketRequest::Status(back), Ok(manager)) => {
                let cores = self.port.call_all(|back| CoreTask::CacheBytes(back).into()).await;
                let cache_bytes = cores.unwrap_or_default().iter().sum();
                back.send(BucketStatus { cache_bytes, ..manager.status() });
            }
            (BucketRequest::Status(back), Err(_)) => {
                let starting = self.node.bucket().map(|store| BucketStatus {
                    state: Phase::Verifying,
                    url: store.setup.url.to_string(),
                    ..BucketStatus::default()
                });
                back.send(starting.unwrap_or_default());
            }
        }
    }
}
