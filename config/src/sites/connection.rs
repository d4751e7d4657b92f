//! What remotes, targets and Alertmanagers have in common: headers, credentials and TLS.

use super::fields::Fields;
use crate::ConfigError;
use crate::yaml::Node;
use m3_http::client::Url;
use m3_io::net::tls::Version;
use serde_json::{Value as Json, json};
use std::fmt;
use std::path::{Path, PathBuf};

/// The keys of a [`Connection`], besides `headers`.
pub(super) const KEYS: &[&str] = &["basicAuth", "bearerToken", "bearerTokenFile", "tls"];
/// What a dump shows in place of a secret, as in Prometheus.
pub(crate) const HIDDEN: &str = "<secret>";
/// Headers that describe a request's body or its connection. The HTTP client sets them, so they
/// cannot be configured.
pub(crate) const RESERVED_HEADERS: [&str; 5] =
    ["connection", "content-length", "expect", "transfer-encoding", "upgrade"];

/// The names of the keys of a [`Connection`].
pub(crate) struct Names {
    basic_auth: &'static str,
    password_file: &'static str,
    bearer_token: &'static str,
    bearer_token_file: &'static str,
    tls_config: &'static str,
    ca_file: &'static str,
    cert_file: &'static str,
    key_file: &'static str,
    server_name: &'static str,
    insecure_skip_verify: &'static str,
    /// Whether these are Prometheus' key names. Prometheus has more keys, and accepts more values.
    is_of_prometheus: bool,
}

const OURS: Names = Names {
    basic_auth: "basicAuth",
    password_file: "passwordFile",
    bearer_token: "bearerToken",
    bearer_token_file: "bearerTokenFile",
    tls_config: "tls",
    ca_file: "caFile",
    cert_file: "certFile",
    key_file: "keyFile",
    server_name: "serverName",
    insecure_skip_verify: "insecureSkipVerify",
    is_of_prometheus: false,
};

pub(crate) const PROMETHEUS: Names = Names {
    basic_auth: "basic_auth",
    password_file: "password_file",
    bearer_token: "bearer_token",
    bearer_token_file: "bearer_token_file",
    tls_config: "tls_config",
    ca_file: "ca_file",
    cert_file: "cert_file",
    key_file: "key_file",
    server_name: "server_name",
    insecure_skip_verify: "insecure_skip_verify",
    is_of_prometheus: true,
};

/// How requests to another site are sent.
#[derive(Clone, Default, PartialEq, Eq)]
pub struct Connection {
    /// Valid names and values. The values may be secrets.
    pub headers: Vec<(String, String)>,
    /// The `headers` that are not secret. They are still sent after a redirect to another host.
    pub public_headers: Vec<(String, String)>,
    /// Headers whose values are in files.
    pub header_files: Vec<(String, PathBuf)>,
    pub login: Option<Login>,
    pub tls: ClientTls,
    /// Each URL that is reached through a proxy, with that proxy.
    pub proxies: Vec<(Url, Url)>,
    /// Headers for the `CONNECT` request to a proxy.
    pub connect_headers: Vec<(String, String)>,
    /// Whether secret files and certificates are treated as in Prometheus: whitespace around a
    /// secret is removed, and a certificate in the CA file is valid only for the host names that it
    /// contains.
    pub is_of_prometheus: bool,
}

#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Login {
    Basic {
        username: Secret,
        password: Secret,
    },
    Bearer(Secret),
    Other {
        scheme: String,
        credentials: Secret,
    },
    /// Like `Basic`, but both parts are percent-encoded first.
    OAuth2Client {
        id: String,
        secret: Secret,
    },
}

#[derive(Clone, PartialEq, Eq)]
pub enum Secret {
    Text(String),
    File(PathBuf),
}

/// The TLS settings for `https` URLs.
#[derive(Clone, Default, PartialEq, Eq)]
pub struct ClientTls {
    /// The CA certificates that verify the server. `None` uses the system's.
    pub ca: Option<Secret>,
    /// The client's certificate and its key.
    pub identity: Option<(Secret, Secret)>,
    pub min_version: Option<Version>,
    pub max_version: Option<Version>,
    pub server_name: Option<String>,
    pub skips_verification: bool,
}

impl Secret {
    #[must_use]
    pub fn path(&self) -> Option<&Path> {
        match self {
            Self::Text(_) => None,
            Self::File(path) => Some(path),
        }
    }
}

impl fmt::Debug for Secret {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(HIDDEN)
    }
}

impl fmt::Debug for Connection {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{}", self.print(json!({})))
    }
}

impl Connection {
    /// Reads the headers, credentials and TLS settings of a server entry whose requests go to
    /// `urls`.
    pub(super) fn read<'a>(
        fields: &Fields<'_>,
        urls: impl Iterator<Item = &'a Url> + Clone,
    ) -> Result<Self, ConfigError> {
        Self::read_as(&OURS, fields, urls)
    }

    pub(crate) fn read_as<'a>(
        names: &Names,
        fields: &Fields<'_>,
        urls: impl Iterator<Item = &'a Url> + Clone,
    ) -> Result<Self, ConfigError> {
        let headers = read_headers(fields)?;
        let login = read_login(names, fields)?;
        let has_header = headers.iter().any(|(name, _)| name.eq_ignore_ascii_case("authorization"));
        if login.is_some() && (has_header || urls.clone().any(|url| url.login.is_some())) {
            let words = "it has credentials twice: remove those in the URL or in headers";
            return Err(fields.error("", words));
        }

        let tls = read_tls(names, fields)?;
        if let Some(url) = urls.clone().find(|url| !url.is_tls && tls != ClientTls::default()) {
            let words = format!(
                "{url} would get clear text: write it with https://, or remove {}",
                names.tls_config
            );
            return Err(fields.error(names.tls_config, words));
        }
        let is_of_prometheus = names.is_of_prometheus;
        Ok(Self { headers, login, tls, is_of_prometheus, ..Self::default() })
    }

    /// The files that this connection reads: secrets, certificates and header values.
    #[must_use]
    pub fn paths(&self) -> Vec<&Path> {
        let mut secrets = match &self.login {
            Some(Login::Basic { username, password }) => vec![username, password],
            Some(
                Login::Bearer(secret)
                | Login::Other { credentials: secret, .. }
                | Login::OAuth2Client { secret, .. },
            ) => vec![secret],
            None => Vec::new(),
        };
        let ClientTls { ca, identity, .. } = &self.tls;
        secrets.extend(ca);
        secrets.extend(identity.iter().flat_map(|(certificate, key)| [certificate, key]));

        let headers = self.header_files.iter().map(|(_, path)| path.as_path());
        secrets.into_iter().filter_map(Secret::path).chain(headers).collect()
    }

    /// A copy without the login and the secret headers, for a server that must not get them.
    #[must_use]
    pub fn without_credentials(&self) -> Self {
        let headers = self.public_headers.clone();
        Self { headers, header_files: Vec::new(), login: None, ..self.clone() }
    }

    pub(super) fn choose_proxies<'a>(
        &mut self,
        urls: impl Iterator<Item = &'a Url>,
        env: m3_s3::Env<'_>,
    ) -> Result<(), ConfigError> {
        for url in urls {
            let Some((variable, address)) = m3_s3::proxy_variable(&url.to_string(), env) else {
                continue;
            };
            let scheme = if address.contains("://") { "" } else { "http://" };
            let proxy = format!("{scheme}{address}").parse().ok().filter(|of: &Url| !of.is_tls);
            let wrong = || ConfigError::Proxy { variable, url: url.to_string() };
            self.proxies.push((url.clone(), proxy.ok_or_else(wrong)?));
        }
        Ok(())
    }

    /// Adds the connection's keys to `entry`, with the secrets hidden.
    pub(super) fn print(&self, entry: Json) -> Json {
        self.print_as(&OURS, entry)
    }

    pub(crate) fn print_as(&self, names: &Names, mut entry: Json) -> Json {
        let shown = |secret: &Secret| secret.path().map(|path| path.display().to_string());
        let keys = |secret: &Secret| match secret {
            Secret::Text(_) => (Json::from(HIDDEN), Json::Null),
            Secret::File(_) => (Json::Null, shown(secret).into()),
        };

        match &self.login {
            Some(Login::Basic { username, password }) => {
                let (text, file) = keys(password);
                let basic = &mut entry[names.basic_auth];
                *basic = json!({ "password": text, names.password_file: file });
                match username {
                    Secret::Text(name) => basic["username"] = name.as_str().into(),
                    Secret::File(_) => basic["username_file"] = shown(username).into(),
                }
            }
            Some(Login::Bearer(token)) => {
                (entry[names.bearer_token], entry[names.bearer_token_file]) = keys(token);
            }
            Some(Login::Other { scheme, credentials }) => {
                let (text, file) = keys(credentials);
                entry["authorization"] =
                    json!({ "type": scheme, "credentials": text, "credentials_file": file });
            }
            Some(Login::OAuth2Client { .. }) | None => {}
        }

        for (name, _) in &self.headers {
            entry["headers"][name] = HIDDEN.into();
        }

        if self.tls != ClientTls::default() {
            let ClientTls { ca, identity, server_name, skips_verification, .. } = &self.tls;
            entry[names.tls_config] = json!({
                names.ca_file: ca.as_ref().and_then(shown),
                names.cert_file: identity.as_ref().and_then(|(certificate, _)| shown(certificate)),
                names.key_file: identity.as_ref().and_then(|(_, key)| shown(key)),
                names.server_name: server_name,
                names.insecure_skip_verify: skips_verification,
            });
        }
        entry
    }
}

/// Whether a text can be the name of a header or of an authentication scheme.
pub(crate) fn is_token(text: &str) -> bool {
    !text.is_empty()
        && text.chars().all(|c| c.is_ascii_alphanumeric() || "!#$%&'*+-.^_`|~".contains(c))
}

fn read_headers(fields: &Fields<'_>) -> Result<Vec<(String, String)>, ConfigError> {
    let Some(tree) = fields.get("headers") else { return Ok(Vec::new()) };
    let section = Fields::new(fields.key("headers"), tree)?;
    let mut headers = Vec::new();

    for entry in tree.entries() {
        let name = &entry.key;
        if !is_token(name) {
            return Err(section.error("", "expected names and values, as in {X-Scope-OrgID: a}"));
        }

        let value = section.text(name)?.unwrap_or_default().trim();
        if value.contains(char::is_control) {
            return Err(section.error(name, "the value has a line break or a control character"));
        }

        // Headers in `RESERVED_HEADERS` are dropped without an error, since M3 also accepts them in
        // its configuration and does not send them.
        if !RESERVED_HEADERS.contains(&name.to_ascii_lowercase().as_str()) {
            headers.push((name.clone(), value.to_owned()));
        }
    }

    Ok(headers)
}

fn read_login(names: &Names, fields: &Fields<'_>) -> Result<Option<Login>, ConfigError> {
    let keys = ["type", "credentials", "credentials_file"];
    let token = match fields.section("authorization", &keys)? {
        Some(header) => read_authorization(names, &header)?,
        None => read_secret(names, fields, names.bearer_token, names.bearer_token_file)?
            .map(Login::Bearer),
    };

    let mut keys = vec!["username", "password", names.password_file];
    keys.extend(names.is_of_prometheus.then_some("username_file"));
    let Some(basic) = fields.section(names.basic_auth, &keys)? else { return Ok(token) };
    if token.is_some() {
        return Err(basic.error("", format!("give either {} or a bearer token", names.basic_auth)));
    }

    // A section in Prometheus' format may lack the username, or have one with a colon: some
    // services take only an API key as the password, or `user:password` as the name.
    let is_name = basic.text("username")?.is_some_and(|name| !name.contains(':'));
    if !is_name && !names.is_of_prometheus {
        return Err(basic.error("", "it needs a username without a colon"));
    }

    let empty = || Secret::Text(String::new());
    let username = read_secret(names, &basic, "username", "username_file")?.unwrap_or_else(empty);
    let password = read_secret(names, &basic, "password", names.password_file)?;
    Ok(Some(Login::Basic { username, password: password.unwrap_or_else(empty) }))
}

fn read_authorization(names: &Names, header: &Fields<'_>) -> Result<Option<Login>, ConfigError> {
    // The error does not quote the value, since people put a whole header, with its secret, in
    // `type`.
    let scheme = header.text("type")?.map(str::trim).filter(|scheme| !scheme.is_empty());
    let is_valid =
        |word: &str| !word.contains(char::is_control) && !word.eq_ignore_ascii_case("basic");
    if !scheme.is_none_or(is_valid) {
        let words = "expected a scheme such as Bearer; Basic has a section of its own";
        return Err(header.error("type", words));
    }

    let credentials = read_secret(names, header, "credentials", "credentials_file")?;
    Ok(match scheme.filter(|scheme| !scheme.eq_ignore_ascii_case("bearer")) {
        Some(scheme) => Some(Login::Other {
            scheme: scheme.to_owned(),
            credentials: credentials.unwrap_or(Secret::Text(String::new())),
        }),
        None => credentials.map(Login::Bearer),
    })
}

/// Reads a secret that is given either inline under `key` or as a path under `file`. In a section
/// in Prometheus' format, an inline secret may have several lines; only requests that need it in a
/// header then fail.
pub(crate) fn read_secret(
    names: &Names,
    fields: &Fields<'_>,
    key: &str,
    file: &str,
) -> Result<Option<Secret>, ConfigError> {
    let Some(tree) = fields.get(key) else { return Ok(fields.file(file)?.map(Secret::File)) };
    if fields.get(file).is_some() {
        return Err(fields.error(key, format!("give either {key} or {file}")));
    }

    match &tree.node {
        Node::Scalar(text) if names.is_of_prometheus || !text.contains(char::is_control) => {
            Ok(Some(Secret::Text(text.to_string())))
        }
        _ => Err(fields.error(key, "expected one line of text in quotes")),
    }
}

fn read_tls(names: &Names, fields: &Fields<'_>) -> Result<ClientTls, ConfigError> {
    let Names { ca_file, cert_file, key_file, server_name, insecure_skip_verify, .. } = *names;
    let mut known = vec![ca_file, cert_file, key_file, server_name, insecure_skip_verify];
    if names.is_of_prometheus {
        known.extend(["ca", "cert", "key", "min_version", "max_version"]);
    }
    let Some(tls) = fields.section(names.tls_config, &known)? else {
        return Ok(ClientTls::default());
    };

    let certificate = read_secret(names, &tls, "cert", cert_file)?;
    let key = read_secret(names, &tls, "key", key_file)?;
    if certificate.is_some() != key.is_some() {
        let words = format!("a client certificate needs both {cert_file} and {key_file}");
        return Err(tls.error("", words));
    }

    // The node never offers TLS 1.0 or 1.1, so as a minimum they mean the same as TLS 1.2.
    let lowest = |word: &str| match word {
        "TLS10" | "TLS11" => Some(Version::Tls12),
        _ => word.parse().ok(),
    };
    let min_version = tls.parsed("min_version", "TLS10, TLS11, TLS12 or TLS13", lowest)?;
    let expected = "TLS12 or TLS13; put a proxy in front of a server that has neither";
    let max_version = tls.parsed("max_version", expected, |word| word.parse().ok())?;

    Ok(ClientTls {
        ca: read_secret(names, &tls, "ca", ca_file)?,
        identity: certificate.zip(key),
        min_version,
        max_version,
        server_name: tls.text(server_name)?.map(str::to_owned),
        skips_verification: tls.flag(insecure_skip_verify)?,
    })
}
