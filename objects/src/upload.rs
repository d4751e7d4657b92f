//! A multipart upload of a helper thread.

use crate::bucket::Bucket;
use crate::error::RequestError;
use crate::s3::Parts;

pub struct Upload<'a> {
    bucket: &'a Bucket,
    parts: Parts<'a>,
}

impl<'a> Upload<'a> {
    pub fn begin(bucket: &'a Bucket, name: &str) -> Result<Self, RequestError> {
        let request = Parts::begin(&bucket.location, name);
        let parts =
            bucket.send(&request, |response| Parts::begun(&bucket.location, name, &response))?;
        Ok(Self { bucket, parts })
    }

    pub fn send(&mut self, part: &[u8]) -> Result<(), RequestError> {
        self.bucket.send(&self.parts.send(part)?, |response| self.parts.sent(&response))
    }

    pub fn complete(&self) -> Result<(), RequestError> {
        self.bucket.send(&self.parts.complete(), |response| Parts::completed(&response))
    }

    /// Frees the parts that were sent.
    pub fn abort(&self) {
        // The caller reports what made it fail; parts that stay are removed by the bucket's rules.
        let _ = self.bucket.send(&self.parts.abort(), |_| Ok(()));
    }
}
