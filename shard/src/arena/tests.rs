//! Blocks of any size stay where they are.

use super::*;

/// The most label bytes, and the head of their record.
const LONGEST: usize = m3_metric::limits::LABEL_BLOCK_BYTES_MAX + 4;

fn block(number: usize) -> Vec<u8> {
    let len = if number % 500 == 7 { LONGEST } else { 5 + number * 31 % 900 };
    (0..len).map(|i| (number * 7 + i) as u8).collect()
}

#[test]
fn blocks_of_every_size_are_found_again() {
    let mut arena = LabelArena::default();
    let places: Vec<_> = (0..2500).map(|number| arena.push(&[&block(number)])).collect();
    for (number, place) in places.iter().enumerate() {
        let want = block(number);
        assert_eq!(arena.from(*place)[..want.len()], want, "block {number}");
    }
    assert!(arena.memory_bytes() < 4 << 20);
}

#[test]
fn a_small_arena_takes_little() {
    let mut arena = LabelArena::default();
    arena.push(&[b"a"]);
    assert!(arena.memory_bytes() <= 4096, "{}", arena.memory_bytes());
}

#[test]
fn blocks_that_are_not_copied_are_freed() {
    let mut arena = LabelArena::default();
    let mut places: Vec<_> =
        (0..2500).map(|number| (number, arena.push(&[&block(number)]))).collect();
    let most = arena.memory_bytes();

    for round in 0..50 {
        arena.begin_generation();
        places.retain(|(number, _)| number % 3 != round % 3);
        for (number, place) in &mut places {
            let old = arena.from(*place)[..block(*number).len()].to_vec();
            *place = arena.push(&[&old]);
        }

        let count = places.len();
        let begin = 10_000 * (round + 1);
        places.extend((begin..begin + 2500 - count).map(|at| (at, arena.push(&[&block(at)]))));
        drop(arena.take_old());
        for (number, place) in &places {
            let want = block(*number);
            assert_eq!(arena.from(*place)[..want.len()], want, "block {number}");
        }

        assert!(arena.memory_bytes() < most * 2, "round {round}");
    }

    assert!(arena.pieces.len() < 100, "numbers are used again: {}", arena.pieces.len());
}
