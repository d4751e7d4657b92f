//! The scrapes of one target that wait to be stored.
//!
//! Unlike a remote write, a scrape has no sender that would retry it. So scrapes are kept while the
//! node has no quorum, memory or disk space. Beyond the core's share of `scrape.bufferBytes`, a
//! target's oldest scrapes are dropped. While memory is scarce, the limit may be lower.

use crate::environment::Environment;
use crate::handover;
use crate::write::Scrape;
use m3_io::budget::Share;
use m3_io::{Backoff, race, spawn, time};
use m3_state::scrape::Target;
use m3_status::problems::Topic;
use m3_telemetry::PoolStats;
use std::cell::{Cell, RefCell};
use std::collections::VecDeque;
use std::rc::Rc;
use std::sync::Arc;
use std::time::Duration;

const RETRIES: Backoff = Backoff::new(Duration::from_millis(250), Duration::from_secs(4));
/// Writes of scrapes are delayed until a multiple of this time, so that many targets share one
/// fsync.
const WRITE_EVERY: Duration = Duration::from_millis(500);
/// A scrape's write is delayed by at most its interval divided by this number.
const WAIT_PART: u32 = 10;

pub(crate) struct Entry {
    pub scrape: Scrape,
    pub target: Arc<Target>,
    /// Whether the previous scrape may be from another node, or from before a restart. That is so
    /// when this core has just got the target, and after a gap in its scrapes.
    pub is_successor: bool,
}

pub(crate) struct Queue {
    env: Rc<Environment>,
    pub stats: Rc<RefCell<PoolStats>>,
    /// The waiting scrapes, oldest first, except the one that is being written.
    entries: RefCell<VecDeque<Entry>>,
    is_writing: Cell<bool>,
    /// Why the last write has failed, or has not stored all samples.
    pub error: RefCell<Option<String>>,
}

impl Queue {
    pub(crate) fn new(env: &Rc<Environment>, target: &Target) -> Rc<Self> {
        Rc::new(Self {
            env: Rc::clone(env),
            stats: Rc::clone(&env.pool_of(target).stats),
            entries: RefCell::default(),
            is_writing: Cell::new(false),
            error: RefCell::default(),
        })
    }

    pub(crate) fn push(self: &Rc<Self>, entry: Entry) {
        let env = &self.env;
        let (bytes_max, limit) = self.bytes_max();
        let share = bytes_max / env.core.port.peers().len();
        let period = WRITE_EVERY.min(entry.target.interval / WAIT_PART);
        env.buffered_bytes.update(|bytes| bytes + entry.scrape.memory_bytes());

        let mut entries = self.entries.borrow_mut();
        while env.buffered_bytes.get() > share
            && let Some(oldest) = entries.pop_front()
        {
            self.release(&oldest);
            let why =
                self.error.borrow().clone().unwrap_or_else(|| "writes are too slow".to_owned());
            self.note_dropped(&format!("{limit} is used up, since {why}"));
        }
        entries.push_back(entry);

        if !self.is_writing.replace(true) {
            spawn(Rc::clone(self).write_all(period));
        }
    }

    /// The most bytes that the queues of all cores may hold, and the name of that limit. It is
    /// lower while memory is scarce, so that buffered scrapes do not take the memory that is needed
    /// to store their series.
    fn bytes_max(&self) -> (usize, &'static str) {
        let configured = self.env.config().scrape.buffer_bytes;
        let memory = &self.env.core.shared.storage.memory;
        let share = memory.share(Share::ScrapeQueues) as usize;
        if share < configured && memory.is_scarce() {
            return (share, "their share of memory.limit");
        }
        (configured, "scrape.bufferBytes")
    }

    pub(crate) fn note_dropped(&self, why: &str) {
        self.stats.borrow_mut().dropped += 1;
        let node = &self.env.config().host.id;
        let text = format!("node {node} has dropped scrapes: {why}");
        self.env.core.problems.note(Topic::Scraping, &format!("dropped by {node}"), text);
    }

    fn release(&self, entry: &Entry) {
        self.env.buffered_bytes.update(|bytes| bytes - entry.scrape.memory_bytes());
    }

    async fn write_all(self: Rc<Self>, period: Duration) {
        let stop = &self.env.core.stop;
        let Some(_pass) = self.env.core.served.enter() else { return };
        let _writing = self.env.writing.enter();
        race(time::tick(period), stop.closed()).await;

        let mut retries = RETRIES;
        loop {
            let Some(entry) = self.entries.borrow_mut().pop_front() else { break };
            if Box::pin(self.write(&entry)).await {
                self.release(&entry);
                retries.reset();
            } else {
                self.entries.borrow_mut().push_front(entry);
                race(time::sleep(retries.next_pause()), stop.closed()).await;
                if stop.is_closed() {
                    let count = self.entries.borrow().len() as u64;
                    return self.env.lost_at_stop.update(|lost| lost + count);
                }
            }
        }

        // The spare capacity is freed, since a queue is empty most of the time, and there is one
        // for every target.
        self.entries.borrow_mut().shrink_to_fit();
        self.is_writing.set(false);
    }

    /// Writes one scrape. Returns false if the write must be retried.
    async fn write(&self, Entry { scrape, target, is_successor }: &Entry) -> bool {
        if !self.env.has_quorum() {
            self.error.replace(Some("the node has no quorum".to_owned()));
            return false;
        }

        let has_backlog = !self.entries.borrow().is_empty();
        let outcome = scrape
            .write(&self.env, if has_backlog { Duration::ZERO } else { target.interval })
            .await;
        if outcome.retryable_count() > 0 {
            self.error.replace(outcome.retryable.last.or(outcome.unavailable.last));
            return false;
        }

        self.stats.borrow_mut().rejected_samples += outcome.bad.count + outcome.exhausted.count;
        // While buffered scrapes are written, the next write replaces the target's error at once,
        // and nobody would see it. So the error is also reported in the node's status.
        if let Some(why) = outcome.exhausted.last.as_ref().filter(|_| has_backlog) {
            let node = &self.env.config().host.id;
            let text = format!("node {node} has lost samples of buffered scrapes: {why}");
            self.env.core.problems.note(Topic::Scraping, &format!("backlog of {node}"), text);
        }
        if *is_successor && outcome.is_whole() {
            spawn(handover::end_missing_series(
                Rc::clone(&self.env),
                Arc::clone(target),
                scrape.time,
            ));
        }
        self.error.replace(outcome.exhausted.last.or(outcome.bad.last));
        true
    }
}
