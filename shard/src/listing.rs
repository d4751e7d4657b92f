//! The block files that a start finds. The node lists them once, since each core would otherwise
//! look at the files of all others.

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
    /// Lists the directories of `namespaces` below `blocks`.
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
            all.insert(*namespace, found);
        }
        Ok(Self(all))
    }
}
