//! Templates that refer to a pattern's captures: `$1` and `${1}`, and `$0` for the whole match.

use super::MappingProblem;

#[derive(Clone, Debug, PartialEq, Eq)]
pub(super) struct Template(Vec<Piece>);

#[derive(Clone, Debug, PartialEq, Eq)]
enum Piece {
    Text(String),
    Capture(usize),
}

impl Template {
    /// Parses a template that may refer to `captures` captures. A `$` without a number is literal.
    pub(super) fn new(text: &str, captures: usize) -> Result<Self, MappingProblem> {
        let mut pieces = Vec::new();
        let mut plain = String::new();
        let mut rest = text;

        while let Some((before, after)) = rest.split_once('$') {
            plain.push_str(before);
            let inner = after.strip_prefix('{').unwrap_or(after);
            let digits = inner.bytes().take_while(u8::is_ascii_digit).count();
            let (number, behind) = inner.split_at(digits);
            let behind =
                if inner.len() < after.len() { behind.strip_prefix('}') } else { Some(behind) };
            let (Some(behind), false) = (behind, number.is_empty()) else {
                plain.push('$');
                rest = after;
                continue;
            };

            let number = number.parse().ok().filter(|number| *number <= captures);
            let number = number
                .ok_or_else(|| MappingProblem::Capture { template: text.to_owned(), captures })?;
            pieces.push(Piece::Text(std::mem::take(&mut plain)));
            pieces.push(Piece::Capture(number));
            rest = behind;
        }

        plain.push_str(rest);
        pieces.push(Piece::Text(plain));
        Ok(Self(pieces))
    }

    /// Substitutes the captures.
    pub(super) fn fill(&self, captures: &[&str]) -> String {
        let piece = |piece: &Piece| match piece {
            Piece::Text(text) => text.clone(),
            Piece::Capture(number) => captures.get(*number).copied().unwrap_or_default().to_owned(),
        };
        self.0.iter().map(piece).collect()
    }
}
