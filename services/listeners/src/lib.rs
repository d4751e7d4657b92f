//! One core's listeners for the line protocols, carbon and StatsD, and for m3msg.
//!
//! The line protocols have no responses. Samples that cannot be stored at once are held for a
//! while, which applies backpressure to connections, and are then counted as lost. At most one
//! malformed line a minute is logged.
//!
//! Suggested reading order: [`Lines`], `carbon`, `statsd`.

mod carbon;
mod m3msg;
mod statsd;

use m3_config::{Config, ListenerKind};
use m3_coordinator::{Coordinator, CoordinatorError, IngestRequest};
use m3_formats::Skipped;
use m3_io::mesh::Port;
use m3_io::net::{Options, TcpListener, UdpSocket, datagrams_dropped};
use m3_io::time::{self, Monotonic};
use m3_io::{CoreId, Gate, Pass, boxed, panics, spawn};
use m3_lines::server::{self, Framing, Handler, LineLimits, LineStats, Responder};
use m3_metric::fetch::StorageRestriction;
use m3_metric::{RejectedSamples, WriteBatch, WriteOutcome};
use m3_state::message::NodeMessage;
use m3_telemetry::LinesStats;
use std::cell::{Cell, RefCell};
use std::collections::BTreeSet;
use std::net::SocketAddr;
use std::rc::Rc;
use std::time::Duration;

use carbon::CarbonHandler;
use m3msg::M3msgHandler;
use statsd::StatsdHandler;

/// How long samples wait for memory before they are dropped.
const ADMIT_WITHIN: Duration = Duration::from_secs(10);
/// The minimum interval between log lines about malformed lines, and about lost samples.
const LOG_EVERY: Duration = Duration::from_secs(60);

/// Why a listener cannot be opened.
#[derive(Debug, thiserror::Error)]
pub enum ListenError {
    #[error(transparent)]
    Bind(#[from] m3_io::IoError),
    #[error("the node is shutting down")]
    Closing,
}

/// The line protocol listeners of one core.
pub struct Lines {
    store: Rc<LineStore>,
    carbon: Option<Rc<CarbonHandler>>,
    pub statsd: Rc<StatsdHandler>,
    m3msg: Rc<M3msgHandler>,
    stats: Rc<LineStats>,
    /// On core 0: the UDP ports of the node.
    ports: RefCell<BTreeSet<u16>>,
}

impl Lines {
    /// Creates the handlers that `config` enables.
    pub fn new(
        coordinator: &Rc<Coordinator>,
        port: Rc<Port<NodeMessage>>,
        config: &Config,
    ) -> Self {
        let store = Rc::new(LineStore {
            coordinator: Rc::clone(coordinator),
            counts: Cell::default(),
            malformed_logged: Cell::new(None),
            lost_logged: Cell::new(None),
        });
        let carbon = || Rc::new(CarbonHandler::new(&config.carbon, Rc::clone(&store)));
        let carbon = config.carbon.is_used().then(carbon);
        let statsd = Rc::new(StatsdHandler::new(&config.statsd, Rc::clone(&store), port));
        let m3msg = Rc::new(M3msgHandler::new(&config.m3msg.blackhole_policies, Rc::clone(&store)));
        Self { store, carbon, statsd, m3msg, stats: Rc::default(), ports: RefCell::default() }
    }

    /// Opens those of `listeners` that are for a line protocol or m3msg, until `stop` closes. Each
    /// holds a pass of `served`, and so does the StatsD flush task.
    pub fn listen(
        &self,
        listeners: &[(ListenerKind, SocketAddr)],
        stop: &Gate,
        served: &Gate,
    ) -> Result<(), ListenError> {
        let open = Listeners { stats: &self.stats, stop, served };
        for &(kind, addr) in listeners {
            if kind.takes_packets() && self.store.coordinator.core() == CoreId::FIRST {
                self.ports.borrow_mut().insert(addr.port());
            }

            match (kind, &self.carbon) {
                (ListenerKind::Carbon, Some(carbon)) => {
                    let lines = Framing::Lines(m3_formats::carbon::LINE_BYTES_MAX);
                    open.connections(addr, lines, carbon)?;
                    open.packets(addr, carbon)?;
                }
                (ListenerKind::Pickle, Some(carbon)) => {
                    let messages = Framing::Messages(m3_formats::carbon::MESSAGE_BYTES_MAX);
                    open.connections(addr, messages, &Rc::new(carbon.for_pickles()))?;
                }
                (ListenerKind::M3msg, _) => {
                    let messages = Framing::Messages(m3_formats::m3msg::MESSAGE_BYTES_MAX);
                    let open = Listeners { stats: &self.m3msg.sockets, stop, served };
                    open.connections(addr, messages, &self.m3msg)?;
                }
                (ListenerKind::Statsd, _) => self.listen_for_statsd(addr, &open)?,
                _ => {}
            }
        }
        Ok(())
    }

    fn listen_for_statsd(&self, addr: SocketAddr, open: &Listeners<'_>) -> Result<(), ListenError> {
        let lines = Framing::Lines(m3_formats::statsd::LINE_BYTES_MAX);
        open.connections(addr, lines, &self.statsd)?;
        open.packets(addr, &self.statsd)?;

        let statsd = Rc::clone(&self.statsd);
        let stop = open.stop.clone();
        let pass = open.pass()?;
        spawn(async move {
            statsd.flush_always(&stop).await;
            drop(pass);
        });
        Ok(())
    }

    /// Stores the remaining StatsD values at shutdown.
    #[boxed]
    pub async fn finish(&self) {
        self.statsd.finish().await;
    }

    pub fn stats(&self) -> LinesStats {
        let packets_dropped = self.ports.borrow().iter().copied().map(datagrams_dropped).sum();
        let sockets = self.stats.snapshot();
        LinesStats {
            sockets,
            packets_dropped,
            m3msg: self.m3msg.stats(),
            ..self.store.counts.get()
        }
    }
}

/// What all listeners of a core share.
struct Listeners<'a> {
    stats: &'a Rc<LineStats>,
    stop: &'a Gate,
    served: &'a Gate,
}

impl Listeners<'_> {
    fn pass(&self) -> Result<Pass, ListenError> {
        self.served.enter().ok_or(ListenError::Closing)
    }

    fn connections<H: Responder>(
        &self,
        addr: SocketAddr,
        framing: Framing,
        handler: &Rc<H>,
    ) -> Result<(), ListenError> {
        let options = Options { reuse_port: true, ..Options::default() };
        let listener = TcpListener::bind(addr, options)?;
        let pass = self.pass()?;
        let limits = LineLimits::default();
        let handler = Rc::clone(handler);
        let stats = Rc::clone(self.stats);
        let stop = self.stop.clone();

        spawn(async move {
            let served =
                server::serve_connections(listener, framing, limits, handler, stats, stop).await;
            drop(pass);
            if let Err(error) = served {
                panic!("the listener on {addr} broke: {error}");
            }
        });
        Ok(())
    }

    fn packets<H: Handler>(&self, addr: SocketAddr, handler: &Rc<H>) -> Result<(), ListenError> {
        let options = Options { reuse_port: true, ..Options::default() };
        let socket = UdpSocket::bind(addr, options)?;
        let pass = self.pass()?;
        let limits = LineLimits::default();
        let handler = Rc::clone(handler);
        let stats = Rc::clone(self.stats);
        let stop = self.stop.clone();

        spawn(async move {
            let served = server::serve_packets(socket, limits, handler, stats, stop).await;
            drop(pass);
            if let Err(error) = served {
                panic!("the UDP socket on {addr} broke: {error}");
            }
        });
        Ok(())
    }
}

/// The write path that the line protocols share.
struct LineStore {
    coordinator: Rc<Coordinator>,
    counts: Cell<LinesStats>,
    /// When a malformed line was last logged.
    malformed_logged: Cell<Option<Monotonic>>,
    /// When lost samples were last logged.
    lost_logged: Cell<Option<Monotonic>>,
}

impl LineStore {
    fn count(&self, change: impl FnOnce(&mut LinesStats)) {
        let mut counts = self.counts.get();
        change(&mut counts);
        self.counts.set(counts);
    }

    /// Counts malformed lines, and logs an example from time to time.
    fn skip(&self, protocol: &'static str, skipped: Skipped) {
        if skipped.count == 0 {
            return;
        }
        self.count(|counts| counts.malformed += skipped.count);
        if is_due(&self.malformed_logged) {
            let line = skipped.example.unwrap_or_default();
            let count = self.counts.get().malformed;
            tracing::warn!(protocol, %line, count, "rejected a malformed line; count is the total so far");
        }
    }

    /// Like [`Self::write`], and counts the samples that are not stored as lost.
    async fn append(&self, storage: Option<&StorageRestriction>, batch: &mut WriteBatch) {
        let count = batch.samples.len() as u64;
        self.lose_unwritten(count, self.write(storage, batch).await);
    }

    /// Counts the samples that a write of `count` samples has not stored as lost.
    fn lose_unwritten(&self, count: u64, outcome: Result<WriteOutcome, CoordinatorError>) {
        match outcome {
            Ok(counts) => [counts.bad, counts.retryable, counts.unavailable, counts.exhausted]
                .iter()
                .for_each(|rejected| self.lose_rejected(rejected)),
            Err(why) => self.lose(count, &why.to_string()),
        }
    }

    fn lose_rejected(&self, rejected: &RejectedSamples) {
        if rejected.count > 0 {
            self.lose(rejected.count, rejected.last.as_deref().unwrap_or_default());
        }
    }

    /// Stores the samples of `batch`, which is empty afterwards. Without a `storage` they go to the
    /// unaggregated namespace, and the downsampling rules apply.
    async fn write(
        &self,
        storage: Option<&StorageRestriction>,
        batch: &mut WriteBatch,
    ) -> Result<WriteOutcome, CoordinatorError> {
        let request =
            IngestRequest { storage, memory_wait: ADMIT_WITHIN, ..IngestRequest::default() };
        let stored = self.coordinator.writer.ingest(request, batch).await?;
        Ok(stored.unwrap_or_else(|panicked| {
            panics::abort_on_panic(|| panic!("storing lines panicked: {}", panicked.text))
        }))
    }

    fn lose(&self, count: u64, why: &str) {
        self.count(|counts| counts.lost += count);
        if is_due(&self.lost_logged) {
            let count = self.counts.get().lost;
            tracing::warn!(%why, count, "samples from lines are lost; count is the total so far");
        }
    }
}

/// Whether a rate-limited message may be logged again. If so, records the time in `logged`.
fn is_due(logged: &Cell<Option<Monotonic>>) -> bool {
    let now = time::now();
    let is_due = logged.get().is_none_or(|logged| now.since(logged) >= LOG_EVERY);
    if is_due {
        logged.set(Some(now));
    }
    is_due
}
