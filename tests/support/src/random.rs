//! Reproducible random numbers: splitmix64 (Steele, Lea, Flood 2014).

#[cfg(test)]
mod tests;

/// A random generator. The same seed gives the same numbers.
///
/// A generator that is made for a test has a fixed seed, so that the test passes for everyone or
/// for no one. The variable `SEED` replaces it. The seed is printed, by which `.ci/each-test` finds
/// the tests that it runs again with new seeds.
#[derive(Clone, Debug)]
pub struct Random {
    seed: u64,
    state: u64,
}

impl Random {
    /// A generator for the test `test`.
    pub fn new(test: &str) -> Self {
        Self::or_seed(test, 1)
    }

    /// A generator for the test `test`, whose seed is `default` unless `SEED` is set.
    pub fn or_seed(test: &str, default: u64) -> Self {
        let seed = crate::setting("SEED", default);
        println!("{test}: SEED={seed}");
        Self::from_seed(seed)
    }

    /// A generator with this seed, which prints nothing: for a part of a test.
    pub const fn from_seed(seed: u64) -> Self {
        Self { seed, state: seed }
    }

    pub const fn seed(&self) -> u64 {
        self.seed
    }

    pub const fn next(&mut self) -> u64 {
        self.state = self.state.wrapping_add(0x9e37_79b9_7f4a_7c15);
        let mixed = (self.state ^ (self.state >> 30)).wrapping_mul(0xbf58_476d_1ce4_e5b9);
        let mixed = (mixed ^ (mixed >> 27)).wrapping_mul(0x94d0_49bb_1331_11eb);
        mixed ^ (mixed >> 31)
    }

    /// A number from 0 to below `bound`, of whatever integer type the bound has.
    ///
    /// # Panics
    ///
    /// If there is no such number.
    pub fn below<N: TryInto<u64> + TryFrom<u64>>(&mut self, bound: N) -> N {
        let bound = bound.try_into().unwrap_or(0);
        assert!(bound > 0, "there is no number from 0 to below 0");
        let Ok(number) = N::try_from(self.next() % bound) else {
            unreachable!("a number below the bound fits the bound's type");
        };
        number
    }

    /// A random element of `all`, which must not be empty.
    pub fn of<T: Copy>(&mut self, all: &[T]) -> T {
        all[self.below(all.len())]
    }
}
