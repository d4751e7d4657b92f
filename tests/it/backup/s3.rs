//! Backups in S3-compatible storage: a real server (SeaweedFS), and one of ours that fails as
//! networks and servers do.

use super::mock::{Bucket, PLACE, Reply, Request};
use super::{CommandOutput, FLUSHING, command, content, output, stopped, text};
use crate::harness::{Client, Node, PATIENCE, Program, Random, TempDir, peer, until};
use m3_testing::own_port;
use rustls::pki_types::PrivatePkcs8KeyDer;
use rustls::{ServerConfig, ServerConnection, StreamOwned};
use std::collections::BTreeMap;
use std::io::{BufReader, Read, Write};
use std::net::{TcpListener, TcpStream};
use std::sync::atomic::{AtomicU64, Ordering};
use std::sync::{Arc, Mutex};

pub const KEY: &str = "backup-key";
pub const SECRET: &str = "backup-secret";
/// How often the program retries a request.
const RETRIES: u32 = 7;
/// The configuration of SeaweedFS: one user, who may not create buckets by writing to them.
const USERS: &str = r#"{"identities":[
    {"name":"admin","credentials":[{"accessKey":"admin","secretKey":"admin"}],"actions":["Admin"]},
    {"name":"backup","credentials":[{"accessKey":"backup-key","secretKey":"backup-secret"}],
     "actions":["Read:backups","Write:backups","List:backups"]}]}"#;

/// Types `m3ring` for someone whose storage is at `endpoint`.
fn run(endpoint: &str, (key, secret): (&str, &str), words: &[&str]) -> CommandOutput {
    let mut command = command(words);
    command.env("AWS_ENDPOINT_URL", endpoint).env("AWS_REGION", "us-east-1");
    output(command.env("AWS_ACCESS_KEY_ID", key).env("AWS_SECRET_ACCESS_KEY", secret))
}

/// Runs SeaweedFS with a bucket `backups`. Returns its address.
pub fn seaweed(dir: &TempDir) -> Option<(Program, String)> {
    let weed = peer("weed")?;
    std::fs::write(dir.path().join("users.json"), USERS).unwrap();

    let [master, volume, filer, s3] = [(); 4].map(|()| own_port());
    let words = format!(
        "server -dir={} -ip=127.0.0.1 -ip.bind=127.0.0.1 -master.port={master} \
         -volume.port={volume} -filer -filer.port={filer} -s3 -s3.port={s3} -s3.port.iceberg=0 \
         -s3.config=users.json -master.volumeSizeLimitMB=64 -volume.max=10",
        dir.path().display()
    );
    // By default each also takes its port plus 10,000, which may belong to another test.
    let grpc =
        ["master", "volume", "filer", "s3"].map(|of| format!("-{of}.port.grpc={}", own_port()));
    let words: Vec<_> = words.split_whitespace().map(str::to_owned).chain(grpc).collect();
    let server = Program::run(&weed, &words, dir.path());

    until("SeaweedFS", PATIENCE, || {
        TcpStream::connect(("127.0.0.1", s3)).ok()?;
        // Its buckets are folders of its files.
        let mut client = Client::new(([127, 0, 0, 1], filer).into());
        let made = client.try_send("POST", "/buckets/backups/", &[], b"").ok()?;
        (made.status < 300).then_some(())
    });
    Some((server, format!("http://127.0.0.1:{s3}")))
}

#[test]
#[ignore = "system"]
fn backups_are_kept_in_a_real_s3_server() {
    let dir = TempDir::new("seaweed");
    let Some((_server, endpoint)) = seaweed(&dir) else { return };
    let (node, expected) = stopped(500);
    let data = node.path().join("data");
    // Large enough for several parts.
    let mut random = Random::new("backups_in_s3");
    let large: Vec<u8> = (0..5 << 20).flat_map(|_| random.next().to_le_bytes()).collect();
    std::fs::write(data.join("large.bin"), &large).unwrap();
    let run = |words: &[&str]| run(&endpoint, (KEY, SECRET), words);
    let to = "s3://backups/some/node";
    let backup = || run(&["backup", to, "--data-dir", text(&data)]);
    // A user who may not create buckets is rejected until the server knows this one.
    let first = until("the bucket", PATIENCE, || Some(backup()).filter(|s| s.is_good));
    assert!(first.number("bytes are new") > 40 << 20, "{first:?}");
    assert_eq!(backup().number("bytes are new"), 0);
    assert!(run(&["backup", "list", to]).good().ends_with("2 backups\n"));
    let verified = run(&["backup", "verify", to]).good();
    assert!(verified.ends_with(" 0 are corrupt\n"), "{verified}");
    let pruned = run(&["backup", "prune", to, "--backup.keep", "1"]).good();
    assert!(pruned.contains("1 backups are left, 0 files"), "{pruned}");
    let restored = Arc::new(TempDir::new("restored"));
    let into = restored.path().join("data");
    run(&["restore", to, "--data-dir", text(&into)]).good();
    assert!(std::fs::read(into.join("large.bin")).unwrap() == large);
    assert_eq!(content(&Node::start_in(&restored, &FLUSHING)), expected);

    for (login, to, expected) in [
        (("nobody", SECRET), to, "AWS_ACCESS_KEY_ID"),
        ((KEY, "wrong"), to, "AWS_SECRET_ACCESS_KEY"),
        ((KEY, SECRET), "s3://others/x", "permission to list"),
        (("admin", "admin"), "s3://nowhere/x", "Create the bucket"),
    ] {
        let outcome = super::s3::run(&endpoint, login, &["backup", "list", to]).bad();
        assert!(outcome.contains(expected), "{to}: {outcome}");
    }
}

/// The server now and then responds 500, or closes the connection before or after it has executed
/// the request, or in the middle of a response. No request fails more often than it is retried.
#[test]
#[ignore = "long"]
fn a_server_that_fails_now_and_then_loses_nothing() {
    let (node, expected) = stopped(300);
    let data = node.path().join("data");
    std::fs::write(data.join("large.bin"), vec![7; 33 << 20]).unwrap();
    let faults = Mutex::new((Random::new("a_server_that_fails"), BTreeMap::new()));
    let bucket = Bucket::start();
    bucket.intercept(move |objects, request| {
        let (random, counts) = &mut *faults.lock().unwrap();
        let params = ["prefix", "partNumber"].map(|name| request.param(name));
        let key = (request.method.clone(), request.path.clone(), params);
        let count: &mut u32 = counts.entry(key).or_default();
        if *count == RETRIES {
            return None;
        }
        let chance = random.below(24u64);
        *count += u32::from(chance < 6);
        Some(match chance {
            0..3 => Reply::Whole(500, Vec::new()),
            3 => Reply::Nothing,
            _ => match (chance, objects.act(request)) {
                (4, _) => Reply::Nothing,
                (5, Reply::Whole(status @ 200..300, body)) => Reply::Cut(status, body),
                (_, reply) => reply,
            },
        })
    });
    bucket.run(&["backup", PLACE, "--data-dir", text(&data)]).good();
    bucket.run(&["backup", "verify", PLACE]).good();
    let restored = Arc::new(TempDir::new("restored"));
    bucket.run(&["restore", PLACE, "--data-dir", text(&restored.path().join("data"))]).good();
    assert_eq!(content(&Node::start_in(&restored, &FLUSHING)), expected);

    // If the server keeps failing, the command fails and names it.
    let requests = Arc::new(AtomicU64::new(0));
    let counted = Arc::clone(&requests);
    bucket.intercept(move |_, _| {
        counted.fetch_add(1, Ordering::Relaxed);
        Some(Reply::Whole(500, Vec::new()))
    });
    let outcome = bucket.run(&["backup", "list", PLACE]).bad();
    assert!(outcome.contains("status 500") && outcome.contains(PLACE), "{outcome}");
    assert!(requests.load(Ordering::Relaxed) > 3, "it was retried");
}

/// Two backups at a time would delete each other's files.
#[test]
fn one_process_at_a_time_changes_a_bucket() {
    let (node, _) = stopped(100);
    let data = node.path().join("data");
    let bucket = Bucket::start();
    let backup = || bucket.run(&["backup", PLACE, "--data-dir", text(&data)]);
    let leave = |note: &str| {
        let name = "node/lock/0123456789abcdef".to_owned();
        bucket.objects.whole.lock().unwrap().insert(name, note.into());
    };
    let note = "until 9000000000000000000\nprocess 7\nhost elsewhere.example\n";
    leave(note);
    let outcome = backup().bad();
    assert!(outcome.contains("process 7 on elsewhere.example"), "{outcome}");
    // A container with the same host name has process ids of its own.
    let host = std::fs::read_to_string("/proc/sys/kernel/hostname").unwrap();
    leave(&format!("until 9000000000000000000\nprocess 8388608\nhost {host}"));
    assert!(backup().bad().contains("is running in"));
    leave("of a later version");
    assert!(backup().bad().contains("is running in"));

    leave(&note.replace("9000000000000000000", "1000"));
    bucket.intercept(|_, request| {
        request.is("GET", "/lock/0123").then(|| Reply::error(403, "AccessDenied", ""))
    });
    assert!(backup().bad().contains("AccessDenied"), "a note that cannot be read may count");
    bucket.intercept(|_, _| None);
    backup().good();
    assert_eq!([bucket.objects.keys("lock"), bucket.objects.keys("unfinished")].concat(), [""; 0]);
}

#[test]
fn a_backup_that_loses_its_lock_or_its_files_fails() {
    let (node, _) = stopped(100);
    let data = node.path().join("data");
    for lost in ["/lock/", "/files/"] {
        let bucket = Bucket::start();
        bucket.intercept(move |objects, request| {
            if request.is("PUT", "/backups/") {
                objects.whole.lock().unwrap().retain(|key, _| !key.contains(lost));
            }
            None
        });
        bucket.run(&["backup", PLACE, "--data-dir", text(&data)]).bad();
        assert_eq!(bucket.objects.keys("/backups/"), [""; 0], "{lost}");
    }
}

#[test]
#[ignore = "system"]
fn uploads_have_checksums_and_only_a_result_completes_one() {
    let (node, _) = stopped(100);
    let data = node.path().join("data");
    std::fs::write(data.join("large.bin"), vec![7; 17 << 20]).unwrap();
    let bucket = Bucket::start();
    let replies = Mutex::new(vec![Reply::ok("  "), Reply::error(200, "InternalError", "")]);
    bucket.intercept(move |_, request| match &*request.method {
        "PUT" if !request.headers.contains_key("content-md5") => {
            Some(Reply::error(400, "InvalidRequest", "Content-MD5 is required"))
        }
        "POST" if request.param("uploadId").is_some() => replies.lock().unwrap().pop(),
        _ => None,
    });
    let backup = || bucket.run(&["backup", PLACE, "--data-dir", text(&data)]);
    backup().good();
    bucket.run(&["backup", "verify", PLACE]).good();

    // The corrupt object that is there has the right length, and is no sign of success.
    for object in bucket.objects.whole.lock().unwrap().values_mut().filter(|o| o.len() > 16 << 20) {
        object[5] ^= 1;
    }
    bucket.intercept(|_, request| {
        let is_end = request.method == "POST" && request.param("uploadId").is_some();
        is_end.then(|| Reply::error(200, "InvalidPart", ""))
    });
    assert!(backup().bad().contains("InvalidPart"));
    bucket.intercept(|_, _| None);
    assert!(backup().good().contains("large.bin was corrupt in earlier backups, and is repaired"));
    bucket.run(&["backup", "verify", PLACE]).good();
}

#[test]
fn a_full_bucket_is_pruned_unless_somebody_has_the_lock() {
    let (node, _) = stopped(100);
    let data = node.path().join("data");
    let bucket = Bucket::start();
    let backup = || bucket.run(&["backup", PLACE, "--data-dir", text(&data)]);
    for round in 0..3 {
        std::fs::write(data.join("note.txt"), format!("only in backup {round}")).unwrap();
        backup().good();
    }

    let prune = || bucket.run(&["backup", "prune", PLACE, "--backup.keep", "1"]);
    let reject = |status, code: &'static str| {
        bucket.intercept(move |_, r| (r.method == "PUT").then(|| Reply::error(status, code, "")));
    };
    reject(403, "AccessDenied");
    prune().bad();
    reject(507, "XMinioStorageFull");
    assert!(backup().bad().contains("m3ring backup prune"));

    let name = "node/lock/0123456789abcdef";
    let note = "until 9000000000000000000\n";
    bucket.objects.whole.lock().unwrap().insert(name.into(), note.into());
    assert!(prune().bad().contains("is running in"));

    bucket.objects.whole.lock().unwrap().remove(name);
    assert!(prune().good().contains("1 backups are left, 2 files"));
    bucket.run(&["backup", "verify", PLACE]).good();
}

#[test]
fn a_rejection_gets_the_advice_that_fits() {
    let bucket = Bucket::start();
    assert!(bucket.run(&["backup", "verify", PLACE]).bad().contains("there is no backup"));

    for (code, message, advice) in [
        ("ExpiredToken", "The provided token has expired.", "AWS_SESSION_TOKEN"),
        ("AccessDenied", "Request has expired", "clocks differ"),
        ("PermanentRedirect", "", "AWS_REGION"),
    ] {
        bucket.intercept(move |_, _| Some(Reply::error(400, code, message)));
        let outcome = bucket.run(&["backup", "list", PLACE]).bad();
        assert!(outcome.contains(advice), "{outcome}");
        assert_eq!(outcome.contains("clock"), advice.contains("clock"), "{outcome}");
    }
}

#[test]
fn only_the_proxy_of_the_scheme_is_used() {
    let bucket = Bucket::start();
    let requests = Arc::new(AtomicU64::new(0));
    let counted = Arc::clone(&requests);

    // It lets the client through, and then is the storage itself.
    let proxy = super::mock::serve(move |request| {
        counted.fetch_add(1, Ordering::Relaxed);
        if request.method == "CONNECT" { Reply::ok("") } else { Reply::error(403, "Proxy", "") }
    });

    for (variables, is_direct) in [
        (&[("HTTPS_PROXY", &*proxy)][..], true),
        (&[("http_proxy", &*proxy), ("NO_PROXY", "localhost, 127.0.0.0/8")], true),
        (&[("http_proxy", &*proxy)], false),
    ] {
        let mut list = bucket.command(&["backup", "list", PLACE]);
        list.envs([("AWS_ACCESS_KEY_ID", KEY), ("AWS_SECRET_ACCESS_KEY", SECRET)]);
        let outcome = output(list.envs(variables.iter().copied()));
        assert_eq!(outcome.is_good, is_direct, "{variables:?}: {outcome:?}");
        assert_eq!(requests.load(Ordering::Relaxed) == 0, is_direct, "{variables:?}");
    }
}

/// Each response is cut in half, or every other one if the server ignores the header `Range`.
#[test]
fn a_download_resumes_where_its_connection_broke() {
    let (node, _) = stopped(100);
    let data = node.path().join("data");
    let mut random = Random::new("a_download_resumes");
    let large: Vec<u8> = (0..1 << 17).flat_map(|_| random.next().to_le_bytes()).collect();
    std::fs::write(data.join("large.bin"), &large).unwrap();
    let bucket = Bucket::start();
    bucket.run(&["backup", PLACE, "--data-dir", text(&data)]).good();

    for ignores_range in [false, true] {
        bucket.intercept(move |objects, request| {
            let mut request = request.clone();
            let is_resumed = ignores_range && request.headers.remove("range").is_some();
            Some(match objects.act(&request) {
                Reply::Whole(status, body) if body.len() > 1 << 15 && !is_resumed => {
                    Reply::Cut(status, body)
                }
                reply => reply,
            })
        });

        let restored = TempDir::new("restored");
        let into = restored.path().join("data");
        bucket.run(&["restore", PLACE, "--data-dir", text(&into)]).good();
        assert!(std::fs::read(into.join("large.bin")).unwrap() == large, "{ignores_range}");
    }
}

fn with_tls<S: Read + Write>(
    config: &Arc<ServerConfig>,
    stream: S,
) -> BufReader<StreamOwned<ServerConnection, S>> {
    BufReader::new(StreamOwned::new(ServerConnection::new(Arc::clone(config)).unwrap(), stream))
}

#[test]
fn a_storage_with_tls_is_reached_through_a_proxy_with_tls() {
    let (node, _) = stopped(100);
    let data = node.path().join("data");
    std::fs::write(data.join("large.bin"), vec![7; 9 << 20]).unwrap();

    let names = ["127.0.0.1".to_owned(), "storage.test".to_owned()];
    let rcgen::CertifiedKey { cert, signing_key } =
        rcgen::generate_simple_self_signed(names).unwrap();
    let trusted = node.path().join("cert.pem");
    std::fs::write(&trusted, cert.pem()).unwrap();
    let key = PrivatePkcs8KeyDer::from(signing_key.serialize_der());
    #[expect(deprecated, reason = "its successor needs more to build than a C compiler")]
    let provider = Arc::new(rustls::crypto::ring::default_provider());
    let config =
        ServerConfig::builder_with_provider(provider).with_safe_default_protocol_versions();
    let config = config.unwrap().with_no_client_auth();
    let config = Arc::new(config.with_single_cert(vec![cert.der().clone()], key.into()).unwrap());

    // The proxy lets the client through, and then is the storage itself.
    let bucket = Bucket::start();
    let objects = Arc::clone(&bucket.objects);
    let serve = move |stream: TcpStream| -> Option<()> {
        let mut outer = with_tls(&config, stream);
        Request::read(&mut outer).filter(|request| request.is("CONNECT", "storage.test:443"))?;
        Reply::ok("").write(outer.get_mut())?;

        let mut inner = with_tls(&config, outer.into_inner());
        loop {
            objects.act(&Request::read(&mut inner)?).write(inner.get_mut())?;
            inner.get_mut().flush().ok()?;
        }
    };
    let listener = TcpListener::bind("127.0.0.1:0").unwrap();
    let proxy = format!("https://{}", listener.local_addr().unwrap());
    std::thread::spawn(move || {
        for stream in listener.incoming().flatten() {
            let serve = serve.clone();
            std::thread::spawn(move || serve(stream));
        }
    });

    let run = |words: &[&str]| {
        let mut command = command(words);
        command.envs([("AWS_ACCESS_KEY_ID", KEY), ("AWS_SECRET_ACCESS_KEY", SECRET)]);
        command.envs([("AWS_ENDPOINT_URL", "https://storage.test"), ("HTTPS_PROXY", &proxy)]);
        output(command.env("AWS_CA_BUNDLE", &trusted)).good()
    };
    run(&["backup", PLACE, "--data-dir", text(&data)]);
    assert!(run(&["backup", "verify", PLACE]).ends_with(" 0 are corrupt\n"));
    assert_eq!(bucket.objects.keys("/backups/").len(), 1);
}
