//! Backslash escapes.
//!
//! Outside a class it is an assertion, a class or a character; inside only one of the last two.

use super::{Preceding, SyntaxError, Translator, reject};

impl<'a> Translator<'a> {
    /// Takes an escape outside a class and returns what it is to a repetition that follows.
    pub(super) fn escape(&mut self) -> Result<Preceding<'a>, SyntaxError> {
        if self.take_text("\\Q") {
            let (quoted, rest) = self.rest.split_once("\\E").unwrap_or((self.rest, ""));
            self.rest = rest;
            quoted.chars().for_each(|c| self.literal(c));
            return Ok(if quoted.is_empty() { self.before } else { Preceding::Item });
        }

        // A word is made of ASCII in Go.
        let assertions =
            [("\\A", "\\A"), ("\\z", "\\z"), ("\\b", "(?-u:\\b)"), ("\\B", "(?-u:\\B)")];
        if let Some((_, same)) = assertions.iter().find(|(theirs, _)| self.take_text(theirs)) {
            self.out.push_str(same);
        } else if !self.named_class()? {
            let c = self.escaped_char()?;
            self.literal(c);
        }
        Ok(Preceding::Item)
    }

    /// Takes an escape that stands for one character.
    pub(super) fn escaped_char(&mut self) -> Result<char, SyntaxError> {
        let start = self.rest;
        self.take();
        let Some(c) = self.take() else {
            return reject("trailing backslash at end of expression", "");
        };

        let code = match c {
            'a' => Some(7),
            't' => Some(9),
            'n' => Some(10),
            'v' => Some(11),
            'f' => Some(12),
            'r' => Some(13),
            'x' => self.hex(),
            // A single digit would be a reference to a group.
            '1'..='7' if !self.rest.starts_with(|c: char| c.is_digit(8)) => None,
            '0'..='7' => Some(self.octal(c)),
            _ if c.is_ascii() && !c.is_ascii_alphanumeric() => Some(u32::from(c)),
            _ => None,
        };

        match code.and_then(char::from_u32) {
            Some(c) => Ok(c),
            None => reject("invalid escape sequence", self.since(start)),
        }
    }

    /// Takes up to two octal digits after the first.
    fn octal(&mut self, first: char) -> u32 {
        let mut code = first.to_digit(8).unwrap_or(0);
        for _ in 0..2 {
            let Some(digit) = self.peek().and_then(|c| c.to_digit(8)) else { break };
            self.take();
            code = code * 8 + digit;
        }
        code
    }

    /// Takes two hexadecimal digits, or any number of them in braces.
    fn hex(&mut self) -> Option<u32> {
        if !self.take_text("{") {
            // Go reads both places before it looks at the first.
            let high = self.take();
            let low = self.take();
            return Some(high?.to_digit(16)? * 16 + low?.to_digit(16)?);
        }

        let mut code = None;
        loop {
            match self.take()? {
                '}' => return code,
                c => code = Some(code.unwrap_or(0) * 16 + c.to_digit(16)?),
            }
            if code > Some(u32::from(char::MAX)) {
                return None;
            }
        }
    }
}
