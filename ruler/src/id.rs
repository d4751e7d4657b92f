//! The identity of a rule group.

use crate::schedule::group_hash;
use m3_metric::Tenant;
use serde::{Deserialize, Serialize};

#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
pub struct GroupId {
    pub tenant: Tenant,
    /// The path of the group's file, or its namespace in the configuration API.
    pub file: String,
    pub name: String,
}

impl GroupId {
    /// The same on all nodes. Users can choose names whose hashes are equal.
    #[must_use]
    pub fn hash(&self) -> u64 {
        group_hash(&self.tenant.to_labels(), &self.file, &self.name)
    }
}
