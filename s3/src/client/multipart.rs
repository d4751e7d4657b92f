//! Multipart uploads.

use super::{Client, Operation};
use crate::error::RequestError;
use crate::request::xml_text;
use crate::s3::{Parts, Request, Response, parse_time};
use m3_io::boxed;

/// An upload in progress.
#[derive(Debug)]
pub struct Multipart<'a> {
    pub(super) client: &'a Client,
    pub(super) parts: Parts,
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
        let request = Parts::begin(&self.bucket.location, name);
        let read = |response: Response| Parts::begun(name, &response);
        Ok(Multipart { client: self, parts: self.send(&request, read).await? })
    }

    /// The first page of the unfinished uploads below `folder`.
    #[boxed]
    pub async fn list_uploads(&self, folder: &str) -> Result<Vec<UnfinishedUpload>, RequestError> {
        let folder = format!("{folder}/");
        let request = Request {
            query: vec![("prefix", self.bucket.location.key(&folder)), ("uploads", String::new())],
            ..Request::new(&self.bucket.location, Operation::List, &folder)
        };
        let prefix = self.bucket.location.key("");
        let parse = |element: &str| {
            Some(UnfinishedUpload {
                name: xml_text(element, "Key")?.strip_prefix(&prefix)?.to_owned(),
                id: xml_text(element, "UploadId")?,
                begun_ns: xml_text(element, "Initiated").as_deref().and_then(parse_time),
            })
        };
        let read = |response: Response| {
            Ok(response.text().split("<Upload>").skip(1).filter_map(parse).collect())
        };
        self.send(&request, read).await
    }

    /// Frees the parts of an upload.
    #[boxed]
    pub async fn abort_upload(&self, name: &str, id: &str) -> Result<(), RequestError> {
        self.send(&Parts::new(name, id).abort(&self.bucket.location), |_| Ok(())).await
    }
}

impl Multipart<'_> {
    /// Sends the next part. All but the last must have at least 5 MiB.
    #[boxed]
    pub async fn send(&mut self, part: &[u8]) -> Result<(), RequestError> {
        let request = self.parts.send(&self.client.bucket.location, part)?;
        self.client.send(&request, |response| self.parts.sent(&response)).await
    }

    #[boxed]
    pub async fn complete(&self) -> Result<(), RequestError> {
        let read = |response: Response| Parts::completed(&response);
        let request = self.parts.complete(&self.client.bucket.location);
        self.client.send_with(self.client.patience.for_completion(), &request, read).await
    }

    /// Frees the parts that were sent. If that fails, garbage collection or the bucket's lifecycle
    /// rules do it later.
    #[boxed]
    pub async fn abort(&self) {
        let request = self.parts.abort(&self.client.bucket.location);
        let _ = self.client.send(&request, |_| Ok(())).await;
    }
}
