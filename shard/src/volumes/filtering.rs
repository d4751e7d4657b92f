//! Adds the series of older block files to the core's Bloom filter, the newest file first. These
//! are the files from before the start, and from other nodes. Until a file is added, every query of
//! its time range must wake the core (decision 0057).
//!
//! Only files that a query has opened are added, so this reads nothing from the disk.

use super::{VolumeFile, Volumes};
use crate::block::{BlockFile, BlockName, Content};
use crate::filter::SeriesFilter;
use m3_io::yield_now;
use std::rc::Rc;
use std::sync::Arc;

/// The series that are added between two yields: about 0.2 ms.
const SERIES_PER_SLICE: u32 = 256;

/// An open file whose series the filter lacks.
#[derive(Debug)]
pub struct Unfiltered {
    name: BlockName,
    file: Rc<BlockFile>,
    filter: Arc<SeriesFilter>,
}

/// A file whose series are all in the filter.
#[derive(Debug)]
pub struct Filtered(BlockName);

impl Unfiltered {
    /// Adds all series of the file to the core's Bloom filter. `None` if the labels of a series
    /// cannot be decoded.
    pub async fn add_series(self) -> Option<Filtered> {
        // The labels do not say which metrics have native histograms. So if the file may have any,
        // the filter must assume them for every metric, up to the file's last sample.
        if self.file.content() != Content::Floats {
            self.filter.add_any_histograms(self.file.summary().last_ns);
        }

        let mut labels = Vec::new();
        for row in 0..self.file.labels().row_count() {
            if row % SERIES_PER_SLICE == 0 {
                yield_now().await;
            }
            self.file.labels_of(row, &mut labels).ok()?;
            self.filter.add(&labels);
        }
        Some(Filtered(self.name))
    }
}

impl Volumes {
    /// The newest file whose series the core's Bloom filter lacks. `None` if that file is closed,
    /// or if the filter has no room for its series.
    #[must_use]
    pub fn next_to_filter(&self) -> Option<Unfiltered> {
        let newest = self.unfiltered().max_by_key(|file| file.name.last_ns)?;
        let file = newest.opened()?;
        let has_room = self.filter.has_room_for_old(file.labels().row_count());
        has_room.then(|| Unfiltered { name: newest.name, file, filter: Arc::clone(&self.filter) })
    }

    /// Records that the series of a file are in the core's Bloom filter. The filter is then
    /// complete for all times after the newest file that it still lacks, or that is corrupt.
    pub fn note_filtered(&self, Filtered(name): &Filtered) {
        self.files().filter(|file| file.name == *name).for_each(|file| file.is_filtered.set(true));

        let unknown = self.unfiltered().map(|file| &file.name).chain(&self.corrupt);
        self.filter.reduce_unknown(unknown.map(|name| name.last_ns).max().unwrap_or(i64::MIN));
    }

    fn unfiltered(&self) -> impl Iterator<Item = &Rc<VolumeFile>> {
        self.files().filter(|file| !file.is_filtered.get())
    }
}
