//! The owner of writes, rule groups and elections of HA pairs.

use crate::{Labels, LabelsBuilder, MatchOp, Matcher};
use serde::{Deserialize, Deserializer, Serialize, Serializer};
use std::collections::BTreeMap;

/// The labels that restrict a user. They are added to what the user writes, and the user sees only
/// series that have them. The value of `tenants.label` among them is the name that limits go by.
///
/// Invariant: the labels are sorted by name, and each name occurs once.
#[derive(Clone, Debug, Default, PartialEq, Eq, PartialOrd, Ord)]
pub struct Tenant(Vec<(String, String)>);

impl Tenant {
    /// Has no labels, and so no restriction.
    pub const OPERATOR: &Self = &Self(Vec::new());

    #[must_use]
    pub const fn is_operator(&self) -> bool {
        self.0.is_empty()
    }

    #[must_use]
    pub fn pairs(&self) -> &[(String, String)] {
        &self.0
    }

    #[must_use]
    pub fn get(&self, label: &str) -> Option<&String> {
        self.0.iter().find(|(name, _)| name == label).map(|(_, value)| value)
    }

    pub fn set(&mut self, label: &str, value: &str) {
        *self = self.0.drain(..).chain([(label.to_owned(), value.to_owned())]).collect();
    }

    #[must_use]
    pub fn to_labels(&self) -> Labels {
        let mut labels = LabelsBuilder::default();
        for (name, value) in &self.0 {
            labels.set(name, value);
        }
        labels.finish()
    }

    /// The matchers for all series of the tenant.
    pub fn matchers(&self) -> impl Iterator<Item = Matcher> {
        self.0.iter().map(|(name, value)| Matcher::new(MatchOp::Equal, name, value))
    }
}

impl Default for &Tenant {
    fn default() -> Self {
        Tenant::OPERATOR
    }
}

impl<T: Into<String>> FromIterator<(T, T)> for Tenant {
    fn from_iter<I: IntoIterator<Item = (T, T)>>(pairs: I) -> Self {
        let pairs = pairs.into_iter().map(|(name, value)| (name.into(), value.into()));
        Self(BTreeMap::from_iter(pairs).into_iter().collect())
    }
}

/// An object, as stored rule groups have it.
impl Serialize for Tenant {
    fn serialize<S: Serializer>(&self, serializer: S) -> Result<S::Ok, S::Error> {
        serializer.collect_map(self.0.iter().map(|(name, value)| (name, value)))
    }
}

impl<'de> Deserialize<'de> for Tenant {
    fn deserialize<D: Deserializer<'de>>(deserializer: D) -> Result<Self, D::Error> {
        BTreeMap::<String, String>::deserialize(deserializer).map(Self::from_iter)
    }
}
