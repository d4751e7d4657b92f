//! A map from ordinals to state that only some series have.
//!
//! Senders list their series in nearly ordinal order. So neighbors share a page: separate entries
//! of a hash table would be scattered, and each sample would wait for a cache miss.

use hashbrown::HashMap;

/// Series that share a page.
const PAGE_SERIES: u32 = 16;

type Page<T> = [Option<T>; PAGE_SERIES as usize];

/// A `T` for some of the series of a namespace.
#[derive(Debug)]
pub struct SeriesMap<T>(HashMap<u32, Box<Page<T>>>);

impl<T> Default for SeriesMap<T> {
    fn default() -> Self {
        Self(HashMap::new())
    }
}

const fn split(series: u32) -> (u32, usize) {
    (series / PAGE_SERIES, (series % PAGE_SERIES) as usize)
}

impl<T> SeriesMap<T> {
    #[inline]
    #[must_use]
    pub fn get(&self, series: u32) -> Option<&T> {
        let (page, at) = split(series);
        self.0.get(&page)?[at].as_ref()
    }

    #[inline]
    pub fn get_mut(&mut self, series: u32) -> Option<&mut T> {
        let (page, at) = split(series);
        self.0.get_mut(&page)?[at].as_mut()
    }

    /// The place of the value of `series`, which the caller fills.
    #[inline]
    pub fn entry(&mut self, series: u32) -> &mut Option<T> {
        let (page, at) = split(series);
        &mut self.0.entry(page).or_default()[at]
    }

    pub fn remove(&mut self, series: u32) -> Option<T> {
        let (number, at) = split(series);
        let page = self.0.get_mut(&number)?;
        let value = page[at].take()?;
        if page.iter().all(Option::is_none) {
            self.0.remove(&number);
        }
        Some(value)
    }

    pub fn retain(&mut self, mut is_kept: impl FnMut(&mut T) -> bool) {
        self.0.retain(|_, page| {
            for place in page.iter_mut() {
                place.take_if(|value| !is_kept(value));
            }
            page.iter().any(Option::is_some)
        });
    }

    /// Removes all values and frees the memory.
    pub fn clear(&mut self) {
        *self = Self::default();
    }

    pub fn values(&self) -> impl Iterator<Item = &T> {
        self.0.values().flat_map(|page| page.iter().flatten())
    }

    /// Bytes of memory, without what the values own.
    #[must_use]
    pub fn memory_bytes(&self) -> u64 {
        (self.0.len() * size_of::<Page<T>>() + self.0.allocation_size()) as u64
    }
}
