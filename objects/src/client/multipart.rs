//! Multipart uploads of a core. The object becomes visible only when all parts are sent.

use super::exchange::{Patience, Request, Response};
use super::{Client, Operation, parse_time};
use crate::error::RequestError;
use crate::request::{Failure, header, xml_text};
use crate::upload::check_completion;
use rusty_s3::Method;

/// The most parts of an upload, by the S3 API.
const PARTS_MAX: usize = 10_000;

/// An upload in progress.
#[derive(Debug)]
pub struct Multipart<'a> {
    client: &'a Client,
    name: String,
    id: String,
    /// The entity tags of the parts so far.
    tags: Vec<String>,
}

/// An upload that was neither completed nor aborted. The storage bills its parts.
#[derive(Clone, Debug)]
pub struct UnfinishedUpload {
    /// The name of its object.
    pub name: String,
    pub id: String,
    /// When it began, by the storage's clock.
    pub begun_ns: Option<i64>,
}

impl Client {
    pub async fn begin_upload(&self, name: &str) -> Result<Multipart<'_>, RequestError> {
        let request = Request {
            query: vec![("uploads", String::new())],
            body: Some(b""),
            ..self.request(Operation::Put, Method::Post, name)
        };
        let read = |response: Response| {
            let id = xml_text(&String::from_utf8_lossy(&response.body), "UploadId");
            id.ok_or_else(|| Failure::permanent(&"the storage gives the upload no id"))
        };
        let id = self.send(&request, read).await?;
        Ok(Multipart { client: self, name: name.to_owned(), id, tags: Vec::new() })
    }

    /// The first page of the unfinished uploads below `folder`.
    pub async fn list_uploads(&self, folder: &str) -> Result<Vec<UnfinishedUpload>, RequestError> {
        let folder = format!("{folder}/");
        let request = Request {
            key: None,
            query: vec![("prefix", self.bucket.key(&folder)), ("uploads", String::new())],
            ..self.request(Operation::List, Method::Get, &folder)
        };
        let prefix = self.bucket.key("");
        let parse = |element: &str| {
            Some(UnfinishedUpload {
                name: xml_text(element, "Key")?.strip_prefix(&prefix)?.to_owned(),
                id: xml_text(element, "UploadId")?,
                begun_ns: xml_text(element, "Initiated").as_deref().and_then(parse_time),
            })
        };
        let read = |response: Response| {
            let text = String::from_utf8_lossy(&response.body);
            Ok(text.split("<Upload>").skip(1).filter_map(parse).collect())
        };
        self.send(&request, read).await
    }

    /// Frees the parts of an upload.
    pub async fn abort_upload(&self, name: &str, id: &str) -> Result<(), RequestError> {
        let request = Request {
            query: vec![("uploadId", id.to_owned())],
            ..self.request(Operation::Delete, Method::Delete, name)
        };
        self.send(&request, |_| Ok(())).await
    }
}

impl Multipart<'_> {
    /// Sends the next part. All but the last must have at least 5 MiB.
    pub async fn send(&mut self, part: &[u8]) -> Result<(), RequestError> {
        let number = self.tags.len() + 1;
        let request = Request {
            query: vec![("partNumber", number.to_string()), ("uploadId", self.id.clone())],
            body: Some(part),
            ..self.client.request(Operation::Put, Method::Put, &self.name)
        };
        if number > PARTS_MAX {
            let why = format!("it has more than {PARTS_MAX} parts");
            return Err(Failure::permanent(&why).into_error(&request.wanted));
        }

        let read = |response: Response| {
            let tag = header(&response.headers, "etag").map(str::to_owned);
            tag.ok_or_else(|| Failure::permanent(&"the storage gives a part no ETag"))
        };
        self.tags.push(self.client.send(&request, read).await?);
        Ok(())
    }

    pub async fn complete(&self) -> Result<(), RequestError> {
        let bucket = &self.client.bucket;
        let key = bucket.key(&self.name);
        let tags = self.tags.iter().map(String::as_str);
        let body = bucket.actions.complete_multipart_upload(None, &key, &self.id, tags).body();
        let request = Request {
            query: vec![("uploadId", self.id.clone())],
            body: Some(body.as_bytes()),
            patience: Patience::COMPLETION,
            ..self.client.request(Operation::Put, Method::Post, &self.name)
        };
        let read = |response: Response| {
            check_completion(&response.headers, &String::from_utf8_lossy(&response.body))
        };
        self.client.send(&request, read).await
    }

    /// Frees the parts that were sent. If that fails, garbage collection does it later.
    pub async fn abort(&self) {
        let _ = self.client.abort_upload(&self.name, &self.id).await;
    }
}
