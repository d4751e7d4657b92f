//! What M3's aggregator serves to operators on port 6001.

use crate::api::{Call, Reply};
use crate::message::Method;
use crate::reply::JSON;

/// An endpoint of the aggregator's listener.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum AggregatorEndpoint {
    /// GET `/health`.
    Health,
    /// GET `/status`.
    Status,
    /// POST `/resign`.
    Resign,
}

/// The call for a request to the aggregator's listener. As in M3, the wrong method gets a 400.
/// Unlike in M3, the response gives the reason.
pub(super) fn call(endpoint: AggregatorEndpoint, method: Method) -> Call {
    let reply =
        |status, body: String| Reply::Admin { status, content_type: JSON, body: body.into_bytes() };
    let (wanted, call) = match endpoint {
        AggregatorEndpoint::Health => {
            (Method::Get, Call::Alive(reply(200, r#"{"state":"OK"}"#.to_owned())))
        }
        AggregatorEndpoint::Status => (Method::Get, Call::ElectionStatus),
        AggregatorEndpoint::Resign => (Method::Post, Call::Resign),
    };

    if method == wanted {
        return call;
    }

    let body = format!(r#"{{"state":"Error","error":"request must be {}"}}"#, wanted.name());
    Call::Immediate(reply(400, body))
}
