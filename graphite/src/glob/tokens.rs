//! Splits a glob into tokens, and checks its syntax and limits.

use super::{BRACE_DEPTH_MAX, GLOB_BYTES_MAX, GlobError, NODES_MAX, Problem, WILDCARDS_MAX};
use std::iter::{Peekable, Zip};
use std::ops::RangeFrom;
use std::str::Chars;

#[derive(Clone, Debug, PartialEq, Eq)]
pub(super) enum Token {
    Character(char),
    Dot,
    /// Only in a glob with `**`, which is matched against whole paths.
    DotInBraces,
    /// `*`
    AnyText,
    /// `**`
    AnyNodes,
    /// `?`
    AnyCharacter,
    /// `[...]`, as a regular expression.
    Class(String),
    Open,
    Or,
    Close,
}

/// Characters with their positions.
type Characters<'a> = Peekable<Zip<Chars<'a>, RangeFrom<usize>>>;

fn fail<T>(position: usize, problem: Problem) -> Result<T, GlobError> {
    Err(GlobError { position, problem })
}

/// In the result, braces are balanced and no node is empty.
pub(super) fn tokenize(text: &str) -> Result<Vec<Token>, GlobError> {
    if text.len() > GLOB_BYTES_MAX {
        return fail(1, Problem::TooLong);
    }

    let mut characters = text.chars().zip(1..).peekable();
    let mut tokens = Vec::with_capacity(text.len());
    let mut open_braces = Vec::new();
    let mut nodes = 1;
    let mut wildcards = 0;
    let mut dot_in_braces = None;

    while let Some((character, position)) = characters.next() {
        let token = match next_token(character, position, &mut characters)? {
            Token::Dot if !open_braces.is_empty() => Token::DotInBraces,
            Token::Or if open_braces.is_empty() => Token::Character(character),
            token => token,
        };

        match token {
            Token::Character(_) | Token::Or => {}
            Token::Dot if matches!(tokens.last(), None | Some(Token::Dot)) => {
                return fail(position, Problem::EmptyNode);
            }
            Token::Dot => nodes += 1,
            Token::DotInBraces => dot_in_braces = dot_in_braces.or(Some(position)),
            Token::Close if open_braces.pop().is_none() => {
                return fail(position, Problem::Unopened('}'));
            }
            Token::Close => {}
            Token::Open => {
                open_braces.push(position);
                wildcards += 1;
            }
            Token::AnyText | Token::AnyNodes | Token::AnyCharacter | Token::Class(_) => {
                wildcards += 1;
            }
        }

        if nodes > NODES_MAX {
            return fail(position, Problem::TooManyNodes);
        } else if wildcards > WILDCARDS_MAX {
            return fail(position, Problem::TooManyWildcards);
        } else if open_braces.len() > BRACE_DEPTH_MAX {
            return fail(position, Problem::TooDeep);
        }
        tokens.push(token);
    }

    if let Some(position) = open_braces.pop() {
        return fail(position, Problem::Unclosed('{'));
    }
    if matches!(tokens.last(), None | Some(Token::Dot)) {
        return fail(text.chars().count() + 1, Problem::EmptyNode);
    }

    match dot_in_braces {
        Some(position) if !tokens.contains(&Token::AnyNodes) => {
            fail(position, Problem::DotInBraces)
        }
        _ => Ok(tokens),
    }
}

fn next_token(first: char, position: usize, rest: &mut Characters) -> Result<Token, GlobError> {
    Ok(match first {
        '\\' => match rest.next() {
            // No node contains a dot, so an escaped one still separates nodes.
            Some(('.', _)) => Token::Dot,
            Some((character, _)) => Token::Character(character),
            None => return fail(position, Problem::TrailingBackslash),
        },
        '.' => Token::Dot,
        '*' => {
            let mut token = Token::AnyText;
            while rest.next_if(|(next, _)| *next == '*').is_some() {
                token = Token::AnyNodes;
            }
            token
        }
        '?' => Token::AnyCharacter,
        '[' => Token::Class(class(position, rest)?),
        ']' => return fail(position, Problem::Unopened(']')),
        '{' => Token::Open,
        // M3 also reads `{a|b}` as alternatives.
        ',' | '|' => Token::Or,
        '}' => Token::Close,
        character => Token::Character(character),
    })
}

/// Translates what follows the `[` at `start`.
fn class(start: usize, rest: &mut Characters) -> Result<String, GlobError> {
    let is_negated = rest.next_if(|(next, _)| matches!(next, '!' | '^')).is_some();
    // Each member with its position, and whether it is a dash that was not escaped.
    let mut members = Vec::new();
    loop {
        match rest.next() {
            Some((']', _)) => break,
            Some(('\\', _)) => members.extend(rest.next().map(|(member, at)| (member, at, false))),
            Some((member, at)) => members.push((member, at, member == '-')),
            None => return fail(start, Problem::Unclosed('[')),
        }
    }

    if members.is_empty() {
        return fail(start, Problem::EmptyClass);
    }

    let mut class = String::from(if is_negated { "[^" } else { "[" });
    let escaped = |member: char| regex_syntax::escape(member.encode_utf8(&mut [0; 4]));
    let mut members = members.as_slice();
    while let [(low, position, _), after @ ..] = members {
        class.push_str(&escaped(*low));
        members = after;
        if let [(_, _, true), (high, _, _), after @ ..] = members {
            if high < low {
                return fail(*position, Problem::ReversedRange(*low, *high));
            }
            class.extend(["-", &escaped(*high)]);
            members = after;
        }
    }

    class.push(']');
    Ok(class)
}
