//! Servers on loopback that stand for S3 and for the services that issue its credentials.

use super::{CommandOutput, command, output};
use std::collections::BTreeMap;
use std::io::{BufRead, BufReader, Write};
use std::net::TcpListener;
use std::process::Command;
use std::sync::{Arc, Mutex};

/// The destination in a [`Bucket`].
pub const PLACE: &str = "s3://bucket/node";

#[derive(Clone, Debug)]
pub struct Request {
    pub method: String,
    pub path: String,
    query: String,
    /// The headers, by their names in lower case.
    pub headers: BTreeMap<String, String>,
    pub body: Vec<u8>,
}

impl Request {
    /// A parameter of the address.
    pub fn param(&self, name: &str) -> Option<String> {
        let found = self.query.split('&').find_map(|p| p.strip_prefix(name)?.strip_prefix('='));
        found.map(|value| value.replace("%2F", "/"))
    }

    pub fn is(&self, method: &str, part_of_path: &str) -> bool {
        self.method == method && self.path.contains(part_of_path)
    }

    pub fn read(from: &mut impl BufRead) -> Option<Self> {
        let mut lines = from.by_ref().lines().map_while(Result::ok);
        let first = lines.next()?;
        let header = |line: String| {
            line.split_once(':').map(|(name, value)| (name.to_lowercase(), value.trim().to_owned()))
        };
        let headers: BTreeMap<_, _> = lines.map_while(header).collect();
        let mut words = first.split(' ');
        let method = words.next()?.to_owned();
        let url = words.next()?;
        let (path, query) = url.split_once('?').unwrap_or((url, ""));
        let mut body = vec![0; headers.get("content-length").map_or(0, |n| n.parse().unwrap())];
        from.read_exact(&mut body).ok()?;
        Some(Self { method, path: path.to_owned(), query: query.to_owned(), headers, body })
    }
}

pub enum Reply {
    Whole(u16, Vec<u8>),
    /// The connection is closed in the middle of the body.
    Cut(u16, Vec<u8>),
    /// The connection is closed without a response.
    Nothing,
}

impl Reply {
    pub fn ok(text: impl Into<Vec<u8>>) -> Self {
        Self::Whole(200, text.into())
    }

    pub fn error(status: u16, code: &str, message: &str) -> Self {
        let text = format!("<Error><Code>{code}</Code><Message>{message}</Message></Error>");
        Self::Whole(status, text.into())
    }

    /// `None` if the connection is to be closed.
    pub fn write(self, mut to: impl Write) -> Option<()> {
        let (status, body, sent) = match &self {
            Self::Whole(status, body) => (status, body, body.len()),
            Self::Cut(status, body) => (status, body, body.len() / 2),
            Self::Nothing => return None,
        };
        let head =
            format!("HTTP/1.1 {status} X\r\nETag: \"e\"\r\nContent-Length: {}\r\n\r\n", body.len());
        to.write_all(&[head.as_bytes(), &body[..sent]].concat())
            .ok()
            .filter(|()| sent == body.len())
    }
}

/// Serves until the tests end. Returns the address.
pub fn serve(handle: impl Fn(&Request) -> Reply + Send + Sync + 'static) -> String {
    let listener = TcpListener::bind("127.0.0.1:0").unwrap();
    let address = listener.local_addr().unwrap();
    let handle = Arc::new(handle);
    std::thread::spawn(move || {
        for stream in listener.incoming().flatten() {
            let handle = Arc::clone(&handle);
            std::thread::spawn(move || {
                let mut from = BufReader::new(&stream);
                while Request::read(&mut from).and_then(|r| handle(&r).write(&stream)).is_some() {}
            });
        }
    });
    format!("http://{address}")
}

/// Responds in place of the bucket, or leaves the request to it.
type Hook = Arc<dyn Fn(&Objects, &Request) -> Option<Reply> + Send + Sync>;

/// The content of a bucket.
#[derive(Default)]
pub(super) struct Objects {
    pub(super) whole: Mutex<BTreeMap<String, Vec<u8>>>,
    parts: Mutex<BTreeMap<String, Vec<u8>>>,
}

impl Objects {
    /// Does what S3 does.
    pub(super) fn act(&self, request: &Request) -> Reply {
        let key = request.path.trim_start_matches("/bucket").trim_start_matches('/').to_owned();
        let mut objects = self.whole.lock().unwrap();
        let mut parts = self.parts.lock().unwrap();

        match (&*request.method, request.param("uploadId"), request.param("partNumber")) {
            ("POST", None, _) => return Reply::ok("<Result><UploadId>1</UploadId></Result>"),
            ("PUT", Some(_), Some(number)) => {
                parts.insert(format!("{key} {number:0>5}"), request.body.clone());
            }
            (method, Some(_), _) => {
                let ours = parts.extract_if(.., |name, _| name.starts_with(&format!("{key} ")));
                let joined = ours.map(|(_, part)| part).collect::<Vec<_>>().concat();
                if joined.is_empty() {
                    return Reply::error(404, "NoSuchUpload", "");
                }
                if method == "POST" {
                    objects.insert(key, joined);
                    return Reply::ok("<CompleteMultipartUploadResult/>");
                }
            }
            ("PUT", ..) => drop(objects.insert(key, request.body.clone())),
            ("DELETE", ..) => drop(objects.remove(&key)),
            _ if request.param("list-type").is_some() => {
                let prefix = request.param("prefix").unwrap_or_default();
                let rows = objects.iter().filter_map(|(key, body)| {
                    key.strip_prefix(&prefix).filter(|rest| !rest.contains('/'))?;
                    let bytes = body.len();
                    Some(format!("<Contents><Key>{key}</Key><Size>{bytes}</Size></Contents>"))
                });
                let rows: String = rows.collect();
                return Reply::ok(format!(
                    "<ListBucketResult xmlns=\"http://s3.amazonaws.com/doc/2006-03-01/\"><IsTruncated>false</IsTruncated>{rows}</ListBucketResult>"
                ));
            }
            _ => {
                return match (objects.get(&key), request.headers.get("range")) {
                    (None, _) => Reply::error(404, "NoSuchKey", ""),
                    (Some(found), None) => Reply::ok(found.clone()),
                    (Some(found), Some(range)) => {
                        let first = range.trim_start_matches("bytes=").trim_end_matches('-');
                        Reply::Whole(206, found[first.parse().unwrap()..].to_vec())
                    }
                };
            }
        }
        Reply::ok("")
    }

    /// The keys that have `part` in them.
    pub(super) fn keys(&self, part: &str) -> Vec<String> {
        self.whole.lock().unwrap().keys().filter(|key| key.contains(part)).cloned().collect()
    }
}

/// A bucket in memory.
pub(super) struct Bucket {
    pub(super) objects: Arc<Objects>,
    hook: Arc<Mutex<Hook>>,
    pub(super) endpoint: String,
}

impl Bucket {
    pub(super) fn start() -> Self {
        let objects = Arc::new(Objects::default());
        let hook: Arc<Mutex<Hook>> = Arc::new(Mutex::new(Arc::new(|_, _| None)));
        let held = Arc::clone(&objects);
        let hooked = Arc::clone(&hook);
        let endpoint = serve(move |request| {
            let hook = Arc::clone(&hooked.lock().unwrap());
            hook(&held, request).unwrap_or_else(|| held.act(request))
        });
        Self { objects, hook, endpoint }
    }

    /// From now on `hook` sees each request first.
    pub(super) fn intercept(
        &self,
        hook: impl Fn(&Objects, &Request) -> Option<Reply> + Send + Sync + 'static,
    ) {
        *self.hook.lock().unwrap() = Arc::new(hook);
    }

    /// A command for this bucket, without credentials.
    pub(super) fn command(&self, words: &[&str]) -> Command {
        let mut command = command(words);
        command.env("AWS_ENDPOINT_URL_S3", &self.endpoint);
        command
    }

    /// Types `m3ring` with a key.
    pub(super) fn run(&self, words: &[&str]) -> CommandOutput {
        output(
            self.command(words).envs([("AWS_ACCESS_KEY_ID", "a"), ("AWS_SECRET_ACCESS_KEY", "b")]),
        )
    }
}
