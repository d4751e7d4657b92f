//! Finds the tenants of a request, by its user's labels and by Mimir's header `X-Scope-OrgID`.
//!
//! The header turns the user into one with a tenant restriction, so all that confines such users
//! applies. Invariant: it only ever adds to a user's restriction.

use super::table::{Kind, about};
use super::{Admission, Api, Listener};
use crate::api::{ApiError, ErrorKind};
use crate::message::Request;
use m3_metric::caller::ANONYMOUS;
use m3_metric::quote::quote;
use m3_metric::{Permission, TenantScope, User};
use std::sync::Arc;

pub const TENANT_HEADER: &str = "X-Scope-OrgID";
/// The length of a tenant's name, and its characters besides letters and digits, as in Mimir.
const NAME_BYTES_MAX: usize = 150;
const NAME_SYMBOLS: &str = "!-_.*'()";
/// The tenants of one read.
const NAMES_MAX: usize = 100;
/// What Mimir and Cortex call the tenant of a request that has none.
const NO_TENANT: [&str; 3] = ["", ANONYMOUS, "fake"];
/// `Retry-After` seconds for a write that waits for the operator to configure tenants.
const UNCONFIGURED_RETRY_S: u32 = 5;

impl Api {
    /// Sets the tenants of the request's user. They are values of `label`.
    ///
    /// # Errors
    /// The header is invalid, or names a tenant that the user may not act for.
    pub fn identify_tenants(
        &self,
        listener: Listener,
        request: &mut Request,
        label: &str,
        uses_header: bool,
    ) -> Result<(), ApiError> {
        let wanted = Admission::wanted(listener, request);
        let Some(admission) = wanted.filter(|admission| !admission.is_open()) else {
            return Ok(());
        };
        let named = if uses_header { names_in_header(request)? } else { None };
        let labels = request.user.iter().flat_map(|user| user.tenant.pairs());
        let own = labels.filter(|(name, _)| name == label).map(|(_, value)| value).next();

        let names = match (own, named) {
            (None, None) => return Ok(()),
            (None, Some(named)) => named,
            (Some(own), named) if named.iter().flatten().all(|name| name == own) => {
                vec![own.clone()]
            }
            (Some(own), _) => {
                let words = format!(
                    "{TENANT_HEADER} names another tenant, and the user is restricted to {}: send that \
                     name, or leave the header out",
                    quote(own)
                );
                return Err(ApiError::new(ErrorKind::Forbidden, words));
            }
        };

        // Series and rule groups get the label, and so belong to one tenant.
        let sets_label = about(admission.kind).is_write || matches!(admission.kind, Kind::Ruler(_));
        if names.len() > 1 && (sets_label || admission.permission != Some(Permission::Read)) {
            let words = format!("{TENANT_HEADER} names several tenants, which only queries may do");
            return Err(ApiError::bad_data(words));
        }

        let permissions = Some(self.settings.exposure.permissions_of(request));
        let without_login = || User { name: names.join("|"), permissions, ..User::nobody() };
        let mut user = request.user.as_deref().cloned().unwrap_or_else(without_login);
        if sets_label && own.is_none() {
            user.tenant.set(label, &names[0]);
        }

        user.tenants = Some(TenantScope { label: label.to_owned(), names });
        admission.check_tenant(&user)?;
        request.user = Some(Arc::new(user));
        Ok(())
    }
}

/// On a node without tenants, rejects a request that names one. It would otherwise read and
/// overwrite the series of the others.
pub fn reject_tenant(listener: Listener, request: &Request) -> Result<(), ApiError> {
    let names_tenant = |(name, value): (&str, &str)| {
        name.eq_ignore_ascii_case(TENANT_HEADER) && !NO_TENANT.contains(&value)
    };
    if !request.headers.iter().any(names_tenant) {
        return Ok(());
    }

    let words = format!(
        "{TENANT_HEADER} names a tenant, but this node keeps no tenants apart: set tenants.label, \
         or set tenants.header to false to ignore the header"
    );
    match Admission::wanted(listener, request).and_then(|wanted| wanted.permission) {
        None => Ok(()),
        // A sender would drop its samples after a 400.
        Some(Permission::Write) => Err(ApiError::unavailable(words, UNCONFIGURED_RETRY_S)),
        Some(_) => Err(ApiError::bad_data(words)),
    }
}

/// The names in the header, sorted and distinct.
fn names_in_header(request: &Request) -> Result<Option<Vec<String>>, ApiError> {
    let invalid = |why: String| Err(ApiError::bad_data(format!("invalid {TENANT_HEADER}: {why}")));
    let mut all =
        request.headers.iter().filter(|(name, _)| name.eq_ignore_ascii_case(TENANT_HEADER));
    let Some((_, text)) = all.next() else { return Ok(None) };
    // One may be from a proxy, and the other from its client.
    if all.any(|(_, other)| other != text) {
        return invalid("the request has several; send one, with | between tenants".to_owned());
    }

    let is_allowed = |c: char| c.is_ascii_alphanumeric() || NAME_SYMBOLS.contains(c);
    let mut names = Vec::new();
    for name in text.split('|') {
        // An empty header must not pass for none, which would show all tenants.
        if ["", ".", ".."].contains(&name)
            || name.len() > NAME_BYTES_MAX
            || !name.chars().all(is_allowed)
        {
            return invalid(format!(
                "{} is not the name of a tenant, which has 1 to {NAME_BYTES_MAX} letters, digits \
                 and characters of {NAME_SYMBOLS}",
                quote(name)
            ));
        }
        if names.len() == NAMES_MAX {
            return invalid(format!("it names more than {NAMES_MAX} tenants"));
        }
        names.push(name.to_owned());
    }

    names.sort_unstable();
    names.dedup();
    Ok(Some(names))
}
