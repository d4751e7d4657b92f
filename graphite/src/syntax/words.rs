//! Where the words of a target end, and which of them are constants.
//!
//! A word is a path, a number, `true`, `false`, `none` or `inf`. The text is scanned by bytes,
//! since all delimiters are ASCII.

use super::Kind;

pub(super) fn skip_spaces(text: &str) -> &str {
    text.trim_start_matches(|character: char| character.is_ascii_whitespace())
}

/// The letters, digits and underscores at the start of `text`.
pub(super) fn alphanumeric_prefix(text: &str) -> &str {
    let length = text.bytes().take_while(|byte| byte.is_ascii_alphanumeric() || *byte == b'_');
    &text[..length.count()]
}

/// The name at the start of `text`, if `symbol` follows it.
pub(super) fn name_before(text: &str, symbol: char) -> Option<&str> {
    let name = alphanumeric_prefix(text);
    let is_name = name.starts_with(|first: char| !first.is_ascii_digit());
    (is_name && skip_spaces(&text[name.len()..]).starts_with(symbol)).then_some(name)
}

/// The word at the start of `text`, which may be empty.
pub(super) fn word(text: &str) -> &str {
    let mut depth = 0_usize;
    let mut is_escaped = false;

    for (index, byte) in text.bytes().enumerate() {
        match byte {
            _ if is_escaped => is_escaped = false,
            b'\\' => is_escaped = true,
            b'{' | b'[' => depth += 1,
            b'}' | b']' => depth = depth.saturating_sub(1),
            b',' if depth > 0 => {}
            // M3 allows `|` in a path, so it is a pipe only before a call.
            b'|' if index > 0 && name_before(skip_spaces(&text[index + 1..]), '(').is_none() => {}
            b',' | b'|' | b'(' | b')' | b'"' | ..=b' ' => return &text[..index],
            _ => {}
        }
    }

    text
}

pub(super) fn number(word: &str) -> Option<f64> {
    let unsigned = word.strip_prefix(['+', '-']).unwrap_or(word);
    // Rust also reads `nan` and `infinity`, which are paths here.
    let is_numeric = unsigned.starts_with(|first: char| first.is_ascii_digit() || first == '.');
    if is_numeric || unsigned.eq_ignore_ascii_case("inf") { word.parse().ok() } else { None }
}

/// The value of `word`, unless it is a path.
pub(super) fn constant(word: &str) -> Option<Kind> {
    let keywords = [("true", Kind::Bool(true)), ("false", Kind::Bool(false)), ("none", Kind::None)];
    let keyword = keywords.into_iter().find(|(keyword, _)| word.eq_ignore_ascii_case(keyword));
    keyword.map(|(_, kind)| kind).or_else(|| number(word).map(Kind::Number))
}

/// Splits `text`, which follows an opening `quote`, at the closing one. A doubled quote does not
/// close a string, as in graphite-web.
pub(super) fn split_string(text: &str, quote: u8) -> Option<(&str, &str)> {
    let bytes = text.as_bytes();
    let mut index = 0;
    loop {
        let byte = *bytes.get(index)?;
        if byte == quote && bytes.get(index + 1) != Some(&quote) {
            return Some((&text[..index], &text[index + 1..]));
        }
        index += if byte == quote || byte == b'\\' { 2 } else { 1 };
    }
}

/// The first path in the name of a series, without tags: `a.b` in `scale(a.b;dc=x,2)`.
///
/// Functions such as `aliasSub` produce names that are not valid targets, so nothing is checked.
#[must_use]
pub fn first_path(name: &str) -> Option<&str> {
    let mut rest = name;
    let mut is_in_call = false;

    loop {
        let word = word(rest);
        rest = match *rest.as_bytes().first()? {
            quote @ (b'"' | b'\'') => split_string(&rest[1..], quote)?.1,
            _ if word.is_empty() => &rest[1..],
            _ if rest[word.len()..].starts_with('(') && alphanumeric_prefix(word) == word => {
                is_in_call = true;
                &rest[word.len()..]
            }
            _ if is_in_call && matches!(constant(word), Some(Kind::Number(_) | Kind::Bool(_))) => {
                &rest[word.len()..]
            }
            _ => return word.split(';').next(),
        };
    }
}
