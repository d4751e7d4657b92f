//! Reads the bit streams in which Prometheus and M3 compress samples.

/// A stream has fewer bits than are taken from it.
#[derive(Clone, Copy, Debug)]
pub struct EndsEarly;

impl From<EndsEarly> for &'static str {
    fn from(_: EndsEarly) -> Self {
        "the samples of a series end early"
    }
}

/// Reads bits, the highest of a byte first.
#[derive(Debug)]
pub struct BitReader<'a> {
    bytes: &'a [u8],
    /// The last 16 bytes. Chunks are short, so much of each is read from here.
    tail: u128,
    /// Bits that have been read.
    at: usize,
}

impl<'a> BitReader<'a> {
    #[must_use]
    pub fn new(bytes: &'a [u8]) -> Self {
        let short = || bytes.iter().fold(0, |tail, byte| tail << 8 | u128::from(*byte));
        let tail = bytes.last_chunk().map_or_else(short, |last| u128::from_be_bytes(*last));
        Self { bytes, tail, at: 0 }
    }

    /// The offset of the byte with the next bit.
    #[must_use]
    pub const fn offset(&self) -> usize {
        self.at / 8
    }

    /// The number of bits that have not been read.
    #[inline(always)]
    #[must_use]
    pub const fn left(&self) -> usize {
        self.bytes.len() * 8 - self.at
    }

    /// The next 64 bits, with zeros after the end.
    #[inline(always)]
    #[must_use]
    pub fn peek(&self) -> u64 {
        let Some((word, [next, ..])) = self.bytes[self.at / 8..].split_first_chunk() else {
            return (self.tail.unbounded_shl(128 - self.left() as u32) >> 64) as u64;
        };
        let shift = self.at % 8;
        u64::from_be_bytes(*word) << shift | u64::from(*next) << shift >> 8
    }

    #[inline(always)]
    pub const fn skip(&mut self, count: u32) -> Result<(), EndsEarly> {
        if count as usize > self.left() {
            return Err(EndsEarly);
        }
        self.at += count as usize;
        Ok(())
    }

    /// Takes 0 to 64 bits.
    #[inline(always)]
    pub fn take(&mut self, count: u32) -> Result<u64, EndsEarly> {
        let value = self.peek().unbounded_shr(64 - count);
        self.skip(count).map(|()| value)
    }

    /// Takes one bit.
    #[inline(always)]
    pub fn is_set(&mut self) -> Result<bool, EndsEarly> {
        Ok(self.take(1)? == 1)
    }
}
