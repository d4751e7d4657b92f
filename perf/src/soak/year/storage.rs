//! An S3 server in memory, whose clock can be set.
//!
//! Garbage collection uses the clock of the S3 server, so with a real server no object would become
//! old enough during the test. This server has one bucket, checks no signatures, and supports no
//! multipart uploads.

use crate::soak::listener::{Request, Response};
use jiff::fmt::rfc2822::DateTimePrinter;
use jiff::{SignedDuration, Timestamp};
use std::collections::{BTreeMap, BTreeSet};
use std::sync::atomic::{AtomicI64, Ordering};
use std::sync::{Mutex, MutexGuard};

struct Object {
    bytes: Vec<u8>,
    written: Timestamp,
}

#[derive(Default)]
pub(super) struct Storage {
    objects: Mutex<BTreeMap<String, Object>>,
    pub(super) ahead_s: AtomicI64,
}

impl Storage {
    fn objects(&self) -> MutexGuard<'_, BTreeMap<String, Object>> {
        self.objects.lock().expect("no thread panicked")
    }

    /// The number of keys in the folders of this name.
    pub(super) fn count(&self, folder: &str) -> usize {
        self.objects().keys().filter(|key| key.split('/').any(|name| name == folder)).count()
    }

    pub(super) fn respond(&self, request: Request) -> Response {
        let now = Timestamp::now() + SignedDuration::from_secs(self.ahead_s.load(Ordering::SeqCst));
        let key = request.path.splitn(3, '/').nth(2).unwrap_or_default().to_owned();

        let mut response = match &*request.method {
            "GET" if request.parameter("list-type").is_some() => self.list(&request),
            "GET" if request.parameter("uploads").is_some() => {
                document("ListMultipartUploadsResult", "")
            }
            "GET" | "HEAD" => self.read(&key, request.range.as_deref()),
            "PUT" => {
                self.objects().insert(key, Object { bytes: request.body, written: now });
                Response::new(200, "")
            }
            "DELETE" => {
                self.objects().remove(&key);
                Response::new(204, "")
            }
            _ => error(501, "NotImplemented"),
        };

        let date = DateTimePrinter::new().timestamp_to_rfc9110_string(&now);
        response.headers += &format!("Date: {}\r\n", date.expect("the year has four digits"));
        response
    }

    fn read(&self, key: &str, range: Option<&str>) -> Response {
        let objects = self.objects();
        let Some(Object { bytes, .. }) = objects.get(key) else { return error(404, "NoSuchKey") };
        let Some(range) = range else { return Response::new(200, bytes.clone()) };

        let part = || {
            let (first, last) = range.strip_prefix("bytes=")?.split_once('-')?;
            let end = last.parse().map_or(bytes.len(), |last: usize| bytes.len().min(last + 1));
            bytes.get(first.parse().ok()?..end)
        };
        part().map_or_else(|| error(416, "InvalidRange"), |part| Response::new(206, part))
    }

    fn list(&self, request: &Request) -> Response {
        let prefix = request.parameter("prefix").unwrap_or_default();
        let is_shallow = request.parameter("delimiter").is_some();

        let entry = |(key, Object { bytes, written }): (&String, &Object)| {
            Some(match key.strip_prefix(&prefix)?.split_once('/') {
                Some((folder, _)) if is_shallow => {
                    format!("<CommonPrefixes><Prefix>{prefix}{folder}/</Prefix></CommonPrefixes>")
                }
                _ => format!(
                    "<Contents><Key>{key}</Key><LastModified>{written}</LastModified>\
                     <ETag>-</ETag><Size>{}</Size></Contents>",
                    bytes.len()
                ),
            })
        };
        let entries: BTreeSet<_> = self.objects().iter().filter_map(entry).collect();
        document("ListBucketResult", &String::from_iter(entries))
    }
}

fn document(root: &str, content: &str) -> Response {
    Response::new(200, format!("<{root}><IsTruncated>false</IsTruncated>{content}</{root}>"))
}

fn error(status: u16, code: &str) -> Response {
    Response::new(status, format!("<Error><Code>{code}</Code></Error>"))
}
