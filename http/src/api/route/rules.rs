//! R2's routes, whose paths name a namespace of rules and perhaps a rule.

use super::table::Methods;
use crate::api::{RuleKind, RulesRoute};

/// A route below `/r2/v1/namespaces`.
pub(super) struct RuleEntry {
    pub(super) path: &'static str,
    pub(super) methods: Methods,
    pub(super) route: RulesRoute,
}

const fn entry(path: &'static str, methods: &'static str, route: RulesRoute) -> RuleEntry {
    RuleEntry { path, methods: Methods(methods), route }
}

const GET: &str = "GET, HEAD, OPTIONS";
const POST: &str = "POST, OPTIONS";
const GET_POST: &str = "GET, HEAD, POST, OPTIONS";
const GET_DELETE: &str = "GET, HEAD, DELETE, OPTIONS";
const GET_PUT_DELETE: &str = "GET, HEAD, PUT, DELETE, OPTIONS";

/// A name in braces stands for one part of the path: first the namespace, then the rule.
pub(super) static TABLE: &[RuleEntry] = &[
    entry("/r2/v1/namespaces", GET_POST, RulesRoute::Namespaces),
    entry("/r2/v1/namespaces/{namespace}", GET_DELETE, RulesRoute::Namespace),
    entry("/r2/v1/namespaces/{namespace}/ruleset/validate", POST, RulesRoute::Validate),
    entry("/r2/v1/namespaces/{namespace}/ruleset/update", POST, RulesRoute::Update),
    entry(
        "/r2/v1/namespaces/{namespace}/mapping-rules",
        POST,
        RulesRoute::Rules(RuleKind::Mapping),
    ),
    entry(
        "/r2/v1/namespaces/{namespace}/mapping-rules/{rule}",
        GET_PUT_DELETE,
        RulesRoute::Rule(RuleKind::Mapping),
    ),
    entry(
        "/r2/v1/namespaces/{namespace}/mapping-rules/{rule}/history",
        GET,
        RulesRoute::History(RuleKind::Mapping),
    ),
    entry("/r2/v1/namespaces/{namespace}/rollup-rules", POST, RulesRoute::Rules(RuleKind::Rollup)),
    entry(
        "/r2/v1/namespaces/{namespace}/rollup-rules/{rule}",
        GET_PUT_DELETE,
        RulesRoute::Rule(RuleKind::Rollup),
    ),
    entry(
        "/r2/v1/namespaces/{namespace}/rollup-rules/{rule}/history",
        GET,
        RulesRoute::History(RuleKind::Rollup),
    ),
];

/// The namespace and the rule in a path.
type Names<'a> = [Option<&'a str>; 2];

/// The route of `path` and the names in it.
pub(super) fn find(path: &str) -> Option<(&'static RuleEntry, Names<'_>)> {
    TABLE.iter().find_map(|entry| Some((entry, names(entry.path, path)?)))
}

fn names<'a>(template: &str, path: &'a str) -> Option<Names<'a>> {
    let mut expected = template.split('/');
    let mut given = path.split('/');
    let mut names = [None, None];
    let mut free = names.iter_mut();
    loop {
        match (expected.next(), given.next()) {
            (None, None) => return Some(names),
            (Some(part), Some(name)) if part.starts_with('{') && !name.is_empty() => {
                *free.next()? = Some(name);
            }
            (Some(part), Some(same)) if part == same => {}
            _ => return None,
        }
    }
}
