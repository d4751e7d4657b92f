//! Sends requests to a target until it has accepted or rejected each of their samples.
//!
//! A failure that is not about the samples is retried. A request that the target rejects is sent
//! again in halves, down to single samples, because Prometheus stores nothing of a request with one
//! bad sample. That does not apply to a target that is known to store the other samples.

use super::batch::{Chain, Encoding, Request};
use super::deferred::Deferred;
use super::target::{ForwardTarget, Receiver, SendError, TargetSettings, TargetStats};
use m3_dbnode::error::FetchError;
use m3_io::time::{self, Monotonic};
use m3_io::{Backoff, Either, Gate, Semaphore, race, spawn_join};
use m3_metric::Labels;
use m3_metric::labels::METRIC_NAME;
use std::cell::{Cell, RefCell};
use std::pin::{Pin, pin};
use std::rc::Rc;
use std::time::Duration;

/// A request that fails for so long fails its job, so that another replica gets a try.
const RETRY_FOR: Duration = Duration::from_secs(300);
/// The longest `Retry-After` that is honored.
const RETRY_AFTER_MAX: Duration = Duration::from_secs(60);
/// The first and the longest pause of a throttled request. Tokens beyond the target's burst would
/// go unused during a long one.
const THROTTLED_PAUSES: Backoff = Backoff::new(Duration::from_millis(50), Duration::from_secs(2));
/// A rejected request is split to find its bad samples. Splitting may take half of the time on
/// average, and this long without a break. Beyond that, a rejected request is skipped as a whole.
/// Otherwise forwarding could never catch up with a target that rejects many samples.
const SPLIT_FOR: Duration = Duration::from_secs(120);
/// The halves of a request are sent concurrently until it has been halved so many times.
const CONCURRENT_HALVINGS: u32 = 3;
/// The pause between two warnings of a core about one target.
const WARN_EVERY: Duration = Duration::from_secs(60);

/// The warning that a target other than m3ring is sent series without a metric name.
pub const NAMELESS: &str = "is sent series without a metric name, such as Graphite's. Prometheus \
    drops them and reports success, so they count as unconfirmed. To leave them out, give it the \
    selector '{__name__!=\"\"}'";

/// The warning that a target other than m3ring is sent deltas.
pub const DELTAS: &str = "is sent series of deltas, which it may take for cumulative counters. \
    Query them there with sum_over_time() in place of increase(), or leave them out with the \
    selector '{__temporality__=\"\"}'";

impl SendError {
    /// Whether the target rejected the samples themselves, so that repeating the request cannot
    /// help. Any other status means trouble at the target, or a mistake in the configuration.
    fn is_rejection(&self) -> bool {
        matches!(self, Self::Status { status: 400 | 409 | 413 | 422, .. } | Self::Partial { .. })
            || self.is_about_histograms()
    }

    /// Whether the target has native histograms disabled. Prometheus then stores nothing of the
    /// request, and only the text of its response distinguishes that from a temporary failure.
    fn is_about_histograms(&self) -> bool {
        matches!(self, Self::Status { status: 400 | 500, text, .. }
            if text.contains("native histograms are disabled"))
    }

    /// Whether this is Mimir's rejection of some samples. Mimir stores the request's other samples.
    fn is_of_mimir(&self) -> bool {
        matches!(self, Self::Status { status: 400, text, .. } if text.contains("(err-mimir-"))
    }
}

/// What the requests of one read share.
#[derive(Clone)]
struct Round {
    stop: Gate,
    /// Collects the tenants that the target throttles, for their backlogs. If `None`, throttled
    /// requests are retried instead.
    deferred: Option<Rc<Deferred>>,
}

/// Sends one core's requests to one target.
pub(super) struct Sender {
    pub settings: TargetSettings,
    pub encoding: Encoding,
    client: Rc<dyn ForwardTarget>,
    backoff: Backoff,
    /// Limits the concurrent requests. A request keeps its slot between retries, unless the target
    /// has throttled it.
    slots: Semaphore,
    concurrency: u32,
    /// The time recently spent on sending halves of rejected requests, and when that was last
    /// updated. See [`Self::add_split_time`].
    split_time: Cell<(Duration, Monotonic)>,
    stats: RefCell<TargetStats>,
    warned_at: Cell<Option<Monotonic>>,
}

impl Sender {
    pub(super) fn new(
        settings: TargetSettings,
        client: Rc<dyn ForwardTarget>,
        encoding: Encoding,
        backoff: Backoff,
        concurrency: usize,
    ) -> Self {
        let TargetSettings { name, url, selector, .. } = settings.clone();
        Self {
            settings,
            encoding,
            client,
            backoff,
            slots: Semaphore::new(concurrency),
            concurrency: u32::try_from(concurrency).unwrap_or(u32::MAX),
            split_time: Cell::new((Duration::ZERO, time::now())),
            stats: RefCell::new(TargetStats { name, url, selector, ..TargetStats::default() }),
            warned_at: Cell::new(None),
        }
    }

    pub(super) fn stats(&self) -> TargetStats {
        self.stats.borrow().clone()
    }

    /// Keeps a failure for the status.
    pub(super) fn set_last_error(&self, why: String) {
        self.stats.borrow_mut().last_error = Some((time::wall_ns(), why));
    }

    /// Records a failure of this node, not of the target. The next accepted request clears it.
    pub(super) fn set_node_error(&self, why: String) {
        self.stats.borrow_mut().node_error = Some((time::wall_ns(), why));
    }

    fn warn(&self, error: &SendError, what: &str) {
        self.set_last_error(error.to_string());
        if self.warned_at.get().is_none_or(|at| time::now().since(at) >= WARN_EVERY) {
            self.warned_at.set(Some(time::now()));
            tracing::warn!(name = self.settings.name, %error, "{what}");
        }
    }

    /// Sends `chains` concurrently; each is a list of requests that must be sent in order. Stops
    /// early if `give_up` returns. Afterwards no request is in progress.
    pub(super) async fn send_all(
        self: &Rc<Self>,
        chains: Vec<Chain>,
        deferred: Option<Rc<Deferred>>,
        give_up: impl Future<Output = FetchError>,
    ) -> Result<(), FetchError> {
        let stop = Gate::new();
        let round = Round { stop: stop.clone(), deferred };
        let start = |chain| spawn_join(Rc::clone(self).send_chain(chain, 0, round.clone()));
        let pending: Vec<_> = chains.into_iter().map(start).collect();
        let mut all = pin!(async {
            let mut failure = None;
            for chain in pending {
                failure = failure.or(chain.await);
            }
            failure
        });

        match race(all.as_mut(), give_up).await {
            Either::Left(None) => Ok(()),
            Either::Left(Some(error)) => Err(FetchError::Limit(error.to_string())),
            Either::Right(error) => {
                stop.close();
                all.await;
                Err(error)
            }
        }
    }

    /// Sends the requests of `chain` in order. A request whose samples are rejected is sent again
    /// in two halves; `halvings` is how often these requests were halved already. Any other lasting
    /// failure is returned, and also stops the other chains that share `round`.
    fn send_chain(
        self: Rc<Self>,
        chain: Chain,
        halvings: u32,
        round: Round,
    ) -> Pin<Box<dyn Future<Output = Option<SendError>>>> {
        Box::pin(async move {
            let Round { stop, deferred } = &round;
            for request in chain {
                let sent = self.send_or_defer(&request, halvings > 0, deferred.as_deref());
                let Either::Right(result) = race(stop.closed(), sent).await else { return None };
                let Err(error) = result else { continue };
                if !self.settings.no_retry && !error.is_rejection() {
                    stop.close();
                    return Some(error);
                }
                if error.is_about_histograms() && !self.settings.no_retry {
                    let Encoding { without_histograms, .. } = self.encoding;
                    let (body, samples) = without_histograms(&request.body);
                    // If removing histograms changed nothing, skip the request, or it would loop
                    // forever.
                    let samples = if samples < request.samples { samples } else { 0 };
                    self.skip(request.samples - samples, &error);
                    let nameless = request.nameless.min(samples);
                    let rest =
                        (samples > 0).then_some(Request { body, samples, nameless, ..request });
                    let rest = Rc::clone(&self).send_chain(Vec::from_iter(rest), 1, round.clone());
                    match rest.await {
                        None => continue,
                        failure => return failure,
                    }
                }
                if self.count_partial(&request, &error) {
                    continue;
                }

                let may_split = !self.settings.no_retry && self.add_split_time(Duration::ZERO);
                let halves = may_split.then(|| (self.encoding.split)(&request.body)).flatten();
                let Some((halves, share_a_series)) = halves else {
                    self.skip(request.samples, &error);
                    continue;
                };
                let [first, second] = halves.map(|(body, samples)| {
                    // An estimate: it is not known which half has the series without a name.
                    let nameless = request.nameless * samples / request.samples;
                    let half = vec![Request { body, samples, nameless, ..request }];
                    Rc::clone(&self).send_chain(half, halvings + 1, round.clone())
                });
                let (of_first, of_second) = if share_a_series || halvings >= CONCURRENT_HALVINGS {
                    (first.await, second.await)
                } else {
                    let second = spawn_join(second);
                    (first.await, second.await)
                };
                if let Some(error) = of_first.or(of_second) {
                    return Some(error);
                }
            }
            None
        })
    }

    /// Counts samples that the target has rejected, and that are not sent again.
    fn skip(&self, samples: u64, error: &SendError) {
        self.stats.borrow_mut().rejected_samples += samples;
        self.stats.borrow_mut().last_rejection = Some((time::wall_ns(), error.to_string()));
        self.warn(error, "a forwarding target has not accepted samples: skipping them");
    }

    /// Returns whether the target stored the valid samples of a request although it responded with
    /// `error`. If so, updates the counters, and the request need not be split.
    fn count_partial(&self, request: &Request, error: &SendError) -> bool {
        let is_partial = error.is_of_mimir() || self.settings.has_partial_writes;
        match error {
            SendError::Partial { rejected, .. } => {
                let rejected = request.samples.min(*rejected);
                self.stats.borrow_mut().samples += request.samples - rejected;
                self.skip(rejected, error);
            }
            SendError::Status { status: 400 | 409 | 422, .. } if is_partial => {
                self.stats.borrow_mut().unconfirmed_samples += request.samples - 1;
                self.skip(1, error);
            }
            _ => return false,
        }
        true
    }

    fn count_accepted(&self, request: &Request, receiver: Receiver) {
        debug_assert!(
            request.nameless <= request.samples,
            "nameless samples are among the samples"
        );
        let unconfirmed = if receiver == Receiver::Other { request.nameless } else { 0 };
        let mut stats = self.stats.borrow_mut();
        stats.samples += request.samples - unconfirmed;
        stats.unconfirmed_samples += unconfirmed;
        stats.sent_bytes += request.body.len() as u64;
        stats.last_success_ns = Some(time::wall_ns());
        stats.node_error = None;

        if unconfirmed > 0 {
            if stats.last_nameless_ns.is_none() {
                tracing::warn!("the forwarding target {} {NAMELESS}", self.settings.name);
            }
            stats.last_nameless_ns = stats.last_success_ns;
        }
        if request.has_deltas && receiver == Receiver::Other {
            if stats.last_deltas_ns.is_none() {
                tracing::warn!("the forwarding target {} {DELTAS}", self.settings.name);
            }
            stats.last_deltas_ns = stats.last_success_ns;
        }
    }

    /// Adds `more` to the time spent on sending halves of rejected requests, and returns whether
    /// splitting may continue. The total drains by one second for every two that pass.
    fn add_split_time(&self, more: Duration) -> bool {
        let (used, at) = self.split_time.get();
        let now = time::now();
        let used = used.saturating_sub(now.since(at) / 2) + more;
        self.split_time.set((used, now));
        used < SPLIT_FOR / 2
    }

    /// Checks whether a rejection is really about the samples, since a wrong URL may answer 400 to
    /// any request. It sends a series without samples, which a real remote write endpoint accepts.
    /// Returns `error` if that succeeds, and otherwise the probe's error.
    async fn check_endpoint(&self, error: SendError) -> SendError {
        let is_known = matches!(error, SendError::Partial { .. }) || error.is_about_histograms();
        if self.settings.no_retry || !error.is_rejection() || is_known {
            return error;
        }

        match self.probe().await {
            Ok(()) => error,
            Err(also) if also.is_rejection() => SendError::NoRemoteWrite(also.to_string()),
            Err(other) => other,
        }
    }

    /// Sends a series without samples.
    pub(super) async fn probe(&self) -> Result<(), SendError> {
        let labels = Labels::from_pairs([(METRIC_NAME, "up")]).expect("this is a valid label");
        let mut message = Vec::new();
        (self.encoding.append_floats)(&mut message, labels.as_bytes(), &[], &[]);

        match self.client.send(&(self.encoding.compress)(&message), None).await {
            Ok(_) | Err(SendError::Throttled { .. }) => Ok(()),
            Err(error) => Err(error),
        }
    }

    /// Like [`Self::send`], but handles a target that throttles some tenants: they are added to
    /// `deferred`, so that their samples are sent later. If that is not possible, the request is
    /// retried after a pause.
    async fn send_or_defer(
        &self,
        request: &Request,
        is_half: bool,
        deferred: Option<&Deferred>,
    ) -> Result<(), SendError> {
        let mut backoff = THROTTLED_PAUSES.with_downward_jitter();
        loop {
            let result = self.send(request, is_half).await;
            let Err(error @ SendError::Throttled { tenants, stored, rejected, .. }) = &result
            else {
                return result;
            };
            self.warn(error, "a forwarding target throttles tenants: they are sent at their rate");

            if deferred.is_some_and(|deferred| deferred.add(tenants)) {
                self.stats.borrow_mut().samples += request.samples.min(*stored);
                if *rejected > 0 {
                    self.skip(request.samples.min(*rejected), error);
                }
                return Ok(());
            }

            self.stats.borrow_mut().retries += 1;
            time::sleep(pause_after(error, backoff.next_pause())).await;
        }
    }

    /// Sends a request until it is accepted, rejected or throttled, or has failed for too long.
    async fn send(&self, request: &Request, is_half: bool) -> Result<(), SendError> {
        let _slot = self.slots.acquire(1).await;
        let first_at = time::now();
        let mut backoff = self.backoff.with_downward_jitter();

        loop {
            let begun = time::now();
            self.stats.borrow_mut().requests += 1;

            let result = self.client.send(&request.body, request.window_ms).await;
            if is_half {
                let at_once = self.concurrency.min(1 << CONCURRENT_HALVINGS);
                self.add_split_time(time::now().since(begun) / at_once);
            }

            let error = match result {
                Ok(receiver) => {
                    self.count_accepted(request, receiver);
                    return Ok(());
                }
                Err(error @ SendError::Throttled { .. }) => return Err(error),
                Err(error) => error,
            };
            let error = if is_half { error } else { self.check_endpoint(error).await };
            let is_final = self.settings.no_retry || error.is_rejection();
            if is_final || time::now().since(first_at) >= RETRY_FOR {
                return Err(error);
            }

            self.stats.borrow_mut().retries += 1;
            self.warn(&error, "a request to a forwarding target failed and will be retried");
            time::sleep(pause_after(&error, backoff.next_pause())).await;
        }
    }
}

/// The pause before a retry: the backoff's `pause`, or the target's `Retry-After` if that is
/// longer.
fn pause_after(error: &SendError, pause: Duration) -> Duration {
    let asked = match error {
        SendError::Status { retry_after: Some(asked), .. } => RETRY_AFTER_MAX.min(*asked),
        _ => Duration::ZERO,
    };
    pause.min(RETRY_FOR).max(asked).max(Duration::from_millis(1))
}
