//! The nodes of a plan: each is one operation on one grid.

use super::ValueType;
use crate::aggregate::AggregateCall;
use crate::annotation::Pos;
use crate::binary::BinaryCall;
use crate::fragment::Counting;
use crate::functions::histogram::HistogramCall;
use crate::functions::info::InfoCall;
use crate::functions::labels::LabelChange;
use crate::functions::{DatePart, MapFunction, VectorScalarCall};
use crate::literal::Literal;
use crate::matrix::Grid;
use crate::operator::BinaryOp;
use crate::window::RangeCall;
use m3_metric::Labels;

/// One operation, the nodes it takes its inputs from, and the times it is evaluated at.
#[derive(Clone, Debug)]
pub(crate) struct Node {
    pub(crate) op: Op,
    pub(crate) args: Vec<usize>,
    pub(crate) grid: Grid,
    /// How the node's samples are counted.
    pub(crate) counting: Counting,
    /// An earlier node that has the same result.
    pub(crate) original: Option<usize>,
}

/// The operations, with their inputs in order.
#[derive(Clone, Debug)]
pub(crate) enum Op {
    /// No result, because there are no steps.
    Empty(ValueType),
    Number(f64),
    Text(Literal),
    /// `time()`
    Time,
    /// The rows of a fragment; `renamed` if the cores dropped the metric names, so that rows of
    /// different series may have equal labels. With `repeats` their only sample holds for all
    /// steps.
    Leaf {
        fragment: usize,
        repeats: bool,
        renamed: bool,
    },
    /// The series of a fragment with their own times.
    RawLeaf {
        fragment: usize,
    },
    /// Rows as series with their own times.
    Points,
    /// A range function at the root: the series, then the scalar arguments.
    Window(RangeCall),
    /// `absent_over_time`: presence in each window.
    AbsentOverTime(Labels),
    /// `absent`: the vector.
    Absent(Labels),
    /// Delayed name removal: the vector.
    DropNames,
    /// `-x` of a scalar or a vector.
    Negate,
    /// Two scalars.
    ScalarBinary(BinaryOp),
    /// `min_of` or `max_of` of two scalars.
    ScalarExtreme {
        max: bool,
    },
    /// A vector and a scalar, in the order of the text.
    VectorScalar(VectorScalarCall),
    /// Two vectors.
    Binary(BinaryCall),
    /// The parameter if there is one, then the vector.
    Aggregate(AggregateCall),
    /// The vector, then scalars.
    Map(MapFunction),
    /// A date function of the evaluation time.
    DateNow(DatePart),
    /// `vector(s)`
    ToVector,
    /// `scalar(v)`
    ToScalar,
    /// `sort`, `sort_desc`: the vector.
    Sort {
        descending: bool,
    },
    /// `sort_by_label`, `sort_by_label_desc`: the vector.
    SortByLabel {
        names: Vec<String>,
        descending: bool,
    },
    /// `label_replace`, `label_join`: the vector.
    Label(LabelChange),
    /// `info`: the vector, then the info series.
    Info(InfoCall),
    /// The histograms' functions: scalars, then the vector.
    Histogram(HistogramCall),
    /// A function that only sees samples which do not exist here: the vector.
    Nothing,
    /// A sort in a range query, which leaves the order alone: the vector.
    SortInRange {
        warning: Option<Pos>,
        keeps_histograms: bool,
    },
}
