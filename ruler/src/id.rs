//! The identity of a rule group.

use crate::schedule::group_hash;
use m3_metric::{Labels, LabelsBuilder};
use serde::{Deserialize, Serialize};
use std::collections::BTreeMap;

/// The labels of a user; empty for the operator.
pub type Tenant = BTreeMap<String, String>;

#[must_use]
pub fn to_labels(pairs: &BTreeMap<String, String>) -> Labels {
    let mut labels = LabelsBuilder::default();
    for (name, value) in pairs {
        labels.set(name, value);
    }
    labels.finish()
}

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
        group_hash(&to_labels(&self.tenant), &self.file, &self.name)
    }
}
