//! Classes of characters: `[a-z]`, `\d`, `\pL`, `[:alpha:]`.
//!
//! The `regex` crate has operators inside brackets that Go does not have. So whatever is not a
//! letter or a digit is written by its number there.

use super::{SyntaxError, Translator, reject};
use std::fmt::Write;

/// The classes in brackets within brackets.
const POSIX: [&str; 14] = [
    "alnum", "alpha", "ascii", "blank", "cntrl", "digit", "graph", "lower", "print", "punct",
    "space", "upper", "word", "xdigit",
];

/// The classes of one letter, which know only ASCII in Go.
const PERL: [(&str, &str); 6] = [
    ("\\d", "[0-9]"),
    ("\\D", "[^0-9]"),
    ("\\s", "[\\t\\n\\x0c\\r ]"),
    ("\\S", "[^\\t\\n\\x0c\\r ]"),
    ("\\w", "[0-9A-Za-z_]"),
    ("\\W", "[^0-9A-Za-z_]"),
];

impl<'a> Translator<'a> {
    /// Takes a class in brackets.
    pub(super) fn class(&mut self) -> Result<(), SyntaxError> {
        let start = self.rest;
        self.take();
        self.out.push('[');
        if self.take_text("^") {
            self.out.push('^');
        }

        let mut is_first = true;
        while is_first || !self.take_text("]") {
            is_first = false;
            if !self.posix_class()? && !self.named_class()? {
                self.range(start)?;
            }
        }

        self.out.push(']');
        Ok(())
    }

    /// Takes a class such as `\d` or `\pL`, if one comes next.
    pub(super) fn named_class(&mut self) -> Result<bool, SyntaxError> {
        if self.rest.starts_with("\\p") || self.rest.starts_with("\\P") {
            return self.unicode_class().map(|()| true);
        }
        let found = PERL.iter().find(|(name, _)| self.take_text(name));
        self.out.push_str(found.map_or("", |(_, class)| class));
        Ok(found.is_some())
    }

    /// Takes `\pL`, `\p{Greek}`, `\p{^Greek}`, or the same with `\P`.
    fn unicode_class(&mut self) -> Result<(), SyntaxError> {
        let start = self.rest;
        self.rest = &start[2..];

        let name = if self.take_text("{") {
            let (name, rest) = self.rest.split_once('}').unwrap_or_default();
            self.rest = rest;
            name
        } else {
            let name = self.rest;
            self.take();
            &name[..name.len() - self.rest.len()]
        };
        let (name, is_not) = name.strip_prefix('^').map_or((name, false), |name| (name, true));
        let letter = if start.starts_with("\\p") == is_not { 'P' } else { 'p' };
        let class = format!("\\{letter}{{{name}}}");

        // Go's names have one spelling each. The `regex` crate takes any, and more than names.
        let is_name = name.starts_with(|c: char| c.is_ascii_uppercase())
            && name.bytes().all(|b| b == b'_' || b.is_ascii_alphanumeric());
        if !is_name || regex_syntax::parse(&class).is_err() {
            return reject("invalid character class range", self.since(start));
        }

        self.out.push_str(&class);
        Ok(())
    }

    /// Takes `[:alpha:]` or `[:^alpha:]`, if one comes next.
    fn posix_class(&mut self) -> Result<bool, SyntaxError> {
        let Some(inner) = self.rest.strip_prefix("[:").filter(|_| self.may_end_posix) else {
            return Ok(false);
        };
        let Some((name, rest)) = inner.split_once(":]") else {
            self.may_end_posix = false;
            return Ok(false);
        };

        let start = self.rest;
        self.rest = rest;
        let class = self.since(start);
        if !POSIX.contains(&name.strip_prefix('^').unwrap_or(name)) {
            return reject("invalid character class range", class);
        }

        self.out.push_str(class);
        Ok(true)
    }

    /// Takes a character or a range of them, in the class that began at `class`.
    fn range(&mut self, class: &'a str) -> Result<(), SyntaxError> {
        let start = self.rest;
        let low = self.member(class)?;
        self.push_member(low);

        // A `-` at the end of the class is a character.
        if self.rest.len() < 2 || self.rest.starts_with("-]") || !self.take_text("-") {
            return Ok(());
        }

        let high = self.member(class)?;
        if high < low {
            return reject("invalid character class range", self.since(start));
        }

        self.out.push('-');
        self.push_member(high);
        Ok(())
    }

    fn member(&mut self, class: &str) -> Result<char, SyntaxError> {
        if self.rest.starts_with('\\') {
            return self.escaped_char();
        }
        self.take().map_or_else(|| reject("missing closing ]", class), Ok)
    }

    fn push_member(&mut self, c: char) {
        if c.is_ascii_alphanumeric() {
            self.out.push(c);
        } else {
            write!(self.out, "\\x{{{:x}}}", u32::from(c)).expect("writing to a String succeeds");
        }
    }
}
