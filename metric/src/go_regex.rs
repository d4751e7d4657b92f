//! The regular expressions that users supply. They have Go's syntax (RE2), which Prometheus uses,
//! and are translated to that of the `regex` crate. A [`Regex`] is bounded in memory and time.
//!
//! The two syntaxes differ in ways that are easy to miss. In Go `\d \w \s \b` are ASCII, `[a&&b]`
//! and `[[]` contain plain characters, `{` without a count is a literal brace, `\Q..\E` quotes,
//! `\101` is octal and `\<` is a character. So [`translate`] reads a pattern by Go's rules and
//! rewrites it. What Go rejects (`(?x)`, `a**`, `{1001}`) is rejected with Go's messages. So is the
//! little that Go takes and the `regex` crate cannot express: a repetition after flags (`a(?i)*`)
//! and halves of surrogate pairs (`\x{d800}`).
//!
//! Always holds: a translated pattern means in Rust what the original means in Go. The `regex`
//! crate rejects it only if it is too large or nested too deeply.

mod budget;
mod class;
mod cost;
mod dfa;
mod engine;
mod escape;
mod literal;

pub use budget::{Budget, TooExpensive};
pub use cost::{compile_cost, compile_cost_of_all};
pub use engine::{Anchor, Groups, Regex, RegexError, parse};
pub use literal::{any_of, push_literal, quote};

use std::collections::BTreeSet;

/// The largest count in `{n,m}`, also of counts within counts multiplied: Go's bound.
const REPEAT_MAX: u32 = 1000;

/// Whether the groups of a pattern capture.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Captures {
    /// Groups capture, by number and name, so that a replacement can refer to them.
    Keep,
    /// Groups do not capture: only the match matters.
    Drop,
}

/// A syntax error in a pattern. The message is that of Go's parser.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
#[error("{what}: `{part}`")]
pub struct SyntaxError {
    what: &'static str,
    /// The offending part of the pattern.
    part: String,
}

/// Translates `pattern` from Go's syntax to that of the `regex` crate.
pub fn translate(pattern: &str, captures: Captures) -> Result<String, SyntaxError> {
    let mut translator = Translator {
        pattern,
        rest: pattern,
        out: String::with_capacity(pattern.len() + 16),
        before: Preceding::Nothing,
        weights: vec![1],
        weight: 1,
        captures,
        names: BTreeSet::new(),
        may_end_posix: true,
    };

    while let Some(c) = translator.peek() {
        translator.item(c)?;
    }

    if translator.weights.len() > 1 {
        return reject("missing closing )", pattern);
    }
    Ok(translator.out)
}

fn reject<T>(what: &'static str, part: &str) -> Result<T, SyntaxError> {
    Err(SyntaxError { what, part: part.to_owned() })
}

/// What precedes a position. It decides whether a repetition may follow.
#[derive(Clone, Copy)]
enum Preceding<'a> {
    /// Nothing that could be repeated.
    Nothing,
    Item,
    /// A repetition, with the text from its operator on; a second one is a mistake.
    Repeat(&'a str),
}

struct Translator<'a> {
    pattern: &'a str,
    /// What is still to be read.
    rest: &'a str,
    out: String,
    before: Preceding<'a>,
    /// For the whole pattern and then each open group, the weight of its heaviest part.
    weights: Vec<u32>,
    /// How often the last item may repeat: the product of nested counts.
    weight: u32,
    captures: Captures,
    /// The names of the groups so far.
    names: BTreeSet<&'a str>,
    /// Whether a `:]` may still come. Looking for it from every `[:` would take time that grows
    /// with the square of their number.
    may_end_posix: bool,
}

impl<'a> Translator<'a> {
    fn peek(&self) -> Option<char> {
        self.rest.chars().next()
    }

    fn take(&mut self) -> Option<char> {
        let mut chars = self.rest.chars();
        let c = chars.next();
        self.rest = chars.as_str();
        c
    }

    /// Takes `text` if it comes next.
    fn take_text(&mut self, text: &str) -> bool {
        let rest = self.rest.strip_prefix(text);
        self.rest = rest.unwrap_or(self.rest);
        rest.is_some()
    }

    /// What was read since the rest was `start`.
    fn since(&self, start: &'a str) -> &'a str {
        &start[..start.len() - self.rest.len()]
    }

    /// Reads what begins with `c`.
    fn item(&mut self, c: char) -> Result<(), SyntaxError> {
        let start = self.rest;
        let mut weight = 1;
        let mut before = Preceding::Item;

        match c {
            '[' => self.class()?,
            '\\' => before = self.escape()?,
            '(' => {
                self.open()?;
                before = Preceding::Nothing;
            }
            ')' if self.weights.len() == 1 => return reject("unexpected )", self.pattern),
            _ => {
                self.take();
                match c {
                    '*' | '+' | '?' => return self.repeat(start, 1),
                    '{' => match self.count(start)? {
                        Some(most) => return self.repeat(start, most),
                        None => self.literal(c),
                    },
                    ')' => {
                        weight = self.weights.pop().unwrap_or(1);
                        self.out.push(c);
                    }
                    '|' => {
                        before = Preceding::Nothing;
                        self.out.push(c);
                    }
                    '.' | '^' | '$' => self.out.push(c),
                    _ => self.literal(c),
                }
            }
        }

        self.before = before;
        self.weigh(weight);
        Ok(())
    }

    fn literal(&mut self, c: char) {
        if regex_syntax::is_meta_character(c) {
            self.out.push('\\');
        }
        self.out.push(c);
    }

    /// Records the weight of what was just read.
    fn weigh(&mut self, weight: u32) {
        self.weight = weight;
        if let Some(heaviest) = self.weights.last_mut() {
            *heaviest = weight.max(*heaviest);
        }
    }

    /// Completes the repetition that began at `start` and repeats the last item up to `most` times.
    fn repeat(&mut self, start: &'a str, most: u32) -> Result<(), SyntaxError> {
        self.take_text("?");
        let operator = self.since(start);
        match self.before {
            Preceding::Item => {}
            Preceding::Nothing => {
                return reject("missing argument to repetition operator", operator);
            }
            Preceding::Repeat(first) => {
                return reject("invalid nested repetition operator", self.since(first));
            }
        }

        let weight = self.weight.saturating_mul(most.max(1));
        if weight > REPEAT_MAX {
            return reject("invalid repeat count", operator);
        }

        self.weigh(weight);
        self.out.push_str(operator);
        self.before = Preceding::Repeat(start);
        Ok(())
    }

    /// Takes the rest of the `{n}`, `{n,}` or `{n,m}` at `start` and returns its largest count.
    /// Takes nothing if the brace is just a brace.
    fn count(&mut self, start: &'a str) -> Result<Option<u32>, SyntaxError> {
        let end = self.rest.find(|c: char| !c.is_ascii_digit() && c != ',');
        let (inner, rest) = self.rest.split_at(end.unwrap_or(self.rest.len()));
        let Some(rest) = rest.strip_prefix('}') else { return Ok(None) };
        let (least, most) = inner.split_once(',').unwrap_or((inner, inner));
        let is_open = most.is_empty();
        let counts = number(least).zip(number(if is_open { least } else { most }));
        let Some((least, most)) = counts else { return Ok(None) };
        self.rest = rest;
        if least > most || most > REPEAT_MAX {
            return reject("invalid repeat count", self.since(start));
        }

        Ok(Some(most))
    }

    /// Takes an opening parenthesis with its name or flags; `(?i)` is complete by itself.
    fn open(&mut self) -> Result<(), SyntaxError> {
        let start = self.rest;
        self.take();

        let mut name = "";
        if self.take_text("?P<") || self.take_text("?<") {
            let Some((found, rest)) = self.rest.split_once('>') else {
                return reject("invalid named capture", start);
            };
            name = found;
            self.rest = rest;
            if name.is_empty() || !name.bytes().all(|b| b == b'_' || b.is_ascii_alphanumeric()) {
                return reject("invalid named capture", self.since(start));
            }
        } else if self.take_text("?") {
            return self.flags(start);
        }

        // In Go a name may begin with a digit, and may occur twice and then means the first group.
        // The `regex` crate rejects both.
        let is_named = !name.is_empty() && !name.starts_with(|c: char| c.is_ascii_digit());
        match self.captures {
            Captures::Drop => self.out.push_str("(?:"),
            Captures::Keep if is_named && self.names.insert(name) => {
                self.out.extend(["(?P<", name, ">"]);
            }
            Captures::Keep => self.out.push('('),
        }

        self.weights.push(1);
        Ok(())
    }

    /// Takes the flags of the `(?i)` or `(?i:` at `start`, and its end.
    fn flags(&mut self, start: &'a str) -> Result<(), SyntaxError> {
        let mut on = String::new();
        let mut off = String::new();
        let mut is_off = false;
        let mut is_complete = true;

        while let Some(c) = self.take() {
            match c {
                'i' | 'm' | 's' | 'U' => {
                    // A flag may occur twice in Go, and the later one wins.
                    on.retain(|flag| flag != c);
                    off.retain(|flag| flag != c);
                    if is_off { &mut off } else { &mut on }.push(c);
                    is_complete = true;
                }
                '-' if !is_off => (is_off, is_complete) = (true, false),
                ':' | ')' if is_complete => {
                    // `(?)` sets nothing, which the `regex` crate rejects.
                    if self.since(start) != "(?)" {
                        let minus = if is_off { "-" } else { "" };
                        self.out.extend(["(?", on.as_str(), minus, off.as_str()]);
                        self.out.push(c);
                    }

                    if c == ':' {
                        self.weights.push(1);
                    }
                    return Ok(());
                }
                _ => break,
            }
        }

        reject("invalid or unsupported Perl syntax", self.since(start))
    }
}

/// A number as repetitions have it: digits without a leading zero. What does not fit is too large
/// anyway.
fn number(text: &str) -> Option<u32> {
    let is_number = !text.is_empty() && text.bytes().all(|b| b.is_ascii_digit());
    let is_padded = text.len() > 1 && text.starts_with('0');
    (is_number && !is_padded).then(|| text.parse().unwrap_or(u32::MAX))
}

#[cfg(test)]
mod tests;
