//! A column of times or values.

use m3_shard::column::{times, values};

/// Reads `data` as a count and a column, and then as numbers to be written and read again.
pub(super) fn check(data: &[u8]) {
    let Some((count, bytes)) = data.split_first_chunk::<2>() else { return };
    let count = usize::from(u16::from_le_bytes(*count));
    check_values(bytes, count);
    let mut found = Vec::new();
    let _ = times::decode(bytes, count, &mut found);
    assert!(found.len() <= count);

    let numbers: Vec<u64> = bytes.as_chunks().0.iter().map(|&n| u64::from_le_bytes(n)).collect();
    if !numbers.is_empty() {
        check_again(&numbers);
    }
}

/// A part of a column has the values that the whole column has there.
fn check_values(bytes: &[u8], count: usize) {
    let mut all = Vec::new();
    let is_whole = values::decode(bytes, count, 0..count, &mut all).is_ok();
    assert!(all.len() <= count);

    let range = count / 3..count - count / 4;
    let mut part = Vec::new();
    let is_part = values::decode(bytes, count, range.clone(), &mut part).is_ok();
    if is_whole {
        assert!(is_part && all.len() == count);
        assert_eq!(bits(&part), bits(&all[range]));
    }
}

fn check_again(numbers: &[u64]) {
    let mut column = Vec::new();
    values::encode(numbers, &mut column);
    let mut found = Vec::new();
    let read = values::decode(&column, numbers.len(), 0..numbers.len(), &mut found);
    read.expect("values that were just written");
    assert_eq!(bits(&found), numbers);

    let mut ascending: Vec<i64> = numbers.iter().map(|number| number.cast_signed()).collect();
    ascending.sort_unstable();
    column.clear();
    times::encode(&ascending, &mut column);
    let mut found = Vec::new();
    let read = times::decode(&column, ascending.len(), &mut found);
    read.expect("times that were just written");
    assert_eq!(found, ascending);
}

fn bits(values: &[f64]) -> Vec<u64> {
    values.iter().map(|value| value.to_bits()).collect()
}
