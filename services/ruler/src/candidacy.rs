//! What a node tells its peers about its ability to lead rule groups.

use m3_status::candidates::Digested;
use serde::{Deserialize, Serialize};
use twox_hash::XxHash64;

#[derive(Clone, Copy, Default, Serialize, Deserialize)]
#[serde(default, rename_all = "camelCase")]
pub(crate) struct Candidacy {
    pub(crate) can_lead: bool,
    /// Whether the node is impaired, and so leads groups only if no node has `can_lead` set.
    pub(crate) is_impaired: bool,
    pub(crate) lacks_quorum: bool,
    pub(crate) awaits_backlog: bool,
    pub(crate) receives_backlog: bool,
    /// Whether the node responds to requests for the lags of its groups. Nodes of older versions do
    /// not send this field, so it is false for them.
    pub(crate) reports_lags: bool,
    pub(crate) groups_digest: u64,
}

impl Digested for Candidacy {
    fn digest(&self) -> u64 {
        XxHash64::oneshot(0, &serde_json::to_vec(self).expect("flags and numbers are JSON"))
    }
}
