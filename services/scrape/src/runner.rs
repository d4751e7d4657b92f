//! The task of one target: its scrapes, and what happens when it is gone.

use crate::environment::Environment;
use crate::fetch::{Fetched, Fetcher};
use crate::handover::{self, last_scrape_ms};
use crate::queue::{Entry, Queue};
use crate::samples::{Attempt, Sampler};
use crate::timetable::Timetable;
use m3_io::time::{self, Monotonic};
use m3_io::{Either, Notify, in_slices, race};
use m3_metric::{Span, Timestamp};
use m3_state::scrape::{Assignment, Target, TargetStatus};
use std::cell::RefCell;
use std::future::pending;
use std::pin::pin;
use std::rc::Rc;
use std::sync::{Arc, Weak};
use std::time::Duration;

/// A scrape stops counting against `scrape.concurrency` after this time, so that slow targets do
/// not hold up others.
const COUNTED_FOR: Duration = Duration::from_millis(100);
/// A scrape that is late by more than its interval divided by this number gets its real time as its
/// timestamp instead of the scheduled one. Rates would be wrong otherwise.
const LATE_PART: i64 = 10;
/// While the cluster's time is uncertain, how often an overdue target checks whether it can scrape.
const DOUBT_POLL: Duration = Duration::from_millis(250);
/// A target's error message is cut to this many characters.
const ERROR_CHARS_MAX: usize = 512;

/// What the scheduler sees of a runner.
pub(crate) struct Handle {
    pub status: RefCell<Arc<TargetStatus>>,
    pub queue: Rc<Queue>,
    /// Notified when the core gains or loses the target, or its interval changes.
    pub changed: Notify,
}

pub(crate) struct Runner {
    env: Rc<Environment>,
    handle: Rc<Handle>,
    target: Arc<Target>,
    /// The last assignment of targets to cores in which this core had `target`.
    owned_in: Weak<Assignment>,
    fetcher: Fetcher,
    sampler: Sampler,
    /// The scheduled time of the last scrape, or its real time if it was late. `None` if there was
    /// no scrape since this core last got the target.
    due_ms: Option<i64>,
    /// The timestamp of the last scrape that was queued for storing.
    stored: Option<Timestamp>,
    /// [`Entry::is_successor`] for the next scrape.
    is_successor: bool,
    /// The memory that the last successful scrape has used.
    usual_bytes: usize,
}

impl Runner {
    pub(crate) fn new(env: &Rc<Environment>, handle: Rc<Handle>, target: Arc<Target>) -> Self {
        Self {
            env: Rc::clone(env),
            handle,
            fetcher: Fetcher::default(),
            sampler: Sampler::new(env, &target),
            target,
            owned_in: Weak::new(),
            due_ms: None,
            stored: None,
            is_successor: true,
            usual_bytes: 0,
        }
    }

    /// Scrapes the target on schedule. Returns once the target is no longer assigned to this core,
    /// and any stale markers for it are queued.
    pub(crate) async fn run(&mut self) {
        loop {
            let changed = pin!(self.handle.changed.notified());
            if !self.renew_target() {
                self.due_ms = None;
                self.is_successor = true;
                self.fetcher = Fetcher::default();
                match race(changed, Box::pin(self.retire())).await {
                    Either::Left(()) => continue,
                    Either::Right(()) => return,
                }
            }

            let now = self.env.now();
            let due_ms = Timetable::of(&self.target).next_due_ms(self.due_ms, now.to_ms());
            let due = Timestamp::from_ms_saturating(due_ms);
            let mut wait = Duration::from_nanos((due - now).0.max(0).unsigned_abs());
            if self.env.core.node.cluster_time().is_in_doubt() {
                wait = wait.max(DOUBT_POLL);
            }
            if matches!(race(changed, pin!(time::sleep(wait))).await, Either::Right(()))
                // No scrape is made while the cluster's time is uncertain, as after a suspension of
                // the machine. Its samples could get timestamps that have long passed.
                && !self.env.core.node.cluster_time().is_in_doubt()
                && self.renew_target()
            {
                Box::pin(self.scrape(due)).await;
            }
        }
    }

    /// Takes the target's current definition. Returns false if this core does not scrape it.
    fn renew_target(&mut self) -> bool {
        // Assignments rarely change, and a lookup among all targets takes several cache misses.
        let assignment = self.env.assignment.borrow();
        if self.owned_in.as_ptr() == Arc::as_ptr(&assignment) {
            return true;
        }

        let Some(target) = self.env.owned(self.target.id) else { return false };
        self.target = target;
        self.owned_in = Arc::downgrade(&assignment);
        true
    }

    const fn interval_ms(target: &Target) -> i64 {
        target.interval.as_millis() as i64
    }

    /// The timestamp of a scrape that was `due`, and whose request was sent at `begun`.
    fn time_of(&self, due: Timestamp, begun: Monotonic) -> Timestamp {
        let sent = self.env.now() - Span(time::now().since(begun).as_nanos() as i64);
        let is_punctual = (sent - due).abs().to_ms() <= Self::interval_ms(&self.target) / LATE_PART;
        if is_punctual { due } else { Timestamp::from_ms_saturating(sent.to_ms()) }
    }

    /// Whether another node may have made the scrape before the one at `time`. Peers take over the
    /// targets of a node that is paused or cut off, while that node still regards them as its own.
    fn has_gap_before(&self, time: Timestamp) -> bool {
        let usual_max_ms = Self::interval_ms(&self.target) * 3 / 2;
        self.stored.is_some_and(|stored| (time - stored).to_ms() > usual_max_ms)
            && self.env.config().discovery.is_cluster()
    }

    async fn scrape(&mut self, due: Timestamp) {
        let env = Rc::clone(&self.env);
        let target = Arc::clone(&self.target);
        if env.budget().is_full() {
            // This waits for a flush to free memory. If none does, the scrape is dropped below.
            let _ = env.core.shared.storage.memory.admit_write().await;
        }

        let permit = env.scrapes.acquire(1).await;
        let counted = async move {
            time::sleep(COUNTED_FOR).await;
            drop(permit);
            pending::<std::convert::Infallible>().await
        };
        let mut memory = env.allowance(self.usual_bytes);
        let Either::Left(fetched) =
            race(self.fetcher.fetch(&env, &target, &mut memory), counted).await;

        let Fetched { page, begun, duration, through, is_in_doubt } = fetched;
        let time = self.time_of(due, begun);
        // After a late scrape, the next one is scheduled from the time at which this one really
        // ran. Otherwise, after a pause of the process, the missed scrapes would be made up
        // afterwards, with timestamps before this one's.
        self.due_ms = Some(due.max(time).to_ms());
        let sampled = match page {
            Err(error) if is_in_doubt => Err(error),
            page => {
                in_slices(self.sampler.sample(
                    &env,
                    Attempt { target: &target, page, time, duration },
                    &mut memory,
                ))
                .await
            }
        };

        let mut status =
            TargetStatus { time: Some(time), duration, through, ..TargetStatus::default() };
        match sampled {
            Ok((scrape, error)) => {
                // Another node may also have made a scrape at this `time` that has other series, if
                // this one's response was delayed. So a gap affects the next scrape as well.
                let has_gap = self.has_gap_before(time);
                let is_successor = std::mem::replace(&mut self.is_successor, has_gap) || has_gap;
                self.handle.queue.push(Entry { scrape, target, is_successor });
                self.stored = Some(time);
                status.is_up = Some(error.is_none());
                match error {
                    Some(error) => {
                        status.error = format!("{:.ERROR_CHARS_MAX$}", error.to_string())
                    }
                    None => self.usual_bytes = memory.used,
                }
            }
            Err(error) if is_in_doubt => {
                status.error =
                    format!("{error}; no other node has confirmed this, so up is not written")
            }
            Err(error) => {
                status.error = error.to_string();
                self.handle.queue.note_dropped(&status.error);
            }
        }

        if let Some(families) = &self.sampler.families {
            status.families = Arc::clone(&families.all);
            env.offer(families).await;
        }
        self.report(status);
    }

    fn report(&self, status: TargetStatus) {
        let is_down = status.is_up == Some(false);
        if is_down && self.handle.status.borrow().is_up != Some(false) {
            let instance = self.target.labels.get("instance");
            tracing::info!(
                job = self.target.pool.job.name,
                instance,
                error = status.error,
                "a target is down"
            );
        }

        let mut stats = self.handle.queue.stats.borrow_mut();
        stats.scrapes += 1;
        stats.failures += u64::from(is_down);
        stats.through_peers += u64::from(status.through.is_some());
        self.handle.status.replace(Arc::new(status));
    }

    /// Marks the target's series stale if no node knows the target any more. Series that another
    /// node, or a target with the same labels, has written since are left alone. As in Prometheus,
    /// the series of a removed job get no markers, so that the job can move to another scraper
    /// without a gap.
    async fn retire(&self) {
        let Self { env, target, .. } = self;
        let Some(stored) = self.stored else { return };
        let lost_ms = env.uptime_ms();

        let handover = handover::duration_max(env);
        time::sleep(handover + handover::round_of(target)).await;

        // Once the lookback has passed, a stale marker would change no query result, so this gives
        // up.
        let until = time::now().plus(env.config().query.lookback);
        while time::now() < until && env.assignment.borrow().jobs.contains(&target.pool.job.name) {
            let is_wanted = handover::is_wanted(env, target);
            let last_ms = last_scrape_ms(env, target, (stored.to_ms(), env.now().to_ms())).await;
            match last_ms {
                Ok(Some(last_ms)) if last_ms > stored.to_ms() => {
                    if !is_wanted {
                        let ended = stored + Span::from_ms(Self::interval_ms(target));
                        handover::end_series_of(env, target, &[stored.to_ms()], ended).await;
                    }
                    return;
                }
                Ok(_) if !is_wanted => {
                    let ended = handover::end_of(env, target, stored, lost_ms);
                    let entry = Entry {
                        scrape: self.sampler.end(ended),
                        target: Arc::clone(target),
                        is_successor: false,
                    };
                    return self.handle.queue.push(entry);
                }
                _ => time::sleep(target.interval.max(handover)).await,
            }
        }
    }
}
