//! Counts the files into which a node has merged its old blocks, to show that a run has merges.

use m3_io::blocking::{DirEntry, list_dir};
use m3_metric::Span;
use m3_shard::block::BlockName;
use std::path::Path;

/// The lengths that periods have in a namespace with two-hour blocks and a retention of two to four
/// days.
const PERIODS: [Span; 2] = [Span::from_s(4 * 3600), Span::from_s(8 * 3600)];

/// The block files of all namespaces, and any other files in their directories, on the disk of the
/// current machine.
pub(crate) fn block_files() -> Vec<DirEntry> {
    let list = |dir: &Path| list_dir(dir).unwrap_or_default();
    let blocks = Path::new("/data/blocks");
    list(blocks).into_iter().flat_map(|entry| list(&blocks.join(&entry.name))).collect()
}

pub(crate) fn count_periods(files: &[DirEntry]) -> u64 {
    let names = files.iter().filter_map(|file| BlockName::parse(&file.name));
    names.filter(|name| PERIODS.contains(&Span(name.last_ns - name.start_ns + 1))).count() as u64
}
