//! A keyed 128-bit fingerprint: tells whether two label blocks are equal without keeping either.
//!
//! The function is NH of UMAC (Black, Halevi, Krawczyk, Krovetz and Rogaway, 1999) over 64-bit
//! words: each pair of words is added to its pair of key words, the sums are multiplied, and the
//! products are added up. For any two different byte strings of equal length, at most one key in
//! 2^64 gives equal fingerprints. The key is drawn at the start and fingerprints never leave the
//! process, so nobody can search for collisions.

use std::array::from_fn;
use std::fmt;
use std::hash::{BuildHasher, RandomState};

/// Most bytes that can have a fingerprint. The key is one chunk longer.
pub const BYTES_MAX: usize = KEY_CHUNKS * CHUNK - CHUNK;
const CHUNK: usize = 32;
const KEY_CHUNKS: usize = 128;
/// Parts that a fingerprint may be made of.
const PARTS: usize = 3;

/// The fingerprint of a byte string. Equal lengths and fingerprints mean equal bytes.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash)]
pub struct Fingerprint([u64; 2]);

impl Fingerprint {
    /// The fingerprint of the parts of both ([`FingerprintKey::part`]), which have different
    /// numbers.
    #[must_use]
    #[inline]
    pub const fn and(self, other: Self) -> Self {
        let (lower, carry) = self.0[0].overflowing_add(other.0[0]);
        Self([lower, self.0[1].wrapping_add(other.0[1]).wrapping_add(carry as u64)])
    }

    /// A fingerprint that also depends on the length of the bytes, and so identifies them alone.
    #[must_use]
    #[inline(always)]
    pub const fn with_len(self, len: u32) -> Self {
        Self([self.0[0].wrapping_add(len as u64), self.0[1]])
    }

    #[must_use]
    #[inline(always)]
    pub const fn words(self) -> [u64; 2] {
        self.0
    }

    /// The inverse of [`Self::words`].
    #[must_use]
    #[inline(always)]
    pub const fn from_words(words: [u64; 2]) -> Self {
        Self(words)
    }

    /// Like `==`, by words. That would load both words at once, which stalls the processor if they
    /// were just computed and stored one by one.
    #[must_use]
    #[inline(always)]
    pub const fn is(self, other: Self) -> bool {
        (self.0[0] ^ other.0[0]) | (self.0[1] ^ other.0[1]) == 0
    }

    /// A hash of the bytes.
    #[must_use]
    #[inline]
    pub const fn hash(self) -> u64 {
        // It is a sum of products, whose upper half depends on all bits of the words.
        self.0[1].wrapping_mul(0x9e37_79b9_7f4a_7c15) ^ self.0[0]
    }
}

/// The key of fingerprints. Fingerprints with different keys are unrelated.
pub struct FingerprintKey(Box<[PartKey; PARTS]>);

/// The key of one part of a fingerprint.
struct PartKey {
    chunks: [[u64; 4]; KEY_CHUNKS],
    /// For the length and the kind.
    head: [u64; 2],
}

impl fmt::Debug for FingerprintKey {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str("FingerprintKey(secret)")
    }
}

impl FingerprintKey {
    /// A secret key: the standard library's keyed hash of the numbers from 0.
    #[must_use]
    #[inline]
    pub fn random() -> Self {
        let source = RandomState::new();
        let mut count = 0_u64;
        let mut word = |_| {
            count += 1;
            source.hash_one(count)
        };
        Self(Box::new(from_fn(|_| PartKey {
            chunks: from_fn(|_| from_fn(&mut word)),
            head: from_fn(&mut word),
        })))
    }

    /// The fingerprint of `bytes`, or `None` if they are longer than [`BYTES_MAX`].
    #[inline(always)]
    #[must_use]
    pub fn fingerprint(&self, bytes: &[u8]) -> Option<Fingerprint> {
        self.0[0].sum(bytes, 0)
    }

    /// The fingerprint of part `NUMBER` of an input that has up to three, so that inputs that share
    /// a part hash it once ([`Fingerprint::and`]). It also depends on the length and on `kind`.
    #[inline(always)]
    #[must_use]
    pub fn part<const NUMBER: usize>(&self, kind: u8, bytes: &[u8]) -> Option<Fingerprint> {
        let key = &self.0[NUMBER];
        let len = u128::from(key.head[0].wrapping_add(bytes.len() as u64));
        key.sum(bytes, len * u128::from(key.head[1].wrapping_add(u64::from(kind))))
    }
}

impl PartKey {
    #[inline(always)]
    fn sum(&self, bytes: &[u8], initial: u128) -> Option<Fingerprint> {
        if bytes.len() > BYTES_MAX {
            return None;
        }

        let mut left = initial;
        let mut right = 0;
        let mut add = |bytes: &[u8; CHUNK], key: &[u64; 4]| {
            left = product(bytes, key, 0).wrapping_add(left);
            right = product(bytes, key, 2).wrapping_add(right);
        };

        // The rest after whole chunks is hashed together with the bytes before it, with a key of
        // its own.
        let mut padded = [0; CHUNK];
        let last = bytes.last_chunk().unwrap_or_else(|| {
            padded[..bytes.len()].copy_from_slice(bytes);
            &padded
        });
        add(last, &self.chunks[0]);

        for (chunk, key) in bytes.as_chunks().0.iter().zip(&self.chunks[1..]) {
            add(chunk, key);
        }

        let sum = left.wrapping_add(right);
        Some(Fingerprint([low(sum), low(sum >> 64)]))
    }
}

/// Fingerprints of series to which the node adds labels, computed from the sent bytes and the added
/// labels. A known series is thus recognized without applying the labels.
#[derive(Clone, Copy, Debug)]
pub struct Relabeled<'a> {
    key: &'a FingerprintKey,
    /// The fingerprint of the added labels, mixed so that it has no relation to that of a series.
    mask: [u64; 2],
}

impl<'a> Relabeled<'a> {
    /// For series that get these encoded `labels`. `None` if they are too long.
    #[must_use]
    #[inline]
    pub fn new(key: &'a FingerprintKey, labels: &[u8]) -> Option<Self> {
        Some(Self { key, mask: key.fingerprint(labels)?.0.map(mixed) })
    }

    /// The fingerprint of the series with the `sent` label bytes; `None` if they are too long.
    #[must_use]
    #[inline]
    pub fn fingerprint(&self, sent: &[u8]) -> Option<Fingerprint> {
        Some(self.of_sent(self.key.fingerprint(sent)?, sent.len() as u32))
    }

    /// Like [`Self::fingerprint`], for `len` bytes whose own fingerprint is known. The length is
    /// mixed in, because fingerprints of different lengths may be equal.
    #[must_use]
    #[inline]
    pub const fn of_sent(&self, sent: Fingerprint, len: u32) -> Fingerprint {
        let [left, right] = sent.with_len(len).0;
        Fingerprint([left ^ self.mask[0], right ^ self.mask[1]])
    }
}

/// Every bit of the word changes half of the result (splitmix64's last steps).
const fn mixed(word: u64) -> u64 {
    let word = (word ^ (word >> 30)).wrapping_mul(0xbf58_476d_1ce4_e5b9);
    let word = (word ^ (word >> 27)).wrapping_mul(0x94d0_49bb_1331_11eb);
    word ^ (word >> 31)
}

#[inline(always)]
fn product(bytes: &[u8; CHUNK], key: &[u64; 4], at: usize) -> u128 {
    let sum = |at: usize| {
        let word = bytes[at * 8..].first_chunk().map_or(0, |word| u64::from_le_bytes(*word));
        u128::from(word.wrapping_add(key[at]))
    };
    sum(at) * sum(at + 1)
}

#[allow(clippy::cast_possible_truncation, reason = "the lower half is meant")]
const fn low(wide: u128) -> u64 {
    wide as u64
}

#[cfg(test)]
mod tests {
    use super::*;
    use std::collections::HashSet;

    #[test]
    fn every_bit_counts_at_every_length() {
        let key = FingerprintKey::random();
        for len in [0, 1, 8, 31, 32, 33, 63, 64, 65, 100, 402, BYTES_MAX] {
            let mut bytes: Vec<u8> = (0..len).map(|at| (at * 37) as u8).collect();
            let mut seen = HashSet::new();
            let whole = key.fingerprint(&bytes).unwrap();
            assert_eq!(key.fingerprint(&bytes.clone()), Some(whole));

            seen.insert(whole.0);
            for bit in 0..len * 8 {
                bytes[bit / 8] ^= 1 << (bit % 8);
                assert!(
                    seen.insert(key.fingerprint(&bytes).unwrap().0),
                    "bit {bit} of {len} bytes"
                );
                bytes[bit / 8] ^= 1 << (bit % 8);
            }
        }
    }

    #[test]
    fn parts_differ_by_number_kind_and_length() {
        let key = FingerprintKey::random();
        let all = [&b""[..], b"\0", b"up", b"up\0"];
        let mut seen = HashSet::new();
        for (kind, first) in [0, 1].into_iter().flat_map(|kind| all.map(|bytes| (kind, bytes))) {
            let first = key.part::<0>(kind, first).unwrap();
            assert!(seen.insert(first));
            for bytes in all {
                assert!(seen.insert(first.and(key.part::<1>(0, bytes).unwrap())));
                assert!(seen.insert(first.and(key.part::<2>(0, bytes).unwrap())));
            }
        }
    }

    #[test]
    fn swapped_words_change_the_fingerprint() {
        let key = FingerprintKey::random();
        let bytes: Vec<u8> = (0..100u8).collect();
        let mut other = bytes.clone();
        other[..32].copy_from_slice(&bytes[32..64]);
        other[32..64].copy_from_slice(&bytes[..32]);
        assert_ne!(key.fingerprint(&bytes), key.fingerprint(&other));

        other.copy_from_slice(&bytes);
        other[..8].copy_from_slice(&bytes[8..16]);
        other[8..16].copy_from_slice(&bytes[..8]);
        assert_ne!(key.fingerprint(&bytes), key.fingerprint(&other));
    }

    #[test]
    fn added_labels_change_every_fingerprint() {
        let key = FingerprintKey::random();
        let mut seen = HashSet::new();
        for labels in ["team=a", "team=b"] {
            let of_team = Relabeled::new(&key, labels.as_bytes()).unwrap();
            // Of the first two the key's own fingerprints are equal.
            for sent in [&b"up"[..], b"up\0", b"down"] {
                let print = of_team.fingerprint(sent);
                let plain = key.fingerprint(sent).unwrap();
                assert_eq!(print, Some(of_team.of_sent(plain, sent.len() as u32)));
                assert!(print != Some(plain) && seen.insert(print));
            }
        }
    }

    #[test]
    fn keys_differ_and_long_bytes_have_none() {
        let bytes = [7; 402];
        assert_ne!(
            FingerprintKey::random().fingerprint(&bytes),
            FingerprintKey::random().fingerprint(&bytes)
        );
        assert_eq!(FingerprintKey::random().fingerprint(&[0; BYTES_MAX + 1]), None);
    }
}
