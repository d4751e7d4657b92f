//! One node's view of the documents that all nodes of a cluster share.
//!
//! The documents are in etcd, and a watch reports changes. The node copies namespaces, rules and
//! limits into its local store, under the keys that a standalone node uses. So code that reads the
//! local store, at startup and in tools, need not know about the cluster, and the node can start
//! without etcd.
//!
//! Invariant: a change takes effect when this node has adopted it, which means that all its cores
//! have received it. A namespace is adopted together with its cluster-wide number.

use super::error::{ControlError, EtcdOptionsError};
use super::membership::Membership;
use crate::node::checkpoints::Checkpoints;
use crate::node::complete_marker::CompleteMarker;
use m3_cluster::kv::cache::CachedKv;
use m3_cluster::kv::etcd::{EtcdKv, Options};
use m3_cluster::kv::{Change, ClusterId, Compare, Event, Kv, Versioned, Watch, identity};
use m3_cluster::{Error, NamespaceMetadata, Registry, Scope, Service};
use m3_config::{Config, DiscoveryConfig, EtcdTls};
use m3_dbnode::catalog::NamespaceNumbers;
use m3_io::net::tls::Connector;
use m3_io::time::Monotonic;
use m3_io::{Either, Notify, Semaphore, external, race, time};
use m3_state::message::{ADOPTED_WITHIN, NotAdopted};
use m3_state::shared::Shared;
use m3_status::{ClusterView, Documents};
use std::cell::{Cell, RefCell};
use std::io;
use std::path::{Path, PathBuf};
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use std::time::Duration;

/// The name of the document with the cluster's namespace numbers.
pub(super) const NUMBERS: &str = "namespace-numbers";
/// The services whose placements nodes follow.
const PLACED: [Service; 2] = [Service::M3db, Service::M3aggregator];
/// The most attempts of a compare-and-set that conflicts with the writes of other nodes.
const ATTEMPTS_MAX: usize = 16;
/// The size limit of a file with a key or a certificate chain.
const PEM_BYTES_MAX: u64 = 1 << 20;
/// The size limit of a password file.
const PASSWORD_BYTES_MAX: u64 = 4096;
/// How often a lasting problem is logged.
const WARN_EVERY: Duration = Duration::from_secs(60);
/// How long [`ClusterStore::catch_up`] waits for the node to adopt one listing of etcd, before it
/// lists etcd again.
const RELIST_AFTER: Duration = Duration::from_millis(100);

/// The store that all nodes of a cluster share.
pub(super) struct ClusterStore {
    pub(super) store: CachedKv,
    pub(super) scope: Scope,
    host_id: String,
    pub(super) membership: RefCell<Membership>,
    pub(super) marker: CompleteMarker,
    /// Whether `marker` is set, which says that this replica has every write that it has
    /// acknowledged.
    pub(super) is_complete: Cell<bool>,
    /// Held while the marker or the view changes.
    pub(super) changing: Semaphore,
    /// The checkpoints that detect a rolled back data directory; `None` on a coordinator, which has
    /// no shards.
    pub(super) checkpoints: Option<Checkpoints>,
    owns_address: Arc<AtomicBool>,
    /// The watch on etcd; `None` while a task has taken it to wait for events.
    pub(super) watch: Cell<Option<Watch>>,
    /// The documents that the watch has delivered.
    pub(super) watched: RefCell<Documents>,
    /// The documents that this node has adopted.
    pub(super) adopted: RefCell<Documents>,
    pub(super) has_adopted: Notify,
    /// Whether documents were adopted since the node last checked what it has to publish.
    pub(super) has_news: Cell<bool>,
    /// The view of the cluster that was last sent to all cores.
    pub(super) view: RefCell<Option<Arc<ClusterView>>>,
    /// Since when the watch has been failing.
    pub(super) stale_since: Cell<Option<Monotonic>>,
    last_warning: Cell<Option<Monotonic>>,
}

impl ClusterStore {
    /// Starts to connect to etcd, under the node identity that the data directory records. If the
    /// directory `is_new`, this node's identity is recorded in it first.
    pub(super) async fn enter(
        shared: &Shared,
        own: &dyn Kv,
        is_new: bool,
    ) -> Result<Self, ControlError> {
        let config = &shared.settings.config;
        let membership =
            Membership::enter(own, (&config.host.id, config.role.is_aggregator()), is_new).await?;
        let discovery = &config.discovery;
        let mut options = options(discovery, membership.cluster).await?;
        options.writer = Some(membership.node.clone());

        let path = copy_path(config);
        let store = CachedKv::open(path, options).await?;
        let watch = Cell::new(Some(store.watch("")));
        let marker = CompleteMarker::of(config).expect("the node is in a cluster");
        let checkpoints = match config.role.has_shards() {
            true => Some(Checkpoints::open(&config.data_dir, shared.incarnation).await),
            false => None,
        };

        Ok(Self {
            is_complete: Cell::new(marker.is_set().await),
            changing: Semaphore::new(1),
            checkpoints,
            owns_address: Arc::clone(&shared.owns_address),
            has_news: Cell::new(false),
            marker,
            store,
            scope: discovery.scope(),
            host_id: membership.node.clone(),
            membership: RefCell::new(membership),
            watch,
            watched: RefCell::default(),
            adopted: RefCell::default(),
            has_adopted: Notify::new(),
            view: RefCell::default(),
            stale_since: Cell::new(None),
            last_warning: Cell::new(None),
        })
    }

    /// The client of etcd itself, which bypasses this node's copy.
    pub(super) fn etcd(&self) -> &EtcdKv {
        self.store.etcd()
    }

    /// This node's name in the placement.
    pub(super) fn host_id(&self) -> &str {
        &self.host_id
    }

    /// The etcd key of the document that assigns a numeric id to each namespace.
    pub(super) fn numbers_key(&self) -> String {
        self.scope.own_key(NUMBERS)
    }

    /// Whether the node is meant to have shards; otherwise it is a coordinator.
    pub(super) const fn has_shards(&self) -> bool {
        self.checkpoints.is_some()
    }

    /// The service in whose placement this node has its shards.
    pub(super) fn service(&self) -> Service {
        if self.membership.borrow().is_aggregator { Service::M3aggregator } else { Service::M3db }
    }

    /// Whether this process is known to be the node that the placement lists under its node id.
    /// That rules out a second process that was started with the same id by mistake.
    pub(super) fn owns_address(&self) -> bool {
        self.owns_address.load(Ordering::Relaxed)
    }

    /// Whether the node is meant to have shards but is not in the placement, because it was removed
    /// or has not been added yet. False for a new node while the cluster has no placement.
    pub(super) fn is_outside(&self) -> bool {
        let Some(view) = self.view.borrow().clone().filter(|_| self.has_shards()) else {
            return false;
        };
        match view.own() {
            Some(_) => view.is_left_out(self.host_id()),
            None => view.topology.is_some() || self.membership.borrow().has_served,
        }
    }

    /// Whether this node is a member whose configuration may change cluster-wide settings. Its view
    /// of the cluster may be outdated after a start, so call [`Self::catch_up`] before acting on
    /// this.
    pub(super) fn is_member(&self) -> bool {
        let Some(view) = self.view.borrow().clone() else { return false };
        let is_placed = self.has_shards() && view.own().is_some();
        !self.is_outside() && (!is_placed || self.owns_address())
    }

    /// The cluster id that is stored in etcd, if there is one.
    pub(super) async fn find_identity(&self) -> Result<Option<ClusterId>, Error> {
        let known = self.membership.borrow().cluster;
        identity::find(self.etcd(), &self.scope.environment, known).await
    }

    /// The cluster's id, which the node saves in its local store once it is known. `None` for a new
    /// coordinator while etcd has no cluster id: a coordinator cannot tell a new etcd from one that
    /// has lost its data, so it does not create an id.
    pub(super) async fn identity(&self, own: &dyn Kv) -> Result<Option<ClusterId>, Error> {
        let mut next = self.membership.borrow().clone();
        if next.cluster.is_some() {
            return Ok(next.cluster);
        }

        next.cluster = match self.has_shards() {
            true => Some(self.store.identity().await?),
            false => self.find_identity().await?,
        };
        if next.cluster.is_some() {
            next.save(own).await?;
            self.membership.replace(next);
        }
        Ok(self.membership.borrow().cluster)
    }

    /// Whether etcd lacks changes that this node has seen, as after a restore of an old snapshot.
    pub(super) fn is_rolled_back(&self) -> bool {
        matches!(self.store.sync_error(), Some(Error::RolledBack))
    }

    /// Whether this node uses the etcd key `key`: a setting, a placement or another document of its
    /// cluster.
    fn concerns(&self, key: &str) -> bool {
        key.starts_with(&self.scope.setting_key(""))
            || key.starts_with(&self.scope.own_key(""))
            || PLACED.iter().any(|service| key == self.scope.placement_key(*service))
    }

    /// Applies an event of the etcd watch to `watched`, the keys as the watch has reported them.
    /// Returns whether the event is a full resync, or changes a key that this node uses.
    pub(super) fn take(&self, event: Event) -> bool {
        if let Event::Stale { since } = event {
            self.stale_since.set(Some(since));
            self.warn("etcd cannot be followed: the node goes on with the documents that it has");
            return false;
        }

        // Only a resync shows that etcd is reachable again. Other events may come from another
        // node's copy of etcd, while etcd is down.
        let is_first = matches!(event, Event::Resynced(_));
        if is_first && self.stale_since.take().is_some() {
            tracing::info!("etcd is followed again");
        }

        let mut watched = self.watched.borrow_mut();
        let mut is_news = is_first;
        for (key, value) in event.into_changes() {
            if !self.concerns(&key) {
                continue;
            }
            is_news = true;
            match value {
                Some(value) => drop(watched.insert(key, value)),
                None => drop(watched.remove(&key)),
            }
        }

        is_news
    }

    /// Logs a warning, at most once per [`WARN_EVERY`].
    pub(super) fn warn(&self, what: &str) {
        let now = time::now();
        if self.last_warning.get().is_none_or(|last| now.since(last) >= WARN_EVERY) {
            self.last_warning.set(Some(now));
            tracing::warn!("{what}");
        }
    }

    /// Whether this node has already applied the contents of etcd as listed in `there`, or newer
    /// contents. That includes having deleted the keys that the listing lacks.
    fn has(&self, there: &[(String, Versioned)]) -> bool {
        let newest = there.iter().map(|(_, value)| value.revision).max().unwrap_or_default();
        let adopted = self.adopted.borrow();
        let is_old = |(key, value): &(String, Versioned)| {
            adopted.get(key).is_none_or(|known| known.revision < value.revision)
        };
        let is_gone = |(key, value): (&String, &Versioned)| {
            value.revision <= newest && !there.iter().any(|(found, _)| found == key)
        };
        !there.iter().any(is_old) && !adopted.iter().any(is_gone)
    }

    /// All keys and values that this node uses, read from etcd itself and not from this node's
    /// copy.
    async fn list(&self) -> Result<Vec<(String, Versioned)>, Error> {
        let mut all = self.etcd().list(&self.scope.setting_key("")).await?;
        all.extend(self.etcd().list(&self.scope.own_key("")).await?);
        for placement in PLACED.map(|service| self.scope.placement_key(service)) {
            all.extend(self.etcd().get(&placement).await?.map(|found| (placement, found)));
        }
        Ok(all)
    }

    /// Waits until this node has adopted the current contents of etcd.
    pub(super) async fn catch_up(&self) -> Result<(), ControlError> {
        let until = time::now().plus(ADOPTED_WITHIN);
        loop {
            // A listing takes several requests. If keys change between them, the listing is a mix
            // of states that the node never adopts. So list again after a short wait.
            let there = self.list().await?;
            let relist_at = until.min(time::now().plus(RELIST_AFTER));
            match self.wait_until(relist_at, || self.has(&there)).await {
                Err(NotAdopted) if relist_at < until => {}
                result => return Ok(result?),
            }
        }
    }

    pub(super) async fn wait_until(
        &self,
        until: Monotonic,
        is_there: impl Fn() -> bool,
    ) -> Result<(), NotAdopted> {
        loop {
            let changed = self.has_adopted.notified();
            if is_there() {
                return Ok(());
            }
            if let Either::Right(()) = race(changed, time::sleep_until(until)).await {
                return Err(NotAdopted);
            }
        }
    }

    /// Assigns every registered namespace a numeric id in etcd, and records which ones are deleted.
    pub(super) async fn assign_numbers(&self, uptime_ms: u64) -> Result<(), Error> {
        self.change_numbers(|registered, numbers| {
            numbers.reconcile(registered, uptime_ms);
        })
        .await
    }

    /// Updates the document in etcd that assigns a numeric id to each namespace. `change` gets the
    /// registered namespaces and the current ids.
    pub(super) async fn change_numbers(
        &self,
        change: impl Fn(&[NamespaceMetadata], &mut NamespaceNumbers),
    ) -> Result<(), Error> {
        let registry_key = self.scope.namespaces_key();
        let numbers_key = self.numbers_key();

        for _ in 0..ATTEMPTS_MAX {
            let registry = self.etcd().get(&registry_key).await?;
            let found = self.etcd().get(&numbers_key).await?;
            let registered = Registry::of_stored(registry.as_ref())?;
            let before = numbers_of(found.as_ref())?;
            let mut numbers = before.clone();
            change(&registered, &mut numbers);
            if numbers == before {
                return Ok(());
            }

            let version = |found: &Option<Versioned>| found.as_ref().map_or(0, |one| one.version);
            // Compare the versions of both documents. Otherwise a node that has read an older
            // registry would mark newly created namespaces as deleted.
            let when = vec![
                Compare::version(registry_key.as_str(), version(&registry)),
                Compare::version(numbers_key.as_str(), version(&found)),
            ];
            let then = vec![Change::set(numbers_key.as_str(), numbers.encode())];
            if self.etcd().txn(when, then).await?.is_done {
                return Ok(());
            }
        }

        let reason = format!("others changed it {ATTEMPTS_MAX} times while this node did");
        Err(Error::BadDocument { key: numbers_key, reason })
    }
}

/// The options of the etcd client.
pub(super) async fn options(
    discovery: &DiscoveryConfig,
    cluster: Option<ClusterId>,
) -> Result<Options, EtcdOptionsError> {
    let tls = connector(&discovery.tls).await?;
    let endpoint = |given: &String| match given.contains("://") || tls.is_none() {
        true => given.clone(),
        false => format!("https://{given}"),
    };
    let endpoints: Vec<String> = discovery.endpoints.iter().map(endpoint).collect();
    let mut options = Options::new(&endpoints)?;
    options.environment.clone_from(&discovery.environment);
    options.tls = tls;
    options.cluster = cluster;
    if let Some(path) = &discovery.login.password_file {
        options.user = Some((discovery.login.username.clone(), password(path).await?));
    }
    Ok(options)
}

/// Reads a password file, without the trailing newline.
async fn password(path: &Path) -> Result<String, EtcdOptionsError> {
    let failed = |reason| EtcdOptionsError::Password { path: path.to_owned(), reason };
    let read = external::read_file(path, PASSWORD_BYTES_MAX).await;
    let text = String::from_utf8(read.map_err(failed)?);
    let text = text.map_err(|_| failed(io::Error::other("it is not UTF-8")))?;
    Ok(text.trim_end_matches(['\r', '\n']).to_owned())
}

/// Where the node keeps its copy of etcd's documents.
pub(super) fn copy_path(config: &Config) -> PathBuf {
    config.data_dir.join("kv").join("cache.kv")
}

async fn connector(tls: &EtcdTls) -> Result<Option<Connector>, EtcdOptionsError> {
    let Some(authority) = &tls.authority else { return Ok(None) };
    let read = async |path: &Path| {
        let text = external::read_file(path, PEM_BYTES_MAX).await;
        text.map_err(|reason| EtcdOptionsError::TlsFile { path: path.to_owned(), reason })
    };
    let signers = read(authority).await?;
    let shown = match (&tls.certificate, &tls.key) {
        (Some(certificate), Some(key)) => Some((read(certificate).await?, read(key).await?)),
        _ => None,
    };
    let shown = shown.as_ref().map(|(certificate, key)| (&certificate[..], &key[..]));
    let connector = Connector::new(&signers, shown, &["h2"]);
    connector.map(Some).map_err(EtcdOptionsError::Tls)
}

/// Decodes the cluster's document that assigns a numeric id to each namespace.
pub(super) fn numbers_of(stored: Option<&Versioned>) -> Result<NamespaceNumbers, Error> {
    decode_numbers(NUMBERS, stored)
}

/// Decodes the numeric ids of the namespaces, which were `stored` under `key`. A missing document
/// means there are no namespaces.
pub(super) fn decode_numbers(
    key: &str,
    stored: Option<&Versioned>,
) -> Result<NamespaceNumbers, Error> {
    let Some(stored) = stored else { return Ok(NamespaceNumbers::default()) };
    NamespaceNumbers::decode(&stored.value).ok_or_else(|| Error::BadDocument {
        key: key.to_owned(),
        reason: "it does not hold namespace numbers".to_owned(),
    })
}
