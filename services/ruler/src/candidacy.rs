//! What a node tells its peers about its ability to lead rule groups.

use m3_status::candidates::Digested;
use serde::{Deserialize, Serialize};
use twox_hash::XxHash64;

#[derive(Clone, Copy, Default, Serialize, Deserialize)]
#[serde(default, rename_all = "camelCase")]
pub(crate) struct Candidacy {
    pub(crate) can_lead: bool,
    /// Whether it leads if no node `can_lead`.
    pub(crate) is_impaired: bool,
    pub(crate) lacks_quorum: bool,
    pub(crate) awaits_backlog: bool,
    pub(crate) receives_backlog: bool,
    /// False on nodes of release 4205cfd.
    pub(crate) reports_lags: bool,
    pub(crate) groups_digest: u64,
}

impl Digested for Candidacy {
    fn digest(&self) -> u64 {
        XxHash64::oneshot(0, &serde_json::to_vec(self).expect("flags and numbers are JSON"))
    }
}
