//! Numbers as text. A large response spends most of its time here.

/// The longest text of an `i64` or an `f64`.
pub(super) const NUMBER_BYTES_MAX: usize = 24;
/// Below this, the whole part of a float converts to an integer and back exactly.
const WHOLE_MAX: f64 = 1e15;

#[inline]
pub(super) fn push_integer(out: &mut Vec<u8>, value: i64) {
    out.extend_from_slice(itoa::Buffer::new().format(value).as_bytes());
}

/// Writes the shortest text that reads back as `value`, such as `1.0`, `2.5e-7` or `inf`.
#[inline]
pub(super) fn push_exact(out: &mut Vec<u8>, value: f64) {
    let whole = value as i64;
    if whole != 0 && whole as f64 == value && value.abs() < WHOLE_MAX {
        push_integer(out, whole);
        out.extend_from_slice(b".0");
    } else {
        out.extend_from_slice(zmij::Buffer::new().format(value).as_bytes());
    }
}

/// Writes a finite `value` rounded as by `%f`, but without trailing zeros.
#[inline]
pub(super) fn push_rounded(out: &mut Vec<u8>, value: f64) {
    let size = value.abs();
    if size >= WHOLE_MAX {
        return push_exact(out, value);
    }

    let mut whole = size as i64;
    let fraction = size - whole as f64;
    let scaled = fraction * 1e6;
    let mut millionths = scaled as u32;
    let rest = scaled - f64::from(millionths);
    millionths += u32::from(if rest == 0.5 {
        // The product was itself rounded. Its error decides, and a true tie goes to even.
        let error = fraction.mul_add(1e6, -scaled);
        error > 0.0 || (error == 0.0 && millionths % 2 == 1)
    } else {
        rest > 0.5
    });

    if millionths == 1_000_000 {
        whole += 1;
        millionths = 0;
    }
    if value < 0.0 {
        out.push(b'-');
    }

    push_integer(out, whole);
    if millionths == 0 {
        return out.extend_from_slice(b".0");
    }

    let mut text = *b".000000";
    for digit in text[1..].iter_mut().rev() {
        *digit += (millionths % 10) as u8;
        millionths /= 10;
    }

    out.extend_from_slice(&text);
    while out.last() == Some(&b'0') {
        out.pop();
    }
}
