//! The selectors of an expression.

use super::{BinaryOp, Cardinality, DurationExpr, Expr, ExprKind, Operation, VectorSelector};

/// A selector in an expression, with what the enclosing expression does to it.
#[derive(Clone, Copy, Debug)]
pub struct SelectorUse<'a> {
    pub selector: &'a VectorSelector,
    /// Zero for an instant selector.
    pub range_ms: i64,
    /// The selector's range plus the ranges of all subqueries around it.
    pub reach_ms: i64,
    /// The selector's offset plus the offsets of all subqueries around it.
    pub offset_ms: i64,
    /// The name of the innermost function call around the selector; empty if there is none.
    pub function: &'static str,
    pub combined: Combined,
}

/// Whether one element of a query's result may depend on series with another `job`, or another
/// `instance`, than the element has. Aggregations, joins and functions that set labels cause that.
/// For example, `sum by (job) (x)` combines instances but not jobs.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct Combined {
    pub jobs: bool,
    pub instances: bool,
}

impl Combined {
    pub const ALL: Self = Self { jobs: true, instances: true };

    fn by(grouping: &[String], without: bool) -> Self {
        let is_dropped = |label: &str| grouping.iter().any(|name| name == label) == without;
        Self { jobs: is_dropped("job"), instances: is_dropped("instance") }
    }

    /// For an operation that overwrites `label`: whether it may mix series of different jobs, or of
    /// different instances. It may if the label is `job` or `instance`, respectively.
    #[must_use]
    pub fn setting(label: &str) -> Self {
        Self { jobs: label == "job", instances: label == "instance" }
    }

    #[must_use]
    pub const fn or(self, other: Self) -> Self {
        Self { jobs: self.jobs || other.jobs, instances: self.instances || other.instances }
    }
}

/// For the left and the right operand of a binary operation: whether one result may depend on that
/// operand's series of other jobs or instances. For the "one" side of a join, that holds for the
/// labels that are not matched on. The "many" side keeps its labels in the result, except those
/// that `group_left` or `group_right` overwrites.
fn joined_sides(operation: &Operation) -> [Combined; 2] {
    let none = Combined::default();
    let Some(matching) = &operation.matching else { return [none; 2] };
    let joined = Combined::by(&matching.labels, !matching.on);
    let included =
        matching.include.iter().fold(none, |all, label| all.or(Combined::setting(label)));

    match matching.card {
        _ if operation.op == BinaryOp::Or => [joined; 2],
        Cardinality::OneToMany => [joined, included],
        _ => [included, joined],
    }
}

/// The milliseconds of a range or an offset, with `step()` and `range()` counting as zero, as in an
/// instant query. Zero if the duration is absent, negative or invalid.
fn length_ms(duration: Option<&DurationExpr>) -> i64 {
    duration.and_then(|duration| duration.eval(0, 0).ok()).unwrap_or(0).max(0)
}

impl Expr {
    /// All selectors in the expression, in the order of the text.
    #[must_use]
    pub fn selectors(&self) -> Vec<&VectorSelector> {
        self.selector_uses().into_iter().map(|one| one.selector).collect()
    }

    #[must_use]
    pub fn selector_uses<'a>(&'a self) -> Vec<SelectorUse<'a>> {
        let mut found = Vec::new();
        // An explicit stack instead of recursion, so that a deep tree cannot overflow the call
        // stack.
        let mut open = vec![(self, [0_i64; 2], "", Combined::default())];

        while let Some((expr, outer_ms, function, combined)) = open.pop() {
            let inner = |expr: &'a Self| (expr, outer_ms, function, combined);
            let add = |range_ms: i64, offset: &Option<DurationExpr>| {
                let offset_ms = length_ms(offset.as_ref());
                [outer_ms[0].saturating_add(range_ms), outer_ms[1].saturating_add(offset_ms)]
            };
            let use_of = |selector: &'a VectorSelector, range_ms| {
                let [reach_ms, offset_ms] = add(range_ms, &selector.offset);
                SelectorUse { selector, range_ms, reach_ms, offset_ms, function, combined }
            };

            match &expr.kind {
                ExprKind::Number(_) | ExprKind::String(_) => {}
                ExprKind::Vector(selector) => found.push(use_of(selector, 0)),
                ExprKind::Matrix { selector, range } => {
                    found.push(use_of(selector, length_ms(Some(range))));
                }
                ExprKind::Subquery { expr, range, offset, .. } => {
                    open.push((expr, add(length_ms(Some(range)), offset), function, combined));
                }
                ExprKind::Unary { expr, .. } | ExprKind::Paren(expr) => open.push(inner(expr)),
                ExprKind::Call { name, args, .. } => {
                    let combined = match (*name, args.get(1).map(|arg| &arg.kind)) {
                        ("scalar", _) => Combined::ALL,
                        ("label_replace" | "label_join", Some(ExprKind::String(label))) => {
                            combined.or(Combined::setting(label.as_str().unwrap_or_default()))
                        }
                        _ => combined,
                    };
                    open.extend(args.iter().rev().map(|arg| (arg, outer_ms, *name, combined)));
                }
                ExprKind::Aggregate { expr, param, grouping, without, .. } => {
                    let combined = combined.or(Combined::by(grouping, *without));
                    open.push((expr, outer_ms, function, combined));
                    open.extend(param.as_deref().map(inner));
                }
                ExprKind::Binary { first, rest } => {
                    // A join may combine an operand's series of different jobs or instances. In `a
                    // + b + c`, both operators can do that to `b`. The loop goes from right to
                    // left, and `of_left` holds what the operator to the right of the current
                    // operand combines on its left side.
                    let mut of_left = Combined::default();
                    for operation in rest.iter().rev() {
                        let [left, right] = joined_sides(operation);
                        let own = right.or(std::mem::replace(&mut of_left, left));
                        open.push((&operation.operand, outer_ms, function, combined.or(own)));
                    }
                    open.push((first, outer_ms, function, combined.or(of_left)));
                }
            }
        }

        found
    }
}

#[cfg(test)]
mod tests {
    use crate::promql::parse;

    #[test]
    fn every_selector_is_found() {
        let text = "topk(scalar(a), rate(b{x=\"1\"}[5m])) + on (y) -(c offset 5m) \
                    or quantile_over_time(0.5, (d @ 5)[1h:1m]) ^ 2 / histogram_quantile(0.9, e)";
        let expr = parse(text).unwrap();
        let found: Vec<String> = expr.selectors().iter().map(ToString::to_string).collect();
        assert_eq!(found, ["a", "b{x=\"1\"}", "c offset 5m", "d @ 5.000", "e"]);

        let uses = expr.selector_uses();
        let windows = Vec::from_iter(uses.iter().map(|one| (one.function, one.reach_ms / 60_000)));
        assert_eq!(windows[1..4], [("rate", 5), ("", 0), ("quantile_over_time", 60)]);
        assert_eq!(uses[2].offset_ms, 300_000);
        assert!(parse("1 + 2").unwrap().selectors().is_empty());
    }
}
