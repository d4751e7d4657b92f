//! What remotes, targets and Alertmanagers have in common: headers, credentials and TLS.

use super::fields::Fields;
use crate::ConfigError;
use crate::yaml::Node;
use m3_http::client::Url;
use serde_json::{Value as Json, json};
use std::fmt;
use std::path::PathBuf;

/// The keys of a [`Connection`], besides `headers`.
pub(super) const KEYS: &[&str] = &["basicAuth", "bearerToken", "bearerTokenFile", "tls"];
/// What a dump shows in place of a secret, as in Prometheus.
pub(crate) const HIDDEN: &str = "<secret>";
/// Headers that describe a request's body or its connection, and so are the client's to set.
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
    /// Keys of `tls_config` that the caller reads.
    other_tls_keys: &'static [&'static str],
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
    other_tls_keys: &[],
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
    other_tls_keys: &[],
};

pub(crate) const OF_SCRAPES: Names =
    Names { other_tls_keys: &["ca", "cert", "key", "min_version", "max_version"], ..PROMETHEUS };

/// How requests to another site are sent.
#[derive(Clone, Default, PartialEq, Eq)]
pub struct Connection {
    /// Valid names and values. The values may be secrets.
    pub headers: Vec<(String, String)>,
    /// Headers whose values are in files.
    pub header_files: Vec<(String, PathBuf)>,
    pub login: Option<Login>,
    pub tls: ClientTls,
    /// The URLs that are reached through a proxy, each with that.
    pub proxies: Vec<(Url, Url)>,
}

#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Login {
    Basic {
        username: String,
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
    /// `None` is the system's list.
    pub ca_file: Option<PathBuf>,
    /// The client's certificate and its key.
    pub identity: Option<(PathBuf, PathBuf)>,
    /// The PEM text that takes the place of `ca_file`.
    pub ca: Option<String>,
    /// The PEM texts that take the place of `identity`.
    pub inline_identity: Option<(String, String)>,
    pub server_name: Option<String>,
    pub skips_verification: bool,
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
    /// Reads the keys of an entry whose requests go to `urls`.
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
        Ok(Self { headers, login, tls, ..Self::default() })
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

    /// Adds its keys to `entry`, without the secrets.
    pub(super) fn print(&self, entry: Json) -> Json {
        self.print_as(&OURS, entry)
    }

    pub(crate) fn print_as(&self, names: &Names, mut entry: Json) -> Json {
        let shown = |path: &PathBuf| path.display().to_string();
        let keys = |secret: &Secret| match secret {
            Secret::Text(_) => (Json::from(HIDDEN), Json::Null),
            Secret::File(path) => (Json::Null, shown(path).into()),
        };

        match &self.login {
            Some(
                Login::Basic { username, password }
                | Login::OAuth2Client { id: username, secret: password },
            ) => {
                let (text, file) = keys(password);
                entry[names.basic_auth] =
                    json!({ "username": username, "password": text, names.password_file: file });
            }
            Some(Login::Bearer(token)) => {
                (entry[names.bearer_token], entry[names.bearer_token_file]) = keys(token);
            }
            Some(Login::Other { scheme, credentials }) => {
                let (text, file) = keys(credentials);
                entry["authorization"] =
                    json!({ "type": scheme, "credentials": text, "credentials_file": file });
            }
            None => {}
        }

        for (name, _) in &self.headers {
            entry["headers"][name] = HIDDEN.into();
        }

        if self.tls != ClientTls::default() {
            let ClientTls { ca_file, identity, server_name, skips_verification, .. } = &self.tls;
            entry[names.tls_config] = json!({
                names.ca_file: ca_file.as_ref().map(shown),
                names.cert_file: identity.as_ref().map(|(certificate, _)| shown(certificate)),
                names.key_file: identity.as_ref().map(|(_, key)| shown(key)),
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

        // M3 accepts these, and does not send them either.
        if !RESERVED_HEADERS.contains(&name.to_ascii_lowercase().as_str()) {
            headers.push((name.clone(), value.to_owned()));
        }
    }

    Ok(headers)
}

fn read_login(names: &Names, fields: &Fields<'_>) -> Result<Option<Login>, ConfigError> {
    let token = match fields
        .section("authorization", &["type", "credentials", "credentials_file"])?
    {
        Some(header) => {
            let is_scheme = |word: &str| is_token(word) && !word.eq_ignore_ascii_case("basic");
            let expected = "a scheme such as Bearer; Basic has a section of its own";
            let scheme =
                header.parsed("type", expected, |word| is_scheme(word).then(|| word.to_owned()))?;
            let credentials = read_secret(&header, "credentials", "credentials_file")?;
            match scheme.filter(|scheme| !scheme.eq_ignore_ascii_case("bearer")) {
                Some(scheme) => credentials.map(|credentials| Login::Other { scheme, credentials }),
                None => credentials.map(Login::Bearer),
            }
        }
        None => {
            read_secret(fields, names.bearer_token, names.bearer_token_file)?.map(Login::Bearer)
        }
    };

    let Some(basic) =
        fields.section(names.basic_auth, &["username", "password", names.password_file])?
    else {
        return Ok(token);
    };
    if token.is_some() {
        return Err(basic.error("", format!("give either {} or a bearer token", names.basic_auth)));
    }

    let username = basic.text("username")?.filter(|name| !name.contains(':'));
    let username =
        username.ok_or_else(|| basic.error("", "it needs a username without a colon"))?;
    let password = read_secret(&basic, "password", names.password_file)?;
    let password = password.unwrap_or(Secret::Text(String::new()));
    Ok(Some(Login::Basic { username: username.to_owned(), password }))
}

pub(crate) fn read_secret(
    fields: &Fields<'_>,
    key: &str,
    file: &str,
) -> Result<Option<Secret>, ConfigError> {
    let Some(tree) = fields.get(key) else { return Ok(fields.file(file)?.map(Secret::File)) };
    if fields.get(file).is_some() {
        return Err(fields.error(key, format!("give either {key} or {file}")));
    }

    match &tree.node {
        Node::Scalar(text) if !text.contains(char::is_control) => {
            Ok(Some(Secret::Text(text.to_string())))
        }
        _ => Err(fields.error(key, "expected one line of text in quotes")),
    }
}

fn read_tls(names: &Names, fields: &Fields<'_>) -> Result<ClientTls, ConfigError> {
    let known = [
        names.ca_file,
        names.cert_file,
        names.key_file,
        names.server_name,
        names.insecure_skip_verify,
    ];
    let Some(tls) = fields.section(names.tls_config, &[&known, names.other_tls_keys].concat())?
    else {
        return Ok(ClientTls::default());
    };
    let certificate = tls.file(names.cert_file)?;
    let key = tls.file(names.key_file)?;
    if certificate.is_some() != key.is_some() {
        let Names { cert_file, key_file, .. } = names;
        let words = format!("a client certificate needs both {cert_file} and {key_file}");
        return Err(tls.error("", words));
    }

    Ok(ClientTls {
        ca_file: tls.file(names.ca_file)?,
        identity: certificate.zip(key),
        server_name: tls.text(names.server_name)?.map(str::to_owned),
        skips_verification: tls.flag(names.insecure_skip_verify)?,
        ..ClientTls::default()
    })
}
