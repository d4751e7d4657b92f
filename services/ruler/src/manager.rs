//! What core 0 knows of all rule groups, and the assignments that it sends to the cores.

mod discovery;

use crate::alertmanagers::Found;
use crate::backend::Environment;
use crate::candidacy::Candidacy;
use crate::forwarding::warn_if_unlabeled;
use crate::load::{Documents, Loaded, Loader, room_for};
use crate::memory::{Pools, bytes_of};
use crate::operator_files::OperatorFiles;
use crate::scheduler::Scheduler;
use crate::store::{self, Document, FILES, StoreError};
use m3_cluster::Kv;
use m3_cluster::kv::cache::CachedKv;
use m3_config::ruler::AlertmanagerConfig;
use m3_config::watch::WatchedFile;
use m3_coordinator::owner::Work;
use m3_coordinator::polls::Subject;
use m3_io::budget::Share;
use m3_io::time::Monotonic;
use m3_io::{Notify, Semaphore, boxed, run_blocking, time};
use m3_metric::Tenant;
use m3_metric::btree;
use m3_ruler::file::RuleKind;
use m3_ruler::id::GroupId;
use m3_ruler::index::RuleIndex;
use m3_ruler::limits::PRODUCERS_PER_RULE_MAX;
use m3_scrape::Discoverer;
use m3_state::message::{ADOPTED_WITHIN, NodeMessage};
use m3_state::ruler::{Assignment, Groups, PeersBacklog, RulerMessage};
use m3_state::settings::rule_files::Namespace;
use m3_status::candidates::Candidates;
use m3_status::others::OtherNodes;
use m3_status::problems::Topic;
use m3_telemetry::RulerMemory;
use std::cell::{Cell, RefCell};
use std::collections::{BTreeMap, BTreeSet};
use std::rc::Rc;
use std::sync::Arc;

const RESPONDING_THREADS: usize = 2;

/// What the manager needs of core 0.
pub trait Node {
    /// The node's local key-value store, in its data directory.
    fn own_store(&self) -> &dyn Kv;
    /// The cluster's etcd, with the node's cached copy of its contents; `None` on a standalone
    /// node.
    fn shared_store(&self) -> Option<&CachedKv>;
    /// The handle for sending requests to the other nodes; `None` unless the node has joined a
    /// cluster.
    fn others(&self) -> Option<Rc<OtherNodes>>;
}

/// The last valid version of this node's own rule files.
#[derive(Default)]
pub(crate) struct OwnFiles {
    pub(crate) texts: Arc<[Namespace]>,
    pub(crate) loaded: Arc<Loaded>,
    /// Whether these files are used while the KV store has no rule files.
    pub(crate) are_fallback: bool,
    /// Whether the node has published these files to the cluster.
    pub(crate) are_published: bool,
    /// If set, these files do not replace rule files that the cluster already has. It is set once
    /// the node has published them, has been outside the placement since it read them, or could not
    /// read the Prometheus operator's files.
    pub(crate) may_be_outdated: bool,
    /// The node does not publish these files before this time: see `Manager::adopt_files`.
    pub(crate) held_until: Option<Monotonic>,
    /// Why the last reload failed.
    pub(crate) error: Option<String>,
}

/// Manages the rule groups of a node, on core 0.
pub struct Manager {
    pub(crate) env: Rc<Environment>,
    pub(crate) node: Box<dyn Node>,
    /// `None` until the KV store has been read.
    pub(crate) documents: RefCell<Option<Documents>>,
    pub(crate) files: RefCell<OwnFiles>,
    pub(crate) watched: WatchedFile<Arc<[Namespace]>>,
    /// The loaded groups. The next field is a digest of their ids, for comparison with peers.
    pub(crate) groups: RefCell<Arc<Groups>>,
    pub(crate) groups_digest: Cell<u64>,
    /// The nodes among which the groups are divided.
    pub(crate) candidates: RefCell<Vec<Arc<str>>>,
    pub(crate) candidacies: Candidates<Candidacy>,
    pub(crate) candidacy_changed: Rc<Notify>,
    /// See [`Assignment::downtime_ms`]. It is cleared when it no longer matters.
    pub(crate) downtime_ms: Cell<Option<i64>>,
    pub(crate) peers_backlog: Cell<PeersBacklog>,
    /// Whether this node leads groups only if no healthy node can: see [`crate::impairment`].
    pub(crate) is_impaired: Cell<bool>,
    /// When a node with a quorum last told this node that it need not lead any groups.
    pub(crate) told_to_stop_at: Cell<Option<Monotonic>>,
    pub(crate) discoverer: Discoverer,
    pub(crate) operator_files: RefCell<Arc<OperatorFiles>>,
    /// See [`Assignment::entries`].
    pub(crate) entries: RefCell<Arc<[AlertmanagerConfig]>>,
    /// The Alertmanagers that were found for each of the `entries`, in the same order.
    pub(crate) alertmanagers: RefCell<Vec<Found>>,
    /// Notified when something has changed that the assignment depends on.
    pub(crate) changed: Notify,
    /// Allows one reload of the rule files at a time. It is separate from `editing`, so that edits
    /// through the API do not wait for a file read that hangs.
    pub(crate) reloading: Semaphore,
    /// Admits one change of the groups at a time.
    pub(crate) editing: Semaphore,
    /// See [`Self::offload_response`].
    responding: Semaphore,
    pub(crate) pools: Pools,
}

impl Manager {
    #[must_use]
    pub fn new(scheduler: &Scheduler, node: Box<dyn Node>, discoverer: Discoverer) -> Self {
        let candidacy_changed = Rc::new(Notify::new());
        Self {
            env: Rc::clone(&scheduler.env),
            node,
            documents: RefCell::default(),
            files: RefCell::default(),
            watched: WatchedFile::new(Arc::clone(&scheduler.env.core.shared.settings.rule_files)),
            groups: RefCell::default(),
            groups_digest: Cell::new(0),
            candidates: RefCell::default(),
            candidacies: Candidates::new(&candidacy_changed),
            candidacy_changed,
            downtime_ms: Cell::new(None),
            peers_backlog: Cell::default(),
            is_impaired: Cell::new(false),
            told_to_stop_at: Cell::new(None),
            discoverer,
            operator_files: RefCell::default(),
            entries: RefCell::default(),
            alertmanagers: RefCell::default(),
            changed: Notify::new(),
            reloading: Semaphore::new(1),
            editing: Semaphore::new(1),
            responding: Semaphore::new(RESPONDING_THREADS),
            pools: Pools::new(scheduler.env.budget()),
        }
    }

    /// Starts the background tasks that load rule groups and assign them to nodes and cores. Call
    /// it once all cores have replayed their commit logs.
    #[boxed]
    pub async fn start(self: Rc<Self>) {
        let tasks = &self.env.core.tasks;
        self.load_first_files().await;
        self.downtime_ms.set(self.read_downtime_ms().await);
        if let Some(downtime_ms) = self.downtime_ms.get() {
            tracing::info!(downtime_ms, "rules wait for the backlog of the senders, if any");
        }
        self.env.core.coordinator.polls.add(Subject::RulerCandidacy, &self);

        tasks.spawn_until_stop("ruler-uptime", &self, async |this| this.record_uptime().await);
        tasks.spawn_until_stop("rule-store", &self, async |this| this.follow_store().await);
        tasks.spawn_until_stop("rule-files", &self, async |this| this.watch_files().await);
        tasks.spawn_until_stop("rule-sharing", &self, async |this| this.share_files().await);
        tasks.spawn_until_stop("unclaimed-rules", &self, async |this| {
            this.delete_unclaimed_files().await
        });
        tasks.spawn_until_stop("ruler-peers", &self, async |this| this.poll_candidates().await);
        tasks.spawn_until_stop("ruler-health", &self, async |this| this.watch_impairment().await);

        self.find_alertmanagers().await;
        tasks.spawn_until_stop("rule-owners", &self, async |this| this.send_assignments().await);
    }

    #[must_use]
    pub fn are_files_bad(&self) -> bool {
        self.files.borrow().error.is_some()
    }

    /// The memory of the node's rules.
    pub fn memory(&self) -> RulerMemory {
        let mut memory = self.pools.memory();
        for (name, loaded) in self.documents.borrow().iter().flatten() {
            let sum = if name == FILES { &mut memory.file_bytes } else { &mut memory.group_bytes };
            *sum += loaded.bytes as u64;
        }
        memory
    }

    /// Runs `work` for an API response on a helper thread. Only a few threads are used for this at
    /// once, so that others stay free for edits and for reading files.
    pub(crate) async fn offload_response<T: Send + 'static>(
        &self,
        work: impl FnOnce() -> T + Send + 'static,
    ) -> T {
        let _thread = self.responding.acquire(1).await;
        run_blocking(work).await
    }

    pub(crate) fn me(&self) -> &str {
        &self.env.config().host.id
    }

    /// Sets or clears a problem that shows in the log, the status and the list of rules.
    pub(crate) fn set_problem(&self, subject: &str, text: Option<String>) {
        let subject = format!("{subject} on {}", self.me());
        self.env.core.problems.set(Topic::Rules, &subject, text);
    }

    pub(crate) async fn wait_until(&self, holds: impl Fn() -> bool) {
        while !holds() {
            self.changed.notified().await;
        }
    }

    fn prefix(&self) -> String {
        let discovery = &self.env.config().discovery;
        let scope = if discovery.is_cluster() { discovery.scope() } else { Default::default() };
        scope.ruler_prefix()
    }

    /// The hash of the loaded version of the stored rules `name`, which are a rule namespace or the
    /// rule files. `None` if they are not loaded.
    pub(crate) fn digest_of(&self, name: &str) -> Option<String> {
        Some(self.documents.borrow().as_ref()?.get(name)?.digest.clone())
    }

    /// Edits the stored rules `name`, which are a rule namespace or the rule files, and waits until
    /// this node has loaded the result. Returns whether anything has changed.
    pub(crate) async fn edit(
        &self,
        name: &str,
        edit: impl Fn(&mut Document) -> Result<(), StoreError> + Clone + Send + 'static,
    ) -> Result<bool, StoreError> {
        let kv = self.node.shared_store().map_or(self.node.own_store(), |shared| shared.etcd());
        let (document, is_changed) = store::change(kv, &(self.prefix() + name), edit).await?;

        let texts = Some(document.namespaces).filter(|texts| !texts.is_empty());
        let digest = run_blocking(move || texts.map(|texts| store::digest_of_texts(&texts))).await;
        // A timeout is no error: the change is stored anyway, and another node may have replaced it
        // already, in which case its digest never shows up here.
        let _ =
            time::timeout(ADOPTED_WITHIN, self.wait_until(|| self.digest_of(name) == digest)).await;
        Ok(is_changed)
    }

    async fn follow_store(&self) {
        let prefix = self.prefix();
        let kv = self.node.shared_store().map_or(self.node.own_store(), |shared| shared);
        let mut watch = kv.watch(&prefix);
        // The stored bytes of each set of rules (a rule namespace, or the rule files) with groups
        // that did not fit into memory. It is loaded again when more memory is available to it.
        let mut incomplete = BTreeMap::<String, Vec<u8>>::new();

        loop {
            let changes = watch.next().await.into_changes().into_iter();
            let changes = changes.map(|(key, stored)| {
                (key[prefix.len()..].to_owned(), stored.map(|stored| stored.value.to_vec()))
            });
            // If a key has changed several times, only its last change counts.
            let mut changes = Vec::from_iter(btree::map(changes));
            // Small sets of rules are loaded first, so that the largest fail if not all fit into
            // memory.
            changes.sort_by_key(|(_, stored)| stored.as_deref().map(store::decoded_bytes));

            let mut documents = self.documents.borrow().clone().unwrap_or_default();
            for (name, stored) in changes {
                self.apply(&name, stored.clone(), &mut documents).await;
                incomplete.extend(stored.map(|stored| (name, stored)));
            }

            incomplete.retain(|name, _| documents.get(name).is_some_and(|of| of.has_failures()));
            for (name, stored) in &incomplete {
                let Loaded { tenant, bytes_max, .. } = &*documents[name];
                if room_for(name, tenant, &documents, self.env.budget()) > *bytes_max {
                    self.apply(name, Some(stored.clone()), &mut documents).await;
                }
            }

            self.documents.replace(Some(documents));
            self.collect_groups();
        }
    }

    /// Compiles `stored`, the new version of the rule namespace or rule files `name`, and puts it
    /// into `documents`. If `stored` is `None`, it removes that entry.
    async fn apply(&self, name: &str, stored: Option<Vec<u8>>, documents: &mut Documents) {
        let outcome = match stored {
            Some(stored) => {
                let loaded = self.load(name, stored, documents).await;
                loaded.map(|loaded| documents.insert(name.to_owned(), Arc::new(loaded)))
            }
            None => Ok(documents.remove(name)),
        };

        // Stored rules that cannot be read may come from a later release. The groups of their
        // previous version stay loaded.
        let problem = |why| format!("node {} cannot use stored rules: {why}", self.me());
        self.set_problem(&(self.prefix() + name), outcome.err().map(problem));
    }

    async fn load(
        &self,
        name: &str,
        stored: Vec<u8>,
        documents: &Documents,
    ) -> Result<Loaded, StoreError> {
        let document = run_blocking(move || Document::decode(&stored)).await?;
        let loader = self.loader(
            &document.tenant,
            room_for(name, &document.tenant, documents, self.env.budget()),
        );
        if name == FILES {
            return run_blocking(move || loader.load_files(&document)).await;
        }

        let before = documents.get(name).cloned().unwrap_or_default();
        run_blocking(move || loader.load_namespace(document, &before)).await
    }

    pub(crate) fn loader(&self, tenant: &Tenant, bytes_max: usize) -> Loader {
        Loader {
            tenant: tenant.clone(),
            accounts: self.pools.accounts_of(tenant),
            bytes_max,
            yaml_bytes_max: bytes_of(Share::RuleYaml, self.env.budget()),
        }
    }

    /// The rule files that apply: the stored ones, which a cluster shares through etcd. Without
    /// those, the node's own files apply if it is standalone or has failed to publish them.
    pub(crate) fn files_in_force(&self) -> Arc<Loaded> {
        let documents = self.documents.borrow();
        let files = self.files.borrow();
        let stored = documents.as_ref().and_then(|all| all.get(FILES));
        stored.or(files.are_fallback.then_some(&files.loaded)).cloned().unwrap_or_default()
    }

    /// All loaded sets of rules: the rule namespaces of the configuration API, and then the rule
    /// files, whose groups override theirs.
    pub(crate) fn documents_in_force(&self) -> Vec<Arc<Loaded>> {
        let documents = self.documents.borrow();
        let namespaces = documents.iter().flatten().filter(|(name, _)| *name != FILES);
        namespaces.map(|(_, loaded)| Arc::clone(loaded)).chain([self.files_in_force()]).collect()
    }

    /// Rebuilds the set of active rule groups from the namespaces of the configuration API and the
    /// rule files, and reports the groups that did not fit into memory.
    pub(crate) fn collect_groups(&self) {
        let mut groups = Groups::new();
        for loaded in self.documents_in_force() {
            groups.extend(
                loaded.groups.iter().map(|(id, one)| (id.clone(), Arc::clone(&one.compiled))),
            );
        }

        let mut failed = groups.iter().filter_map(|(id, group)| Some((id, group.failure?)));
        let problem = failed.next().map(|(GroupId { name, file, .. }, why)| {
            let me = self.me();
            let count = 1 + failed.count();
            format!("node {me} has not loaded {count} groups, such as {name:?} in {file}: {why}")
        });
        self.set_problem("memory", problem);

        self.groups_digest.set(groups.keys().fold(0, |digest, id| digest ^ id.hash()));
        self.groups.replace(Arc::new(groups));
        self.changed.notify_waiters();
    }

    pub(crate) fn leader_of(&self, id: &GroupId) -> Option<Arc<str>> {
        Work::RuleGroup(id.hash()).owner_among(&self.candidates.borrow()).cloned()
    }

    pub(crate) fn core_of(&self, id: &GroupId) -> usize {
        (id.hash() >> 32) as usize % self.env.core.port.peers().len()
    }

    async fn assignment(&self, previous: &Assignment) -> Assignment {
        let groups = Arc::clone(&self.groups.borrow());
        let index = if groups == previous.groups {
            Arc::clone(&previous.index)
        } else {
            self.index(Arc::clone(&groups), Arc::clone(&previous.index)).await
        };

        let mut by_core = vec![BTreeSet::new(); self.env.core.port.peers().len()];
        for id in groups.keys().filter(|id| self.leader_of(id).as_deref() == Some(self.me())) {
            by_core[self.core_of(id)].insert(id.clone());
        }

        Assignment {
            groups,
            index,
            by_core,
            entries: Arc::clone(&self.entries.borrow()),
            alertmanagers: self.active_alertmanagers(),
            downtime_ms: self.downtime_ms.get(),
            peers: self.peers_backlog.get(),
        }
    }

    async fn index(&self, groups: Arc<Groups>, previous: Arc<RuleIndex>) -> Arc<RuleIndex> {
        let now_ms = self.env.outages.now_ms();
        if previous.metrics.is_empty() {
            warn_if_unlabeled(self.env.config());
        }

        let index = run_blocking(move || RuleIndex::new(&groups, &previous, now_ms)).await;
        let problem = index.incomplete.as_deref().map(|GroupId { name, file, .. }| {
            format!(
                "after an outage, the group {name:?} in {file} does not wait for all its inputs: a \
                 rule reads the results of over {PRODUCERS_PER_RULE_MAX} rules, or too many rules \
                 have the same name"
            )
        });
        self.set_problem("inputs", problem);
        Arc::new(index)
    }

    async fn send_assignments(&self) {
        let by_core = vec![BTreeSet::new(); self.env.core.port.peers().len()];
        let mut sent = Arc::new(Assignment { by_core, ..Assignment::default() });

        loop {
            let changed = self.changed.notified();
            let assignment = self.assignment(&sent).await;
            if assignment == *sent {
                changed.await;
                continue;
            }

            self.check_alertmanagers(&assignment);
            sent = Arc::new(assignment);
            for core in self.env.core.port.peers() {
                let message = RulerMessage::Assign(Arc::clone(&sent));
                // This fails only while the node stops.
                let _ = self.env.core.port.send(core, NodeMessage::Ruler(Box::new(message))).await;
            }
        }
    }

    fn check_alertmanagers(&self, Assignment { groups, by_core, entries, .. }: &Assignment) {
        let is_silent = entries.is_empty()
            && by_core.iter().flatten().any(|id| groups[id].has_rules_of(RuleKind::Alerting));
        let text = format!(
            "node {} evaluates alerting rules, but has no Alertmanager to send their alerts to: \
             set --alertmanager or alerting.alertmanagers",
            self.me()
        );
        self.set_problem("alertmanagers", is_silent.then_some(text));
    }
}
