//! A set of up to eight nodes in one byte, so that states are small.
//!
//! Tests are not optimized, and a search spends much of its time here, so everything is inlined.

use std::fmt;

#[derive(Clone, Copy, Default, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub struct Members(pub u8);

impl Members {
    pub const NONE: Self = Self(0);

    #[inline(always)]
    pub const fn with(self, node: u8) -> Self {
        Self(self.0 | 1 << node)
    }

    #[inline(always)]
    pub const fn except(self, others: Self) -> Self {
        Self(self.0 & !others.0)
    }

    #[inline(always)]
    pub const fn insert(&mut self, node: u8) {
        self.0 |= 1 << node;
    }

    #[inline(always)]
    pub const fn remove(&mut self, node: u8) {
        self.0 &= !(1 << node);
    }

    #[inline(always)]
    pub const fn contains(self, node: u8) -> bool {
        self.0 >> node & 1 != 0
    }

    #[inline(always)]
    pub const fn contains_all(self, others: Self) -> bool {
        others.0 & !self.0 == 0
    }

    #[inline(always)]
    pub const fn len(self) -> u32 {
        self.0.count_ones()
    }

    #[inline(always)]
    pub const fn is_empty(self) -> bool {
        self.0 == 0
    }

    /// Exchanges the nodes 0 and 1.
    #[inline(always)]
    pub const fn swap_first_two(&mut self) {
        self.0 = self.0 & !0b11 | (self.0 & 0b01) << 1 | (self.0 & 0b10) >> 1;
    }

    /// The nodes in ascending order.
    pub fn iter(self) -> impl Iterator<Item = u8> + Clone {
        (0..8).filter(move |node| self.contains(*node))
    }
}

impl FromIterator<u8> for Members {
    fn from_iter<I: IntoIterator<Item = u8>>(nodes: I) -> Self {
        nodes.into_iter().fold(Self::NONE, Self::with)
    }
}

impl fmt::Debug for Members {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_set().entries(self.iter()).finish()
    }
}
