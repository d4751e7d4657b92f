//! The steps of a multipart upload. The object becomes visible only when all parts are sent.

use super::{Location, Operation, Request, Response};
use crate::error::RequestError;
use crate::request::{Failure, header, xml_text};
use rusty_s3::Method;

/// The most parts of an upload, by the S3 API.
const PARTS_MAX: usize = 10_000;

/// An upload in progress. Each step has a request, and a method that reads its response.
#[derive(Debug, Default)]
pub(crate) struct Parts {
    name: String,
    id: String,
    /// The entity tags of the parts so far.
    tags: Vec<String>,
}

impl Parts {
    pub(crate) fn new(name: &str, id: &str) -> Self {
        Self { name: name.to_owned(), id: id.to_owned(), tags: Vec::new() }
    }

    pub(crate) fn begin(location: &Location, name: &str) -> Request<'static> {
        let query = vec![("uploads", String::new())];
        Request { method: Method::Post, query, ..Request::put(location, name, Vec::new()) }
    }

    pub(crate) fn begun(name: &str, response: &Response) -> Result<Self, Failure> {
        let id = xml_text(&response.text(), "UploadId");
        let id = id.ok_or_else(|| Failure::permanent(&"the storage gives the upload no id"))?;
        Ok(Self::new(name, &id))
    }

    /// Builds the request that uploads the next `part` of a multipart upload. All parts but the
    /// last must have at least 5 MiB.
    pub(crate) fn send<'b>(
        &self,
        location: &Location,
        part: &'b [u8],
    ) -> Result<Request<'b>, RequestError> {
        let number = self.tags.len() + 1;
        let query = vec![("partNumber", number.to_string()), ("uploadId", self.id.clone())];
        let request = Request { query, ..Request::put(location, &self.name, part) };
        if number > PARTS_MAX {
            let why = format!("it has more than {PARTS_MAX} parts");
            return Err(Failure::permanent(&why).into_error(&request.wanted));
        }
        Ok(request)
    }

    pub(crate) fn sent(&mut self, response: &Response) -> Result<(), Failure> {
        // The tags are sent back as XML, which cannot represent every character.
        let is_printable = |tag: &&str| tag.bytes().all(|byte| (b' '..=b'~').contains(&byte));
        let tag = header(&response.headers, "etag").filter(is_printable);
        let tag =
            tag.ok_or_else(|| Failure::permanent(&"the storage gives a part no valid ETag"))?;
        self.tags.push(tag.to_owned());
        Ok(())
    }

    pub(crate) fn complete(&self, location: &Location) -> Request<'static> {
        let key = location.key(&self.name);
        let tags = self.tags.iter().map(String::as_str);
        let body = location.actions.complete_multipart_upload(None, &key, &self.id, tags).body();
        let body = body.expect("the tags are printable ASCII");
        Request {
            method: Method::Post,
            query: vec![("uploadId", self.id.clone())],
            ..Request::put(location, &self.name, body.into_bytes())
        }
    }

    /// Checks the response to the request that completes a multipart upload. The storage sends the
    /// status 200 before it joins the parts, so only the body says whether that has succeeded.
    pub(crate) fn completed(response: &Response) -> Result<(), Failure> {
        let text = response.text();
        if text.contains("<Error") {
            return Err(Failure::of_response(200, &response.headers, &text));
        }
        if !text.contains("<CompleteMultipartUploadResult") || !text.trim_end().ends_with('>') {
            return Err(Failure::transient(&"the response ends without a result"));
        }
        Ok(())
    }

    /// Builds the request that aborts the multipart upload, so that the storage deletes its parts.
    pub(crate) fn abort(&self, location: &Location) -> Request<'static> {
        let query = vec![("uploadId", self.id.clone())];
        Request { query, ..Request::new(location, Operation::Delete, &self.name) }
    }
}
