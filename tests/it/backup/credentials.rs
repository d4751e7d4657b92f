//! The sources of S3 credentials. Every service is a mock on loopback.

use super::mock::{Bucket, PLACE, Reply, Request, serve};
use super::{CommandOutput, output, stopped, text};
use crate::harness::{HOUR_MS, Node, TempDir, now_ms};
use m3_metric::Timestamp;
use std::fs;
use std::sync::atomic::{AtomicU64, Ordering};
use std::sync::{Arc, Mutex};
use std::time::Duration;

fn expiry(in_ms: i64) -> String {
    Timestamp::from_ms(now_ms() + in_ms).unwrap().to_string()
}

/// Temporary AWS credentials that expire in `in_ms`, as the JSON that the metadata service of an
/// instance or a container returns.
fn json(key: &str, in_ms: i64) -> String {
    let fields = serde_json::json!({
        "AccessKeyId": key,
        "SecretAccessKey": "hunter2",
        "Token": format!("token-of-{key}"),
        "Expiration": expiry(in_ms),
    });
    fields.to_string()
}

/// Credentials as STS gives them.
fn xml(key: &str) -> Reply {
    Reply::ok(format!(
        "<Response><Credentials><AccessKeyId>{key}</AccessKeyId><SecretAccessKey>hunter2\
         </SecretAccessKey><SessionToken>token-of-{key}</SessionToken><Expiration>{}</Expiration>\
         </Credentials></Response>",
        expiry(HOUR_MS)
    ))
}

/// The key, the region and the session token that a request to S3 is signed with.
fn signer(request: &Request) -> String {
    let credential = request.param("X-Amz-Credential").unwrap();
    let parts: Vec<_> = credential.split('/').collect();
    let token = request.param("X-Amz-Security-Token").unwrap_or_default();
    format!("{} {} {token}", parts[0], parts[2]).trim().to_owned()
}

/// Runs `backup list` against a mock of S3, with the environment `variables`. Returns the command's
/// output, and the key, region and token that signed the last S3 request, if any.
fn list(variables: &[(&str, &str)]) -> (CommandOutput, String) {
    let bucket = Bucket::start();
    let last = Arc::new(Mutex::new(String::new()));
    let noted = Arc::clone(&last);
    bucket.intercept(move |_, request| {
        *noted.lock().unwrap() = signer(request);
        None
    });

    let outcome =
        output(bucket.command(&["backup", "list", PLACE]).envs(variables.iter().copied()));
    assert!(!format!("{outcome:?}").contains("hunter2"), "{outcome:?}");
    (outcome, last.lock().unwrap().clone())
}

#[track_caller]
fn signer_with(variables: &[(&str, &str)]) -> String {
    let (outcome, signer) = list(variables);
    outcome.good();
    signer
}

fn save(dir: &TempDir, name: &str, content: &str) -> String {
    fs::write(dir.path().join(name), content).unwrap();
    text(&dir.path().join(name)).to_owned()
}

#[test]
fn profiles_give_keys_regions_and_roles() {
    let dir = TempDir::new("profiles");
    let sts = serve(|request| {
        let body = String::from_utf8_lossy(&request.body);
        let is_signed = request.headers["authorization"].contains(" Credential=first/");
        let is_right = is_signed && body.contains("RoleArn=arn%3Arole&") && body.contains("Id=x");
        if is_right { xml("assumed") } else { Reply::error(403, "AccessDenied", "") }
    });
    let printed = save(&dir, "printed", &json("printed", HOUR_MS));
    fs::create_dir(dir.path().join(".aws")).unwrap();

    let config = format!(
        "[default]\nregion = eu-west-1\n[profile role]\nrole_arn = arn:role\nexternal_id = x\n\
         source_profile = default\n[profile process]\ncredential_process = cat {printed}\n"
    );
    save(&dir, ".aws/config", &config);
    save(
        &dir,
        ".aws/credentials",
        "[default]\naws_access_key_id=first\naws_secret_access_key=hunter2",
    );

    let home = [
        ("HOME", text(dir.path())),
        ("AWS_CONFIG_FILE", ""),
        ("AWS_SHARED_CREDENTIALS_FILE", ""),
        ("AWS_ENDPOINT_URL_STS", &sts),
    ];
    let with = |profile| [&home[..], &[("AWS_PROFILE", profile)]].concat();
    assert_eq!(signer_with(&home), "first eu-west-1");
    assert_eq!(signer_with(&with("role")), "assumed us-east-1 token-of-assumed");
    assert_eq!(signer_with(&with("process")), "printed us-east-1 token-of-printed");

    let older_name = [&home[..], &[("AWS_DEFAULT_PROFILE", "process")]].concat();
    assert_eq!(signer_with(&older_name), "printed us-east-1 token-of-printed");
    assert!(list(&with("other")).0.bad().contains("no profile other"));
}

#[test]
fn a_web_identity_is_exchanged_at_sts() {
    let dir = TempDir::new("identity");
    let sts = serve(|request| {
        let body = String::from_utf8_lossy(&request.body);
        let is_right = body.starts_with("Action=AssumeRoleWithWebIdentity&")
            && body.ends_with("WebIdentityToken=a.b%2Bc");
        if is_right { xml("pod") } else { Reply::error(400, "InvalidIdentityToken", "It is odd.") }
    });

    let token = save(&dir, "token", "a.b+c\n");
    let variables = [
        ("AWS_WEB_IDENTITY_TOKEN_FILE", &*token),
        ("AWS_ROLE_ARN", "arn:role"),
        ("AWS_ENDPOINT_URL_STS", &sts),
    ];
    assert_eq!(signer_with(&variables), "pod us-east-1 token-of-pod");

    save(&dir, "token", "hunter2");
    let outcome = list(&variables).0.bad();
    assert!(outcome.contains("InvalidIdentityToken") && outcome.contains("arn:role"), "{outcome}");
}

#[test]
fn an_instance_gives_its_role_unless_that_is_disabled() {
    let service = serve(|request| {
        let header = |name: &str| request.headers.get(name).map(String::as_str);
        match (&*request.method, &*request.path, header("x-aws-ec2-metadata-token")) {
            ("PUT", "/latest/api/token", _)
                if header("x-aws-ec2-metadata-token-ttl-seconds").is_some() =>
            {
                Reply::ok("session")
            }
            ("GET", "/latest/meta-data/iam/security-credentials/", Some("session")) => {
                Reply::ok("backups\n")
            }
            ("GET", "/latest/meta-data/iam/security-credentials/backups", Some("session")) => {
                Reply::ok(json("instance", HOUR_MS))
            }
            _ => Reply::Whole(401, Vec::new()),
        }
    });

    let endpoint = ("AWS_EC2_METADATA_SERVICE_ENDPOINT", &*service);
    let enabled = [endpoint, ("AWS_EC2_METADATA_DISABLED", "false")];
    assert_eq!(signer_with(&enabled), "instance us-east-1 token-of-instance");
    assert!(list(&[endpoint]).0.bad().contains("no credentials"));
}

/// The mock of the container credentials endpoint issues the access keys `1`, `2` and so on, and
/// requires a new authorization token after each.
#[test]
fn credentials_are_renewed_before_they_expire_and_when_they_are_rejected() {
    let (node, _) = stopped(100);
    let data = node.path().join("data");

    for (first_ms, is_rejected) in [(4000, false), (HOUR_MS, true)] {
        let file = save(&node, "token", "0\n");
        let issued = Arc::new(AtomicU64::new(0));
        let rotated = file.clone();
        let counted = Arc::clone(&issued);
        let service = serve(move |request| {
            let before = counted.load(Ordering::SeqCst);
            if request.headers["authorization"] != before.to_string() {
                return Reply::Whole(401, Vec::new());
            }
            let key = (counted.fetch_add(1, Ordering::SeqCst) + 1).to_string();
            fs::write(&rotated, &key).unwrap();
            Reply::ok(json(&key, if before == 0 { first_ms } else { HOUR_MS }))
        });

        let bucket = Bucket::start();
        bucket.intercept(move |_, request| {
            let is_first = signer(request).starts_with("1 ");
            if is_first && !is_rejected {
                // Slows the requests down, so that half of the first key's lifetime passes within
                // three requests.
                std::thread::sleep(Duration::from_millis(700));
            }
            let is_late = is_first && is_rejected && request.is("PUT", "/files/");
            is_late.then(|| Reply::error(400, "ExpiredToken", ""))
        });

        let mut backup = bucket.command(&["backup", PLACE, "--data-dir", text(&data)]);
        backup.env("AWS_CONTAINER_CREDENTIALS_FULL_URI", format!("{service}/v1/credentials"));
        backup.env("AWS_CONTAINER_AUTHORIZATION_TOKEN", "the file counts");
        output(backup.env("AWS_CONTAINER_AUTHORIZATION_TOKEN_FILE", &file)).good();
        assert_eq!(issued.load(Ordering::SeqCst), 2, "rejected: {is_rejected}");
    }
}

#[test]
fn a_key_that_is_rotated_in_its_file_is_read_again() {
    let (node, _) = stopped(100);
    let data = node.path().join("data");
    let profile =
        |key| format!("[default]\naws_access_key_id = {key}\naws_secret_access_key = b\n");

    for (status, code) in [(403, "InvalidAccessKeyId"), (401, "Unauthorized")] {
        let file = save(&node, "credentials", &profile("old"));

        let bucket = Bucket::start();
        let rotated = file.clone();
        let next = save(&node, "next", &profile("new"));
        bucket.intercept(move |_, request| {
            let is_revoked = signer(request).starts_with("old ") && request.is("PUT", "/files/");
            is_revoked.then(|| {
                // Several requests may get here, and the rename succeeds only for the first.
                let _ = fs::rename(&next, &rotated);
                Reply::error(status, code, "")
            })
        });

        let mut backup = bucket.command(&["backup", PLACE, "--data-dir", text(&data)]);
        output(backup.env("AWS_SHARED_CREDENTIALS_FILE", &file)).good();
        assert_eq!(fs::read_to_string(&file).unwrap(), profile("new"));
    }
}

#[test]
fn new_objects_get_the_signed_headers_of_server_side_encryption() {
    const KIND: &str = "x-amz-server-side-encryption";
    const KEY: &str = "x-amz-server-side-encryption-aws-kms-key-id";
    let (node, _) = stopped(100);
    let data = node.path().join("data");

    let bucket = Bucket::start();
    bucket.intercept(|_, request| {
        let sent = [KIND, KEY].map(|name| request.headers.get(name).map(String::as_str));
        let is_signed = request.param("X-Amz-SignedHeaders").unwrap().ends_with(KEY);
        let is_right = match request.method.as_str() {
            "PUT" => sent == [Some("aws:kms"), Some("alias/metrics")] && is_signed,
            _ => sent == [None, None],
        };
        (!is_right).then(|| Reply::error(403, "AccessDenied", "an explicit deny"))
    });

    let backup = |variables: &[(&str, &str)]| {
        let mut command = bucket.command(&["backup", PLACE, "--data-dir", text(&data)]);
        command.envs([("AWS_ACCESS_KEY_ID", "a"), ("AWS_SECRET_ACCESS_KEY", "b")]);
        output(command.envs(variables.iter().copied()))
    };
    assert!(backup(&[]).bad().contains("an explicit deny"));
    assert!(backup(&[("AWS_SERVER_SIDE_ENCRYPTION", "kms")]).bad().contains("expected aws:kms"));
    backup(&[("AWS_SSE_KMS_KEY_ID", "alias/metrics")]).good();

    for nesting in ["", "s3 =\n  "] {
        let file =
            save(&node, "config", &format!("[default]\n{nesting}sse_kms_key_id = alias/metrics\n"));
        backup(&[("AWS_CONFIG_FILE", &file)]).good();
    }
    assert!(backup(&[("AWS_PROFILE", "typo")]).bad().contains("there is no profile typo"));
}

#[test]
fn a_credential_process_runs_again_when_its_key_is_rejected() {
    let (node, _) = stopped(100);
    let data = node.path().join("data");
    let document = |key| format!(r#"{{"Version":1,"AccessKeyId":"{key}","SecretAccessKey":"b"}}"#);
    let [file, next] = ["old", "new"].map(|key| save(&node, key, &document(key)));
    let config = save(&node, "config", &format!("[default]\ncredential_process = cat {file}\n"));

    let bucket = Bucket::start();
    bucket.intercept(move |_, request| {
        signer(request).starts_with("old ").then(|| {
            let _ = fs::rename(&next, &file);
            Reply::error(403, "InvalidAccessKeyId", "")
        })
    });
    let mut backup = bucket.command(&["backup", PLACE, "--data-dir", text(&data)]);
    output(backup.env("AWS_CONFIG_FILE", config)).good();
}

#[test]
fn a_node_logs_the_standard_error_of_a_credential_process_as_one_event() {
    let dir = Arc::new(TempDir::new("process"));
    let process = r"printf 'the session\nhas expired' >/dev/stderr && false";
    let config = save(&dir, "config", &format!("[default]\ncredential_process = {process}\n"));
    let settings = save(&dir, "m3ring.yml", &format!("backup:\n  to: {PLACE}\n  every: 1h\n"));

    let bucket = Bucket::start();
    let config = format!("AWS_CONFIG_FILE={config}");
    let endpoint = format!("AWS_ENDPOINT_URL_S3={}", bucket.endpoint);
    let env = ["env", "-i", "AWS_EC2_METADATA_DISABLED=true", &config, &endpoint];
    let node = Node::try_start_through(&env, &dir, &["--cores", "0", "-f", &settings]).unwrap();
    node.wait_for_log(r#"wrote to standard error text="the session\nhas expired""#);
}
