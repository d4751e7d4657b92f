//! Divides series among cores by the hash of some of their labels.
//!
//! Always holds: the name, type and unit of a metric never count. So series that become equal when
//! they lose those are in the same part.

use super::Grouping;
use crate::matrix::METADATA;
use crate::number::xxh64;
use m3_metric::{Labels, slices};

#[derive(Clone, Debug, PartialEq)]
pub(crate) struct Partitioning {
    key: Grouping,
    parts: usize,
}

impl Partitioning {
    /// Keeps each group of `key` together. Without a key, it divides the series evenly.
    pub(crate) fn new(key: Option<Grouping>, parts: usize) -> Self {
        let key = key.unwrap_or_else(|| Grouping::new(&[], true));
        Self { key: key.dropping(METADATA.into_iter()), parts }
    }

    /// The items of each part.
    pub(crate) async fn split<T>(
        &self,
        items: impl ExactSizeIterator<Item = T>,
        labels_of: impl Fn(&T) -> &Labels,
    ) -> Vec<Vec<T>> {
        let even = items.len() / self.parts;
        let mut parts =
            Vec::from_iter((0..self.parts).map(|_| Vec::with_capacity(even + even / 4)));
        let mut key = Vec::new();

        slices::for_each(items, |item| {
            self.key.select(labels_of(&item).as_bytes(), &mut key);
            parts[(xxh64(&key) % self.parts as u64) as usize].push(item);
        })
        .await;
        parts
    }
}
