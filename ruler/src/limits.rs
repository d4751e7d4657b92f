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
/// Pending and firing alerts of a rule. As many resolved ones are kept for resending.
pub const ALERTS_PER_RULE_MAX: usize = 10_000;
/// The expanded labels and annotations of all alerts in one result of a rule.
pub const ALERT_BYTES_PER_RULE_MAX: usize = 64 << 20;
/// The shortest evaluation interval of a group.
pub const INTERVAL_MS_MIN: i64 = 100;
/// The length of an error's text. It may quote labels or keys of any size.
pub const ERROR_CHARS_MAX: usize = 1_000;
/// The cost of all regular expressions in a group of the configuration API. Parsing compiles them,
/// which takes up to a microsecond for each unit, and other edits wait meanwhile.
pub const GROUP_PATTERNS_COST_MAX: usize = 2_500_000;
/// The rules of other groups whose results one rule waits for.
pub const PRODUCERS_PER_RULE_MAX: usize = 128;
/// The work of finding those for all rules of a tenant, roughly in nanoseconds.
pub(crate) const PRODUCERS_WORK_MAX: u64 = 300_000_000;
/// How long a rule waits for them.
pub const INPUT_WAIT_MS_MAX: i64 = 300_000;
/// How long a removed rule may be added elsewhere. Tools move it by one request for each group.
pub const REMOVAL_DELAY_MS_MAX: i64 = 5_000;
/// Through how many groups an outdated result is followed. Rules may form a cycle.
pub(crate) const OUTDATED_HOPS_MAX: u8 = 8;
/// The rules of the same name that are run to see whether they continue an alert or a series.
pub(crate) const NAMESAKES_MAX: usize = 32;

/// The recording rules through which one rule's inputs are followed to scraped series.
pub(crate) const SOURCE_RULES_MAX: usize = 128;
/// How long alerts keep firing after a gap in scraping because their windows still include it.
pub(crate) const INCOMPLETE_MS_MAX: i64 = 300_000;

/// The default of `ruler.outageTolerance`.
pub(crate) const OUTAGE_TOLERANCE_MS: i64 = 3_600_000;

/// The work of compiling the regular expressions in the selectors of `expr`.
pub(crate) fn patterns_cost(expr: &Expr) -> usize {
    let matchers = expr.selectors().into_iter().flat_map(|selector| selector.to_matchers());
    let patterns = matchers.filter(|one| matches!(one.op, MatchOp::Regex | MatchOp::NotRegex));
    patterns.map(|one| compile_cost(&one.value) as usize).sum()
}
