//! The web configuration file: what is accepted, and the errors for what is rejected.

use super::*;

const HASH: &str = "$2y$04$abcdefghijklmnopqrstuuW3TuHvoVGfLkYbhJJfDjVCX4J5fTnm6";
const TOKEN: &str = "sha256:0123456789abcdef0123456789abcdef0123456789abcdef0123456789ABCDEF";

fn read(text: &str) -> Result<WebConfig, String> {
    WebConfig::read(Path::new("web.yml"), text).map_err(|error| error.to_string())
}

fn permissions(text: &str, name: &str) -> String {
    let config = read(text).unwrap();
    let account = config.accounts.iter().find(|account| account.user.name == name);
    account.unwrap().user.permissions.map_or_else(|| "implied".to_owned(), |own| own.to_string())
}

#[test]
fn the_users_of_a_file_of_prometheus_have_no_permissions_of_their_own() {
    for kind in ["2a", "2b", "2y"] {
        let hash = HASH.replace("2y", kind);
        let text = format!("basic_auth_users:\n  alice: {hash}\n  bob: {hash}\n");
        assert_eq!(permissions(&text, "bob"), "implied");
        assert_eq!(read(&text).unwrap().to_string(), "2 users");
    }
    for text in ["", "basic_auth_users:\n", "http_server_config:\n  http2: false\n"] {
        assert!(!read(text).unwrap().has_users());
        assert!(read(text).unwrap().warning().unwrap().contains("is empty"));
    }
}

#[test]
fn the_users_section_sets_permissions_and_tenants() {
    let text = format!(
        "users:\n  alice: {{rights: [read]}}\n  a: {{rights: [write, read], labels: {{team: a, env: \
         1.10}}, tokens: [\"{TOKEN}\"]}}\nbasic_auth_users:\n  alice: {HASH}\n"
    );
    assert_eq!(
        (permissions(&text, "alice"), permissions(&text, "a")),
        ("read".into(), "read, write".into())
    );

    let config = read(&text).unwrap();
    let of_team =
        config.accounts.iter().find(|account| account.user.is_tenant_restricted()).unwrap();
    let labels = [("env", "1.10"), ("team", "a")].map(|(n, v)| (n.to_owned(), v.to_owned()));
    assert_eq!(of_team.user.tenant.pairs(), labels);
    assert_eq!(print_token(&of_team.tokens[0]), TOKEN.to_ascii_lowercase());
    assert_eq!(config.to_string(), "2 users, 1 of them restricted to a tenant");
}

#[test]
fn headers_and_limits_are_read() {
    let text = "http_server_config:\n  http2: true\n  headers:\n    X-Frame-Options: deny\n    \
                Strict-Transport-Security: \"\"\nrate_limit: {interval: 10ms, burst: 20}\n";
    let config = read(text).unwrap();
    assert_eq!(config.headers, [("X-Frame-Options", "deny".to_owned())]);
    let rate = RateLimit { interval: Duration::from_millis(10), burst: 20 };
    assert_eq!(config.rate, Some(rate));
    assert_eq!(read("rate_limit: {interval: 0, burst: 0}").unwrap().rate, None);
}

#[test]
fn what_is_wrong_is_named_with_its_line() {
    let user = |rest: &str| format!("users:\n  a: {{{rest}}}\n");
    let hash = |hash: &str| format!("basic_auth_users:\n  a: {hash}\n");

    let cases = [
        ("user:\n".to_owned(), "web.yml:1: user: is not a known key; did you mean users?"),
        ("[1]".to_owned(), "web.yml:1: the file is \"a list\""),
        ("users: 3".to_owned(), "web.yml:1: users is \"3\""),
        (user("") + "  a: {}", "web.yml:3: not YAML: \"a\" appears twice in one section; merge"),
        (user("right: [read]"), "did you mean users.a.rights?"),
        (user("rights: [delete]"), "users.a.rights is \"delete\", expected a list of read, write"),
        (user("rights: read"), "users.a.rights is \"read\""),
        (user("labels: {b: c}"), "web.yml:2: users.a: does not say what the user may do"),
        (user("rights: [read]"), "web.yml:2: users.a: has no password"),
        (user("rights: [read], labels: {}"), "needs 1 to 16 labels"),
        (user("rights: [read], labels: {b: \"\"}"), "users.a.labels.b"),
        (user("rights: [read], labels: {__name__: up}"), "other than __name__"),
        (user("rights: [read], tokens: [secret]"), "expected a list of hashes as m3ring token"),
        (user("rights: [read], tokens: [\"sha256:12\"]"), "64 digits"),
        ("users:\n  \"a:b\": {rights: [read]}".to_owned(), "no colon"),
        (hash("secret"), "web.yml:2: basic_auth_users.a: is not a bcrypt hash"),
        (hash(&HASH.replace("2y", "2x")), "is not a bcrypt hash"),
        (hash(&HASH.replace("$04", "$15")), "has the cost 15; it may be from 4 to 14"),
        (hash(&HASH.replace("$04", "$31")), "has the cost 31"),
        (hash(&HASH.replace("$04", "$03")), "has the cost 3"),
        (hash(&HASH[..59]), "has 60 characters"),
        ("rate_limit: {interval: 1s}".to_owned(), "rate_limit.burst: is 0"),
        (
            "http_server_config: {headers: {Server: x}}".to_owned(),
            "headers.Server: is not a known key",
        ),
        (
            "http_server_config: {headers: {X-Frame-Options: no}}".to_owned(),
            "expected deny or sameorigin",
        ),
    ];

    for (text, words) in cases {
        let error = read(&text).unwrap_err();
        assert!(error.contains(words), "{text}\n{error}");
        assert!(!error.contains("secret"), "{error}");
        assert!(!error.contains(&HASH[7..40]), "{error}");
    }
}

#[test]
fn no_error_repeats_a_misplaced_secret() {
    let apache = "$apr1$abcdefgh$abcdefghijklmnopqrstuu";
    let key = "\"-----BEGIN PRIVATE KEY-----\\nsecret\"";

    for text in [
        format!("basic_auth_users:\n  alice:{HASH}\n"),
        format!("basic_auth_users: {{alice:{HASH}}}\n"),
        format!("basic_auth_users: {{alice:{apache}}}\n"),
        format!("basic_auth_users: {{{HASH}: alice}}\n"),
        format!("basic_auth_users: {{{HASH}: a, {HASH}: b}}\n"),
        format!("alice:{HASH}\n"),
        format!("users: {{alice: {HASH}}}\n"),
        format!("users: {{alice: {{rights: [{HASH}]}}}}\n"),
        format!("users: {{alice: {{rights: [read], tokens: {HASH}}}}}\n"),
        format!("rate_limit: {{burst: {HASH}}}\n"),
        format!("tls_server_config: {{min_version: {HASH}}}\n"),
        format!("tls_server_config: {{cert_file: a, key_file: {key}}}\n"),
        "basic_auth_users:\n  alice:secret\n".to_owned(),
        "users: {alice: {rights: [read], tokens: m3ring_secret}}\n".to_owned(),
    ] {
        let error = read(&text).unwrap_err();
        assert!(!error.contains("secret") && !error.contains("ijklmnop"), "{error}");
    }
}

#[test]
fn keys_without_a_value_are_not_set() {
    let with_tls = read("tls_server_config: {cert_file: a, key_file: b}").unwrap();
    for empty in ["\"\"", "null", ""] {
        let keys = "cert key client_ca client_ca_file client_auth_type client_allowed_sans \
                    min_version max_version cipher_suites curve_preferences \
                    prefer_server_cipher_suites";
        let unset: String = keys.split(' ').map(|key| format!("  {key}: {empty}\n")).collect();
        let text = |cert: &str, key: &str| {
            format!(
                "tls_server_config:\n  cert_file: {cert}\n  key_file: {key}\n{unset}\
                 http_server_config:\n  http2: {empty}\n  headers:\n    X-Frame-Options: {empty}\n\
                 rate_limit:\n  interval: {empty}\n  burst: {empty}\n"
            )
        };
        assert_eq!(read(&text("a", "b")).unwrap(), with_tls);
        assert_eq!(read(&text(empty, empty)).unwrap(), WebConfig::default());
        assert!(read(&text("a", empty)).unwrap_err().contains("needs key_file"));
    }
}

#[test]
fn a_restriction_of_names_is_never_dropped_silently() {
    let error = read("tls_server_config: {client_allowed_sans: [a]}").unwrap_err();
    assert!(error.contains("needs cert_file"), "{error}");
    let keys = "cert_file: a, key_file: b, client_ca_file: c, client_allowed_sans: null";
    for text in [
        format!("tls_server_config: {{{keys}, client_auth_type: RequireAndVerifyClientCert}}"),
        format!("tls_cluster_config: {{{keys}}}"),
    ] {
        assert!(read(&text).unwrap_err().contains("write [] to admit nobody"), "{text}");
    }
}
