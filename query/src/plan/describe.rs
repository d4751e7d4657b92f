//! Names the nodes of a plan for query traces.

use super::node::Op;

impl Op {
    /// `None` for work that does not grow with the series.
    pub(crate) fn describe(&self) -> Option<String> {
        Some(match self {
            Self::Leaf { fragment, .. } | Self::RawLeaf { fragment } => {
                format!("merge selector {}", fragment + 1)
            }
            Self::Window(call) => format!("range function {:?}", call.function),
            Self::VectorScalar(call) => format!("{} with a scalar", call.op.symbol()),
            Self::Binary(call) if call.is_broadcast => {
                format!("join {} with a small side", call.op.symbol())
            }
            Self::Binary(call) => format!("join {}", call.op.symbol()),
            Self::Aggregate(call) => format!("aggregation {}", call.op.name()),
            Self::Histogram(_) => "histogram function".to_owned(),
            Self::Map(_) | Self::Negate => "function of each sample".to_owned(),
            Self::Label(_) | Self::DropNames => "change of labels".to_owned(),
            Self::Sort { .. } | Self::SortByLabel { .. } => "sort".to_owned(),
            Self::Absent(_) | Self::AbsentOverTime(_) => "absent".to_owned(),
            Self::Info(_) => "info".to_owned(),
            Self::ToScalar => "scalar".to_owned(),
            Self::Points => "subquery".to_owned(),
            _ => return None,
        })
    }
}
