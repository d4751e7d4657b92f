//! Starts and ends the tasks of the groups that are assigned to one core.

use crate::backend::{Context, Environment};
use crate::runner::{End, LedGroup};
use m3_io::{CoreId, Gate, Notify, boxed, panics, race, spawn, time, yield_now};
use m3_metric::btree;
use m3_ruler::compiled::CompiledGroup;
use m3_ruler::group::Listing;
use m3_ruler::id::GroupId;
use m3_state::ruler::{Assignment, GroupLags, StatusRequest};
use m3_status::problems::Topic;
use m3_telemetry::RulerStats;
use std::cell::{LazyCell, RefCell};
use std::collections::{BTreeMap, BTreeSet};
use std::rc::Rc;
use std::sync::Arc;
use std::time::Duration;

/// How often the scheduler checks for outages, and resends the alerts of groups that are late.
const RESEND_CHECKED_EVERY: Duration = Duration::from_secs(1);
/// How long running turns and queued alerts may delay the node's shutdown.
const DRAIN: Duration = Duration::from_secs(1);
/// The pause before a group runs again after a panic.
const PANIC_PAUSE_MS: i64 = 10_000;

/// Evaluates the rule groups of one core.
pub struct Scheduler {
    core: CoreId,
    pub(crate) env: Rc<Environment>,
    groups: RefCell<BTreeMap<GroupId, Rc<LedGroup>>>,
    /// The newest assignment, until it is applied.
    pending: RefCell<Option<Arc<Assignment>>>,
    assigned: Notify,
    /// Entered by the task of each group.
    running: Gate,
    /// Closed when the tasks of the groups must end at once, even in the middle of an evaluation.
    abandoned: Gate,
}

impl Scheduler {
    #[must_use]
    pub fn new(core: CoreId, context: Context) -> Self {
        Self {
            core,
            env: Rc::new(Environment::new(context)),
            groups: RefCell::default(),
            pending: RefCell::default(),
            assigned: Notify::new(),
            running: Gate::new(),
            abandoned: Gate::new(),
        }
    }

    pub fn assign(&self, assignment: Arc<Assignment>) {
        self.pending.replace(Some(assignment));
        self.assigned.notify_waiters();
    }

    /// Starts and ends the tasks of the rule groups that are assigned to this core, until the node
    /// stops. Then it waits a limited time for running evaluations and queued notifications.
    #[boxed]
    pub async fn run(self: Rc<Self>) {
        let Some(_pass) = self.env.core.served.enter() else { return };
        race(self.env.core.stop.closed(), self.follow()).await;

        self.running.close();
        let drained = async {
            self.running.drained().await;
            self.env.notifier.drained().await;
        };
        // If the timeout cuts off an evaluation or a notification, the node that evaluates the
        // group next repeats it.
        let _ = time::timeout(DRAIN, drained).await;
        self.abandoned.close();
        self.env.notifier.set_alertmanagers(&Arc::default(), &[]);
    }

    async fn follow(&self) {
        loop {
            while let Some(assignment) = self.pending.take() {
                self.apply(&assignment).await;
            }

            if !self.env.outages.is_watching() {
                self.assigned.notified().await;
            } else {
                race(self.assigned.notified(), time::tick(RESEND_CHECKED_EVERY)).await;
                self.env.outages.observe();
                let groups = Vec::from_iter(self.groups.borrow().values().cloned());
                for group in groups {
                    group.resend_if_late().await;
                }
            }
        }
    }

    async fn apply(&self, assignment: &Assignment) {
        let Assignment { groups, by_core, index, entries, alertmanagers, .. } = assignment;
        let own = &by_core[self.core.index()];
        self.env.notifier.set_alertmanagers(entries, alertmanagers);
        self.env.outages.assign(assignment);
        self.env.index.replace(Arc::clone(index));
        if let Some(metrics) = self.env.core.coordinator.rule_metrics() {
            metrics.replace(Arc::clone(&index.metrics));
        }

        // A group that is renamed or moves to another file must not resolve its alerts. So a group
        // that is gone counts as moved, not deleted, if its tenant has one with the same rules.
        let successors = LazyCell::new(|| {
            btree::set(groups.iter().map(|(id, group)| (group.rules_digest, &id.tenant)))
        });
        let mut moved = BTreeSet::new();
        for (id, led) in self.groups.borrow_mut().extract_if(.., |id, _| !own.contains(id)) {
            let rules = (led.definition.borrow().rules_digest, &id.tenant);
            let is_moved = groups.contains_key(&id) || successors.contains(&rules);
            led.end(if is_moved { End::Moved } else { End::Deleted });
            moved.extend(is_moved.then(|| id.hash()));
        }
        self.env.notifier.withdraw(&moved);

        for id in own {
            let known = self.groups.borrow().get(id).cloned();
            let led = known.unwrap_or_else(|| self.start(id, &groups[id]));
            led.update(&groups[id]);
            // Starting all groups at once would hold up writes.
            yield_now().await;
        }
    }

    fn start(&self, id: &GroupId, definition: &Arc<CompiledGroup>) -> Rc<LedGroup> {
        let led = Rc::new(LedGroup::new(Rc::clone(&self.env), id.clone(), Arc::clone(definition)));
        self.groups.borrow_mut().insert(id.clone(), Rc::clone(&led));

        let pass = self.running.enter();
        let abandoned = self.abandoned.clone();
        let run = run_past_panics(Rc::clone(&self.env), id.name.clone(), Rc::clone(&led));
        spawn(async move {
            race(abandoned.closed(), run).await;
            drop(pass);
        });
        led
    }

    /// The status of those `wanted` groups that this core evaluates.
    #[boxed]
    pub async fn status(&self, wanted: &StatusRequest) -> Vec<(GroupId, Listing)> {
        let mut found = Vec::new();
        for id in &wanted.groups {
            let Some(group) = self.groups.borrow().get(id).cloned() else { continue };
            found.extend(group.list(wanted).await.map(|listing| (id.clone(), listing)));
            yield_now().await;
        }
        found
    }

    /// For each of the `wanted` groups, the rules whose recorded results are behind, as after an
    /// outage. A group is left out unless this core evaluates it and has restored its state.
    #[boxed]
    pub async fn lags(&self, wanted: BTreeSet<GroupId>) -> GroupLags {
        let mut found = Vec::new();
        for id in wanted {
            let Some(group) = self.groups.borrow().get(&id).cloned() else { continue };
            found.extend(group.lags().await.map(|lags| (id, lags)));
            yield_now().await;
        }
        found
    }

    #[must_use]
    pub fn stats(&self) -> RulerStats {
        let groups = self.groups.borrow();
        let groups = groups.iter().map(|(id, group)| (id.clone(), group.stats())).collect();
        RulerStats { groups, ..self.env.notifier.stats() }
    }
}

/// Runs a group, and restarts it after a pause if it panics. If such a panic ended the process, the
/// group would move to the next node and end that too, until the whole cluster was down.
async fn run_past_panics(env: Rc<Environment>, name: String, group: Rc<LedGroup>) {
    while let Err(panicked) = panics::catch_future(Box::pin(group.run()).as_mut()).await {
        let text = format!("the rule group {name:?} cannot be evaluated: {panicked}");
        env.core.problems.note(Topic::Rules, "panic", text);
        if group.has_ended() {
            return;
        }
        group.sleep(PANIC_PAUSE_MS).await;
    }
}
