//! Requests about scrape targets.

use serde::{Deserialize, Serialize};

/// A request about scrape targets. A node passes it on to its peers as JSON.
#[derive(Clone, Debug, Serialize, Deserialize)]
#[serde(rename_all = "camelCase", rename_all_fields = "camelCase")]
pub enum ScrapeCall {
    Pools,
    Targets {
        pool: Option<String>,
        lists_active: bool,
        lists_dropped: bool,
    },
    Metadata {
        selector: Option<String>,
        metric: Option<String>,
        targets_max: Option<usize>,
    },
    /// `labels` is a JSON object.
    RelabelSteps {
        pool: String,
        labels: String,
    },
}
