//! Writes the responses of render and find, in each of their formats.
//!
//! Always holds: names and tags come from whoever wrote a series, and stay text in every format.
//! A body's memory is reserved before it grows, and the writer yields between pieces of it.

mod body;
mod json;
mod nodes;
mod number;
mod pickle;
mod series;

use crate::time::Zone;

pub use json::{CALLBACK_BYTES_MAX, Callback, Json, OutputError};
pub use nodes::find;
pub use series::render;

const PICKLE_TYPE: &str = "application/pickle";

/// A format of render.
#[derive(Clone, Debug)]
pub enum Format {
    Json {
        json: Json,
        /// Leaves out null points, and series that have no others.
        no_null_points: bool,
        /// As M3: six decimals, and null for infinity. Otherwise as graphite-web: all digits, and
        /// `1e9999`.
        rounds: bool,
        /// M3's `renderSeriesAllNaNs`. Without it, a series that is all null has no points.
        lists_null_series: bool,
    },
    Pickle,
    /// Times are local to the zone.
    Csv(Zone),
    Raw,
}

impl Format {
    #[must_use]
    pub fn content_type(&self) -> &'static str {
        match self {
            Self::Json { json, .. } => json.content_type(),
            Self::Pickle => PICKLE_TYPE,
            Self::Csv(_) => "text/csv; charset=utf-8",
            Self::Raw => "text/plain; charset=utf-8",
        }
    }
}

/// A format of find.
#[derive(Clone, Debug)]
pub enum FindFormat {
    Tree {
        json: Json,
        /// Adds the node `*` if there are several others.
        wildcards: bool,
        /// Lists a node that is a leaf and a branch as both, instead of only as a branch.
        both: bool,
    },
    Completer {
        json: Json,
        wildcards: bool,
    },
    /// The distinct names at one position of the paths. A negative one counts from the end.
    NodeList {
        json: Json,
        position: i64,
    },
    Json(Json),
    Pickle,
}

impl FindFormat {
    #[must_use]
    pub fn content_type(&self) -> &'static str {
        match self {
            Self::Tree { json, .. }
            | Self::Completer { json, .. }
            | Self::NodeList { json, .. }
            | Self::Json(json) => json.content_type(),
            Self::Pickle => PICKLE_TYPE,
        }
    }
}

#[cfg(test)]
mod tests;
