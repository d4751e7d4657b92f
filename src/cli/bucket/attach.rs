//! `m3ring bucket attach`.
//!
//! Invariant: the data directory gets all stubs at once, so no node starts with a part of them.

use super::{CommandError, with_store};
use crate::cli::args::Invocation;
use crate::cli::format::size;
use crate::cli::{Outcome, print};
use m3_bucket::attach::{self, Attached};
use m3_io::blocking::{self, LOCK_FILE};
use m3_io::file;
use m3_shard::ShardMap;
use m3_shard::owner::LOCAL_SHARDS;
use m3_shard::volumes::BLOCKS_DIR;

/// Where the stubs are written first. A node does not start on a directory that has it.
const STAGING_DIR: &str = "attaching";

pub(in crate::cli) fn attach(invocation: &Invocation) -> Outcome {
    let config = invocation.config()?;
    let id = invocation.optional(0).unwrap_or_default();
    let dir = &config.data_dir;
    if config.bucket.url.is_empty() {
        return Err(CommandError::NoUrl.into());
    }

    let is_ignored = |name: &str| {
        name.starts_with('.') || [LOCK_FILE, STAGING_DIR, "lost+found"].contains(&name)
    };
    let Attached { claims, is_one_replica, objects, bytes, lost } =
        with_store(&config, async |store| {
            file::create_dir_all(dir).await?;
            if !file::list_dir(dir).await?.iter().all(|entry| is_ignored(&entry.name)) {
                return Err(CommandError::NotEmpty(dir.clone()).into());
            }
            let _lock = blocking::lock_dir(dir)?;
            let staging = dir.join(STAGING_DIR);
            if file::exists(&staging).await? {
                file::remove_all(&staging).await?;
            }

            let cores = ShardMap { num_shards: LOCAL_SHARDS, core_count: 1, hash_seed: 0 };
            let attached = attach::attach(store, id, &staging, cores).await?;
            file::rename(staging.join(BLOCKS_DIR), dir.join(BLOCKS_DIR)).await?;
            file::remove_dir(&staging).await?;
            file::sync_dir(dir).await?;
            Ok(attached)
        })?;

    for key in claims {
        print(&format!("used the claim {key}\n"));
    }
    if is_one_replica {
        print("warning: that claim has only the shards of one node; attach its store to get all\n");
    }
    for error in &lost {
        print(&format!("left out: {error}\n"));
    }
    print(&format!(
        "attached {objects} objects of {}. Start a node with --data-dir {} --bucket '{}'\n",
        size(bytes),
        dir.display(),
        config.bucket.url
    ));
    Ok(lost.is_empty())
}
