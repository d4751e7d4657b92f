//! The header by which a site says that only some tenants of a forwarded write are to be retried.
//!
//! Its value is JSON in base64, since the name of a tenant may be any label value. The status is
//! 503, so a sender that does not know the header retries the whole request.

use base64::Engine as _;
use base64::engine::general_purpose::STANDARD;
use m3_coordinator::forward::SendError;
use m3_dbnode::forward::ThrottledTenant;
use m3_metric::WriteOutcome;
use serde::{Deserialize, Serialize};

pub(super) const HEADER: &str = "M3-Throttled-Tenants";
/// Fits into the buffer that nginx has for the head of a response.
const HEADER_BYTES_MAX: usize = 3 << 10;

#[derive(Serialize, Deserialize)]
struct Document {
    label: String,
    tenants: Vec<String>,
    /// The samples that are stored, and those that are rejected for good.
    stored: u64,
    rejected: u64,
}

/// The header for a write of which so many samples of these tenants were beyond their rate. `None`
/// unless they are all that is to be retried.
#[must_use]
pub fn throttled_header(
    tenants: Vec<(ThrottledTenant, u64)>,
    outcome: &WriteOutcome,
) -> Option<(&'static str, String)> {
    let samples: u64 = tenants.iter().map(|(_, samples)| samples).sum();
    let document = Document {
        label: tenants.first()?.0.label.clone(),
        tenants: tenants.into_iter().map(|(tenant, _)| tenant.name).collect(),
        stored: outcome.accepted,
        rejected: outcome.bad.count + outcome.exhausted.count,
    };

    let value = STANDARD.encode(serde_json::to_vec(&document).expect("it has no maps"));
    let is_complete = samples == outcome.retryable_count() && value.len() <= HEADER_BYTES_MAX;
    is_complete.then_some((HEADER, value))
}

/// The error of a response with this `value` of the header; `None` if that is malformed.
pub(super) fn error_of(value: &str, text: &str) -> Option<SendError> {
    let json = STANDARD.decode(value).ok().filter(|_| value.len() <= HEADER_BYTES_MAX)?;
    let Document { label, tenants, stored, rejected } = serde_json::from_slice(&json).ok()?;

    let tenants = tenants.iter().map(|name| ThrottledTenant::new(&label, name));
    let tenants = tenants.collect::<Option<Vec<_>>>().filter(|all| !all.is_empty())?;
    Some(SendError::Throttled { tenants, stored, rejected, text: text.to_owned() })
}
