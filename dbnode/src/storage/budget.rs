//! What one read may take of a core: time slices, memory, and requests to the bucket.

use super::find::Scanner;
use crate::error::FetchError;
use crate::query_memory::{QueryMemory, Reservation};
use crate::request::{CoreRequest, Request};
use crate::tenant::QueryOwner;
use crate::turn::QueryTurn;
use m3_io::budget::{MemoryReservation, Share};
use m3_io::time::{self, Monotonic};
use m3_io::{Either, failpoint, race};
use m3_metric::slices;
use m3_query::QueryError;
use m3_shard::block::BucketUsage;
use m3_shard::volumes::{VolumeFile, opening_bytes};
use std::future::poll_fn;
use std::pin::pin;
use std::rc::Rc;
use std::sync::Arc;
use std::task::Poll;
use std::time::Duration;

/// Series between two checks of the clock.
const SERIES_PER_CHECK: usize = 8;
/// Samples between two checks of the clock, so that long series are checked more often.
const SAMPLES_PER_CHECK: usize = 4_000;
/// How long a running query waits for memory that is about to be freed. Bounded, because the flush
/// that frees it may be waiting for this query.
const MEMORY_WAIT_MAX: Duration = Duration::from_secs(2);
/// A read that needs at most this much memory reserves none, and so is served even if the node is
/// nearly full.
pub(super) const UNRESERVED_BYTES_MAX: u64 = 64 << 10;
const RESERVATION_RETRY_EVERY: Duration = Duration::from_millis(50);
/// How often a read that waits for the bucket checks whether its caller is gone.
const CANCEL_CHECKED_EVERY: Duration = Duration::from_millis(100);
/// Retries of a throttled bucket end this long before the deadline, so that the client gets the
/// bucket's error instead of a timeout.
const RETRIES_END_BEFORE: Duration = Duration::from_millis(200);

/// What a read does with the samples in the bucket.
#[derive(Clone, Copy)]
pub(super) enum ObjectUse<'a> {
    /// A missing or corrupt object fails the read. For reads whose result cannot carry a warning.
    Required,
    /// A missing or corrupt object is left out, with a warning.
    WarnedOf,
    /// Only local samples are read.
    Skipped,
    /// Like [`Self::Required`], but only the series whose labels this function accepts are read
    /// from objects.
    Only(&'a dyn Fn(&[u8]) -> bool),
}

/// Whether a search that lacks memory ends, so that it can start over after an eviction.
#[derive(Clone, Copy, PartialEq, Eq)]
enum Restart {
    Never,
    Allowed,
    /// The search has failed only to release its files.
    Due,
}

impl Scanner {
    /// The time slices and limits of a read for background work, such as downsampling or repair.
    pub(super) async fn read_budget(&self, deadline: Monotonic) -> ReadBudget<'_> {
        self.begin_read(Some(&QueryOwner::internal()), deadline).await
    }

    /// The time slices and limits of a client's read. The slices count toward the CPU time of the
    /// client's tenant, by which the core schedules queries fairly.
    pub(super) async fn budget_of<R: Request>(&self, pending: &CoreRequest<R>) -> ReadBudget<'_> {
        let budget = self.begin_read(pending.owner(), pending.deadline()).await;
        ReadBudget {
            query: pending.budget.clone(),
            objects: ObjectUse::WarnedOf,
            has_client: true,
            ..budget
        }
    }

    async fn begin_read(&self, owner: Option<&QueryOwner>, deadline: Monotonic) -> ReadBudget<'_> {
        ReadBudget {
            scanner: self,
            deadline,
            turn: self.turns.begin_for(owner).await,
            series: 0,
            samples: 0,
            checks_memory: true,
            is_canceled: None,
            query: None,
            files: (0, None),
            restart: Restart::Never,
            objects: ObjectUse::Required,
            bucket: Rc::default(),
            counted_requests: 0,
            has_client: false,
        }
    }
}

/// A read's share of the core: it yields after each time slice, and fails at its deadline or when
/// the node runs out of memory.
pub(super) struct ReadBudget<'a> {
    scanner: &'a Scanner,
    deadline: Monotonic,
    turn: QueryTurn,
    series: usize,
    samples: usize,
    checks_memory: bool,
    /// Tells whether the caller has stopped waiting.
    is_canceled: Option<&'a dyn Fn() -> bool>,
    /// The account of the query, if the read is for one.
    query: Option<Arc<QueryMemory>>,
    /// The bytes of the files that stay open only for this read, and their reservation in the
    /// query's memory account.
    files: (u64, Option<Reservation>),
    restart: Restart,
    pub(super) objects: ObjectUse<'a>,
    pub(super) bucket: Rc<BucketUsage>,
    /// How many of this read's bucket requests have been added to the query's account.
    counted_requests: u64,
    has_client: bool,
}

impl<'a> ReadBudget<'a> {
    /// Makes the read fail as soon as `is_canceled` returns true. That is also checked at once:
    /// under overload, callers often give up while their read waits for its first time slice.
    pub(super) fn cancel_if(
        &mut self,
        is_canceled: &'a dyn Fn() -> bool,
    ) -> Result<(), FetchError> {
        self.is_canceled = Some(is_canceled);
        if is_canceled() { Err(FetchError::Canceled) } else { Ok(()) }
    }

    /// Lets the read continue when the node is at its memory limit.
    pub(super) const fn ignore_memory_limit(&mut self) {
        self.checks_memory = false;
    }

    /// Counts work equivalent to reading `samples` samples, which brings the next check of the
    /// deadline and the time slice closer.
    pub(super) const fn spend(&mut self, samples: usize) {
        self.samples = self.samples.saturating_add(samples);
    }

    /// Call this between two series, with the number of `samples` of the last series. Every few
    /// series it checks the deadline, and yields if the time slice is used up.
    pub(super) async fn pause(&mut self, samples: usize) -> Result<(), FetchError> {
        failpoint("fetch", b"");
        self.series += 1;
        self.spend(samples);
        if self.series < SERIES_PER_CHECK && self.samples < SAMPLES_PER_CHECK {
            return Ok(());
        }
        self.series = 0;
        self.samples = 0;
        self.look().await
    }

    /// Checks the deadline, and yields if the time slice is used up.
    pub(super) async fn look(&mut self) -> Result<(), FetchError> {
        if time::now() > self.deadline {
            return Err(FetchError::Timeout);
        }

        if self.turn.is_over() {
            if self.is_canceled.is_some_and(|is_canceled| is_canceled()) {
                return Err(FetchError::Canceled);
            }

            if self.checks_memory && self.scanner.state.shared.memory.is_full() {
                self.turn.end();
                self.wait_for_memory().await?;
            }
            self.turn.next().await;

            // Other tasks ran, and one of their writes may have panicked.
            self.scanner.state.check_usable()?;
        }
        Ok(())
    }

    /// Runs a computation that offers to pause at regular points ([`slices`]). At each pause it
    /// checks the deadline, and yields if the time slice is used up.
    pub(super) async fn run<F: Future>(&mut self, work: F) -> Result<F::Output, FetchError> {
        let mut work = pin!(work);
        loop {
            if let Some(output) = slices::resume(work.as_mut()) {
                return Ok(output);
            }
            self.look().await?;
        }
    }

    /// Awaits `work`, such as disk I/O, and lets other queries have the core meanwhile.
    pub(super) async fn wait<T>(&mut self, work: impl Future<Output = T>) -> Result<T, FetchError> {
        self.turn.end();
        let done = work.await;
        self.turn.next().await;
        self.scanner.state.check_usable()?;
        if time::now() > self.deadline { Err(FetchError::Timeout) } else { Ok(done) }
    }

    /// Like [`Self::wait`], for reads of the bucket. They end at the deadline, and count toward the
    /// query's limit of requests.
    pub(super) async fn wait_for_bucket<T>(
        &mut self,
        work: impl Future<Output = T>,
    ) -> Result<T, FetchError> {
        // Only a client's read retries throttled requests until its deadline. Background work has
        // deadlines of minutes, and is repeated as a whole if it fails.
        let left = self.deadline.since(time::now()).saturating_sub(RETRIES_END_BEFORE);
        self.bucket.deadline.set(self.has_client.then(|| time::now().plus(left)));
        self.turn.end();
        let done = self.supervise(work).await;
        self.bucket.deadline.set(None);
        let done = self.wait(async { done }).await??;

        let requests = self.bucket.requests.get();
        let more = requests - std::mem::replace(&mut self.counted_requests, requests);
        let Some((query, store)) = self.query.as_ref().zip(self.scanner.state.objects.get()) else {
            return Ok(done);
        };
        let most = store.setup.options.requests_per_query_max as u64;
        if query.add_bucket_requests(more) > most && most > 0 {
            return Err(FetchError::Query(QueryError::Execution(format!(
                "the query sends more than {most} requests to the bucket: query fewer series or a \
                 shorter range, or raise coordinator.limits.perQuery.maxBucketRequests"
            ))));
        }
        Ok(done)
    }

    /// Awaits `work`. Fails if the deadline passes, the read is canceled, or the node's memory is
    /// full and stays so for a short wait.
    ///
    /// The memory is checked each time `work` is about to be polled. One check at the start is not
    /// enough, since many reads could pass it before any of their responses takes memory.
    async fn supervise<T>(&self, work: impl Future<Output = T>) -> Result<T, FetchError> {
        let is_full = || self.checks_memory && self.scanner.state.shared.memory.is_full();
        let mut work = pin!(work);

        while time::now() < self.deadline {
            if self.is_canceled.is_some_and(|is_canceled| is_canceled()) {
                return Err(FetchError::Canceled);
            }

            let full = poll_fn(|_| if is_full() { Poll::Ready(()) } else { Poll::Pending });
            let span = CANCEL_CHECKED_EVERY.min(self.deadline.since(time::now()));
            match time::timeout(span, race(full, work.as_mut())).await {
                Ok(Either::Right(done)) => return Ok(done),
                Ok(Either::Left(())) => self.wait_for_memory().await?,
                Err(_) => {}
            }
        }
        Err(FetchError::Timeout)
    }

    async fn wait_for_memory(&self) -> Result<(), FetchError> {
        let until = time::now().plus(MEMORY_WAIT_MAX).min(self.deadline);
        let is_full = self.scanner.flusher.wait_for_memory(until).await;
        if is_full { Err(self.scanner.no_memory()) } else { Ok(()) }
    }

    /// Reserves the memory for opening those of `files` that are closed. A small file counts with
    /// its whole size: after a burst of new series, a file consists almost entirely of labels.
    pub(super) async fn reserve_to_open(
        &mut self,
        files: &[&VolumeFile],
    ) -> Result<Option<MemoryReservation>, FetchError> {
        let is_small = |file: &&&VolumeFile| file.opened().is_none() && !file.is_costly_to_open();
        let small_bytes = || files.iter().filter(is_small).map(|file| file.bytes).sum::<u64>();
        let bytes = async || small_bytes() + opening_bytes(files.iter().copied()).await;
        if files.iter().any(|file| file.is_costly_to_open()) {
            // The first call of `bytes` reads the footers from disk, so let other queries run
            // meanwhile.
            self.wait(bytes()).await?;
        }
        self.reserve(bytes).await
    }

    /// Reserves memory for an allocation that is too sudden for the periodic check in
    /// [`Self::look`]. Waits a short time if the memory is not free. `bytes` is called again at
    /// each retry, because another read may have opened the same files meanwhile.
    pub(super) async fn reserve(
        &mut self,
        bytes: impl AsyncFn() -> u64,
    ) -> Result<Option<MemoryReservation>, FetchError> {
        let scanner = self.scanner;
        if !self.checks_memory || self.files.0 + bytes().await <= UNRESERVED_BYTES_MAX {
            return Ok(None);
        }

        let memory = &scanner.state.shared.memory;
        // A read that already holds much memory fails at once, which frees that memory for others.
        let is_large = self.files.0 > memory.share(Share::QueryResults);
        let wait = if is_large { Duration::ZERO } else { MEMORY_WAIT_MAX };
        let until = time::now().plus(wait);

        loop {
            let bytes = bytes().await;
            if let Some(reservation) = memory.reserve_for_query(bytes) {
                return Ok(Some(reservation));
            }
            if self.restart == Restart::Allowed && scanner.flusher.expects_eviction() {
                self.restart = Restart::Due;
                return Err(FetchError::Canceled);
            }
            if time::now() >= until {
                return Err(FetchError::Memory(memory.reject_large_query(bytes)));
            }
            self.wait(time::sleep(RESERVATION_RETRY_EVERY)).await?;
        }
    }

    /// Runs `search`. If it lacks memory while the core evicts series, runs it once more after the
    /// eviction, for which it waits at most [`MEMORY_WAIT_MAX`].
    ///
    /// The search cannot wait in place. It holds the core's list of files, and the eviction frees
    /// memory only after all earlier holders have dropped that list.
    pub(super) async fn search_around_eviction<T>(
        &mut self,
        search: impl AsyncFn(&mut Self) -> Result<T, FetchError>,
    ) -> Result<T, FetchError> {
        let held_bytes = self.files.0;
        self.restart = Restart::Allowed;

        loop {
            let found = search(self).await;
            if std::mem::replace(&mut self.restart, Restart::Never) != Restart::Due {
                return found;
            }
            assert!(found.is_err(), "a search ends when it gets no memory");

            self.files.0 = held_bytes;
            if let Some(reservation) = &mut self.files.1 {
                reservation.shrink_to(held_bytes);
            }

            let until = time::now().plus(MEMORY_WAIT_MAX);
            while self.scanner.flusher.is_reclaiming() && time::now() < until {
                self.wait(time::sleep(RESERVATION_RETRY_EVERY)).await?;
            }
        }
    }

    /// Charges the query for a file that stays in memory until the read ends.
    pub(super) fn hold_file(&mut self, bytes: u64) -> Result<(), FetchError> {
        let (held_bytes, reservation) = &mut self.files;
        *held_bytes += bytes;
        let Some(query) = &self.query else { return Ok(()) };
        reservation.get_or_insert_with(|| query.hold()).grow_to(*held_bytes)
    }
}
