//! Plans selectors with `anchored` or `smoothed`.

use super::super::{Edges, Expr, ExprKind, Pos, VectorSelector};
use super::{Lookup, Planner, bare};
use crate::error::QueryError;
use crate::extended::{ExtendedCall, WindowOutput};
use crate::fragment::SeriesWork;
use crate::matrix::Grid;
use crate::plan::Leaf;
use crate::window::RangeFunction;

/// The functions that accept a range with this modifier.
const fn functions(edges: Edges) -> &'static [&'static str] {
    match edges {
        Edges::Anchored => &["changes", "delta", "increase", "rate", "resets"],
        Edges::Smoothed => &["delta", "increase", "rate"],
    }
}

/// Fails if a function does not accept the modifier of its range.
pub(super) fn check(function: &str, args: &[Expr]) -> Result<(), QueryError> {
    let edges = args.iter().find_map(|arg| match &bare(arg).kind {
        ExprKind::Matrix { selector, .. } => selector.edges,
        _ => None,
    });
    let Some(edges) = edges.filter(|edges| !functions(*edges).contains(&function)) else {
        return Ok(());
    };

    Err(QueryError::Execution(format!(
        "{} modifier can only be used with: {} - not with {function}",
        edges.name(),
        functions(edges).join(", ")
    )))
}

impl Planner {
    /// The leaf of a selector whose windows are `range_ms` long.
    pub(super) fn extended_leaf(
        &self,
        selector: &VectorSelector,
        edges: Edges,
        pos: Pos,
        wanted: WindowOutput,
        range_ms: i64,
        grid: Grid,
    ) -> Result<Leaf, QueryError> {
        let Lookup { lookup, repeats } = self.place(selector, grid)?;
        let lookback_ms = self.plan.params().lookback_ms;
        let call = ExtendedCall { wanted, edges, range_ms, lookback_ms, lookup, pos };
        let leaf = self.leaf_of(selector, SeriesWork::Extended(call), repeats, grid);
        let is_about_change = wanted == WindowOutput::Result(RangeFunction::Changes);
        Ok(Leaf {
            drops_name: matches!(wanted, WindowOutput::Result(_)),
            open_end: false,
            only_totals: leaf.only_totals && !is_about_change,
            ..leaf
        })
    }

    /// The samples of a selector's only window, with those at its edges.
    pub(super) fn extended_matrix(
        &mut self,
        selector: &VectorSelector,
        edges: Edges,
        pos: Pos,
        range_ms: i64,
        grid: Grid,
    ) -> Result<usize, QueryError> {
        let leaf =
            self.extended_leaf(selector, edges, pos, WindowOutput::Samples, range_ms, grid)?;
        Ok(self.plan.add_leaf(leaf, None, grid))
    }
}
