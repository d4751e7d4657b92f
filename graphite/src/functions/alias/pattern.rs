//! Searches and substitutes in the names of series, within the limits on work and memory.

use crate::call::Call;
use crate::error::{Result, check};
use crate::limits::NAME_BYTES;
use crate::pattern::Cost;
use m3_metric::go_regex::{Anchor, Budget, Captures, Regex};

/// Finding the groups of a match, in points.
const WORK_PER_MATCH: usize = 200;
/// A search for groups spends its worst case, and nearly always takes less than this part of it.
const WORST_CASE_FACTOR: usize = 64;

/// The regular expression in an argument.
pub(in crate::functions) struct NamePattern {
    regex: Regex,
}

/// How a replacement refers to groups. `\g<1>` and `\g<name>` work in both dialects.
#[derive(Clone, Copy, PartialEq, Eq)]
pub(super) enum Dialect {
    /// `\1` is a group of the first match. `$1`, `${1}` and `$name` are those of each match.
    M3,
    /// `\1` is a group of each match.
    GraphiteWeb,
}

pub(super) enum Part<'a> {
    Text(&'a str),
    Group(usize),
    GroupOfFirstMatch(usize),
    /// It is an error only if the pattern matches.
    UnknownGroup,
}

impl NamePattern {
    pub(in crate::functions) async fn compile(
        call: &Call<'_>,
        parameter: &str,
        captures: Captures,
    ) -> Result<Self> {
        let text = call.text(parameter);
        let invalid =
            |cause| call.invalid(parameter, format!("a valid regular expression: {cause}"));
        let cost = Cost::default().plus(text).map_err(invalid)?;
        call.work(cost.work()).await?;
        call.reserve(cost.bytes())?;
        Ok(Self { regex: Regex::new(text, Anchor::Anywhere, captures).map_err(invalid)? })
    }

    pub(in crate::functions) async fn is_match(&self, call: &Call<'_>, name: &str) -> Result<bool> {
        let budget = Budget::default();
        let is_match = self.regex.is_match(name, &budget)?;
        call.work(budget.refill()).await?;
        Ok(is_match)
    }

    fn group(&self, name: &str) -> Option<usize> {
        match name.parse() {
            Ok(index) => self.regex.group_names().nth(index).map(|_| index),
            Err(_) => self.regex.group_names().position(|other| other == Some(name)),
        }
    }

    pub(super) fn replacement<'a>(&self, text: &'a str, dialect: Dialect) -> Vec<Part<'a>> {
        let mut parts = Vec::new();
        let mut rest = text;
        while let Some(start) = rest.find(['\\', '$']) {
            let (plain, special) = rest.split_at(start);
            let (part, after) = (self.reference(special, dialect))
                .unwrap_or((Part::Text(&special[..1]), &special[1..]));
            parts.extend([Part::Text(plain), part]);
            rest = after;
        }

        parts.push(Part::Text(rest));
        parts
    }

    /// The reference at the start of `text`, and what follows it.
    fn reference<'a>(&self, text: &'a str, dialect: Dialect) -> Option<(Part<'a>, &'a str)> {
        let take = |text: &'a str, accept: fn(char) -> bool| {
            let end = text.find(|c| !accept(c)).unwrap_or(text.len());
            (end > 0).then(|| text.split_at(end))
        };
        let word = |text| take(text, |c| c.is_alphanumeric() || c == '_');
        if let Some(rest) = text.strip_prefix("\\g<") {
            let (name, rest) = word(rest)?;
            let part = self.group(name).map_or(Part::UnknownGroup, Part::Group);
            return Some((part, rest.strip_prefix('>')?));
        }

        if let Some(rest) = text.strip_prefix('\\') {
            let (number, rest) = take(rest, |c| c.is_ascii_digit())?;
            let part = if dialect == Dialect::M3 { Part::GroupOfFirstMatch } else { Part::Group };
            return Some((self.group(number).map_or(Part::UnknownGroup, part), rest));
        }

        let rest = text.strip_prefix('$').filter(|_| dialect == Dialect::M3)?;
        if let Some(rest) = rest.strip_prefix('$') {
            return Some((Part::Text("$"), rest));
        }

        let (name, rest) = match rest.strip_prefix('{') {
            Some(rest) => word(rest).and_then(|(name, rest)| Some((name, rest.strip_prefix('}')?))),
            None => word(rest),
        }?;
        Some((self.group(name).map_or(Part::Text(""), Part::Group), rest))
    }

    /// Replaces every match with `parts`, which are from the argument `replace`.
    pub(super) async fn replace(
        &self,
        call: &Call<'_>,
        name: &str,
        parts: &[Part<'_>],
    ) -> Result<String> {
        if !self.is_match(call, name).await? {
            return Ok(name.to_owned());
        }

        let mut result = String::new();
        let mut end = 0;
        let mut first = Vec::new();
        let budget = Budget::default();

        for groups in self.regex.captures_iter(name, &budget) {
            let groups = groups?;
            call.work(WORK_PER_MATCH + parts.len() + budget.refill() / WORST_CASE_FACTOR).await?;
            if first.is_empty() {
                first.extend(groups.iter());
            }

            let whole = groups.range();
            result.push_str(&name[end..whole.start]);
            end = whole.end;

            for part in parts {
                result.push_str(match *part {
                    Part::Text(text) => text,
                    Part::Group(index) => groups.get(index).unwrap_or_default(),
                    Part::GroupOfFirstMatch(index) => first[index].unwrap_or_default(),
                    Part::UnknownGroup => {
                        return Err(call.invalid("replace", "only groups that the pattern has"));
                    }
                });
                check(&NAME_BYTES, result.len())?;
            }
        }

        Ok(result + &name[end..])
    }
}
