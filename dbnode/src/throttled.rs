//! Identifies the samples of a tenant that a forwarding target has throttled.

use m3_metric::caller::TenantScope;
use m3_metric::wire::record;
use m3_metric::{Labels, Matcher};

/// A tenant of a target, whose tenant label need not be this site's.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub struct ThrottledTenant {
    pub label: String,
    pub name: String,
}

record!(ThrottledTenant { label, name });

impl ThrottledTenant {
    /// `None` unless a series can have this label.
    #[must_use]
    pub fn new(label: &str, name: &str) -> Option<Self> {
        let is_valid = !name.is_empty() && Labels::from_pairs([(label, name)]).is_ok();
        is_valid.then(|| Self { label: label.to_owned(), name: name.to_owned() })
    }

    #[must_use]
    pub fn matcher(&self) -> Matcher {
        TenantScope::of_one(&self.label, &self.name).matcher()
    }
}

/// The samples of a tenant in a time span, in nanoseconds. The end is exclusive.
pub type TenantSpan = (ThrottledTenant, (i64, i64));
