//! The regular expression of a rule, and texts that refer to its groups, as Go expands them.
//!
//! `$name` takes the longest name, of letters, digits and `_`; `${name}` delimits it. A group that
//! does not exist or has not matched is empty. `$$` is `$`, and so is a `$` without a name. The
//! `regex` crate differs in names that are not ASCII, are repeated or begin with a digit.

use super::{RelabelError, within_limit};
use m3_metric::go_regex::{Budget, Captures, Groups, Regex, TooExpensive};
use m3_query::pattern::{PatternError, compile};
use std::borrow::Cow;
use std::sync::LazyLock;

/// What may be the beginning of a named group.
static GROUP_NAME: LazyLock<regex::Regex> =
    LazyLock::new(|| regex::Regex::new(r"\(\?P?<([0-9A-Za-z_]+)>").expect("the pattern is valid"));
/// What follows a `$` that refers to a group.
static REFERENCE: LazyLock<regex::Regex> = LazyLock::new(|| {
    regex::Regex::new(r"^(?:\{[\pL\p{Nd}_]+\}|[\pL\p{Nd}_]+)").expect("the pattern is valid")
});

/// A regular expression that must match a whole text.
#[derive(Clone, Debug)]
pub(super) struct Pattern {
    /// `None` for the default, `(.*)`, which needs no search.
    regex: Option<Regex>,
    /// The names of groups, with their numbers.
    names: Vec<(String, usize)>,
}

/// The groups of a match.
pub(super) enum Match<'t> {
    Whole(&'t str),
    Groups(Groups<'t>),
}

#[derive(Clone, Debug)]
pub(super) struct Template(Vec<Part>);

#[derive(Clone, Debug)]
enum Part {
    Text(String),
    /// The first of these groups that has matched.
    Groups(Vec<usize>),
}

impl Pattern {
    pub(super) fn new(pattern: &str, captures: Captures) -> Result<Self, PatternError> {
        if pattern == "(.*)" {
            return Ok(Self { regex: None, names: Vec::new() });
        }
        let regex = Some(compile(pattern, captures)?);
        let names = if captures == Captures::Keep { group_names(pattern) } else { Vec::new() };
        Ok(Self { regex, names })
    }

    pub(super) fn is_match(&self, text: &str, budget: &Budget) -> Result<bool, TooExpensive> {
        self.regex.as_ref().map_or(Ok(true), |regex| regex.is_match(text, budget))
    }

    pub(super) fn find<'t>(
        &self,
        text: &'t str,
        budget: &Budget,
    ) -> Result<Option<Match<'t>>, TooExpensive> {
        Ok(match &self.regex {
            None => Some(Match::Whole(text)),
            Some(regex) => regex.captures(text, budget)?.map(Match::Groups),
        })
    }

    pub(super) fn template(&self, mut rest: &str) -> Template {
        let mut parts = Vec::new();
        let mut text = String::new();
        while let Some((before, after)) = rest.split_once('$') {
            text.push_str(before);
            let Some(reference) = REFERENCE.find(after) else {
                text.push('$');
                rest = after.strip_prefix('$').unwrap_or(after);
                continue;
            };
            parts.extend((!text.is_empty()).then(|| Part::Text(std::mem::take(&mut text))));
            parts.push(Part::Groups(self.groups(reference.as_str().trim_matches(['{', '}']))));
            rest = &after[reference.end()..];
        }

        text.push_str(rest);
        parts.extend((!text.is_empty()).then_some(Part::Text(text)));
        Template(parts)
    }

    fn groups(&self, name: &str) -> Vec<usize> {
        let is_padded = name.len() > 1 && name.starts_with('0');
        match name.parse() {
            Ok(number) if !is_padded && name.len() < 10 => vec![number],
            _ => self.names.iter().filter(|one| one.0 == name).map(|one| one.1).collect(),
        }
    }
}

/// Translating a pattern drops the names that only Go allows. So a copy is compiled in which the
/// groups are named by their order.
fn group_names(pattern: &str) -> Vec<(String, usize)> {
    let mut written = Vec::new();
    let numbered = GROUP_NAME.replace_all(pattern, |found: &regex::Captures<'_>| {
        written.push(found[1].to_owned());
        format!("(?P<n{}>", written.len() - 1)
    });
    let Some(regex) = written.first().and_then(|_| compile(&numbered, Captures::Keep).ok()) else {
        return Vec::new();
    };

    let name_of = |name: &str| written.get(name.get(1..)?.parse::<usize>().ok()?).cloned();
    let groups = regex.group_names().enumerate();
    groups.filter_map(|(number, name)| Some((name_of(name?)?, number))).collect()
}

impl Match<'_> {
    fn group(&self, number: usize) -> Option<&str> {
        match self {
            Self::Whole(text) => (number <= 1).then_some(text),
            Self::Groups(groups) => groups.get(number),
        }
    }
}

impl Template {
    pub(super) fn expand(&self, found: &Match<'_>) -> Result<Cow<'_, str>, RelabelError> {
        if let [Part::Text(text)] = &self.0[..] {
            return Ok(Cow::Borrowed(text));
        }

        let mut expanded = String::new();
        for part in &self.0 {
            expanded.push_str(match part {
                Part::Text(text) => text,
                Part::Groups(groups) => {
                    groups.iter().find_map(|number| found.group(*number)).unwrap_or_default()
                }
            });
            within_limit(expanded.len())?;
        }

        Ok(Cow::Owned(expanded))
    }
}
