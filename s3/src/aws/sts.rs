//! Requests to the Security Token Service, which issues the credentials of a role.

use super::chain::Role;
use super::settings::{Settings, parse_url};
use crate::error::RequestError;
use crate::request::{Failure, exchange, text_of};
use hmac::{Hmac, KeyInit, Mac};
use m3_io::time;
use m3_metric::{Hex, Timestamp};
use rusty_s3::Credentials;
use sha2::{Digest, Sha256};
use ureq::Agent;
use ureq::http::Uri;

const FORM: &str = "application/x-www-form-urlencoded; charset=utf-8";

/// The service of one region.
pub(super) struct Sts {
    agent: Agent,
    url: Uri,
    region: String,
}

/// The identity that assumes a role.
pub(super) enum Identity<'a> {
    WebIdentity(&'a str),
    Key(&'a Credentials),
}

impl Sts {
    pub(super) fn new(settings: &Settings<'_>) -> Result<Self, RequestError> {
        let url = settings.endpoint("sts");
        Ok(Self { agent: settings.agent(&url)?, url: parse_url(&url)?, region: settings.region() })
    }

    /// Requests the credentials of `role`, and returns the response's XML.
    pub(super) fn assume(&self, role: &Role, proof: &Identity<'_>) -> Result<String, Failure> {
        let (action, token) = match proof {
            Identity::WebIdentity(token) => ("AssumeRoleWithWebIdentity", Some(*token)),
            Identity::Key(_) => ("AssumeRole", None),
        };
        let fields = [
            ("Action", Some(action)),
            ("Version", Some("2011-06-15")),
            ("RoleArn", Some(&*role.arn)),
            ("RoleSessionName", Some(role.session_name.as_deref().unwrap_or("m3ring"))),
            ("DurationSeconds", role.duration_seconds.as_deref()),
            ("ExternalId", role.external_id.as_deref().filter(|_| token.is_none())),
            ("WebIdentityToken", token),
        ];

        let field =
            |(name, value): (&str, Option<&str>)| Some(format!("{name}={}", escape(value?)));
        let body = fields.into_iter().filter_map(field).collect::<Vec<_>>().join("&");
        let host = self.url.authority().map_or("", |authority| authority.as_str());
        let date = Timestamp(time::wall_ns()).second().to_string().replace(['-', ':'], "");
        let mut headers = vec![("content-type", FORM), ("host", host)];
        let authorization;
        if let Identity::Key(key) = proof {
            headers.push(("x-amz-date", &date));
            headers.extend(key.token().map(|token| ("x-amz-security-token", token)));
            authorization = sign(key, &self.region, &date, self.url.path(), &headers, &body);
            headers.push(("authorization", &authorization));
        }

        let url = self.url.to_string();
        text_of(exchange(&self.agent, "POST", &url, &headers, Some(body.as_bytes()))?)
    }
}

fn escape(text: &str) -> String {
    let one = |byte: u8| match byte {
        b'-' | b'_' | b'.' | b'~' => char::from(byte).to_string(),
        _ if byte.is_ascii_alphanumeric() => char::from(byte).to_string(),
        _ => format!("%{byte:02X}"),
    };
    text.bytes().map(one).collect()
}

/// The header `Authorization` of a POST, by Signature Version 4. `headers` are sorted by name.
fn sign(
    key: &Credentials,
    region: &str,
    date: &str,
    path: &str,
    headers: &[(&str, &str)],
    body: &str,
) -> String {
    let hash = |text: &str| Hex(&Sha256::digest(text)).to_string();
    let mac = |key: Vec<u8>, text: &str| {
        let mac = Hmac::<Sha256>::new_from_slice(&key).expect("HMAC takes keys of any length");
        mac.chain_update(text).finalize().into_bytes().to_vec()
    };
    let names = headers.iter().map(|(name, _)| *name).collect::<Vec<_>>().join(";");
    let lines: String = headers.iter().map(|(name, value)| format!("{name}:{value}\n")).collect();
    let request = format!("POST\n{path}\n\n{lines}\n{names}\n{}", hash(body));
    let day = date.split('T').next().unwrap_or_default();
    let scope = format!("{day}/{region}/sts/aws4_request");
    let signing_key = scope.split('/').fold(format!("AWS4{}", key.secret()).into_bytes(), mac);
    let signed = format!("AWS4-HMAC-SHA256\n{date}\n{scope}\n{}", hash(&request));
    format!(
        "AWS4-HMAC-SHA256 Credential={}/{scope}, SignedHeaders={names}, Signature={}",
        key.key(),
        Hex(&mac(signing_key, &signed))
    )
}

#[cfg(test)]
mod tests {
    use super::*;

    /// The expected signature is botocore's for the same request.
    #[test]
    fn requests_are_signed_as_the_sdk_signs_them() {
        let date = "20260102T030405Z";
        let headers = [("content-type", FORM), ("host", "sts.test"), ("x-amz-date", date)];
        let key = Credentials::new("id", "secret");
        let found = sign(&key, "eu-west-1", date, "/", &headers, "Action=AssumeRole");
        assert_eq!(
            found,
            "AWS4-HMAC-SHA256 Credential=id/20260102/eu-west-1/sts/aws4_request, \
             SignedHeaders=content-type;host;x-amz-date, \
             Signature=e6f651b9e9d8e276d6cec23f61b62a725fe72c3b98e0e17cf8ad490a0807e2be"
        );
    }
}
