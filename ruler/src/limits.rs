//! The limits of rule files and of their evaluation.

use m3_metric::MatchOp;
use m3_metric::go_regex::compile_cost;
use m3_query::promql::Expr;

/// The size of a rule file. 10,000 rules with long annotations take about half of it.
pub const FILE_BYTES_MAX: usize = 16 << 20;
/// The memory that a file's YAML may take once its aliases are replaced.
pub const FILE_EXPANDED_BYTES_MAX: usize = 64 << 20;
/// How deeply a file's YAML may be nested.
pub const FILE_DEPTH_MAX: usize = 32;
/// How many errors of a file are reported, and how many warnings.
pub const FILE_ERRORS_MAX: usize = 100;
pub const GROUPS_PER_FILE_MAX: usize = 10_000;
pub const RULES_PER_GROUP_MAX: usize = 20_000;
/// The most pending and firing alerts of one rule. Up to the same number of resolved alerts are
/// kept for resending.
pub const ALERTS_PER_RULE_MAX: usize = 10_000;
/// The most bytes of expanded labels and annotations, over all alerts in one result of a rule.
pub const ALERT_BYTES_PER_RULE_MAX: usize = 64 << 20;
/// The shortest evaluation interval of a group.
pub const INTERVAL_MS_MIN: i64 = 100;
/// Error messages are cut to this length, since they may quote labels or keys of any size.
pub const ERROR_CHARS_MAX: usize = 1_000;
/// The highest total cost of the regular expressions in a group that is posted to the configuration
/// API. Parsing compiles them, which takes up to a microsecond per unit, and other edits wait
/// meanwhile.
pub const GROUP_PATTERNS_COST_MAX: usize = 2_500_000;
/// The most rules of other groups whose results one rule waits for.
pub const PRODUCERS_PER_RULE_MAX: usize = 128;
/// The most work for finding out which rules read which, for all rules of one tenant. A unit is
/// roughly a nanosecond.
pub(crate) const PRODUCERS_WORK_MAX: u64 = 300_000_000;
/// The longest that a rule waits for gaps in other rules' results to be backfilled.
pub const INPUT_WAIT_MS_MAX: i64 = 300_000;
/// The longest that a removed rule keeps its alerts and series, in case it appears in another
/// group. Tools move a rule with two requests, one for each group.
pub const REMOVAL_DELAY_MS_MAX: i64 = 5_000;
/// Through how many groups at most a failing rule marks its readers as outdated. The limit is
/// needed because rules may form a cycle.
pub(crate) const OUTDATED_HOPS_MAX: u8 = 8;
/// The most rules of the same name that are run to see whether they continue an alert or a series.
pub(crate) const NAMESAKES_MAX: usize = 32;

/// The most recording rules through which one rule's inputs are followed back to scraped series.
pub(crate) const SOURCE_RULES_MAX: usize = 128;
/// The longest that alerts are kept from resolving after a gap in scraping, because their query's
/// ranges still include the gap.
pub(crate) const INCOMPLETE_MS_MAX: i64 = 300_000;

/// The default of `ruler.outageTolerance`.
pub(crate) const OUTAGE_TOLERANCE_MS: i64 = 3_600_000;

/// The estimated cost of compiling the regular expressions in the selectors of `expr`.
pub(crate) fn patterns_cost(expr: &Expr) -> usize {
    let matchers = expr.selectors().into_iter().flat_map(|selector| selector.to_matchers());
    let patterns = matchers.filter(|one| matches!(one.op, MatchOp::Regex | MatchOp::NotRegex));
    patterns.map(|one| compile_cost(&one.value) as usize).sum()
}
