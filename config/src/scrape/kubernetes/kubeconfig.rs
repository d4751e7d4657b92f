//! Reads the current context of a kubeconfig file. Like kubectl, it ignores unknown keys.

use super::{Access, url_of};
use crate::scrape::HttpClient;
use crate::sites::fields::Fields;
use crate::{ClientTls, ConfigError, Connection, Login, Secret, yaml};
use base64::Engine as _;
use base64::engine::general_purpose::STANDARD;
use m3_http::client::Url;
use std::path::Path;

/// The keys of a kubeconfig user that would run a program or impersonate another user.
const UNSUPPORTED: [&str; 3] = ["exec", "auth-provider", "as"];

/// Reads the API server's address and the credentials from the current context of a kubeconfig
/// file. `text` is the contents of the file at `path`.
pub fn read_kubeconfig(
    path: &Path,
    text: &str,
    env: m3_s3::Env<'_>,
) -> Result<Access, ConfigError> {
    let tree = yaml::parse_verbatim(path, text)?;
    let file = Fields::new("kubeconfig".to_owned(), &tree)?.with_paths_from(tree.directory());
    let context = named(&file, "context", &file, "current-context")?;
    let cluster = named(&file, "cluster", &context, "cluster")?;

    let mut connection = Connection { is_of_prometheus: true, ..Connection::default() };
    connection.tls = ClientTls {
        ca: pem(&cluster, "certificate-authority")?,
        server_name: cluster.text("tls-server-name")?.map(str::to_owned),
        skips_verification: cluster.flag("insecure-skip-tls-verify")?,
        ..ClientTls::default()
    };
    if context.get("user").is_some() {
        read_user(&named(&file, "user", &context, "user")?, &mut connection)?;
    }

    let server = cluster.text("server")?.ok_or_else(|| cluster.error("", "it needs a server"))?;
    let has_tls = connection.tls != ClientTls::default();
    let url = url_of(server, has_tls).map_err(|why| cluster.error("server", why))?;
    if !url.is_tls {
        // Kubernetes' own clients send no credentials in clear text either.
        connection.login = None;
    }

    let mut client = HttpClient::direct(connection);
    match cluster.text("proxy-url")?.map(Url::of_proxy) {
        Some(Ok(proxy)) => client.set_proxy(proxy),
        Some(Err(why)) => return Err(cluster.error("proxy-url", why.to_string())),
        None => client.read_proxy_variables(&cluster, env)?,
    }
    Ok(Access { url, client })
}

/// The context, cluster or user whose name is the value of `key` in `referrer`.
fn named<'a>(
    file: &Fields<'a>,
    what: &str,
    referrer: &Fields<'_>,
    key: &str,
) -> Result<Fields<'a>, ConfigError> {
    let name = referrer.text(key)?.ok_or_else(|| referrer.error("", format!("it needs {key}")))?;
    for item in file.items(&format!("{what}s"))? {
        if item.text("name")? == Some(name) {
            return item.map(what)?.ok_or_else(|| item.error("", format!("it needs {what}")));
        }
    }
    Err(referrer.error(key, format!("the file has no {what} named {name:?}")))
}

fn read_user(user: &Fields<'_>, connection: &mut Connection) -> Result<(), ConfigError> {
    if let Some(key) = UNSUPPORTED.iter().find(|key| user.get(key).is_some()) {
        let words = "this is not supported: use token, tokenFile or a client certificate";
        return Err(user.error(key, words));
    }

    let text = |key| Ok::<_, ConfigError>(user.text(key)?.map(|text| Secret::Text(text.into())));
    let token = user.file("tokenFile")?.map(Secret::File).or(text("token")?);
    let basic = text("username")?.zip(text("password")?);
    let basic = basic.map(|(username, password)| Login::Basic { username, password });
    connection.login = token.map(Login::Bearer).or(basic);

    let certificate = pem(user, "client-certificate")?;
    let key = pem(user, "client-key")?;
    if certificate.is_some() != key.is_some() {
        return Err(user.error("", "it needs both client-certificate and client-key"));
    }
    connection.tls.identity = certificate.zip(key);
    Ok(())
}

/// Reads a certificate or private key: the base64 value of the field `{key}-data`, or else the path
/// in the field `key`.
fn pem(fields: &Fields<'_>, key: &str) -> Result<Option<Secret>, ConfigError> {
    let data_key = format!("{key}-data");
    let Some(data) = fields.text(&data_key)? else {
        return Ok(fields.file(key)?.map(Secret::File));
    };

    let bytes = STANDARD.decode(String::from_iter(data.split_whitespace())).ok();
    let text = bytes.and_then(|bytes| String::from_utf8(bytes).ok());
    let text = text.ok_or_else(|| fields.error(&data_key, "expected PEM in base64"))?;
    Ok(Some(Secret::Text(text)))
}
