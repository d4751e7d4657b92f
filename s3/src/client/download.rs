//! The download of a whole object, which resumes where a connection broke.

use super::Client;
use super::exchange::{Signing, read_piece, rejection};
use crate::error::RequestError;
use crate::request::{BACKOFF, Failure};
use crate::s3::Request;
use m3_http::client::ClientResponse;
use m3_io::time;

impl Client {
    /// Gives the first `bytes` of an object to `take`, piece by piece, until that returns false.
    pub(super) async fn download(
        &self,
        name: &str,
        bytes: u64,
        take: impl AsyncFn(Vec<u8>) -> bool,
    ) -> Result<(), RequestError> {
        let request = Request::get(&self.bucket.location, name, bytes);
        let mut taken = 0;
        let mut retries = 0;

        while taken < bytes {
            let mut response = self.open(&request, taken).await?;
            // A server may ignore the range, and send everything.
            let mut received = if response.head.status == 206 { taken } else { 0 };

            let failure = loop {
                let mut piece = Vec::new();
                match read_piece(&mut response, &mut piece, self.patience.silence_max).await {
                    Ok(true) if taken < bytes => {}
                    Ok(_) => break Failure::transient(&"the connection was closed early"),
                    Err(failure) => break failure,
                }

                let first = received;
                received += piece.len() as u64;
                let end = received.min(bytes);
                if end > taken {
                    piece.truncate((end - first) as usize);
                    piece.drain(..(taken - first) as usize);
                    taken = end;
                    retries = 0;
                    if !take(piece).await {
                        return Ok(());
                    }
                }
            };

            if taken < bytes {
                if retries == self.patience.retries {
                    return Err(failure.after(retries).into_error(&request.wanted));
                }
                time::sleep(BACKOFF.pause_after(retries)).await;
                retries += 1;
            }
        }

        Ok(())
    }

    /// The response with the bytes of an object from `first` on.
    async fn open(
        &self,
        request: &Request<'_>,
        first: u64,
    ) -> Result<ClientResponse<'_>, RequestError> {
        // Some servers respond with another status if the range is the whole object.
        let range = (first > 0).then(|| format!("bytes={first}-"));
        let silence_max = self.patience.silence_max;
        let attempt = async |signing: Signing<'_>| {
            let response = self.begin(request, range.as_deref(), signing, silence_max).await?;
            match response.head.status {
                200..300 => Ok(response),
                _ => Err(rejection(response, silence_max).await),
            }
        };
        self.with_retries(self.patience, request, attempt).await
    }
}
