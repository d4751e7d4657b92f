//! Sets of value numbers.

/// A set of numbers up to a maximum.
#[derive(Clone, Debug)]
pub(super) struct Numbers {
    words: Vec<u64>,
}

impl Numbers {
    /// An empty set for numbers up to `max`.
    pub(super) fn new(max: u32) -> Self {
        Self { words: vec![0; max as usize / 64 + 1] }
    }

    /// All numbers up to `max`, and some above it.
    pub(super) fn all(max: u32) -> Self {
        Self { words: vec![u64::MAX; max as usize / 64 + 1] }
    }

    pub(super) fn memory_bytes(&self) -> usize {
        size_of_val(self.words.as_slice())
    }

    /// Adds `number`, and returns whether it is new.
    #[inline]
    pub(super) fn insert(&mut self, number: u32) -> bool {
        let bit = 1 << (number % 64);
        let Some(word) = self.words.get_mut(number as usize / 64) else { return false };
        let is_new = *word & bit == 0;
        *word |= bit;
        is_new
    }

    pub(super) fn remove(&mut self, number: u32) {
        if let Some(word) = self.words.get_mut(number as usize / 64) {
            *word &= !(1 << (number % 64));
        }
    }

    #[inline]
    pub(super) fn contains(&self, number: u32) -> bool {
        self.words.get(number as usize / 64).is_some_and(|word| word >> (number % 64) & 1 == 1)
    }

    /// The numbers, ascending.
    pub(super) fn iter(&self) -> impl Iterator<Item = u32> {
        let filled = self.words.iter().zip(0..).filter(|(word, _)| **word != 0);
        filled.flat_map(|(word, place)| {
            (0..64).filter(move |bit| word >> bit & 1 == 1).map(move |bit| place * 64 + bit)
        })
    }

    /// The number in the set, if there is exactly one.
    pub(super) fn only(&self) -> Option<u32> {
        let mut filled = self.words.iter().zip(0..).filter(|(word, _)| **word != 0);
        let (word, place) = filled.next()?;
        let is_only = word.is_power_of_two() && filled.next().is_none();
        is_only.then(|| place * 64 + word.trailing_zeros())
    }
}
