//! The identity of a request: its user, permissions and tenant restriction.
//!
//! The HTTP endpoint creates one [`Caller`] per request, and all work for the request carries it.
//! So a cached result is served only to callers who may see it.

use crate::fetch::TagRestriction;
use crate::{MatchOp, Matcher, Tenant};
use std::fmt;

/// A permission that a caller may have.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash)]
pub enum Permission {
    /// Queries, searches and the node's status.
    Read,
    /// Writing samples.
    Write,
    /// Changing recording and alerting rules. [`Self::Admin`] includes it.
    Rules,
    /// Changing the node, deleting data, and reading data about all tenants.
    Admin,
}

impl fmt::Display for Permission {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(match self {
            Self::Read => "read",
            Self::Write => "write",
            Self::Rules => "rules",
            Self::Admin => "admin",
        })
    }
}

/// The permissions of a caller.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash)]
pub struct Permissions {
    pub read: bool,
    pub write: bool,
    pub rules: bool,
    pub admin: bool,
}

impl Permissions {
    pub const ALL: Self = Self { read: true, write: true, rules: true, admin: true };
    pub const NONE: Self = Self { read: false, write: false, rules: false, admin: false };

    /// Whether `permission` is among these permissions.
    #[must_use]
    pub const fn have(self, permission: Permission) -> bool {
        match permission {
            Permission::Read => self.read,
            Permission::Write => self.write,
            Permission::Rules => self.rules,
            Permission::Admin => self.admin,
        }
    }
}

impl fmt::Display for Permissions {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let highest = if self.admin { Permission::Admin } else { Permission::Rules };
        let all = [Permission::Read, Permission::Write, highest];
        let mut had = all.into_iter().filter(|permission| self.have(*permission)).peekable();
        if had.peek().is_none() {
            return f.write_str("none");
        }
        while let Some(permission) = had.next() {
            write!(f, "{permission}{}", if had.peek().is_some() { ", " } else { "" })?;
        }
        Ok(())
    }
}

/// The tenant of the series that lack the tenant label.
pub const ANONYMOUS: &str = "anonymous";

/// The tenants that a request acts for. A tenant is a value of the label `tenants.label`.
#[derive(Clone, Debug, PartialEq, Eq, Hash)]
pub struct TenantScope {
    pub label: String,
    /// Sorted and distinct. There is at least one, and only a read may have several.
    pub names: Vec<String>,
}

impl TenantScope {
    #[must_use]
    pub fn of_one(label: &str, name: &str) -> Self {
        Self { label: label.to_owned(), names: vec![name.to_owned()] }
    }

    /// The matcher for all series of these tenants.
    #[must_use]
    pub fn matcher(&self) -> Matcher {
        if let [name] = &self.names[..]
            && name != ANONYMOUS
        {
            return Matcher::new(MatchOp::Equal, &self.label, name);
        }

        let mut values: Vec<_> = self.names.iter().map(|name| regex_syntax::escape(name)).collect();
        if self.names.iter().any(|name| name == ANONYMOUS) {
            values.push(String::new());
        }
        Matcher::new(MatchOp::Regex, &self.label, values.join("|"))
    }

    /// Whether `labels` name one of these tenants.
    #[must_use]
    pub fn is_named_by(&self, labels: &[(String, String)]) -> bool {
        labels.iter().any(|(name, value)| *name == self.label && self.names.contains(value))
    }
}

/// A configured user.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct User {
    /// The login name.
    pub name: String,
    /// `None` for a user who has only a password, and so what the node's flags imply.
    pub permissions: Option<Permissions>,
    pub tenant: Tenant,
    /// The tenants of the present request, by its `tenant` or by `X-Scope-OrgID`.
    pub tenants: Option<TenantScope>,
}

impl User {
    /// The anonymous user, who may only use public endpoints.
    #[must_use]
    pub fn nobody() -> Self {
        Self {
            name: String::new(),
            permissions: Some(Permissions::NONE),
            tenant: Tenant::default(),
            tenants: None,
        }
    }

    /// Whether the user may see only some series.
    #[must_use]
    pub const fn is_tenant_restricted(&self) -> bool {
        !self.tenant.is_operator() || self.tenants.is_some()
    }

    /// The matchers that are added to each of the user's selectors.
    pub fn matchers(&self) -> impl Iterator<Item = Matcher> {
        let of_header =
            self.tenants.iter().filter(|tenants| !tenants.is_named_by(self.tenant.pairs()));
        self.tenant.matchers().chain(of_header.map(TenantScope::matcher))
    }
}

/// The sender of a request. The default sees all series, as the node itself does.
#[derive(Clone, Debug, Default, PartialEq, Eq, Hash)]
pub struct Caller {
    /// Whose limits apply. `None` for an operator, and without `tenants.label`.
    pub tenants: Option<TenantScope>,
    /// The series that the caller may see; `None` is all.
    pub restriction: Option<TagRestriction>,
}
