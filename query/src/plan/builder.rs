//! Builds a plan from the bottom up: the inputs of a node first, then the node.

use super::node::{Node, Op};
use super::{Plan, QueryParams, ValueType};
use crate::fragment::{Aggregation, Counting, Fragment, Options, Selection, SeriesWork, Work};
use crate::matrix::Grid;
use m3_metric::Matcher;

/// A plan that is not complete yet.
#[derive(Debug)]
pub(crate) struct PlanBuilder {
    nodes: Vec<Node>,
    fragments: Vec<Fragment>,
    params: QueryParams,
}

/// A selector with the work that can be done series by series.
#[derive(Debug)]
pub(crate) struct Leaf {
    pub(crate) matchers: Vec<Matcher>,
    pub(crate) work: SeriesWork,
    /// Whether the result of its only step is valid for all steps.
    pub(crate) repeats: bool,
    /// Whether the metric name is dropped, so that two series may end up with equal labels.
    pub(crate) drops_name: bool,
    /// See [`Selection::open_end`].
    pub(crate) open_end: bool,
    /// Whether nothing depends on the buckets of native histograms.
    pub(crate) only_totals: bool,
}

impl PlanBuilder {
    pub(crate) const fn new(params: QueryParams) -> Self {
        Self { nodes: Vec::new(), fragments: Vec::new(), params }
    }

    pub(crate) const fn params(&self) -> &QueryParams {
        &self.params
    }

    /// The times at which a node is evaluated.
    pub(crate) fn grid(&self, node: usize) -> Grid {
        self.nodes[node].grid
    }

    /// Adds an operation on nodes that have no consumer yet; returns its number.
    pub(crate) fn add(&mut self, op: Op, args: Vec<usize>, grid: Grid) -> usize {
        assert!(args.iter().all(|arg| *arg < self.nodes.len()), "inputs come first");
        self.nodes.push(Node { op, args, grid, counting: Counting::No, original: None });
        self.nodes.len() - 1
    }

    /// Adds a selector, with the aggregation over it if the cores do that too.
    pub(crate) fn add_leaf(
        &mut self,
        leaf: Leaf,
        aggregation: Option<Aggregation>,
        grid: Grid,
    ) -> usize {
        let Leaf { matchers, work, repeats, drops_name, open_end, only_totals } = leaf;
        assert!(!work.is_raw() || aggregation.is_none(), "windows come before aggregations");

        let (start_ms, end_ms) = work.needs_ms();
        let keeps_meaning = self.params.keeps_metric_names
            && matches!(&work, SeriesWork::Range { call, .. } if call.function.keeps_meaning());
        let keeps_names = self.params.delays_names || keeps_meaning;
        let options = Options {
            samples_max: self.params.samples_max,
            counting: Counting::No,
            only_totals,
            keeps_names,
            uses_starts: self.params.uses_starts && work.may_use_starts(),
        };

        let fragment = self.fragments.len();
        let op = if work.is_raw() {
            Op::RawLeaf { fragment }
        } else {
            let renamed = drops_name && (aggregation.is_none() || keeps_names);
            Op::Leaf { fragment, repeats, renamed }
        };

        self.fragments.push(Fragment {
            selection: Selection { matchers, start_ms, end_ms, open_end },
            work: Work { series: work, aggregation, strip: Vec::new() },
            options,
            sums_deltas: false,
        });
        self.add(op, Vec::new(), grid)
    }

    /// The plan whose result is the node that was added last.
    pub(crate) fn finish(self, value_type: ValueType) -> Plan {
        let Self { nodes, fragments, params } = self;
        let mut consumers = vec![0; nodes.len()];
        nodes.iter().flat_map(|node| &node.args).for_each(|arg| consumers[*arg] += 1);
        let result = consumers.pop();
        assert_eq!(result, Some(0), "the last node is the result");
        assert!(consumers.iter().all(|count| *count == 1), "every other node has one consumer");
        Plan { nodes, fragments, params, value_type, text: None }
    }
}
