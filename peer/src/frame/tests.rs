//! Heads of frames.

use m3_testing::Random;

use super::*;

fn head(random: &mut Random) -> Head {
    Head {
        version: 1,
        kind: Kind(random.of(&[1, 3, 5, 7, 16, 255])),
        is_continued: random.below(2) == 1,
        length: random.below(FRAME_BYTES_MAX as u32 + 1),
        body_crc: random.next() as u32,
        number: random.next(),
        time_left_ms: random.next() as u32,
    }
}

#[test]
fn a_head_is_read_as_it_was_written_and_each_flipped_bit_is_noticed() {
    let mut random = Random::new("heads");
    for _ in 0..200 {
        let head = head(&mut random);
        let bytes = head.encode();
        assert_eq!(Head::decode(&bytes, 1), Ok(head));
        let bit = random.below(HEAD_BYTES * 8);
        let mut flipped = bytes;
        flipped[bit / 8] ^= 1 << (bit % 8);
        let error = Head::decode(&flipped, 1).unwrap_err();
        let expected = if bit < 32 { "is no frame" } else { "wrong checksum" };
        assert!(error.to_string().contains(expected), "bit {bit}: {error}");
    }
}

#[test]
fn what_this_release_does_not_know_is_rejected_by_name() {
    let known = Head {
        version: 1,
        kind: Kind::RESPONSE,
        is_continued: false,
        length: 0,
        body_crc: 0,
        number: 1,
        time_left_ms: 0,
    };

    let rejected = |head: Head| Head::decode(&head.encode(), 1).unwrap_err();
    let version = rejected(Head { version: 2, ..known });
    assert_eq!(version, FrameError::Version { found: 2, spoken: 1 });

    for kind in [0, 8, 15] {
        assert_eq!(rejected(Head { kind: Kind(kind), ..known }), FrameError::Kind(kind));
    }

    let length = FRAME_BYTES_MAX as u32 + 1;
    assert_eq!(rejected(Head { length, ..known }), FrameError::Length(length));
    let mut flags = known.encode();
    flags[6] = 2;

    let crc = crc32c::crc32c(&flags[..28]);
    flags[28..].copy_from_slice(&crc.to_le_bytes());
    assert_eq!(Head::decode(&flags, 1), Err(FrameError::Flags(2)));
}

/// These bytes are a document: another release must read them.
#[test]
fn the_bytes_of_a_head_stay_what_they_are() {
    let head = Head {
        version: 1,
        kind: Kind(16),
        is_continued: true,
        length: 0x0102,
        body_crc: 0x0a0b_0c0d,
        number: 7,
        time_left_ms: 1500,
    };
    let bytes = head.encode();
    assert_eq!(bytes[..16], *b"M3RN\x01\x10\x01\0\x02\x01\0\0\x0d\x0c\x0b\x0a");
    assert_eq!(bytes[16..28], *b"\x07\0\0\0\0\0\0\0\xdc\x05\0\0");
}
