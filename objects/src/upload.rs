//! A multipart upload, which becomes visible only when all parts are sent.

use crate::bucket::{Bucket, Signed};
use crate::error::RequestError;
use crate::request::{Failure, header, text_of, xml_text};
use rusty_s3::Credentials;
use ureq::Body;
use ureq::http::{HeaderMap, Response};

pub struct Upload<'a> {
    bucket: &'a Bucket,
    key: String,
    wanted: String,
    id: String,
    /// The entity tags of the parts so far.
    tags: Vec<String>,
}

impl<'a> Upload<'a> {
    pub fn begin(bucket: &'a Bucket, name: &str) -> Result<Self, RequestError> {
        let key = bucket.key(name);
        let wanted = format!("write {}", bucket.address(name));
        let sign = |by: Option<&Credentials>| {
            Signed::with_body(bucket.actions.create_multipart_upload(by, &key), b"")
        };
        let none = || Failure::permanent(&"the storage gives the upload no id");
        let read = |response| xml_text(&text_of(response)?, "UploadId").ok_or_else(none);
        let id = bucket.send(&wanted, sign, read).map_err(|f| f.into_error(&wanted))?;
        Ok(Self { bucket, key, wanted, id, tags: Vec::new() })
    }

    pub fn send(&mut self, part: &[u8]) -> Result<(), RequestError> {
        let number = u16::try_from(self.tags.len() + 1).expect("parts are large enough");
        let sign = |by: Option<&Credentials>| {
            Signed::with_body(
                self.bucket.actions.upload_part(by, &self.key, number, &self.id),
                part,
            )
        };

        let read = |response: Response<Body>| {
            let tag = header(response.headers(), "etag").map(str::to_owned);
            tag.ok_or_else(|| Failure::permanent(&"the storage gives a part no ETag"))
        };
        let tag = self.bucket.send(&self.wanted, sign, read);
        self.tags.push(tag.map_err(|failure| failure.into_error(&self.wanted))?);
        Ok(())
    }

    /// Completes the upload. The storage sends the status 200 before it begins, so only the body
    /// says whether it succeeded.
    pub fn complete(&self) -> Result<(), RequestError> {
        let actions = &self.bucket.actions;
        let tags = || self.tags.iter().map(String::as_str);
        let body = actions.complete_multipart_upload(None, &self.key, &self.id, tags()).body();
        let sign = |by: Option<&Credentials>| {
            let action = actions.complete_multipart_upload(by, &self.key, &self.id, tags());
            Signed::with_body(action, body.as_bytes())
        };

        let read = |response: Response<Body>| {
            let headers = response.headers().clone();
            check_completion(&headers, &text_of(response)?)
        };
        self.bucket.send(&self.wanted, sign, read).map_err(|f| f.into_error(&self.wanted))
    }

    /// Frees the parts that were sent.
    pub fn abort(&self) {
        let sign = |by: Option<&Credentials>| {
            Signed::new(&self.bucket.actions.abort_multipart_upload(by, &self.key, &self.id))
        };
        // The caller reports what made it fail; parts that stay are removed by the bucket's rules.
        let _ = self.bucket.send(&self.wanted, sign, |_| Ok(()));
    }
}

/// Whether the response to a completion says that it succeeded.
pub(crate) fn check_completion(headers: &HeaderMap, text: &str) -> Result<(), Failure> {
    if text.contains("<Error") {
        return Err(Failure::of_response(200, headers, text));
    }
    let has_result =
        text.contains("<CompleteMultipartUploadResult") && text.trim_end().ends_with('>');
    if has_result { Ok(()) } else { Err(Failure::transient(&"the response ends without a result")) }
}
