//! Describes a fragment for query traces.

use super::{Fragment, SeriesWork};
use crate::extended::WindowOutput;
use m3_metric::Matcher;
use m3_metric::promql_duration::write_ms;
use std::fmt;

/// Prints the selector, and what each core does with the series.
impl fmt::Display for Fragment {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let matchers: Vec<String> =
            self.selection.matchers.iter().map(Matcher::to_string).collect();
        write!(f, "{{{}}}", matchers.join(","))?;
        if let Some(range_ms) = self.range_ms() {
            f.write_str("[")?;
            write_ms(f, range_ms)?;
            f.write_str("]")?;
        }

        match &self.work.series {
            SeriesWork::Range { call, .. } => write!(f, ", {:?}", call.function)?,
            SeriesWork::Extended(call) => {
                write!(f, " {}", call.edges.name())?;
                if let WindowOutput::Result(function) = call.wanted {
                    write!(f, ", {function:?}")?;
                }
            }
            SeriesWork::Start { .. } => f.write_str(", start")?,
            SeriesWork::Instant { .. } | SeriesWork::Timestamp { .. } | SeriesWork::Raw { .. } => {}
        }

        match &self.work.aggregation {
            Some(aggregation) => write!(f, ", {}", aggregation.op.name()),
            None => Ok(()),
        }
    }
}
