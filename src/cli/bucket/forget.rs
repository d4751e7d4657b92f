//! `m3ring bucket forget`, the only way in which an operator can cause the deletion of objects.

use super::{CommandError, administer, all_claims, with_store};
use crate::cli::args::Invocation;
use crate::cli::{Outcome, client, print, show};
use m3_bucket::BucketError;
use m3_bucket::claim::{self, HolderKind, StoredClaim};
use m3_bucket::status::ClaimStatus;
use m3_bucket::store::ObjectStore;
use m3_io::time;
use m3_metric::btree;
use m3_shard::block::ObjectId;

pub(in crate::cli) fn forget(invocation: &Invocation) -> Outcome {
    let config = invocation.config()?;
    let wanted = invocation.optional(0).unwrap_or_default();
    if let Ok(object) = wanted.parse::<ObjectId>() {
        let force = invocation.has("force");
        let route = format!("/api/v1/admin/bucket/forget?object={object}&force={force}");
        administer(&client::node(&config)?, "POST", &route, "give up the object")?;
        return show("this node has given up the object's samples\n");
    }

    with_store(&config, async |store| {
        let keys = find_keys(store, wanted).await?;
        // With --force no claim is read, so that an unreadable one can be removed.
        if !invocation.has("force")
            && let Some(why) = reason_to_keep(&all_claims(store).await?, &keys)
        {
            return Err(CommandError::StillNeeded(why).into());
        }

        for key in keys {
            store.client().remove(&key).await?;
            print(&format!("removed {}\n", key.escape_debug()));
        }
        Ok(true)
    })
}

/// The bucket keys of the claims (lists of the objects that a node or backup needs) that `wanted`
/// names. It is either the key of one claim, or the id of a data directory or backup, meaning all
/// of its claims.
async fn find_keys(store: &ObjectStore, wanted: &str) -> Result<Vec<String>, BucketError> {
    let mut keys = Vec::new();
    for folder in claim::list_stores(store.client()).await? {
        let listed = claim::list(store.client(), folder).await?.into_iter().map(|(key, _)| key);
        keys.extend(listed.filter(|key| claim::is_named(key, wanted)));
    }
    if keys.is_empty() { Err(BucketError::NoSuchClaim(wanted.to_owned())) } else { Ok(keys) }
}

/// Why removing the claims `keys` may be a mistake; `None` if it looks safe. A claim lists the
/// objects that a node or backup needs, and garbage collection deletes the objects that no claim
/// lists.
fn reason_to_keep(claims: &[StoredClaim], keys: &[String]) -> Option<String> {
    let (removed, kept): (Vec<_>, Vec<_>) = claims.iter().partition(|one| keys.contains(&one.key));
    if let Some(backup) = removed.iter().find(|one| one.claim.kind == HolderKind::Backup) {
        let name = backup.claim.name.escape_debug();
        return Some(format!("the backup {name} cannot be restored without its objects"));
    }

    let needed = btree::set(kept.iter().flat_map(|one| &one.claim.objects));
    let objects = btree::set(removed.iter().flat_map(|one| &one.claim.objects));
    let unclaimed = objects.difference(&needed).count();
    let deletes = (unclaimed > 0).then(|| {
        format!(
            "no other claim names {unclaimed} of its objects, so they would be deleted, and their \
             samples may have no other copy"
        )
    });

    let recent = removed.iter().find(|one| ClaimStatus::of(one, time::wall_ns()).is_recent());
    let may_run = recent.map(|one| {
        let name = one.claim.name.escape_debug();
        format!("node {name} has renewed it within a day, and may still be running")
    });
    may_run.into_iter().chain(deletes).reduce(|first, second| format!("{first}; and {second}"))
}
