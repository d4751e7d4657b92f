//! Runs the targets that are assigned to one core.

use crate::environment::{Context, Environment};
use crate::error::ScrapeError;
use crate::fetch::Fetcher;
use crate::handover;
use crate::operator::OperatorFile;
use crate::queue::Queue;
use crate::runner::{Handle, Runner};
use m3_coordinator::rpc::{FetchTarget, FetchedTarget, RpcError};
use m3_io::{CoreId, Notify, boxed, in_slices, race, spawn};
use m3_metric::btree;
use m3_metric::slices;
use m3_ruler::scraped::Scraping;
use m3_state::scrape::{Assignment, ScrapeMessage, Target, TargetStatus};
use m3_telemetry::ScrapingStats;
use std::cell::RefCell;
use std::collections::BTreeMap;
use std::pin::pin;
use std::rc::Rc;
use std::sync::Arc;

/// The core that scrapes a target. It uses the high bits of the id, since the low bits decide at
/// which time in the interval the target is scraped.
pub(crate) const fn core_of(id: u64, core_count: usize) -> usize {
    (id >> 32) as usize % core_count
}

pub struct Scheduler {
    pub(crate) env: Rc<Environment>,
    /// The Prometheus operator's configuration. Only core 0 keeps it up to date.
    pub(crate) operator: Rc<OperatorFile>,
    /// The tasks of the targets, by their ids. A task stays for a while after the core has lost its
    /// target, to write stale markers.
    runners: RefCell<BTreeMap<u64, Rc<Handle>>>,
}

impl Scheduler {
    #[must_use]
    pub fn new(core: Context) -> Self {
        let env = Rc::new(Environment::new(core));
        Self { operator: Rc::new(OperatorFile::new(&env)), env, runners: RefCell::default() }
    }

    pub fn assign(self: &Rc<Self>, assignment: Arc<Assignment>) {
        let core = self.env.core.port.core().index();
        let before = self.env.assignment.replace(Arc::clone(&assignment));
        let this = Rc::clone(self);

        let apply = async move {
            let each = |id: &u64| {
                let old = before.by_core[core].contains(id).then(|| before.targets[id].interval);
                let target = this.env.owned(*id);

                let handle = this.runners.borrow().get(id).cloned();
                match (handle, target) {
                    (None, Some(target)) => this.start(target),
                    (Some(handle), new) if new.as_ref().map(|new| new.interval) != old => {
                        handle.changed.notify_waiters()
                    }
                    _ => {}
                }
            };
            let moved = before.by_core[core].symmetric_difference(&assignment.by_core[core]);
            slices::for_each(moved.chain(&assignment.changed), each).await;

            let is_cluster = this.env.config().discovery.is_cluster();
            let is_removed = |id: &&u64| {
                is_cluster
                    && core_of(**id, assignment.by_core.len()) == core
                    && !assignment.targets.contains_key(id)
            };
            let removed = assignment.changed.iter().filter(is_removed);
            let end = |target: &Arc<Target>| {
                spawn(handover::end_series_of_removed(Rc::clone(&this.env), Arc::clone(target)));
            };
            slices::for_each(removed.filter_map(|id| before.targets.get(id)), end).await;

            if Arc::ptr_eq(&assignment, &this.env.assignment.borrow()) {
                // The state of a removed job is kept as long as the write queue of one of its
                // targets still refers to the job's counters.
                this.env.pools.borrow_mut().retain(|name, pool| {
                    assignment.jobs.contains(name) || Rc::strong_count(&pool.stats) > 1
                });
            }
        };
        spawn(in_slices(apply));
    }

    fn start(self: &Rc<Self>, target: Arc<Target>) {
        let id = target.id;
        let queue = Queue::new(&self.env, &target);
        let handle = Rc::new(Handle { status: RefCell::default(), queue, changed: Notify::new() });
        self.runners.borrow_mut().insert(id, Rc::clone(&handle));

        let mut runner = Runner::new(&self.env, handle, target);
        let this = Rc::clone(self);
        spawn(async move {
            // The futures are pinned here and passed by reference, because `race` would store each
            // of them twice. That memory adds up, with one task for each target.
            race(pin!(this.env.core.stop.closed()), pin!(runner.run())).await;
            this.runners.borrow_mut().remove(&id);
        });
    }

    /// Waits until the node stops, and then has core 0 record how many scrapes could not be stored.
    #[boxed]
    pub async fn report_losses(&self) {
        let env = &self.env;
        let Some(_pass) = env.core.served.enter() else { return };
        env.core.stop.closed().await;
        env.writing.close();
        env.writing.drained().await;

        let count = env.lost_at_stop.get();
        if count > 0 {
            let lost = |back| ScrapeMessage::Lost(count, back).into();
            // Core 0 is still there to respond, since it shuts down only after this task has
            // dropped `_pass`.
            let _ = env.core.port.call(CoreId::FIRST, lost).await;
        }
    }

    #[must_use]
    pub fn scraping(&self) -> Scraping {
        self.env.assignment.borrow().scraping.clone()
    }

    #[must_use]
    pub fn status(&self) -> Vec<(u64, Arc<TargetStatus>)> {
        let status = |(id, handle): (&u64, &Rc<Handle>)| {
            self.env.owned(*id)?;
            let mut status = Arc::clone(&handle.status.borrow());
            if let Some(error) = handle.queue.error.borrow().clone() {
                Arc::make_mut(&mut status).write_error = Some(error);
            }
            Some((*id, status))
        };
        self.runners.borrow().iter().filter_map(status).collect()
    }

    #[must_use]
    pub fn stats(&self) -> ScrapingStats {
        let pools = self.env.pools.borrow();
        let mut pools =
            btree::map(pools.iter().map(|(job, pool)| (job.clone(), *pool.stats.borrow())));
        for (id, handle) in self.runners.borrow().iter() {
            if let Some(stats) =
                self.env.owned(*id).and_then(|target| pools.get_mut(&target.pool.job.name))
            {
                stats.targets += 1;
                stats.targets_down += u64::from(handle.status.borrow().is_up == Some(false));
            }
        }
        ScrapingStats {
            pools,
            buffered_bytes: self.env.buffered_bytes.get() as u64,
            growth_bytes: self.env.assignment.borrow().growth.used(),
            kubernetes_bytes: self.env.watches.bytes.get() as u64,
            is_file_bad: false,
            jobs_loaded: None,
        }
    }

    /// Scrapes a target for a peer that cannot reach it. The peer sends only the target's id; the
    /// URL and the credentials come from this node's own configuration.
    #[boxed]
    pub async fn fetch_for_peer(
        &self,
        FetchTarget { id }: FetchTarget,
    ) -> Result<FetchedTarget, RpcError> {
        let env = &self.env;
        let target = env.assignment.borrow().targets.get(&id).cloned();
        let target = target.ok_or_else(|| RpcError::handler("the target is unknown"))?;

        match Fetcher::default().request(env, &target, &mut env.allowance(0)).await {
            Ok(page) => Ok(FetchedTarget {
                is_reached: true,
                content_type: page.content_type,
                body: page.body,
            }),
            // This node lacks memory or a quorum, so its failure says nothing about the target. It
            // responds with an error, which does not count as a confirmation that the target is
            // down.
            Err(error) if matches!(error, ScrapeError::NoMemory(_)) || !env.has_quorum() => {
                Err(RpcError::handler(error))
            }
            Err(_) => Ok(FetchedTarget {
                is_reached: false,
                content_type: String::new(),
                body: Vec::new(),
            }),
        }
    }
}
