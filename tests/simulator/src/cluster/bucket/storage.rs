//! What an S3 server stores, and what each request does to that. Every request is atomic, and later
//! ones see its effect. There are no conditional writes.
//!
//! Always holds: no object or claim gets other bytes than it has ever had.

use super::request::{Request, Sender};
use m3_bucket::claim::{Claim, ClaimKey};
use m3_io::time;
use m3_shard::block::ObjectId;
use std::collections::{BTreeMap, BTreeSet};
use std::fmt::Write;
use std::ops::Bound;
use std::rc::Rc;

const XML_NAMESPACE: &str = "http://s3.amazonaws.com/doc/2006-03-01/";

pub(super) struct Stored {
    pub bytes: Rc<[u8]>,
    written_ns: i64,
    pub sender: Sender,
    /// The objects that it names, if it is a claim.
    pub claimed: BTreeSet<ObjectId>,
}

struct Upload {
    key: String,
    begun_ns: i64,
    parts: BTreeMap<u32, Rc<[u8]>>,
}

pub(super) struct Reply {
    pub status: u16,
    pub body: Vec<u8>,
}

impl Reply {
    fn ok(body: impl Into<Vec<u8>>) -> Self {
        Self { status: 200, body: body.into() }
    }

    pub(super) fn error(status: u16, code: &str) -> Self {
        Self { status, body: format!("<Error><Code>{code}</Code></Error>").into() }
    }
}

#[derive(Default)]
pub(super) struct Storage {
    pub stored: BTreeMap<String, Stored>,
    /// The first bytes of every key, also of the deleted ones.
    ever: BTreeMap<String, Rc<[u8]>>,
    uploads: BTreeMap<u64, Upload>,
    uploads_begun: u64,
}

fn date_of(ns: i64) -> jiff::Timestamp {
    jiff::Timestamp::from_millisecond(ns / 1_000_000).expect("the time is of this age")
}

impl Storage {
    pub(super) fn has(&self, object: ObjectId) -> bool {
        self.stored.contains_key(&object.to_string())
    }

    pub(super) fn objects(&self) -> BTreeSet<ObjectId> {
        self.stored.keys().filter_map(|key| key.parse().ok()).collect()
    }

    pub(super) fn claims(&self) -> impl Iterator<Item = (&String, &Stored)> {
        self.stored.iter().filter(|(key, _)| key.contains("/claims/"))
    }

    pub(super) fn is_claimed(&self, object: ObjectId) -> bool {
        self.stored.values().any(|one| one.claimed.contains(&object))
    }

    /// The keys of the uploads that were neither completed nor aborted.
    pub(super) fn unfinished(&self) -> impl Iterator<Item = &String> {
        self.uploads.values().map(|upload| &upload.key)
    }

    pub(super) fn put(&mut self, key: &str, bytes: Rc<[u8]>, sender: Sender) {
        let first = self.ever.entry(key.to_owned()).or_insert_with(|| Rc::clone(&bytes));
        assert!(*first == bytes, "{sender:?} overwrites {key}");

        let claimed = ClaimKey::parse(key).map(|_| objects_of_claim(&bytes)).unwrap_or_default();
        let stored = Stored { bytes, written_ns: time::wall_ns(), sender, claimed };
        self.stored.insert(key.to_owned(), stored);
    }

    /// Carries out a request. A listing has at most `page_len` entries.
    pub(super) fn apply(&mut self, request: &Request, page_len: usize) -> Reply {
        let Request { method, key, sender, .. } = request;
        let upload = request.parameter("uploadId").map(|id| id.parse().expect("it is ours"));
        let is_about_uploads = request.parameter("uploads").is_some();

        match (method.as_str(), upload) {
            (_, Some(id)) => self.continue_upload(request, id),
            ("GET", _) if is_about_uploads => self.list_uploads(request),
            ("GET", _) if key.is_empty() => self.list(request, page_len),
            ("GET" | "HEAD", _) => self.read(request),
            ("PUT", _) => {
                self.put(key, Rc::clone(&request.body), *sender);
                Reply::ok("")
            }
            ("DELETE", _) => {
                self.stored.remove(key);
                Reply { status: 204, body: Vec::new() }
            }
            ("POST", _) if is_about_uploads => self.begin_upload(key),
            _ => panic!("the bucket gets {request:?}"),
        }
    }

    fn read(&self, request: &Request) -> Reply {
        let Some(Stored { bytes, .. }) = self.stored.get(&request.key) else {
            return Reply::error(404, "NoSuchKey");
        };
        match request.range {
            None => Reply::ok(&bytes[..]),
            Some((first, _)) if first >= bytes.len() => Reply::error(416, "InvalidRange"),
            Some((first, last)) => {
                Reply { status: 206, body: bytes[first..bytes.len().min(last + 1)].to_vec() }
            }
        }
    }

    fn list(&self, request: &Request, page_len: usize) -> Reply {
        let prefix = request.listed_prefix();
        let after = request.parameter("continuation-token").unwrap_or_default();
        let is_shallow = request.parameter("delimiter").is_some();
        let below = self.stored.range::<str, _>((Bound::Included(prefix), Bound::Unbounded));

        // A folder stands for all its keys.
        let mut entries = BTreeMap::new();
        for (key, stored) in below.take_while(|(key, _)| key.starts_with(prefix)) {
            match key[prefix.len()..].find('/').filter(|_| is_shallow) {
                Some(at) => entries.insert(&key[..=prefix.len() + at], None),
                None => entries.insert(key.as_str(), Some(stored)),
            };
        }
        entries.retain(|name, _| *name > after);

        let mut xml = format!("<ListBucketResult xmlns=\"{XML_NAMESPACE}\">");
        for (name, stored) in entries.iter().take(page_len) {
            let name = Request::full_key(name);
            let _ = match stored {
                None => write!(xml, "<CommonPrefixes><Prefix>{name}</Prefix></CommonPrefixes>"),
                Some(Stored { bytes, written_ns, .. }) => write!(
                    xml,
                    "<Contents><Key>{name}</Key><LastModified>{}</LastModified>\
                     <Size>{}</Size></Contents>",
                    date_of(*written_ns),
                    bytes.len()
                ),
            };
        }

        let last = entries.keys().nth(page_len - 1).filter(|_| entries.len() > page_len);
        let token = |last| format!("<NextContinuationToken>{last}</NextContinuationToken>");
        let _ = write!(xml, "<IsTruncated>{}</IsTruncated>", last.is_some());
        Reply::ok(xml + &last.map(token).unwrap_or_default() + "</ListBucketResult>")
    }

    fn begin_upload(&mut self, key: &str) -> Reply {
        self.uploads_begun += 1;
        let id = self.uploads_begun;
        let begun_ns = time::wall_ns();
        self.uploads.insert(id, Upload { key: key.to_owned(), begun_ns, parts: BTreeMap::new() });

        let result = "InitiateMultipartUploadResult";
        Reply::ok(format!("<{result}><UploadId>{id}</UploadId></{result}>"))
    }

    fn continue_upload(&mut self, request: &Request, id: u64) -> Reply {
        let Some(upload) = self.uploads.get_mut(&id) else {
            return Reply::error(404, "NoSuchUpload");
        };
        assert_eq!(upload.key, request.key, "an upload is of one object");
        if let Some(number) = request.parameter("partNumber") {
            upload.parts.insert(number.parse().expect("a number"), Rc::clone(&request.body));
            return Reply::ok("");
        }

        let upload = self.uploads.remove(&id).expect("it was found");
        if request.method == "DELETE" {
            return Reply { status: 204, body: Vec::new() };
        }

        let named = String::from_utf8_lossy(&request.body).matches("<PartNumber>").count();
        assert!(upload.parts.keys().copied().eq(1..=named as u32), "{request:?} names other parts");
        let bytes = upload.parts.values().flat_map(|part| part.iter().copied());
        self.put(&upload.key, bytes.collect(), request.sender);
        Reply::ok("<CompleteMultipartUploadResult></CompleteMultipartUploadResult>")
    }

    fn list_uploads(&self, request: &Request) -> Reply {
        let mut xml = String::from("<ListMultipartUploadsResult>");
        let prefix = request.listed_prefix();
        for (id, upload) in self.uploads.iter().filter(|(_, one)| one.key.starts_with(prefix)) {
            let _ = write!(
                xml,
                "<Upload><Key>{}</Key><UploadId>{id}</UploadId><Initiated>{}</Initiated></Upload>",
                Request::full_key(&upload.key),
                date_of(upload.begun_ns)
            );
        }
        Reply::ok(xml + "</ListMultipartUploadsResult>")
    }
}

pub(super) fn objects_of_claim(bytes: &[u8]) -> BTreeSet<ObjectId> {
    let claim: Claim = serde_json::from_slice(bytes).expect("a claim is JSON");
    claim.objects.iter().map(|object| object.0).collect()
}
