//! The InfluxDB database that a write names. InfluxDB keeps its series apart from those of others.

use m3_metric::quote::quote;
use std::fmt;

/// The bytes of a name that are compared. The node remembers a database for thousands of series.
const NAME_BYTES_MAX: usize = 256;

/// The parts of a database's identity that do not become labels. Names are quoted.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub struct InfluxDatabase {
    /// `database` or `bucket`, by which an operator recognizes the clients.
    term: &'static str,
    /// The database or bucket, with its retention policy as in `prod/weekly`.
    name: Option<String>,
    organization: Option<String>,
}

impl InfluxDatabase {
    /// Returns `None` if the write names nothing.
    pub(super) fn new(
        term: &'static str,
        name: Option<&str>,
        policy: Option<&str>,
        organization: Option<&str>,
    ) -> Option<Self> {
        let shorten = |name: &str| quote(&name[..name.floor_char_boundary(NAME_BYTES_MAX)]);

        // Version 2 of the API has the retention policy in the bucket's name.
        let parts = Vec::from_iter(name.into_iter().chain(policy.filter(|rp| *rp != "autogen")));
        let name = (!parts.is_empty()).then(|| shorten(&parts.join("/")));
        let organization = organization.map(shorten);
        (name.is_some() || organization.is_some()).then_some(Self { term, name, organization })
    }

    /// Whether InfluxDB would keep the two apart. Clients of version 1 name no organization.
    #[must_use]
    pub fn is_distinct_from(&self, other: &Self) -> bool {
        let organizations = self.organization.as_ref().zip(other.organization.as_ref());
        self.name != other.name || organizations.is_some_and(|(own, other)| own != other)
    }
}

impl fmt::Display for InfluxDatabase {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match &self.name {
            Some(name) => write!(f, "{} {name}", self.term)?,
            None => write!(f, "a {}", self.term)?,
        }
        self.organization.iter().try_for_each(|name| write!(f, " of organization {name}"))
    }
}
