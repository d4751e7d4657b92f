//! `m3ring bucket verify`.

use super::{all_claims, node_status, with_store};
use crate::cli::args::Invocation;
use crate::cli::format::size;
use crate::cli::{Outcome, client, print};
use m3_bucket::BucketError;
use m3_bucket::claim::{self, HolderKind};
use m3_bucket::status::Phase;
use m3_bucket::store::ObjectStore;
use m3_io::try_join_all;
use m3_metric::btree;
use m3_s3::client::{Client, Urgency};
use m3_shard::block::{ObjectId, ObjectRef, RandomId, stub};
use std::collections::{BTreeMap, BTreeSet};
use std::rc::Rc;

/// The folder of the objects that the command writes and removes again.
const PROBES: &str = "probes";
const PROBE: &[u8] = b"written by m3ring bucket verify, and safe to delete";
/// Objects that are read at a time.
const OBJECTS_AT_ONCE: usize = 4;

/// A storage has accepted a request, and then behaved as if it had not.
#[derive(Debug, thiserror::Error)]
#[error("the storage is not usable: {0}")]
struct Inconsistent(&'static str);

pub(in crate::cli) fn verify(invocation: &Invocation) -> Outcome {
    let config = invocation.config()?;
    let running = client::node(&config).and_then(|node| node_status(&node)).ok();
    with_store(&config, async |store| {
        let probed = try_requests(store.client()).await;
        match &probed {
            Ok(()) => print("writing, reading, listing, multipart uploads and deleting work\n"),
            // The objects can still be checked with credentials that only allow reading.
            Err(error) => print(&format!("a node could not use this bucket: {error}\n")),
        }

        let mut is_intact = true;
        for folder in claim::list_stores(store.client()).await? {
            is_intact &= verify_store(store, folder).await?;
        }

        let url = store.setup.url.to_string();
        if let Some(node) = running.filter(|node| node.url == url && node.state == Phase::Active)
            && !all_claims(store).await?.iter().any(|claim| claim.holder() == node.directory)
        {
            print(
                "the running node's claim is not in the bucket, so its objects are neither checked \
                 nor protected. Restart the node, which writes it again and lists missing objects\n",
            );
            is_intact = false;
        }
        Ok(probed.is_ok() && is_intact)
    })
}

async fn try_requests(client: &Client) -> Result<(), Box<dyn std::error::Error>> {
    let check = |holds: bool, otherwise| holds.then_some(()).ok_or(Inconsistent(otherwise));
    let id = RandomId::generate()?.to_string();
    let key = format!("{PROBES}/{id}");
    let is_listed =
        async || client.list(PROBES).await.map(|all| all.iter().any(|it| it.name == id));

    client.put(&key, PROBE).await?;
    check(client.exists(&key).await?, "a new object is not found")?;
    check(is_listed().await?, "a new object is not listed")?;
    let range = client.get_range(&key, 3..9, Urgency::Background).await?;
    check(range == PROBE[3..9], "a range has other bytes")?;
    client.remove(&key).await?;
    check(!client.exists(&key).await?, "a deleted object is still there")?;

    let mut upload = client.begin_upload(&key).await?;
    upload.send(PROBE).await?;
    client.list_uploads(PROBES).await?;
    upload.complete().await?;
    check(client.get(&key, 1 << 10).await? == PROBE, "a multipart upload has other bytes")?;
    Ok(client.remove(&key).await?)
}

/// Reads all objects in the bucket's `folder` that some node or backup has listed as needed
/// (claimed). Returns whether all of them are intact.
async fn verify_store(store: &Rc<ObjectStore>, folder: RandomId) -> Result<bool, BucketError> {
    let claims = claim::read_all(store.client(), folder).await?;
    let listed = store.client().list(&format!("{folder}/objects")).await?.into_iter();
    let lengths: BTreeMap<ObjectId, u64> = btree::map(listed.filter_map(|one| {
        Some((ObjectId { store: folder, id: one.name.parse().ok()? }, one.bytes))
    }));

    // A node's claim (its list of needed objects) also names uploads in progress. So an absent
    // object counts as missing only if a backup needs it, or a node has a stub (local index) for
    // it.
    let mut wanted = BTreeSet::new();
    for claim in claims.iter().map(|one| &one.claim) {
        let objects = claim.objects.iter().map(|object| object.0);
        let stubs = claim.namespaces.iter().flat_map(|namespace| &namespace.stubs);
        let is_backup = claim.kind == HolderKind::Backup;
        wanted.extend(objects.filter(|id| is_backup || lengths.contains_key(id)));
        wanted.extend(stubs.map(|stub| stub.object.0));
    }
    wanted.retain(|id| id.store == folder);

    let reader = store.reader();
    let check = async |id: ObjectId| {
        let Some(&bytes) = lengths.get(&id) else {
            print(&format!("the object {id} is missing\n"));
            return Ok(false);
        };
        match stub::verify(&reader, ObjectRef { id, bytes }).await {
            Err(error) if error.lost_object().is_some() => {
                print(&format!("{error}\n"));
                Ok(false)
            }
            verified => verified.map(|()| true),
        }
    };
    let results = try_join_all(OBJECTS_AT_ONCE, wanted.iter().copied().map(&check)).await?;

    let lost = results.iter().filter(|is_intact| !**is_intact).count();
    let bytes = wanted.iter().filter_map(|id| lengths.get(id)).sum();
    let unclaimed = lengths.keys().filter(|id| !wanted.contains(id)).count();
    print(&format!(
        "store {folder}: {} objects of {} checked, {lost} missing or corrupt, {unclaimed} unclaimed\n",
        wanted.len(),
        size(bytes)
    ));
    if claims.is_empty() && unclaimed > 0 {
        print("  it has no claim, so bucket attach cannot recover it\n");
    }
    Ok(lost == 0)
}
