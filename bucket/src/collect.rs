//! Garbage collection: deletes the objects that no claim names. Any node may do it at any time.
//!
//! An adopter claims an object and then looks for its mark. The collector sees the mark and then
//! reads the claims. So one of the two sees what the other has written, whatever the clocks show.
//! `deleteAfter` only leaves time to undo a mistake, such as forgetting the claim of a live node.

use crate::claim::{StoredClaim, mark_key};
use crate::error::BucketError;
use crate::store::ObjectStore;
use m3_io::boxed;
use m3_metric::btree;
use m3_s3::client::{Client, Listed};
use m3_shard::block::{ObjectId, RandomId};
use std::collections::{BTreeMap, BTreeSet};

/// The marks and the objects of a store.
#[derive(Debug)]
pub struct Survey {
    store: RandomId,
    /// When each was written, by the storage's clock.
    pub marks: BTreeMap<ObjectId, Option<i64>>,
    /// The length of each.
    pub objects: BTreeMap<ObjectId, u64>,
}

impl Survey {
    /// Lists the deletion marks of the garbage collection, and then the objects, in the bucket's
    /// folder `store`.
    ///
    /// A mark is deleted only after its object, so in this order an object that is being deleted
    /// cannot appear unmarked. So an object will stay if it is listed without a mark, and a claim
    /// (list of needed objects) named it before this call.
    #[boxed]
    pub async fn of(client: &Client, store: RandomId) -> Result<Self, BucketError> {
        let id_of = |one: &Listed| Some(ObjectId { store, id: one.name.parse().ok()? });
        let marks = client.list(&format!("{store}/marks")).await?;
        let objects = client.list(&format!("{store}/objects")).await?;

        Ok(Self {
            store,
            marks: marks.iter().filter_map(|one| Some((id_of(one)?, one.written_ns))).collect(),
            objects: objects.iter().filter_map(|one| Some((id_of(one)?, one.bytes))).collect(),
        })
    }
}

/// What a pass has done.
#[derive(Clone, Copy, Debug, Default)]
pub struct Collected {
    pub marked: u64,
    pub deleted: u64,
    pub deleted_bytes: u64,
}

/// The bucket's garbage collection: marks the objects that no claim (list of needed objects) names,
/// and deletes those that were marked long enough ago.
///
/// `claims` must be all claims in the surveyed folder, listed after the `survey` was made.
#[boxed]
pub async fn collect(
    store: &ObjectStore,
    survey: &Survey,
    claims: &[StoredClaim],
) -> Result<Collected, BucketError> {
    let client = &store.client;
    let claimed = claims.iter().flat_map(|one| &one.claim.objects);
    let claimed: BTreeSet<ObjectId> = btree::set(claimed.map(|object| object.0));
    let delay_ns = i64::try_from(store.setup.options.delete_after.as_nanos()).unwrap_or(i64::MAX);
    let old_before_ns = client.bucket().now_ns().saturating_sub(delay_ns);
    let is_old = |since_ns: Option<i64>| since_ns.is_some_and(|ns| ns <= old_before_ns);

    let mut collected = Collected::default();
    for (object, bytes) in survey.objects.iter().filter(|(object, _)| !claimed.contains(object)) {
        match survey.marks.get(object) {
            None => {
                client.put(&mark_key(*object), b"").await?;
                collected.marked += 1;
            }
            Some(marked_ns) if is_old(*marked_ns) => {
                client.remove(&object.to_string()).await?;
                client.remove(&mark_key(*object)).await?;
                collected.deleted += 1;
                collected.deleted_bytes += bytes;
            }
            Some(_) => {}
        }
    }

    for object in survey.marks.keys().filter(|object| !survey.objects.contains_key(object)) {
        if !client.exists(&object.to_string()).await? {
            client.remove(&mark_key(*object)).await?;
        }
    }

    let abort_unfinished = async {
        for upload in client.list_uploads(&format!("{}/objects", survey.store)).await? {
            let is_claimed = upload.name.parse().is_ok_and(|object| claimed.contains(&object));
            if is_old(upload.begun_ns) && !is_claimed {
                client.abort_upload(&upload.name, &upload.id).await?;
            }
        }
        Ok::<_, BucketError>(())
    };
    // Ignore a failure to abort unfinished multipart uploads: not every object storage or access
    // policy allows it, and no sample depends on it.
    if let Err(error) = abort_unfinished.await {
        tracing::info!(%error, "unfinished uploads are left to the bucket's own rules");
    }
    Ok(collected)
}
