//! What the cores send each other about the bucket. Core 0 leads ([`crate::bucket`]).

use super::Message;
use super::replica::FileSource;
use crate::rpc::ObjectList;
use m3_bucket::BucketError;
use m3_bucket::job::{Assignment, Outcome};
use m3_bucket::status::BucketStatus;
use m3_dbnode::replica::Period;
use m3_dbnode::storage::{CoreFiles, CorruptFile, RewrittenFile};
use m3_io::ReplyTo;
use m3_metric::NamespaceId;
use m3_shard::block::{FinishedFile, ObjectId, Volume};
use std::ops::Range;
use std::sync::Arc;

/// A request of core 0 to the others, and to itself.
pub enum CoreTask {
    ListFiles(NamespaceId, ReplyTo<CoreFiles>),
    /// Keep the files of this period from being compacted, or none.
    Pin(Option<Period>, ReplyTo<()>),
    LastVolume(ReplyTo<Volume>),
    /// Use none of these file numbers. The reply says whether they were free.
    Reserve(Range<u32>, ReplyTo<bool>),
    Run(Arc<Assignment>, ReplyTo<Result<Outcome, BucketError>>),
    AddStub(Arc<Assignment>, FinishedFile, ReplyTo<()>),
    Replace(NamespaceId, Arc<Vec<RewrittenFile>>, ReplyTo<()>),
    /// Stop reading a corrupt stub.
    Exclude(CorruptFile, ReplyTo<()>),
    /// Remove a corrupt stub that was written again or given up.
    RemoveCorrupt(CorruptFile, ReplyTo<()>),
    /// Find the corrupt or missing file in this period.
    Scrub(Period, ReplyTo<()>),
    Flush(ReplyTo<()>),
    CacheBytes(ReplyTo<u64>),
}

/// The objects of a peer that a core needs.
pub struct Adoption {
    pub(crate) source: FileSource,
    /// Whether the core pulls any part of a period.
    pub(crate) is_pulled: Box<dyn Fn(Period) -> bool + Send>,
    /// Whether that includes those which retention hides.
    pub(crate) with_hidden: bool,
}

/// What an operator asks of a node's bucket.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum BucketCommand {
    Download,
    CancelDownload,
    /// Remove the stubs of an object that is missing or corrupt.
    Forget {
        object: ObjectId,
        /// Whether to do so although all objects are missing.
        is_forced: bool,
    },
}

/// A request to core 0.
pub enum BucketRequest {
    /// List the node's objects, unless they have this digest.
    Offers(u64, ReplyTo<Result<Option<ObjectList>, BucketError>>),
    /// The reply says whether both nodes then have the same objects, and no local copies of them.
    Adopt(Box<Adoption>, ReplyTo<Result<bool, BucketError>>),
    Status(ReplyTo<BucketStatus>),
    Command(BucketCommand, ReplyTo<Result<(), BucketError>>),
}

impl From<CoreTask> for Message {
    fn from(task: CoreTask) -> Self {
        Self::BucketTask(Box::new(task))
    }
}

impl From<BucketRequest> for Message {
    fn from(request: BucketRequest) -> Self {
        Self::Bucket(Box::new(request))
    }
}
