//! Opens the closed block files of a search in advance, several at a time.
//!
//! A search over many closed files does not open them whole. It makes an *extract* of each: a copy
//! of only the matching series (decision 0072). Errors are ignored here: the search gets the same
//! error when it opens the file itself.

use super::budget::ReadBudget;
use crate::error::FetchError;
use m3_index::{Matchers, required_values};
use m3_io::join_all;
use m3_metric::Matcher;
use m3_metric::labels::METRIC_NAME;
use m3_shard::block::Extract;
use m3_shard::volumes::{ExtractKey, VolumeFile, VolumeList};
use std::collections::VecDeque;
use std::rc::Rc;

const FILES_AT_ONCE: u64 = 16;
/// About so many bytes of labels and directories are read and parsed at a time.
const BYTES_AT_ONCE: u64 = 1 << 20;
/// A search with fewer closed files than this opens them whole instead of extracting its series,
/// since other queries probably need the same files.
const EXTRACTED_FILES_MIN: usize = 48;
/// After series were extracted from a file this many times, the file is opened whole, provided that
/// there is memory to keep it open.
const EXTRACTS_MAX: u32 = 8;
/// Series are extracted only for selectors up to this size, since each file keeps the selectors of
/// its last extract in memory.
const SELECTORS_BYTES_MAX: usize = 4 << 10;

pub(super) struct Opener<'a> {
    volumes: &'a VolumeList,
    /// The closed files that are not read yet, in the order of the search.
    waiting: VecDeque<&'a VolumeFile>,
    /// The results for the files that were read in advance. `None` if a file was opened whole, or
    /// could not be read.
    ready: VecDeque<Option<Extract>>,
    key: Option<Rc<ExtractKey>>,
    /// The size of the labels and directories of the largest file so far.
    bytes_max: Option<u64>,
    /// The limit on the total size of the files that are read at once. `bytes_max` alone is not
    /// safe: a file with a burst of series can have far more labels than the files before it.
    spare_bytes: u64,
}

impl<'a> Opener<'a> {
    pub(super) const fn new(
        volumes: &'a VolumeList,
        closed: VecDeque<&'a VolumeFile>,
        spare_bytes: u64,
    ) -> Self {
        let ready = VecDeque::new();
        Self { volumes, waiting: closed, ready, key: None, bytes_max: None, spare_bytes }
    }

    /// Switches to extracting the series of `selectors` instead of opening whole files, if there
    /// are many closed files and every selector names its metrics.
    pub(super) fn narrow_to(&mut self, selectors: &[&[Matcher]], compiled: &[Matchers]) {
        let names_metrics =
            |one: &Matcher| one.name == METRIC_NAME && required_values(one).is_some();
        let sizes = selectors.iter().copied().flatten().map(|one| one.name.len() + one.value.len());
        if self.waiting.len() >= EXTRACTED_FILES_MIN
            && sizes.sum::<usize>() <= SELECTORS_BYTES_MAX
            && selectors.iter().all(|matchers| matchers.iter().any(names_metrics))
        {
            let selectors = selectors.iter().map(|matchers| matchers.to_vec()).collect();
            let compiled = compiled.iter().map(Matchers::without_scans).collect();
            self.key = Some(Rc::new(ExtractKey { selectors, compiled }));
        }
    }

    /// A copy of only the matching series of the search's next closed file, or `None` if that file
    /// is to be opened whole. `has_room` tells whether there is memory for files to stay open.
    pub(super) async fn next(
        &mut self,
        has_room: bool,
        budget: &mut ReadBudget<'_>,
    ) -> Result<Option<Extract>, FetchError> {
        if self.ready.is_empty() {
            let first = self.waiting[0];
            if let Some(known) = self.key_for(first).and_then(|key| first.known_extract(key)) {
                self.waiting.pop_front();
                return Ok(Some(known));
            }
            Box::pin(self.read_some(has_room, budget)).await?;
        }
        Ok(self.ready.pop_front().expect("a file was read"))
    }

    async fn read_some(
        &mut self,
        has_room: bool,
        budget: &mut ReadBudget<'_>,
    ) -> Result<(), FetchError> {
        let count = self
            .bytes_max
            .map_or(1, |bytes| (BYTES_AT_ONCE / bytes.max(1)).clamp(1, FILES_AT_ONCE));
        let mut sum = 0;
        let fits = |file: &&&VolumeFile| {
            sum += file.bytes;
            sum <= self.spare_bytes
        };
        let count = self.waiting.iter().take(count as usize).take_while(fits).count().max(1);

        let files = Vec::from_iter(self.waiting.drain(..count));
        let whole = files.iter().copied().filter(|file| self.extract_key(file, has_room).is_none());
        let _reserved = budget.reserve_to_open(&Vec::from_iter(whole)).await?;
        let results =
            budget.wait(join_all(files.into_iter().map(|file| self.read(file, has_room)))).await?;

        for (extract, bytes) in results {
            if matches!(extract, Some(Extract::TooLarge)) {
                // Stop extracting: the other files probably have too many matching series as well.
                self.key = None;
            }
            self.bytes_max = self.bytes_max.max(Some(bytes));
            self.ready.push_back(extract);
        }
        Ok(())
    }

    async fn read(&self, file: &VolumeFile, has_room: bool) -> (Option<Extract>, u64) {
        match self.extract_key(file, has_room) {
            Some(key) => {
                file.extract(key).await.map_or((None, 0), |(extract, bytes)| (Some(extract), bytes))
            }
            None => (None, file.open().await.map_or(0, |open| open.memory_bytes())),
        }
    }

    /// The selectors whose series are to be copied out of `file`; `None` if the file is to be
    /// opened whole instead.
    fn extract_key(&self, file: &VolumeFile, has_room: bool) -> Option<&Rc<ExtractKey>> {
        let is_popular = has_room && file.extract_count() >= EXTRACTS_MAX;
        self.key_for(file).filter(|_| !is_popular)
    }

    fn key_for(&self, file: &VolumeFile) -> Option<&Rc<ExtractKey>> {
        self.key.as_ref().filter(|_| self.volumes.hides_nothing_of(file))
    }
}
