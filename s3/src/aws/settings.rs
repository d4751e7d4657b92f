//! Region, endpoints, encryption and certificates: from a variable, or else from the profile.

use super::profiles::{Files, Profiles, Section};
use crate::Env;
use crate::agent::{SILENCE_MAX, agent};
use crate::error::{AwsConfigError, RequestError};
use crate::proxy::proxy_for;
use m3_io::blocking;
use m3_io::net::tls::Authorities;
use m3_io::net::tls::client::Client;
use rusty_s3::UrlStyle;
use std::path::{Path, PathBuf};
use ureq::http::Uri;
use ureq::{Agent, Proxy};

/// Bytes of a file with certificates.
const BUNDLE_BYTES_MAX: u64 = 16 << 20;

/// The settings from the environment and the shared files.
pub(crate) struct Settings<'a> {
    env: Env<'a>,
    pub(super) files: Files,
    pub(super) profiles: Profiles,
    /// The name of the selected profile.
    pub(super) profile: String,
}

impl<'a> Settings<'a> {
    pub(crate) fn read(env: Env<'a>) -> Result<Self, RequestError> {
        let mut settings = Self {
            env,
            files: Files::default(),
            profiles: Profiles::default(),
            profile: String::new(),
        };
        let home = settings.var("HOME").map(PathBuf::from);

        let file = |variable: &str, name: &str| match settings.var(variable) {
            Some(path) => match path.strip_prefix("~/").zip(home.as_ref()) {
                Some((below, home)) => Some((home.join(below), true)),
                None => Some((PathBuf::from(path), true)),
            },
            None => home.as_ref().map(|home| (home.join(".aws").join(name), false)),
        };
        let config = file("AWS_CONFIG_FILE", "config");
        let credentials = file("AWS_SHARED_CREDENTIALS_FILE", "credentials");
        settings.files = Files { config, credentials };
        settings.profiles = Profiles::read(&settings.files)?;

        let named = settings.var("AWS_PROFILE").or_else(|| settings.var("AWS_DEFAULT_PROFILE"));
        settings.profile = named.unwrap_or_else(|| "default".to_owned());
        Ok(settings)
    }

    /// The trimmed value of an environment variable, or `None` if it is empty. It is trimmed
    /// because secrets that come from files often end in a line feed.
    pub(super) fn var(&self, name: &str) -> Option<String> {
        (self.env)(name).map(|value| value.trim().to_owned()).filter(|value| !value.is_empty())
    }

    pub(super) fn selected(&self) -> Option<&Section> {
        self.profiles.section("profile", &self.profile)
    }

    /// The environment variable `AWS_` plus `key` in upper case, or else the setting `key` of the
    /// profile. For example, `AWS_CA_BUNDLE` or else `ca_bundle`.
    pub(super) fn setting(&self, key: &str) -> Option<String> {
        let in_profile = || self.selected()?.get(key).cloned();
        self.var(&format!("AWS_{}", key.to_uppercase())).or_else(in_profile)
    }

    /// The environment variable `variable`, or else the setting `key` in the profile's `s3`
    /// section, or else `key` in the profile itself.
    fn s3_setting(&self, variable: &str, key: &str) -> Option<String> {
        let in_profile = |key: &str| self.selected()?.get(key).cloned();
        self.var(variable).or_else(|| in_profile(&format!("s3.{key}"))).or_else(|| in_profile(key))
    }

    pub(crate) fn region(&self) -> String {
        let named = self.var("AWS_REGION").or_else(|| self.var("AWS_DEFAULT_REGION"));
        named.or_else(|| self.setting("region")).unwrap_or_else(|| "us-east-1".to_owned())
    }

    /// The configured endpoint of `service`, which is `s3` or `sts`.
    pub(crate) fn custom_endpoint(&self, service: &str) -> Option<String> {
        let of_service = || {
            let services = self.profiles.section("services", self.selected()?.get("services")?)?;
            services.get(&format!("{service}.endpoint_url")).cloned()
        };
        self.var(&format!("AWS_ENDPOINT_URL_{}", service.to_uppercase()))
            .or_else(|| self.var("AWS_ENDPOINT_URL"))
            .or_else(of_service)
            .or_else(|| self.setting("endpoint_url"))
    }

    /// The configured endpoint of `service`, or that of AWS in the region.
    pub(crate) fn endpoint(&self, service: &str) -> String {
        self.custom_endpoint(service).unwrap_or_else(|| {
            let region = self.region();
            let china = if region.starts_with("cn-") { ".cn" } else { "" };
            format!("https://{service}.{region}.amazonaws.com{china}")
        })
    }

    /// Where the bucket's name goes in a URL; `None` if that is not configured.
    pub(crate) fn addressing_style(&self) -> Result<Option<UrlStyle>, AwsConfigError> {
        match self.s3_setting("AWS_S3_ADDRESSING_STYLE", "addressing_style").as_deref() {
            None | Some("auto") => Ok(None),
            Some("path") => Ok(Some(UrlStyle::Path)),
            Some("virtual") => Ok(Some(UrlStyle::VirtualHost)),
            Some(other) => Err(AwsConfigError::BadChoice {
                variable: "AWS_S3_ADDRESSING_STYLE",
                given: other.to_owned(),
                expected: "auto, path or virtual",
            }),
        }
    }

    /// The headers that ask for server-side encryption, in the order of their names.
    pub(crate) fn encryption_headers(&self) -> Result<Vec<(&'static str, String)>, AwsConfigError> {
        let key = self.s3_setting("AWS_SSE_KMS_KEY_ID", "sse_kms_key_id");
        let kms = key.as_ref().map(|_| "aws:kms".to_owned());
        let Some(kind) =
            self.s3_setting("AWS_SERVER_SIDE_ENCRYPTION", "server_side_encryption").or(kms)
        else {
            return Ok(Vec::new());
        };

        let is_kms = ["aws:kms", "aws:kms:dsse"].contains(&kind.as_str());
        if !is_kms && (kind != "AES256" || key.is_some()) {
            return Err(AwsConfigError::BadChoice {
                variable: "AWS_SERVER_SIDE_ENCRYPTION",
                given: kind,
                expected: "aws:kms or aws:kms:dsse, or without AWS_SSE_KMS_KEY_ID also AES256",
            });
        }

        let mut headers = vec![("x-amz-server-side-encryption", kind)];
        headers.extend(key.map(|key| ("x-amz-server-side-encryption-aws-kms-key-id", key)));
        Ok(headers)
    }

    /// The trusted certificates and the proxy for requests to `url`.
    pub(crate) fn route(&self, url: &str) -> Result<(Option<Client>, Option<Proxy>), RequestError> {
        let url = parse_url(url)?;
        let proxy = proxy_for(&url, &|name| self.var(name))?;
        let secured = proxy.as_ref().map(Proxy::uri).filter(|_| url.scheme_str() != Some("https"));
        Ok((self.tls_for(secured.unwrap_or(&url))?, proxy))
    }

    /// A client for requests to `url`, through the proxy that is configured for it.
    pub(crate) fn agent(&self, url: &str) -> Result<Agent, RequestError> {
        let (tls, proxy) = self.route(url)?;
        Ok(agent(tls, proxy, SILENCE_MAX))
    }

    /// The trusted certificates for `url`; `None` means the built-in authorities.
    pub(super) fn tls_for(&self, url: &Uri) -> Result<Option<Client>, RequestError> {
        if url.scheme_str() != Some("https") {
            return Ok(None);
        }

        let read = |path: &Path| blocking::read_file(path, BUNDLE_BYTES_MAX);
        let named = self.setting("ca_bundle").map(|path| ("AWS_CA_BUNDLE", path));
        let named = named.or_else(|| Some(("SSL_CERT_FILE", self.var("SSL_CERT_FILE")?)));
        if let Some((variable, path)) = named {
            let unusable = |source| AwsConfigError::CaBundle { variable, source };
            let pem = read(Path::new(&path)).map_err(|error| unusable(error.into()))?;
            return Ok(Some(Client::trusting(&pem).map_err(|error| unusable(error.into()))?));
        }

        Ok(Authorities::read_system(&|name| self.var(name)).map(Client::trusting_all))
    }
}

/// Parses a URL. Fails unless it has the scheme `http` or `https`, and a host.
pub(super) fn parse_url(text: &str) -> Result<Uri, RequestError> {
    let is_http = |url: &Uri| matches!(url.scheme_str(), Some("http" | "https"));
    text.parse()
        .ok()
        .filter(is_http)
        .ok_or_else(|| AwsConfigError::BadEndpoint(text.to_owned()).into())
}
