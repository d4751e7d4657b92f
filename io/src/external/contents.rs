//! The last contents of small files such as secrets, shared by all cores.
//!
//! A client that is created while such a file hangs, after a reload or after a scrape target has
//! moved to another core, has never read the file. It uses the contents kept here.

use std::collections::BTreeMap;
use std::io;
use std::path::{Path, PathBuf};
use std::sync::Mutex;

use crate::process_wide::{ProcessWide, lock};

/// The table is cleared when it would exceed this size. Files that are still in use are added again
/// by their next read.
const KEPT_BYTES_MAX: usize = 32 << 20;

static CONTENTS: ProcessWide<Mutex<BTreeMap<PathBuf, Vec<u8>>>> = ProcessWide::new();

/// Like [`super::read_file`], and keeps the bytes for [`last_contents`].
pub async fn read_and_keep(path: &Path, max_bytes: u64) -> io::Result<Vec<u8>> {
    let bytes = super::read_file(path, max_bytes).await?;

    let table = CONTENTS.get();
    let mut table = lock(&table);
    if table.get(path) != Some(&bytes) {
        if table.values().map(Vec::len).sum::<usize>() + bytes.len() > KEPT_BYTES_MAX {
            table.clear();
        }
        table.insert(path.to_owned(), bytes.clone());
    }
    Ok(bytes)
}

/// What [`read_and_keep`] has last returned for `path`, on any core.
#[must_use]
pub fn last_contents(path: &Path) -> Option<Vec<u8>> {
    lock(&CONTENTS.get()).get(path).cloned()
}
