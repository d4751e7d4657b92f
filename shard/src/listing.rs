//! The block files that exist at startup. They are listed once for the node, since otherwise every
//! core would list the files of all cores.

use crate::block::{self, BlockName, FinishedFile};
use m3_io::file;
use m3_metric::NamespaceId;
use std::collections::BTreeMap;
use std::io;
use std::path::Path;

/// The files in the directory of one namespace.
#[derive(Debug, Default)]
pub(crate) struct NamespaceListing {
    pub(crate) finished: Vec<FinishedFile>,
    pub(crate) corrupt: Vec<BlockName>,
    pub(crate) unfinished: Vec<BlockName>,
}

/// The namespaces that have a directory, each with its files.
#[derive(Debug, Default)]
pub struct BlockListing(pub(crate) BTreeMap<NamespaceId, NamespaceListing>);

impl BlockListing {
    /// Lists the directories of `namespaces` below `blocks`. Removes files that a crash has left
    /// beside their rewritten versions.
    pub async fn read(blocks: &Path, namespaces: &[NamespaceId]) -> io::Result<Self> {
        let mut all = BTreeMap::new();
        for namespace in namespaces {
            let dir = block::directory(blocks, *namespace);
            if !file::exists(&dir).await? {
                continue;
            }

            let mut found = NamespaceListing::default();
            for entry in file::list_dir(&dir).await? {
                let name = BlockName::parse(&entry.name);
                found.finished.extend(name.map(|name| FinishedFile { name, bytes: entry.len }));
                found.corrupt.extend(BlockName::parse_corrupt(&entry.name));
                found.unfinished.extend(BlockName::parse_unfinished(&entry.name));
            }

            remove_replaced(&dir, &mut found.finished).await?;
            all.insert(*namespace, found);
        }
        Ok(Self(all))
    }
}

/// Removes the files that a power failure has left beside their rewritten versions. Such a file has
/// series that the rewrite removed, which would become visible again. Stubs (local indexes of
/// objects in the bucket) are left to the bucket's cleanup jobs, since the node's list of needed
/// objects in the bucket may still name them.
async fn remove_replaced(dir: &Path, files: &mut Vec<FinishedFile>) -> io::Result<()> {
    files.sort_unstable_by_key(|file| file.name);
    let is_replaced = |pair: &&[FinishedFile]| {
        pair[1].name.is_made_of(&pair[0].name) && pair.iter().all(|file| !file.name.is_stub())
    };
    let replaced = Vec::from_iter(files.windows(2).filter(is_replaced).map(|pair| pair[0].name));
    if replaced.is_empty() {
        return Ok(());
    }

    // Sync first: the process may have ended before the rewritten file's name was durable.
    file::sync_dir(dir).await?;
    for name in &replaced {
        file::remove(dir.join(name.file_name())).await?;
    }
    files.retain(|file| replaced.binary_search(&file.name).is_err());
    Ok(())
}
