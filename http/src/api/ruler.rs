//! Requests about recording and alerting rules: Prometheus' lists, and Mimir's configuration API.

use m3_metric::Tenant;

#[derive(Debug)]
pub struct RulerCall {
    /// The labels of the user, or of the tenant that an unrestricted user has named.
    pub tenant: Tenant,
    pub action: RulerAction,
}

#[derive(Debug)]
pub enum RulerAction {
    /// List groups with the state of their rules. Without a tenant, those of all tenants.
    Rules(RulesFilter),
    /// List pending and firing alerts. Without a tenant, those of all tenants.
    Alerts,
    Alertmanagers,
    /// Read the rule files again.
    Reload,
    /// Return the definitions of all groups, of those in a namespace, or of one.
    Get {
        namespace: Option<String>,
        group: Option<String>,
    },
    /// Create or replace a group.
    Set {
        namespace: String,
        yaml: String,
    },
    /// Delete a group, or a namespace with all its groups.
    Delete {
        namespace: String,
        group: Option<String>,
    },
}

/// The parameters of `/api/v1/rules`. An empty list allows everything.
#[derive(Debug, Default)]
pub struct RulesFilter {
    /// Only alerting rules, or only recording rules.
    pub is_alerting: Option<bool>,
    pub rules: Vec<String>,
    pub groups: Vec<String>,
    pub files: Vec<String>,
    /// Selectors for the labels of rules.
    pub selectors: Vec<String>,
    pub excludes_alerts: bool,
    /// Groups in one response.
    pub groups_max: Option<usize>,
    /// Identifies the first group of the response.
    pub token: Option<String>,
}
