//! M3's `shadow`: the same series as M3 chooses, by a hash of `name=value,name=value`.

use super::target::{Shadow, ShadowHash};
use m3_metric::labels::fields;

/// A share is a multiple of one in so many.
const STEPS: u64 = 10_000;

impl Shadow {
    /// Whether the series with these label bytes is forwarded. `id` is a buffer.
    pub(super) fn includes(&self, labels: &[u8], id: &mut Vec<u8>) -> bool {
        id.clear();
        for label in fields(labels) {
            for part in [label.name, b"=", label.value, b","] {
                id.extend_from_slice(part);
            }
        }

        id.pop();
        let hash = match self.hash {
            ShadowHash::Xxhash => twox_hash::XxHash64::oneshot(0, id),
            ShadowHash::Murmur3 => murmur3_64(id),
        };
        hash % STEPS < (self.percent * STEPS as f64) as u64
    }
}

/// The first half of the public-domain MurmurHash3_x64_128, with seed 0.
fn murmur3_64(bytes: &[u8]) -> u64 {
    const C1: u64 = 0x87c3_7b91_1142_53d5;
    const C2: u64 = 0x4cf5_ad43_2745_937f;

    let scramble = |block: [u8; 16]| {
        let block = u128::from_le_bytes(block);
        let low = (block as u64).wrapping_mul(C1).rotate_left(31).wrapping_mul(C2);
        (low, ((block >> 64) as u64).wrapping_mul(C2).rotate_left(33).wrapping_mul(C1))
    };
    let finalize = |mut hash: u64| {
        hash = (hash ^ (hash >> 33)).wrapping_mul(0xff51_afd7_ed55_8ccd);
        hash = (hash ^ (hash >> 33)).wrapping_mul(0xc4ce_b9fe_1a85_ec53);
        hash ^ (hash >> 33)
    };

    let (blocks, tail) = bytes.as_chunks::<16>();
    let mut a = 0_u64;
    let mut b = 0_u64;
    for (low, high) in blocks.iter().copied().map(scramble) {
        a = (a ^ low).rotate_left(27).wrapping_add(b).wrapping_mul(5).wrapping_add(0x52dc_e729);
        b = (b ^ high).rotate_left(31).wrapping_add(a).wrapping_mul(5).wrapping_add(0x3849_5ab5);
    }

    let mut last = [0; 16];
    last[..tail.len()].copy_from_slice(tail);

    let (low, high) = scramble(last);
    let len = bytes.len() as u64;
    b ^= high ^ len;
    a = (a ^ low ^ len).wrapping_add(b);
    finalize(a).wrapping_add(finalize(b.wrapping_add(a)))
}

#[cfg(test)]
mod tests {
    use super::murmur3_64;

    #[test]
    fn murmur3_has_the_published_values() {
        assert_eq!(murmur3_64(b""), 0);
        assert_eq!(murmur3_64(b"hello"), 0xcbd8_a7b3_41bd_9b02);
        let text = b"The quick brown fox jumps over the lazy dog";
        assert_eq!(murmur3_64(text), 0xe34b_bc7b_bc07_1b6c);
    }
}
