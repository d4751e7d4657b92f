//! A register is what was written, or nothing.

use super::read::{BadRegister, RegisterHistory};
use super::*;
use crate::block::Volume;
use crate::owner::ShardRange;
use m3_testing::Random;

const OWNER: RegisterOwner = RegisterOwner { epoch: 3, volume_epoch: 4, core: 1, core_count: 2 };

fn file(start_ns: i64, number: u32, merges: u32) -> NamespaceFile {
    let part = ShardRange { number: 1, of: 2 };
    let volume = Volume { epoch: 4, number, merges };
    (NamespaceId(7), BlockName { start_ns, last_ns: start_ns + 9, part, volume })
}

fn register() -> Register {
    let files = [file(-10, 1, 0), file(0, 2, 0), file(0, 3, 0)].into();
    let logs = [((3, 1), NeededSegments { from: 5, until: 5, since_ns: 1_000 })].into();
    Register { owner: OWNER, files, logs }
}

fn merge() -> RegisterChange {
    RegisterChange {
        gone: vec![file(0, 2, 0), file(0, 3, 0)],
        new: vec![file(0, 3, 1)],
        logs: vec![
            ((2, 0), None),
            ((3, 1), Some(NeededSegments { from: 9, until: 9, since_ns: 2_000 })),
        ],
    }
}

/// The example of FORMAT.md.
#[test]
fn format_md_matches_the_encoding() {
    let bytes = [register().encode(), encode_change(&merge())].concat();
    let page = include_str!("../../FORMAT.md");
    let example = page.split("## An example of a register").nth(1).unwrap();
    let hex = example.split("```").nth(1).unwrap();
    let words = hex.lines().flat_map(|line| line.split_whitespace().skip(1));
    let expected: Vec<u8> = words.map(|word| u8::from_str_radix(word, 16).unwrap()).collect();
    let lines = bytes.chunks(16).enumerate().map(|(line, bytes)| {
        let bytes: Vec<_> = bytes.iter().map(|byte| format!("{byte:02x}")).collect();
        format!("{:04x}  {}", line * 16, bytes.join(" "))
    });
    assert!(bytes == expected, "the code writes:\n{}", lines.collect::<Vec<_>>().join("\n"));

    let read = RegisterHistory::decode(&expected).unwrap();
    let mut after = register();
    after.apply(&merge());
    assert_eq!((read.register, read.steps.len()), (after, 1));
    assert_eq!(read.steps[0].change, merge());
}

/// Whatever is cut off or changed, what is read was written, or nothing is.
#[test]
fn a_corrupt_register_decodes_to_an_earlier_state_or_fails() {
    let mut random = Random::new("harmed_register");
    let changes: Vec<_> =
        (0..20).map(|n| RegisterChange { new: vec![file(n, 9, 0)], ..merge() }).collect();
    let mut bytes = register().encode();
    let mut states = vec![register()];
    let mut now = register();
    for change in &changes {
        bytes.extend(encode_change(change));
        now.apply(change);
        states.push(now.clone());
    }

    for _ in 0..5000 {
        let mut tampered = bytes.clone();
        let at = random.below(bytes.len() as u64) as usize;
        match random.below(3) {
            0 => tampered.truncate(at),
            1 => tampered[at] ^= 1 << random.below(8),
            _ => tampered[at..].fill(0),
        }

        if let Ok(read) = RegisterHistory::decode(&tampered) {
            assert!(states.contains(&read.register), "harmed at {at}");
        }
    }

    let mut tampered = bytes.clone();
    tampered[register().encode().len() + 20] ^= 1;
    assert_eq!(RegisterHistory::decode(&tampered), Err(BadRegister::Corrupt));
    tampered = bytes;
    tampered[8] = 2;

    let crc = crc32c::crc32c(&tampered[..HEADER_BYTES - 4]).to_le_bytes();
    tampered[HEADER_BYTES - 4..HEADER_BYTES].copy_from_slice(&crc);
    assert_eq!(RegisterHistory::decode(&tampered), Err(BadRegister::Version(2)));
}
