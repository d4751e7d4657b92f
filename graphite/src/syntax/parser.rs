//! Reads a target into a tree whose paths and constants are still words.
//!
//! ```text
//! expression = (string | call | word) ("|" call)*
//! call       = name "(" [argument ("," argument)*] ")"
//! argument   = [name "="] expression
//! ```

use super::words::{name_before, skip_spaces, split_string, word};
use super::{DEPTH_MAX, Problem, SyntaxError};

pub(super) struct Tree<'a> {
    pub(super) position: usize,
    pub(super) form: Form<'a>,
    /// Levels of calls. A chain of pipes adds levels without any recursion in the parser.
    height: usize,
}

pub(super) enum Form<'a> {
    Word(&'a str),
    Text(String),
    Call(&'a str, Vec<NamedTree<'a>>),
}

pub(super) type NamedTree<'a> = (Option<&'a str>, Tree<'a>);

pub(super) fn parse(target: &str, escape_all: bool) -> Result<Tree<'_>, SyntaxError> {
    let mut parser = Parser { rest: target, position: 1, escape_all };
    parser.advance(0);
    let tree = parser.expression(0)?;
    if parser.rest.is_empty() { Ok(tree) } else { Err(parser.expected("the end of the target")) }
}

struct Parser<'a> {
    /// Never starts with a space.
    rest: &'a str,
    position: usize,
    escape_all: bool,
}

impl<'a> Parser<'a> {
    /// Consumes `bytes` and the spaces after them.
    fn advance(&mut self, bytes: usize) {
        let rest = skip_spaces(&self.rest[bytes..]);
        self.position += self.rest[..self.rest.len() - rest.len()].chars().count();
        self.rest = rest;
    }

    fn accept(&mut self, symbol: char) -> bool {
        let is_next = self.rest.starts_with(symbol);
        if is_next {
            self.advance(1);
        }
        is_next
    }

    /// Consumes a name and `symbol` if both are next.
    fn accept_name(&mut self, symbol: char) -> Option<&'a str> {
        let name = name_before(self.rest, symbol)?;
        self.advance(name.len());
        self.advance(1);
        Some(name)
    }

    fn expected(&self, expected: &'static str) -> SyntaxError {
        let problem = match self.rest.chars().next() {
            Some(found) => Problem::Unexpected { expected, found },
            None => Problem::UnexpectedEnd { expected },
        };
        problem.at(self.position)
    }

    fn expression(&mut self, depth: usize) -> Result<Tree<'a>, SyntaxError> {
        let position = self.position;
        let mut tree = match self.accept_name('(') {
            Some(name) => self.call(name, position, None, depth)?,
            None => Tree { position, form: self.string_or_word(depth)?, height: 0 },
        };
        while self.accept('|') {
            let position = self.position;
            let name = self.accept_name('(');
            let name = name.ok_or_else(|| self.expected("a function call after the pipe"))?;
            tree = self.call(name, position, Some(tree), depth)?;
        }

        Ok(tree)
    }

    /// Reads what follows the opening parenthesis.
    fn call(
        &mut self,
        name: &'a str,
        position: usize,
        piped: Option<Tree<'a>>,
        depth: usize,
    ) -> Result<Tree<'a>, SyntaxError> {
        if depth >= DEPTH_MAX {
            return Err(Problem::TooDeep.at(position));
        }

        let mut args: Vec<NamedTree<'a>> = piped.into_iter().map(|tree| (None, tree)).collect();
        let mut is_closed = self.accept(')');
        while !is_closed {
            args.push((self.accept_name('='), self.expression(depth + 1)?));
            is_closed = self.accept(')');
            if !is_closed && !self.accept(',') {
                return Err(self.expected("',' or ')'"));
            }
        }

        let height = 1 + args.iter().map(|(_, tree)| tree.height).max().unwrap_or(0);
        if height > DEPTH_MAX {
            return Err(Problem::TooDeep.at(position));
        }
        Ok(Tree { position, form: Form::Call(name, args), height })
    }

    fn string_or_word(&mut self, depth: usize) -> Result<Form<'a>, SyntaxError> {
        if let Some(&byte @ (b'"' | b'\'')) = self.rest.as_bytes().first() {
            let quote = char::from(byte);
            let unclosed = Problem::UnclosedString { quote }.at(self.position);
            let (text, _) = split_string(&self.rest[1..], byte).ok_or(unclosed)?;
            self.advance(text.len() + 2);
            return Ok(Form::Text(self.unescape(text, quote)));
        }

        let word = word(self.rest);
        if word.is_empty() {
            let expected = if depth == 0 { "a path or a function call" } else { "an argument" };
            return Err(self.expected(expected));
        }

        self.advance(word.len());
        Ok(Form::Word(word))
    }

    /// Most backslashes are kept, since they belong to regular expressions and their replacements.
    fn unescape(&self, text: &str, quote: char) -> String {
        let mut value = String::with_capacity(text.len());
        let mut characters = text.chars();
        while let Some(mut character) = characters.next() {
            if character == '\\'
                && let Some(escaped) = characters.next()
            {
                if escaped.is_ascii_digit() || !(self.escape_all || escaped == quote) {
                    value.push('\\');
                }
                character = escaped;
            }
            value.push(character);
        }

        value
    }
}
