//! Content negotiation for remote write.

use crate::api::{ApiError, ErrorKind};
use crate::message::Headers;
use m3_formats::{Format, remote_write2};

/// The content types that clients use for protobuf; the last is `curl`'s default. M3 accepts any.
const CONTENT_TYPES: [&str; 5] = [
    "application/x-protobuf",
    "application/protobuf",
    "application/vnd.google.protobuf",
    "application/octet-stream",
    "application/x-www-form-urlencoded",
];

/// Appended to an error if the client may have sent a text format to the remote write endpoint.
pub(super) const TEXT_ENDPOINTS: &str = "send Prometheus text to /api/v1/import/prometheus, Influx \
                                         lines to /api/v1/influxdb/write, JSON to /api/v1/json/write";

/// The format that the headers of a write announce. A content type without `proto=` means version
/// 1, and so does a missing one.
///
/// # Errors
/// 415, with a text that lists what is supported.
pub fn remote_write(headers: &Headers) -> Result<Format, ApiError> {
    let unsupported = |why| Err(ApiError::new(ErrorKind::Unsupported, why));
    let mut content_type = headers.filled("content-type").unwrap_or(CONTENT_TYPES[0]).split(';');
    let media_type = content_type.next().unwrap_or_default().trim();
    if !CONTENT_TYPES.iter().any(|known| media_type.eq_ignore_ascii_case(known)) {
        return unsupported(format!(
            "unsupported Content-Type {media_type:?}: a remote write is {}; {TEXT_ENDPOINTS}",
            CONTENT_TYPES[0]
        ));
    }

    let mut format = Format::RemoteWrite;
    for parameter in content_type {
        let Some((name, value)) = parameter.split_once('=') else { continue };
        if !name.trim().eq_ignore_ascii_case("proto") {
            continue;
        }

        match value.trim().trim_matches('"') {
            "prometheus.WriteRequest" => {}
            remote_write2::MESSAGE => format = Format::RemoteWrite2,
            other => {
                return unsupported(format!(
                    "unsupported remote write message {other:?}: only prometheus.WriteRequest \
                     (version 1) and {} (version 2) are understood",
                    remote_write2::MESSAGE
                ));
            }
        }
    }

    match headers.filled("content-encoding") {
        None => Ok(format),
        Some(encoding) if encoding.eq_ignore_ascii_case("snappy") => Ok(format),
        // vmagent sends it, and falls back to snappy where it is rejected.
        Some(encoding)
            if encoding.eq_ignore_ascii_case("zstd") && format == Format::RemoteWrite =>
        {
            Ok(Format::RemoteWriteZstd)
        }
        Some(encoding) => unsupported(format!(
            "unsupported Content-Encoding {encoding:?}: only snappy is understood, and zstd for \
             version 1; {TEXT_ENDPOINTS}"
        )),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn content_is_negotiated() {
        let check = |name: &str, value: &str| {
            let mut headers = Headers::default();
            headers.push(name, value.as_bytes());
            remote_write(&headers).map_err(|e| e.kind.status())
        };

        assert_eq!(remote_write(&Headers::default()), Ok(Format::RemoteWrite));
        assert_eq!(check("Content-Encoding", "snappy"), Ok(Format::RemoteWrite));
        assert_eq!(check("Content-Encoding", "zstd"), Ok(Format::RemoteWriteZstd));
        assert_eq!(check("Content-Encoding", "gzip"), Err(415));
        assert_eq!(check("Content-Type", "application/x-protobuf"), Ok(Format::RemoteWrite));
        assert_eq!(
            check("Content-Type", "application/x-protobuf;proto=prometheus.WriteRequest"),
            Ok(Format::RemoteWrite)
        );

        assert_eq!(
            check(
                "Content-Type",
                "application/x-protobuf; proto=\"io.prometheus.write.v2.Request\""
            ),
            Ok(Format::RemoteWrite2)
        );
        assert_eq!(check("Content-Type", "application/x-protobuf;proto=other"), Err(415));

        let form = "application/x-www-form-urlencoded";
        assert_eq!(check("Content-Type", form), Ok(Format::RemoteWrite));
        assert_eq!(check("Content-Type", "application/json"), Err(415));

        let mut both = Headers::default();
        both.push("Content-Type", b"application/x-protobuf;proto=io.prometheus.write.v2.Request");
        both.push("Content-Encoding", b"zstd");
        assert_eq!(
            remote_write(&both).unwrap_err().kind.status(),
            415,
            "version 2 is always snappy"
        );
    }
}
