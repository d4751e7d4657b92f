//! Splits a time layout of Go, which shows how `Mon Jan 2 15:04:05 MST 2006` would be written.

#[rustfmt::skip]
pub(crate) const MONTHS: [&str; 12] = [
    "January", "February", "March", "April", "May", "June", "July", "August", "September",
    "October", "November", "December",
];
pub(crate) const WEEKDAYS: [&str; 7] =
    ["Sunday", "Monday", "Tuesday", "Wednesday", "Thursday", "Friday", "Saturday"];
/// Of two elements that begin alike, the longer comes first.
#[rustfmt::skip]
const ELEMENTS: [&str; 30] = [
    "January", "Jan", "Monday", "Mon", "MST", "PM", "pm",
    "2006", "002", "01", "02", "03", "04", "05", "06", "15", "_2", "1", "2", "3", "4", "5",
    "Z07:00:00", "Z07:00", "Z0700", "Z07", "-07:00:00", "-07:00", "-0700", "-07",
];

/// The elements of a layout, and one by one the characters that stand for themselves.
pub(crate) fn tokens(mut layout: &str) -> impl Iterator<Item = &str> {
    std::iter::from_fn(move || {
        let first = layout.chars().next()?;
        let element = ELEMENTS.into_iter().find(|element| layout.starts_with(element));
        let len = element.filter(|_| !layout.starts_with("_2006")).map(str::len);
        let len = len.or_else(|| fraction_len(layout)).unwrap_or(first.len_utf8());
        let (token, rest) = layout.split_at(len);
        layout = rest;
        Some(token)
    })
}

/// Whether a token is the fraction of a second, as in `.000` and `,999`.
pub(crate) fn is_fraction(token: &str) -> bool {
    fraction_len(token).is_some()
}

fn fraction_len(layout: &str) -> Option<usize> {
    let rest = layout.strip_prefix(['.', ','])?.as_bytes();
    let digits = &rest[..rest.iter().take_while(|byte| byte.is_ascii_digit()).count()];
    let first = digits.first().filter(|first| b"09".contains(first))?;
    digits.iter().all(|digit| digit == first).then_some(1 + digits.len())
}
