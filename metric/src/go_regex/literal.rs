//! Patterns that match given texts and nothing else.

/// Appends the pattern for one character.
pub fn push_literal(pattern: &mut String, character: char) {
    if r"\.+*?()|[]{}^$".contains(character) {
        pattern.push('\\');
    }
    pattern.push(character);
}

/// The pattern for each of `values`; without any, for the empty text.
#[must_use]
pub fn any_of<'a>(values: impl IntoIterator<Item = &'a str>) -> String {
    let mut pattern = String::new();
    for value in values {
        value.chars().for_each(|character| push_literal(&mut pattern, character));
        pattern.push('|');
    }

    pattern.pop();
    pattern
}

/// The pattern for one text.
#[must_use]
pub fn quote(text: &str) -> String {
    any_of([text])
}
