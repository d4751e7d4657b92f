//! Kinds of errors and their texts.

use super::*;

#[test]
fn kinds_have_the_status_and_type_of_m3_and_prometheus() {
    for (kind, status, name) in [
        (ErrorKind::BadData, 400, "bad_data"),
        (ErrorKind::Encoding, 400, "bad_data"),
        (ErrorKind::Execution, 422, "execution"),
        (ErrorKind::Canceled, 499, "canceled"),
        (ErrorKind::Timeout, 503, "timeout"),
        (ErrorKind::Internal, 500, "internal"),
        (ErrorKind::NotFound, 404, "not_found"),
        (ErrorKind::Exhausted, 429, "too_many_requests"),
        (ErrorKind::Unavailable, 503, "unavailable"),
    ] {
        assert_eq!((kind.status(), kind.name()), (status, name));
    }

    let of = |error: FormatError| ApiError::from(error).kind;
    let corrupt = FormatError::Corrupt { encoding: "snappy", why: None };
    assert_eq!(of(corrupt), ErrorKind::Encoding);
    assert_eq!(of(FormatError::TooMany { what: "samples", limit: 1 }), ErrorKind::TooLarge);
    assert_eq!(of(FormatError::SeriesTooLong), ErrorKind::BadData);

    let error = ApiError::bad_parameter("step", "is odd");
    assert_eq!(error.to_string(), "invalid parameter \"step\": is odd (bad_data)");
}
