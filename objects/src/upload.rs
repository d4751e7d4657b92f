//! A multipart upload of a helper thread.

use crate::bucket::Bucket;
use crate::error::RequestError;
use crate::s3::Parts;

pub struct Upload<'a>(Parts<'a>);

impl<'a> Upload<'a> {
    pub fn begin(bucket: &'a Bucket, name: &str) -> Result<Self, RequestError> {
        let request = Parts::begin(bucket, name);
        bucket.send(&request, |response| Parts::begun(bucket, name, &response)).map(Self)
    }

    pub fn send(&mut self, part: &[u8]) -> Result<(), RequestError> {
        let bucket = self.0.bucket;
        bucket.send(&self.0.send(part)?, |response| self.0.sent(&response))
    }

    pub fn complete(&self) -> Result<(), RequestError> {
        self.0.bucket.send(&self.0.complete(), |response| Parts::completed(&response))
    }

    /// Frees the parts that were sent.
    pub fn abort(&self) {
        // The caller reports what made it fail; parts that stay are removed by the bucket's rules.
        let _ = self.0.bucket.send(&self.0.abort(), |_| Ok(()));
    }
}
