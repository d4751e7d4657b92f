//! The client of Prometheus' remote read.
//!
//! It asks for a stream of chunks, which is decoded as it arrives, and accepts samples, which is
//! all that M3 sends. If a server's stream cannot be used, it is asked for samples from then on.

use super::endpoint::{Endpoint, one_line};
use super::response::{self, BODY_BYTES_MAX, Response, is_unknown_endpoint, too_large};
use m3_coordinator::remote::{RemoteCall, RemoteError, RemoteReply, SeriesQuery};
use m3_formats::remote_read::response::{
    Account, Frame, ResponseError, add_chunk, chunks_of, empty_series, forget_reset_hints,
    messages, normalize, sampled_series,
};
use m3_formats::remote_read::{Query, decompress, encode_request, encode_streamed_request};
use m3_formats::snappy;
use m3_http::client::ClientRequest;
use m3_io::yield_now;
use m3_metric::labels::read_varint;
use m3_metric::time::{TIME_MS_MAX, TIME_MS_MIN};
use m3_metric::value::Series;
use std::cell::Cell;

/// Where Prometheus and m3ring serve remote read, and where M3 does.
pub(super) const PATHS: &[&str] = &["/api/v1/read", "/api/v1/prom/remote/read"];

const HEADERS: &[(&str, &str)] = &[
    ("Content-Type", "application/x-protobuf"),
    ("Content-Encoding", "snappy"),
    // M3 would apply gzip on top of snappy, and name only snappy.
    ("Accept-Encoding", "snappy"),
    ("X-Prometheus-Remote-Read-Version", "0.1.0"),
];
/// Memory is reserved in steps of this many bytes, and other tasks run between the steps.
const STEP_BYTES: usize = 64 << 10;
/// What decoding a chunk or a series counts toward a step, even if it has no samples.
const OVERHEAD_BYTES: usize = 64;

/// What the caller needs of the series.
#[derive(Clone, Copy, PartialEq, Eq)]
pub(super) enum Wanted {
    Samples,
    Labels,
}

/// What is known of a remote's endpoint.
pub(super) struct RemoteReader {
    paths: &'static [&'static str],
    /// The index of the path that worked last.
    path: Cell<usize>,
    asks_for_samples: Cell<bool>,
}

enum ReadError {
    Remote(RemoteError),
    /// The stream has an unknown encoding, or a cut of it would go unnoticed.
    UnusableStream,
}

impl From<RemoteError> for ReadError {
    fn from(error: RemoteError) -> Self {
        Self::Remote(error)
    }
}

impl From<ResponseError> for ReadError {
    fn from(error: ResponseError) -> Self {
        match error {
            ResponseError::Encoding(_) => Self::UnusableStream,
            _ => malformed(error),
        }
    }
}

fn malformed(why: impl ToString) -> ReadError {
    ReadError::Remote(RemoteError::Malformed(why.to_string()))
}

impl RemoteReader {
    /// A reader that tries `paths` until one exists.
    pub(super) const fn new(paths: &'static [&'static str]) -> Self {
        Self { paths, path: Cell::new(0), asks_for_samples: Cell::new(false) }
    }

    pub(super) async fn read(
        &self,
        endpoint: &Endpoint,
        (queries, wanted): (&[SeriesQuery], Wanted),
        call: &RemoteCall,
    ) -> Result<RemoteReply<Vec<Vec<Series>>>, RemoteError> {
        let query = |query: &SeriesQuery| Query {
            start_ms: query.start_ms.clamp(TIME_MS_MIN, TIME_MS_MAX),
            // M3 excludes the end. The coordinator drops what others send beyond it.
            end_ms: query.end_ms.saturating_add(1).clamp(TIME_MS_MIN, TIME_MS_MAX),
            matchers: query.matchers.clone(),
        };
        let queries: Vec<Query> = queries.iter().map(query).collect();

        loop {
            let asks_for_samples = self.asks_for_samples.get();
            let encode = if asks_for_samples { encode_request } else { encode_streamed_request };
            let mut response = self.send(endpoint, &encode(&queries), call).await?;
            let mut decoder = Decoder::new(queries.len(), wanted, call);

            match decoder.decode(&mut response).await {
                Ok(()) => return Ok(response.reply(decoder.results)),
                Err(ReadError::Remote(error)) => return Err(error),
                Err(ReadError::UnusableStream) if asks_for_samples => {
                    // The next read may reach a server that has been repaired.
                    self.asks_for_samples.set(false);
                    let why = "it is a stream without a length or with chunks of an unknown \
                               encoding, although samples were requested";
                    return Err(RemoteError::Malformed(why.to_owned()));
                }
                Err(ReadError::UnusableStream) => self.asks_for_samples.set(true),
            }
        }
    }

    async fn send<'a>(
        &self,
        endpoint: &'a Endpoint,
        body: &[u8],
        call: &'a RemoteCall,
    ) -> Result<Response<'a>, RemoteError> {
        let mut at = self.path.get();
        let mut untried = self.paths.len();

        loop {
            let path = self.paths[at];
            let request = ClientRequest { method: "POST", path, headers: HEADERS, body };
            untried -= 1;

            match response::send(endpoint, request, call).await {
                Err(error) if !is_unknown_endpoint(&error) => return Err(error),
                Err(RemoteError::Status { status, code, .. }) if untried == 0 => {
                    let message = "it has no remote read endpoint: check url and remoteReadUrl";
                    return Err(RemoteError::Status { status, code, message: message.to_owned() });
                }
                Err(_) => at = (at + 1) % self.paths.len(),
                Ok(response) => {
                    self.path.set(at);
                    return Ok(response);
                }
            }
        }
    }
}

/// Decodes one response within the limits of its read.
struct Decoder<'a> {
    /// The series of each query.
    results: Vec<Vec<Series>>,
    wanted: Wanted,
    call: &'a RemoteCall,
    samples: u64,
    /// Bytes that are reserved and not used yet.
    spare_bytes: usize,
    /// Bytes that were decoded since other tasks last ran.
    step_bytes: usize,
}

impl Account for Decoder<'_> {
    type Error = ReadError;

    fn charge(&mut self, samples: usize, bytes: usize) -> Result<(), ReadError> {
        self.samples += samples as u64;
        let most = self.call.limits.samples_max;
        if most > 0 && self.samples > most {
            return Err(ReadError::Remote(RemoteError::TooLarge(format!(
                "it has more than {most} samples, the limit of one query: query fewer series or a \
                 shorter range, or raise coordinator.query.prometheus.maxSamplesPerQuery"
            ))));
        }

        if bytes > self.spare_bytes {
            let more = bytes.max(STEP_BYTES);
            self.call.reserve(more as u64)?;
            self.spare_bytes += more;
        }

        self.spare_bytes -= bytes;
        self.step_bytes += bytes;
        Ok(())
    }
}

impl<'a> Decoder<'a> {
    fn new(queries: usize, wanted: Wanted, call: &'a RemoteCall) -> Self {
        let results = vec![Vec::new(); queries];
        Self { results, wanted, call, samples: 0, spare_bytes: 0, step_bytes: 0 }
    }

    async fn decode(&mut self, response: &mut Response<'_>) -> Result<(), ReadError> {
        let kind = response.content_type();
        if kind.starts_with("application/x-streamed-protobuf") {
            self.decode_stream(response).await?;
            if !response.is_of_m3() {
                self.results.iter_mut().flatten().for_each(forget_reset_hints);
            }
            return Ok(());
        }
        if kind.starts_with("text/") || kind.starts_with("application/json") {
            let kind = one_line(kind);
            return Err(malformed(format!("it is {kind}, not that of remote read: check the url")));
        }

        let message = self.read_message(response).await?;
        self.decode_samples(&message).await
    }

    async fn decode_stream(&mut self, response: &mut Response<'_>) -> Result<(), ReadError> {
        if response.ends_with_connection() {
            return Err(ReadError::UnusableStream);
        }

        let mut buffer = Vec::new();
        while response.read(&mut buffer).await? {
            let mut rest = buffer.as_slice();
            while let Some(frame) = Frame::take(&mut rest)? {
                self.decode_frame(frame).await?;
            }
            let taken = buffer.len() - rest.len();
            buffer.drain(..taken);
        }

        // Prometheus appends the text of an error that occurs after its first frame.
        match std::str::from_utf8(&buffer) {
            Ok("") => Ok(()),
            Ok(text) if !text.trim_end().contains(char::is_control) => {
                Err(malformed(format!("the stream ends with {:?}", one_line(text))))
            }
            _ => Err(malformed("the stream ends within a frame")),
        }
    }

    async fn decode_frame(&mut self, frame: Frame<'_>) -> Result<(), ReadError> {
        for message in frame.series() {
            let message = message?;
            let mut series = empty_series(message, self)?;
            if self.wanted == Wanted::Samples {
                for chunk in chunks_of(message) {
                    add_chunk(chunk?, &mut series, self)?;
                    self.give_way().await;
                }
            }
            self.add(frame.query, series).await?;
        }
        Ok(())
    }

    /// Reads and decompresses a response with samples.
    async fn read_message(&mut self, response: &mut Response<'_>) -> Result<Vec<u8>, ReadError> {
        let not_snappy = || malformed("the body is not a snappy block");
        let mut body = Vec::new();
        while body.len() < 10 && response.read(&mut body).await? {}

        // A block begins with the length of its content, which also bounds its own.
        let declared = read_varint(&mut body.as_slice()).map_err(|_| not_snappy())?;
        let declared = usize::try_from(declared).ok().filter(|bytes| *bytes <= BODY_BYTES_MAX);
        let declared = declared.ok_or_else(|| too_large(BODY_BYTES_MAX))?;
        while response.read(&mut body).await? {
            if body.len() > 32 + declared + declared / 6 {
                return Err(not_snappy());
            }
        }

        snappy::declared_len(&body, declared).map_err(|_| not_snappy())?;
        self.charge(0, declared)?;
        decompress(&body, declared).map_err(|_| not_snappy())
    }

    async fn decode_samples(&mut self, message: &[u8]) -> Result<(), ReadError> {
        let mut count = 0;
        for result in messages(message, 1) {
            for series in messages(result?, 1) {
                let series = match self.wanted {
                    Wanted::Samples => sampled_series(series?, self)?,
                    Wanted::Labels => empty_series(series?, self)?,
                };
                self.add(count, series).await?;
            }
            count += 1;
            self.give_way().await;
        }

        match self.results.len() as u64 {
            queries if queries == count => Ok(()),
            queries => Err(malformed(format!("it has {count} results for {queries} queries"))),
        }
    }

    async fn add(&mut self, query: u64, mut series: Series) -> Result<(), ReadError> {
        normalize(&mut series);
        let result = usize::try_from(query).ok().and_then(|query| self.results.get_mut(query));
        result
            .ok_or_else(|| malformed("it has series for a query that was not sent"))?
            .push(series);
        self.give_way().await;
        Ok(())
    }

    /// Lets other tasks run, and the read's timeout take effect, after each step.
    async fn give_way(&mut self) {
        self.step_bytes += OVERHEAD_BYTES;
        if self.step_bytes >= STEP_BYTES {
            self.step_bytes = 0;
            yield_now().await;
        }
    }
}
