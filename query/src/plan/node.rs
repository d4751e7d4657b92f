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
    /// The rows of a fragment. `renamed` means that the metric names are dropped, so rows of
    /// different series may have equal labels. `repeats` means that each row has one sample, which
    /// is the value of all steps.
    Leaf {
        fragment: usize,
        repeats: bool,
        renamed: bool,
    },
    /// The series of a fragment, with their samples' own timestamps instead of steps.
    RawLeaf {
        fragment: usize,
    },
    /// Converts rows with one value per step into series of timestamped samples.
    Points,
    /// A range function that is not pushed down to the cores. Inputs: the series, then the scalar
    /// arguments.
    Window(RangeCall),
    /// `absent_over_time`. Its input has a sample at each step whose window is not empty.
    AbsentOverTime(Labels),
    /// `absent` of a vector.
    Absent(Labels),
    /// Removes the metric names from a vector, for delayed name removal.
    DropNames,
    /// `-x` of a scalar or a vector.
    Negate,
    /// A binary operator between two scalars.
    ScalarBinary(BinaryOp),
    /// `min_of` or `max_of` of two scalars.
    ScalarExtreme {
        max: bool,
    },
    /// A binary operator between a vector and a scalar. The inputs are in the order of the query.
    VectorScalar(VectorScalarCall),
    /// A binary operator between two vectors.
    Binary(BinaryCall),
    /// An aggregation. Inputs: the parameter if there is one, then the vector.
    Aggregate(AggregateCall),
    /// A function of each sample, such as `abs`. Inputs: the vector, then the scalar arguments.
    Map(MapFunction),
    /// A date function of the evaluation time.
    DateNow(DatePart),
    /// `vector(s)`
    ToVector,
    /// `scalar(v)`
    ToScalar,
    /// `sort` or `sort_desc` of a vector.
    Sort {
        descending: bool,
    },
    /// `sort_by_label` or `sort_by_label_desc` of a vector.
    SortByLabel {
        names: Vec<String>,
        descending: bool,
    },
    /// `label_replace` or `label_join` of a vector.
    Label(LabelChange),
    /// `info`. Inputs: the vector, then the info series.
    Info(InfoCall),
    /// `histogram_quantile` and related functions. Inputs: the scalar arguments, then the vector.
    Histogram(HistogramCall),
    /// Ignores its input vector and returns an empty one. It stands for `start_timestamp` of an
    /// argument that has no start timestamps.
    Nothing,
    /// A sort function in a range query, where it does not change the order of its input vector.
    SortInRange {
        warning: Option<Pos>,
        keeps_histograms: bool,
    },
}
