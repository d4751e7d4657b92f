//! A real S3 server for a test, behind a proxy that can delay or cut its connections.

use crate::backup::s3::{KEY, SECRET, seaweed};
use crate::backup::{CommandOutput, NOWHERE, command, output};
use crate::harness::{Node, PATIENCE, Program, TempDir, peer, until};
use m3_bucket::store::ObjectStore;
use m3_bucket::{BucketOptions, BucketSetup};
use m3_io::driver::Driver;
use m3_s3::client::Client;
use std::collections::BTreeMap;
use std::io::{Read, Write};
use std::net::{Shutdown, TcpListener, TcpStream};
use std::sync::atomic::{AtomicBool, AtomicU64, Ordering};
use std::sync::{Arc, mpsc};
use std::thread;
use std::time::{Duration, Instant};

pub const URL: &str = "s3://backups/old blocks";

/// What the proxy does to the connections.
#[derive(Debug, Default)]
struct Link {
    delay_ms: AtomicU64,
    is_cut: AtomicBool,
}

#[derive(Debug)]
pub struct Storage {
    _server: Program,
    _dir: TempDir,
    /// The server itself, which the test reaches also during an outage.
    direct: String,
    proxied: String,
    link: Arc<Link>,
}

impl Storage {
    /// `None` if the program is not installed.
    pub fn seaweedfs() -> Option<Self> {
        let dir = TempDir::new("seaweed");
        let (server, endpoint) = seaweed(&dir)?;
        Some(Self::of(server, dir, endpoint))
    }

    /// `None` if the program is not installed.
    pub fn minio() -> Option<Self> {
        let minio = peer("minio")?;
        let dir = TempDir::new("minio");
        // Its buckets are folders of its directory.
        std::fs::create_dir_all(dir.path().join("data/backups")).unwrap();

        let address = format!("127.0.0.1:{}", m3_testing::own_port());
        let words = format!(
            "MINIO_ROOT_USER={KEY} MINIO_ROOT_PASSWORD={SECRET} MINIO_BROWSER=off \
             MINIO_UPDATE=off HOME=. {} server data --address {address}",
            minio.display()
        );
        let words: Vec<_> = words.split_whitespace().map(str::to_owned).collect();
        let server = Program::run(&peer("env")?, &words, dir.path());
        Some(Self::of(server, dir, format!("http://{address}")))
    }

    fn of(server: Program, dir: TempDir, direct: String) -> Self {
        let link = Arc::new(Link::default());
        let proxied = start_proxy(direct.trim_start_matches("http://").to_owned(), &link);
        let storage = Self { _server: server, _dir: dir, direct, proxied, link };

        until("the bucket accepts writes", PATIENCE, || {
            storage.with_client(async |client| {
                client.put("ready", b"").await.ok()?;
                client.remove("ready").await.ok()
            })
        });
        storage
    }

    /// Adds this much to each round trip.
    pub fn set_delay_ms(&self, delay_ms: u64) {
        self.link.delay_ms.store(delay_ms, Ordering::SeqCst);
    }

    pub fn set_outage(&self, is_cut: bool) {
        self.link.is_cut.store(is_cut, Ordering::SeqCst);
    }

    /// The environment of a program that uses this storage and no other, each as `NAME=VALUE`.
    pub fn variables(&self) -> Vec<String> {
        variables_for(&self.proxied).map(|(name, value)| format!("{name}={value}")).to_vec()
    }

    /// Starts a node that uploads what is a day old.
    pub fn start(&self, dir: &Arc<TempDir>, args: &[&str]) -> Node {
        let variables = self.variables();
        let through: Vec<_> =
            ["env"].into_iter().chain(variables.iter().map(String::as_str)).collect();
        let args = [&["--cores", "0", "--bucket", URL, "--blocks.bucket.after", "1d"], args];
        Node::try_start_through(&through, dir, &args.concat())
            .unwrap_or_else(|failed| panic!("{}\n{}", failed.status, failed.stderr))
    }

    /// Types `m3ring` with these words.
    pub fn run(&self, words: &[&str]) -> CommandOutput {
        output(command(words).envs(variables_for(&self.proxied)))
    }

    /// [`Self::run`] for a command that talks to `node`.
    pub fn run_at(&self, node: &Node, words: &[&str]) -> CommandOutput {
        self.run(&[words, &["--http.listen", &node.api.to_string()]].concat())
    }

    /// Sends requests for keys below [`URL`].
    pub fn with_client<T>(&self, work: impl AsyncFnOnce(&Client) -> T) -> T {
        let variables = BTreeMap::from(variables_for(&self.direct));
        let options = BucketOptions { url: URL.to_owned(), ..BucketOptions::default() };
        let env = |name: &str| variables.get(name).map(|value| (*value).to_owned());
        let setup = Arc::new(BucketSetup::new(&options, &env).unwrap());
        let run = async { work(ObjectStore::uncached(setup).client()).await };
        m3_io::runtime::run_here(Driver::Epoll, Box::pin(run)).unwrap()
    }

    /// The keys and sizes in the folder `objects`, `claims` or `marks` of all stores.
    pub fn list(&self, folder: &str) -> BTreeMap<String, u64> {
        self.with_client(async |client| {
            let mut all = BTreeMap::new();
            for store in client.list_folders().await.unwrap() {
                let listed = client.list(&format!("{store}/{folder}")).await.unwrap().into_iter();
                all.extend(listed.map(|one| (format!("{store}/{folder}/{}", one.name), one.bytes)));
            }
            all
        })
    }

    pub fn get(&self, key: &str) -> Vec<u8> {
        self.with_client(async |client| client.get(key, 1 << 30).await.unwrap())
    }

    pub fn put(&self, key: &str, bytes: &[u8]) {
        self.with_client(async |client| client.put(key, bytes).await.unwrap());
    }

    pub fn remove(&self, key: &str) {
        self.with_client(async |client| client.remove(key).await.unwrap());
    }
}

fn variables_for(endpoint: &str) -> [(&'static str, &str); 10] {
    [
        ("AWS_ENDPOINT_URL", endpoint),
        ("AWS_ENDPOINT_URL_S3", endpoint),
        ("AWS_ENDPOINT_URL_STS", NOWHERE),
        ("AWS_REGION", "us-east-1"),
        ("AWS_ACCESS_KEY_ID", KEY),
        ("AWS_SECRET_ACCESS_KEY", SECRET),
        ("AWS_EC2_METADATA_DISABLED", "true"),
        ("AWS_CONFIG_FILE", "/dev/null"),
        ("AWS_SHARED_CREDENTIALS_FILE", "/dev/null"),
        ("NO_PROXY", "127.0.0.1"),
    ]
}

/// Returns the proxy's endpoint. Its threads end with the tests.
fn start_proxy(target: String, link: &Arc<Link>) -> String {
    let listener = TcpListener::bind("127.0.0.1:0").unwrap();
    let endpoint = format!("http://{}", listener.local_addr().unwrap());
    let link = Arc::clone(link);
    thread::spawn(move || {
        for client in listener.incoming().flatten() {
            let Ok(server) = TcpStream::connect(&target) else { continue };
            forward(client.try_clone().unwrap(), server.try_clone().unwrap(), &link);
            forward(server, client, &link);
        }
    });
    endpoint
}

/// Passes on what arrives, half a round trip later.
fn forward(mut from: TcpStream, mut to: TcpStream, link: &Arc<Link>) {
    let (sender, receiver) = mpsc::channel();
    let link = Arc::clone(link);
    thread::spawn(move || {
        let mut buffer = vec![0; 1 << 16];
        while let Ok(len @ 1..) = from.read(&mut buffer) {
            let delay = Duration::from_millis(link.delay_ms.load(Ordering::SeqCst)) / 2;
            let piece = (Instant::now() + delay, buffer[..len].to_vec());
            if link.is_cut.load(Ordering::SeqCst) || sender.send(piece).is_err() {
                return;
            }
        }
    });

    thread::spawn(move || {
        let _ = to.set_nodelay(true);
        for (due, bytes) in receiver {
            thread::sleep(due.saturating_duration_since(Instant::now()));
            if to.write_all(&bytes).is_err() {
                break;
            }
        }
        let _ = to.shutdown(Shutdown::Both);
    });
}
