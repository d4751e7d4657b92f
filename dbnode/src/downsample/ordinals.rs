//! Maps the ordinals of a namespace to the downsampler's slots.
//!
//! Every eviction assigns new ordinals above the old ones, so the map is paged, and early pages are
//! dropped once their ordinals are unused.

/// Ordinals of a page.
const PAGE: usize = 4096;

/// A tracked series.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) struct SlotEntry {
    pub(super) slot: u32,
    /// A bitmap of the resolutions that the series has outputs for.
    pub(super) levels: u32,
}

const NOTHING: SlotEntry = SlotEntry { slot: u32::MAX, levels: 0 };

#[derive(Default)]
pub(super) struct OrdinalMap(Vec<Option<Box<[SlotEntry; PAGE]>>>);

impl OrdinalMap {
    /// The entry of a series, if it has one.
    #[inline]
    pub(super) fn get(&self, ordinal: u32) -> Option<SlotEntry> {
        let page = self.0.get(ordinal as usize / PAGE)?.as_ref()?;
        let entry = page[ordinal as usize % PAGE];
        (entry.slot != NOTHING.slot).then_some(entry)
    }

    /// Sets or removes the entry of a series.
    pub(super) fn set(&mut self, ordinal: u32, entry: Option<SlotEntry>) {
        let number = ordinal as usize / PAGE;
        if self.0.len() <= number {
            if entry.is_none() {
                return;
            }
            self.0.resize_with(number + 1, || None);
        }
        let page = self.0[number].get_or_insert_with(|| Box::new([NOTHING; PAGE]));
        page[ordinal as usize % PAGE] = entry.unwrap_or(NOTHING);
    }

    /// Removes the entries of all series before `ordinal`.
    pub(super) fn remove_before(&mut self, ordinal: u32) {
        self.0.iter_mut().take(ordinal as usize / PAGE).for_each(|page| *page = None);
    }
}

#[cfg(test)]
mod tests {
    use super::{OrdinalMap, PAGE, SlotEntry};

    #[test]
    fn entries_are_set_and_removed() {
        let mut map = OrdinalMap::default();
        let far = 10 * PAGE as u32 + 3;
        assert_eq!(map.get(far), None);

        map.set(far, None);
        for ordinal in [0, 7, far] {
            map.set(ordinal, Some(SlotEntry { slot: ordinal + 1, levels: 5 }));
        }

        assert_eq!(map.get(7), Some(SlotEntry { slot: 8, levels: 5 }));
        assert_eq!((map.get(8), map.get(far).unwrap().slot), (None, far + 1));
        map.set(7, None);
        assert_eq!(map.get(7), None);
        map.remove_before(far);
        assert_eq!((map.get(0), map.get(far).unwrap().slot), (None, far + 1));
    }
}
