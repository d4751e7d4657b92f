//! Messages from bytes that were cut anywhere, and what is rejected.

use m3_testing::Random;

use super::*;
use crate::outgoing::{Outgoing, PART_BYTES};

const MAX: usize = 4 << 20;

/// Reads `bytes` in pieces of random length.
fn read(bytes: &[u8], random: &mut Random) -> Result<Vec<Message>, FrameError> {
    let mut incoming = Incoming::new();
    incoming.agree(1, MAX);

    let mut found = Vec::new();
    let mut rest = bytes;
    while !rest.is_empty() {
        let mut buffer = incoming.buffer();
        let room = buffer.capacity() - buffer.len();
        assert!(room > 0, "there is always room to read into");

        let (now, later) = rest.split_at(1 + random.below(room.min(rest.len())));
        buffer.extend_from_slice(now);
        incoming.put(buffer);
        while let Some(message) = incoming.next()? {
            found.push(message);
        }

        rest = later;
    }

    Ok(found)
}

fn message(random: &mut Random, number: u64) -> Message {
    let length = random.of(&[0, 1, 100, PART_BYTES, PART_BYTES + 1, 3 * PART_BYTES - 1]);
    let body = (0..length).map(|at| (at as u64 ^ number) as u8).collect();
    let kind = random.of(&[Kind::RESPONSE, Kind(16), Kind(200)]);
    Message { kind, number, time_left_ms: random.next() as u32, body }
}

#[test]
fn messages_arrive_whole_however_they_were_cut() {
    let mut random = Random::new("cut messages");
    for _ in 0..20 {
        let mut outgoing = Outgoing::new();
        outgoing.agree(1);

        let mut sent = Vec::new();
        let mut bytes = Vec::new();
        for number in 1..=random.below(12_u64) + 1 {
            let message = message(&mut random, number);
            outgoing.push(message.clone());
            sent.push(message);
            if random.below(3) == 0 {
                outgoing.fill(&mut bytes);
            }
        }

        while !outgoing.is_empty() {
            outgoing.fill(&mut bytes);
        }

        assert_eq!(outgoing.bytes(), 0);
        let mut found = read(&bytes, &mut random).unwrap();
        found.sort_by_key(|message| message.number);
        assert!(found == sent, "other messages came than were sent");
    }
}

#[test]
fn a_flipped_bit_never_gives_another_message() {
    let mut random = Random::new("flipped bits");
    for _ in 0..100 {
        let mut outgoing = Outgoing::new();
        outgoing.agree(1);
        let sent = Message::about(9, Kind::RESPONSE, vec![7; random.below(200_usize)]);
        outgoing.push(sent.clone());
        outgoing.push(sent.clone());

        let mut bytes = Vec::new();
        outgoing.fill(&mut bytes);
        let bit = random.below(bytes.len() * 8);
        bytes[bit / 8] ^= 1 << (bit % 8);
        read(&bytes, &mut random).expect_err("it was not noticed");
    }
}

fn frame(kind: Kind, number: u64, body: &[u8], is_continued: bool) -> Vec<u8> {
    let length = body.len() as u32;
    let body_crc = crc32c::crc32c(body);
    let head = Head { version: 1, kind, is_continued, length, body_crc, number, time_left_ms: 0 };
    [&head.encode(), body].concat()
}

#[test]
fn a_canceled_body_leaves_nothing() {
    let mut random = Random::new("canceled");
    let bytes = [
        frame(Kind(16), 1, b"begin", true),
        frame(Kind::CANCEL, 1, b"", false),
        frame(Kind(16), 2, b"other", true),
        frame(Kind(16), 2, b" one", false),
    ];
    let found = read(&bytes.concat(), &mut random).unwrap();
    let expected =
        [Message::about(1, Kind::CANCEL, vec![]), Message::about(2, Kind(16), b"other one".into())];
    assert_eq!(found, expected);
}

#[test]
fn invalid_sequences_of_frames_are_rejected() {
    let mut random = Random::new("rejected frames");
    let two = [frame(Kind(16), 1, b"a", true), frame(Kind(16), 2, b"b", true)].concat();
    assert_eq!(read(&two, &mut random), Err(FrameError::Interleaved));
    let ping = frame(Kind::PING, 0, b"", true);
    assert_eq!(read(&ping, &mut random), Err(FrameError::Unexpected(Kind::PING)));
    let part = vec![0; MAX / 2 + 1];
    let long = [frame(Kind(16), 1, &part, true), frame(Kind(16), 1, &part, false)].concat();
    assert_eq!(read(&long, &mut random), Err(FrameError::TooLong { max: MAX }));
}

/// Hundreds of links wait on a core at the same time.
#[test]
fn a_quiet_link_holds_little_memory() {
    let mut incoming = Incoming::new();
    incoming.agree(1, MAX);

    for round in 0..4 {
        let body = if round == 0 { vec![1; 1 << 20] } else { Vec::new() };
        let kind = if round == 0 { Kind(16) } else { Kind::PING };
        let bytes = frame(kind, 0, &body, false);
        let mut rest = &bytes[..];
        while !rest.is_empty() {
            let mut buffer = incoming.buffer();
            let (now, later) = rest.split_at(rest.len().min(buffer.capacity() - buffer.len()));
            buffer.extend_from_slice(now);
            incoming.put(buffer);
            rest = later;
            while incoming.next().unwrap().is_some() {}
        }
    }

    let buffer = incoming.buffer();
    incoming.put(buffer);
    assert!(incoming.held_bytes() <= READ_BYTES_QUIET, "{} bytes", incoming.held_bytes());
}

#[test]
fn a_long_frame_is_read_in_large_pieces_to_its_end() {
    let mut incoming = Incoming::new();
    incoming.agree(1, MAX);

    let bytes = frame(Kind::RESPONSE, 0, &vec![1; PART_BYTES], false);
    for (number, piece) in bytes.chunks(READ_BYTES_QUIET).enumerate() {
        let mut buffer = incoming.buffer();
        assert!(number == 0 || buffer.capacity() >= READ_BYTES, "read {number}");

        buffer.extend_from_slice(piece);
        incoming.put(buffer);
        while incoming.next().unwrap().is_some() {}
    }
}
