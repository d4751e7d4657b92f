//! Chooses the namespaces of a Graphite fetch, and with them its steps.
//!
//! As in M3, a path comes from the best aggregated namespace that has it. Unlike in M3, it comes
//! from the unaggregated namespace if none has it. All other series are read as PromQL reads them.

use super::session::Session;
use m3_graphite::glob::node_label;
use m3_graphite::series::node_number;
use m3_graphite::{Range, Result};
use m3_metric::fetch::StorageRestriction;
use m3_metric::{MatchOp, Matcher, StoragePolicy, Timestamp};

/// Namespaces that are read together, at one step.
#[derive(Clone, Debug, PartialEq)]
pub(super) struct Tier {
    /// If empty, the namespaces that suit the range.
    pub storage: Vec<StorageRestriction>,
    pub step_ms: i64,
}

/// Disjoint selectors and where they are read. A series comes from the first part that has it.
#[derive(Debug)]
pub(super) struct Part {
    pub tier: Tier,
    pub selectors: Vec<Vec<Matcher>>,
}

/// The tiers of paths, the best first; at least one.
pub(super) fn of_paths(session: &Session<'_>, range: Range) -> Result<Vec<Tier>> {
    let fetch = &session.request.fetch;
    let node = &session.fetcher.node;
    let mut named = fetch.storage.clone();
    named.sort_by_key(|storage| match storage {
        StorageRestriction::Aggregated(policy) => policy.resolution_ns,
        StorageRestriction::Unaggregated => i64::MAX,
    });

    if named.is_empty() {
        let catalog = node.catalog();
        let now_ms = Timestamp(catalog.newest_ns(node.now_ns())).to_ms();
        let start_ms = fetch.related_from_ms.map_or(range.start_ms, |ms| ms.min(range.start_ms));
        for namespace in catalog.graphite_order(start_ms, now_ms, session.request.all_data) {
            let resolution_ns = namespace.resolution.unwrap_or_default().0;
            let policy =
                StoragePolicy { resolution_ns, retention_ns: namespace.options.retention.0 };
            named.push(StorageRestriction::Aggregated(policy));
        }

        if named.is_empty() {
            return Ok(vec![tier(session, Vec::new(), range)?]);
        }
        named.push(StorageRestriction::Unaggregated);
    }
    named.into_iter().map(|storage| tier(session, vec![storage], range)).collect()
}

fn tier(session: &Session<'_>, storage: Vec<StorageRestriction>, range: Range) -> Result<Tier> {
    let range = (range.start_ms, range.end_ms);
    let sources = session.fetcher.choose_sources(&session.options(&storage), &[], range);
    let sources = sources.map_err(|cause| session.fail(cause))?;
    let coarsest_ms = sources.iter().map(|source| source.resolution_ms).max();
    let step_ms = coarsest_ms.filter(|ms| *ms > 0).unwrap_or(session.request.step_ms);
    Ok(Tier { storage, step_ms })
}

/// Divides the read of some selectors among the tiers.
pub(super) fn divide(
    session: &Session<'_>,
    selectors: Vec<Vec<Matcher>>,
    range: Range,
) -> Result<Vec<Part>> {
    let tiers = of_paths(session, range)?;
    let mut paths = Vec::new();
    let mut others = Vec::new();

    if tiers.len() == 1 || !session.request.fetch.storage.is_empty() {
        paths = selectors;
    } else {
        for selector in selectors {
            let with = |op| [&selector[..], &[Matcher::new(op, node_label(0), "")]].concat();
            if selector.iter().any(requires_node) {
                paths.push(selector);
            } else {
                paths.push(with(MatchOp::NotEqual));
                others.push(with(MatchOp::Equal));
            }
        }
    }

    let part = |tier| Part { tier, selectors: paths.clone() };
    let mut parts: Vec<_> = tiers.into_iter().map(part).collect();
    if !others.is_empty() {
        parts.push(Part { tier: tier(session, Vec::new(), range)?, selectors: others });
    }
    Ok(parts)
}

/// Whether it is plain to see that only paths match.
fn requires_node(matcher: &Matcher) -> bool {
    let requires_label = match matcher.op {
        MatchOp::Equal => !matcher.value.is_empty(),
        MatchOp::NotEqual => matcher.value.is_empty(),
        MatchOp::Regex | MatchOp::NotRegex => false,
    };
    requires_label && node_number(&matcher.name).is_some()
}
