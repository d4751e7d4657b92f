//! The objects of a bucket, as one core reads and writes them.
//!
//! Queries read through a disk cache, which holds objects in *pieces* of a fixed size. Missing
//! pieces that are close together are joined into *spans*, and the spans are requested
//! concurrently. A query waits for pieces that another read is already requesting, since the
//! selectors of a query and the panels of a dashboard often need the same pieces. Background work
//! bypasses the cache, and is rate-limited.
//!
//! Always holds: the responses for all queries together fit into a fixed part of the memory limit.
//! A request waits for that memory first, then for a connection, then for the cache's file.

use crate::assembly::Assembly;
use crate::cache::{CACHE_DIR, Cache, PIECE_BYTES};
use crate::error::BucketError;
use crate::in_flight::InFlight;
use crate::options::BucketSetup;
use m3_io::budget::Share;
use m3_io::time::{self, Monotonic};
use m3_io::{CoreId, Semaphore, boxed, try_join_all};
use m3_s3::client::{Client, Multipart, RequestStats, Urgency};
use m3_s3::{FailureCause, RequestError};
use m3_shard::block::{
    Access, BlockError, BucketUsage, ObjectId, ObjectReader, ObjectRef, PagesRead,
};
use std::cell::Cell;
use std::ops::{AddAssign, Range};
use std::path::Path;
use std::rc::Rc;
use std::sync::Arc;
use std::time::Duration;

/// Ranges that are less far apart are requested as one, since a request costs more than the gap.
const GAP_BYTES: u64 = 256 << 10;
/// The most bytes of one request for a query. Several connections are faster than one large
/// request.
const SPAN_BYTES_MAX: u64 = 2 << 20;
const BACKGROUND_SPAN_BYTES_MAX: u64 = 8 << 20;
/// The requests of one read that are in flight, if the core's share of the concurrency allows.
const SPANS_AT_ONCE: usize = 32;
const BACKGROUND_SPANS_AT_ONCE: usize = 4;
/// Ranges that are read from the cache at a time.
const CACHED_AT_ONCE: usize = 8;
/// A query prefetches at most so many bytes, and 1/N of the core's cache.
const PREFETCH_BYTES_MAX: u64 = 32 << 20;
const PREFETCH_PART: u64 = 8;
/// A response is in memory so many times: in a buffer that grows by doubling, and as pieces.
const TRANSFER_COPIES: u64 = 3;

/// A core's use of the bucket since the start.
#[derive(Clone, Copy, Debug, Default)]
pub struct StoreStats {
    pub requests: RequestStats,
    /// Pieces that queries found in the cache.
    pub cache_hits: u64,
    /// Pieces that queries had to request.
    pub cache_misses: u64,
    pub cache_bytes: u64,
    /// The memory of the responses that are not in the cache yet.
    pub response_bytes: u64,
}

impl AddAssign for StoreStats {
    fn add_assign(&mut self, other: Self) {
        self.requests += other.requests;
        self.cache_hits += other.cache_hits;
        self.cache_misses += other.cache_misses;
        self.cache_bytes += other.cache_bytes;
        self.response_bytes += other.response_bytes;
    }
}

/// One core's access to the bucket.
#[derive(Debug)]
pub struct ObjectStore {
    pub setup: Arc<BucketSetup>,
    pub(crate) client: Client,
    cache: Rc<Cache>,
    in_flight: InFlight,
    /// A permit for each byte that queries may be requesting or writing to the cache.
    transfers: Semaphore,
    transfer_bytes_max: u64,
    span_bytes_max: u64,
    /// The core's share of the rate of background work; 0 is no limit.
    bytes_per_second: u64,
    /// The earliest time at which the rate limit allows the next background transfer.
    paced_until: Cell<Monotonic>,
    hits: Cell<u64>,
    misses: Cell<u64>,
}

impl ObjectStore {
    /// The store for one of a node's `cores`, which share the node's limits evenly. A
    /// `memory_limit` of 0 means no limit.
    #[must_use]
    pub fn new(
        setup: Arc<BucketSetup>,
        data_dir: &Path,
        core: CoreId,
        cores: u16,
        memory_limit: u64,
    ) -> Rc<Self> {
        let options = &setup.options;
        let reads_max = options.concurrency.div_ceil(cores.into()).max(1);
        let client = Client::new(Arc::clone(&setup.bucket), reads_max);
        let path = data_dir.join(CACHE_DIR).join(format!("core-{:04}", core.0));
        let memory = Share::BucketResponses.of_or_unlimited(memory_limit);
        let transfer_bytes = memory / TRANSFER_COPIES / u64::from(cores);
        let transfer_bytes = transfer_bytes.max(PIECE_BYTES);

        Rc::new(Self {
            client: client.expect("the setup has made a client before"),
            cache: Cache::new(path, options.cache_bytes / u64::from(cores)),
            in_flight: InFlight::default(),
            transfers: Semaphore::new(transfer_bytes as usize),
            transfer_bytes_max: transfer_bytes,
            span_bytes_max: SPAN_BYTES_MAX.min(transfer_bytes),
            bytes_per_second: options.bytes_per_second.div_ceil(cores.into()),
            paced_until: Cell::new(time::now()),
            hits: Cell::new(0),
            misses: Cell::new(0),
            setup,
        })
    }

    /// Access to the bucket without a disk cache, for a command-line tool.
    #[must_use]
    pub fn uncached(setup: Arc<BucketSetup>) -> Rc<Self> {
        Self::new(setup, Path::new(""), CoreId::FIRST, 1, 0)
    }

    #[must_use]
    pub const fn client(&self) -> &Client {
        &self.client
    }

    #[must_use]
    pub fn reader(self: &Rc<Self>) -> Rc<dyn ObjectReader> {
        Rc::clone(self) as _
    }

    #[must_use]
    pub fn stats(&self) -> StoreStats {
        let requested = self.transfer_bytes_max.saturating_sub(self.transfers.available() as u64);
        StoreStats {
            requests: self.client.stats(),
            cache_hits: self.hits.get(),
            cache_misses: self.misses.get(),
            cache_bytes: self.cache.bytes(),
            response_bytes: requested * TRANSFER_COPIES,
        }
    }

    /// Sets the disk cache's capacity to its present size plus `spare_bytes`, up to its configured
    /// limit. A negative `spare_bytes` shrinks the cache.
    #[boxed]
    pub async fn fit_cache(&self, spare_bytes: i64) {
        self.cache.fit(spare_bytes).await;
    }

    /// Waits until background work may transfer `bytes`.
    async fn pace(&self, bytes: u64) {
        let Some(nanos) = bytes.saturating_mul(1_000_000_000).checked_div(self.bytes_per_second)
        else {
            return;
        };
        let begin = self.paced_until.get().max(time::now());
        self.paced_until.set(begin.plus(Duration::from_nanos(nanos)));
        time::sleep_until(begin).await;
    }

    /// Requests exactly the bytes `span` of an object.
    async fn fetch(
        &self,
        object: ObjectId,
        span: Range<u64>,
        usage: Option<&BucketUsage>,
    ) -> Result<Vec<u8>, BlockError> {
        let len = span.end - span.start;
        let urgency = match usage {
            Some(usage) => {
                usage.requests.update(|requests| requests + 1);
                usage.bytes.update(|bytes| bytes + len);
                Urgency::Query { deadline: usage.deadline.get() }
            }
            None => {
                self.pace(len).await;
                Urgency::Background
            }
        };

        match self.client.get_range(&object.to_string(), span, urgency).await {
            Ok(bytes) if bytes.len() as u64 == len => Ok(bytes),
            Ok(_) => Err(BlockError::Unknown("fewer bytes than were uploaded")),
            Err(error) if error.is(FailureCause::Missing) => Err(BlockError::MissingObject(object)),
            Err(error) => Err(BlockError::Bucket(error.into())),
        }
    }

    async fn read_directly(
        &self,
        object: ObjectId,
        ranges: &[Range<u64>],
    ) -> Result<Vec<Vec<u8>>, BlockError> {
        let read = async |(span, count): (Range<u64>, usize)| {
            Ok::<_, BlockError>((span.start, self.fetch(object, span, None).await?, count))
        };
        let spans = join(ranges.iter().cloned(), BACKGROUND_SPAN_BYTES_MAX);
        let spans = try_join_all(BACKGROUND_SPANS_AT_ONCE, spans.into_iter().map(&read));

        let mut ranges = ranges.iter();
        let mut read = Vec::with_capacity(ranges.len());
        for (begin, bytes, count) in spans.await? {
            let within = |of: &Range<u64>| (of.start - begin) as usize..(of.end - begin) as usize;
            read.extend(ranges.by_ref().take(count).map(|range| bytes[within(range)].to_vec()));
        }
        Ok(read)
    }

    /// Requests the fixed-size pieces of `object` with the ascending numbers `pieces`, caches them,
    /// and adds them to `result`.
    async fn fetch_pieces(
        &self,
        object: ObjectRef,
        pieces: &[u64],
        usage: &BucketUsage,
        result: &Assembly<'_>,
    ) -> Result<(), BlockError> {
        let fetch = async |(span, _): (Range<u64>, usize)| {
            debug_assert!(
                span.end - span.start <= self.transfer_bytes_max,
                "a response fits into the memory for transfers"
            );
            let first = span.start / PIECE_BYTES;
            let memory = self.transfers.acquire((span.end - span.start) as usize).await;
            let response = self.fetch(object.id, span, Some(usage)).await?;

            let mut copies = Vec::new();
            for (piece, bytes) in (first..).zip(response.chunks(PIECE_BYTES as usize)) {
                if pieces.binary_search(&piece).is_ok() {
                    result.add_piece(piece, bytes);
                    copies.push(((object.id, piece), bytes.to_vec()));
                }
            }
            drop(response);
            self.cache.insert(copies, memory).await;
            Ok(())
        };

        self.misses.update(|misses| misses + pieces.len() as u64);
        let bytes_of =
            |piece: &u64| piece * PIECE_BYTES..object.bytes.min((piece + 1) * PIECE_BYTES);
        let spans = join(pieces.iter().map(bytes_of), self.span_bytes_max);
        try_join_all(SPANS_AT_ONCE, spans.into_iter().map(&fetch)).await.map(drop)
    }

    /// Fetches those of the fixed-size `pieces` of `object` that the disk cache lacks, like
    /// [`Self::fetch_pieces`]. For pieces that another read is already requesting, it waits until
    /// that read has cached them.
    async fn fetch_uncached(
        &self,
        object: ObjectRef,
        mut pieces: Vec<u64>,
        usage: &BucketUsage,
        result: &Assembly<'_>,
    ) -> Result<(), BlockError> {
        let is_uncached = |piece: &u64| !self.cache.has((object.id, *piece));
        pieces.retain(is_uncached);
        if pieces.is_empty() {
            return Ok(());
        }

        let (own, mut others) = self.in_flight.divide(object.id, pieces);
        self.fetch_pieces(object, &own.pieces, usage, result).await?;
        drop(own);

        // Fetch what is still missing after the wait. The other read may have failed or timed out,
        // or the cache may be too small.
        others.wait().await;
        others.pieces.retain(is_uncached);
        self.fetch_pieces(object, &others.pieces, usage, result).await
    }

    async fn read_cached(
        &self,
        object: ObjectRef,
        ranges: &[Range<u64>],
        access: Access<'_>,
        usage: &BucketUsage,
    ) -> Result<Vec<Vec<u8>>, BlockError> {
        let pieces_of =
            |range: &Range<u64>| range.start / PIECE_BYTES..range.end.div_ceil(PIECE_BYTES);
        let mut pieces: Vec<u64> = ranges.iter().flat_map(pieces_of).collect();
        pieces.dedup();

        let returned = if matches!(access, Access::Prefetch(_)) { &[] } else { ranges };
        let result = Assembly::new(returned);
        if matches!(access, Access::Refresh(_)) || self.cache.capacity_bytes() == 0 {
            self.fetch_pieces(object, &pieces, usage, &result).await?;
        } else {
            self.fetch_uncached(object, pieces, usage, &result).await?;
        }

        let add_cached = async |range: &Range<u64>| {
            let mut bytes = Vec::new();
            let mut evicted = Vec::new();
            for piece in pieces_of(range).filter(|piece| !result.has_piece(*piece)) {
                let begin = piece * PIECE_BYTES;
                let within = range.start.max(begin) - begin..PIECE_BYTES.min(range.end - begin);
                bytes.clear();
                bytes.reserve((within.end - within.start) as usize);
                if self.cache.read((object.id, piece), within, &mut bytes).await {
                    self.hits.update(|hits| hits + 1);
                    result.add(range.start.max(begin), &bytes);
                } else {
                    evicted.push(piece);
                }
            }
            self.fetch_pieces(object, &evicted, usage, &result).await
        };
        try_join_all(CACHED_AT_ONCE, returned.iter().map(|range| add_cached(range))).await?;
        Ok(result.finish())
    }
}

impl ObjectReader for ObjectStore {
    fn read<'a>(
        &'a self,
        object: ObjectRef,
        ranges: &'a [Range<u64>],
        access: Access<'a>,
    ) -> PagesRead<'a> {
        debug_assert!(ranges.iter().all(|of| of.end <= object.bytes), "ranges are in the object");
        match access {
            Access::Background => Box::pin(self.read_directly(object.id, ranges)),
            Access::Query(usage) | Access::Refresh(usage) | Access::Prefetch(usage) => {
                Box::pin(self.read_cached(object, ranges, access, usage))
            }
        }
    }

    fn prefetch_bytes_max(&self) -> u64 {
        PREFETCH_BYTES_MAX.min(self.cache.capacity_bytes() / PREFETCH_PART)
    }
}

/// Joins ascending ranges that are near each other. Returns each joined range, with the number of
/// ranges in it.
fn join(ranges: impl Iterator<Item = Range<u64>>, bytes_max: u64) -> Vec<(Range<u64>, usize)> {
    let mut spans: Vec<(Range<u64>, usize)> = Vec::new();
    for range in ranges {
        match spans.last_mut() {
            Some((span, count))
                if range.start < span.end + GAP_BYTES && range.end - span.start <= bytes_max =>
            {
                span.end = span.end.max(range.end);
                *count += 1;
            }
            _ => spans.push((range, 1)),
        }
    }
    spans
}

/// An object that is being written. A small one takes a single request.
pub(crate) struct ObjectUpload<'a> {
    store: &'a ObjectStore,
    object: ObjectRef,
    unsent: Vec<u8>,
    parts: Option<Multipart<'a>>,
}

impl<'a> ObjectUpload<'a> {
    pub(crate) const fn new(store: &'a ObjectStore, id: ObjectId) -> Self {
        Self { store, object: ObjectRef { id, bytes: 0 }, unsent: Vec::new(), parts: None }
    }

    pub(crate) async fn append(&mut self, bytes: &[u8]) -> Result<(), RequestError> {
        self.object.bytes += bytes.len() as u64;
        self.unsent.extend_from_slice(bytes);

        // Some S3 implementations need all parts but the last to have the same size. The last part
        // must not be empty, hence `>`.
        let part_bytes = self.store.setup.part_bytes;
        while self.unsent.len() > part_bytes {
            let rest = self.unsent.split_off(part_bytes);
            self.send_part().await?;
            self.unsent = rest;
        }
        Ok(())
    }

    async fn send_part(&mut self) -> Result<&Multipart<'a>, RequestError> {
        let parts = match self.parts.take() {
            Some(parts) => parts,
            None => self.store.client.begin_upload(&self.object.id.to_string()).await?,
        };
        let parts = self.parts.insert(parts);
        self.store.pace(self.unsent.len() as u64).await;
        parts.send(&self.unsent).await?;
        Ok(parts)
    }

    pub(crate) async fn finish(&mut self) -> Result<ObjectRef, BucketError> {
        let client = &self.store.client;
        let name = self.object.id.to_string();
        if self.parts.is_none() {
            self.store.pace(self.unsent.len() as u64).await;
            client.put(&name, &self.unsent).await?;
            return Ok(self.object);
        }

        match self.send_part().await?.complete().await {
            // If the response to a successful completion was lost, its retry fails. So an error
            // counts only if the object does not exist.
            Err(error) if !client.exists(&name).await? => Err(error.into()),
            _ => Ok(self.object),
        }
    }

    pub(crate) async fn abort(&self) {
        if let Some(parts) = &self.parts {
            parts.abort().await;
        }
    }
}

#[cfg(test)]
mod tests;
