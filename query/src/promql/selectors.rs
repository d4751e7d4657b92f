//! The selectors of an expression.

use super::{Expr, ExprKind, VectorSelector};

impl Expr {
    /// All selectors in it, in the order of the text.
    #[must_use]
    pub fn selectors(&self) -> Vec<&VectorSelector> {
        let mut found = Vec::new();
        // The last one is next, so that the stack does not depend on how deep the tree is.
        let mut open = vec![self];

        while let Some(expr) = open.pop() {
            match &expr.kind {
                ExprKind::Number(_) | ExprKind::String(_) => {}
                ExprKind::Vector(selector) | ExprKind::Matrix { selector, .. } => {
                    found.push(selector);
                }
                ExprKind::Subquery { expr, .. }
                | ExprKind::Unary { expr, .. }
                | ExprKind::Paren(expr) => open.push(expr),
                ExprKind::Call { args, .. } => open.extend(args.iter().rev()),
                ExprKind::Aggregate { expr, param, .. } => {
                    open.push(expr);
                    open.extend(param.as_deref());
                }
                ExprKind::Binary { first, rest } => {
                    open.extend(rest.iter().rev().map(|operation| &operation.operand));
                    open.push(first);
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
        assert!(parse("1 + 2").unwrap().selectors().is_empty());
    }
}
