//! Finds targets and Alertmanagers in files, in DNS, by HTTP and in Kubernetes. If several jobs
//! have the same discovery configuration, that discovery runs only once.
//!
//! Always holds: a discovery that fails keeps the targets that it had.

pub(crate) mod kubernetes;

use crate::client::{Client, Connections, Request};
use crate::environment::Environment;
use crate::error::ScrapeError;
use crate::group::{Found, Group, Key};
use crate::operator::OperatorFile;
use crate::scheduler::Scheduler;
use m3_config::expand_glob;
use m3_config::scrape::{Discovery, DnsConfig, DnsKind, TargetGroup};
use m3_config::watch::{Rejection, WatchedFile};
use m3_http::client::Url;
use m3_io::external::{self, FILE_TIMEOUT};
use m3_io::time::{self, Monotonic};
use m3_io::{Gate, Notify, blocking, race, spawn};
use m3_remotes::CredentialsError;
use m3_remotes::dns::{DnsError, look_up};
use m3_status::problems::Topic;
use std::cell::{Cell, RefCell};
use std::collections::{BTreeMap, BTreeSet};
use std::io::{self, ErrorKind};
use std::path::{Component, Path, PathBuf};
use std::rc::Rc;
use std::sync::Arc;
use std::time::Duration;

/// The largest file or HTTP response with a list of targets.
const LIST_BYTES_MAX: usize = 16 << 20;
/// The most targets in one list, including those that relabeling drops.
const LISTED_TARGETS_MAX: usize = 500_000;
const FILES_READ_EVERY: Duration = Duration::from_secs(2);
/// The longest pause after a failure.
const RETRY_AFTER: Duration = Duration::from_secs(15);

#[derive(Debug, thiserror::Error)]
pub(crate) enum DiscoveryError {
    #[error(transparent)]
    Request(#[from] ScrapeError),
    #[error("the Content-Type is {0:?}, expected application/json")]
    ContentType(String),
    #[error(transparent)]
    Json(#[from] serde_json::Error),
    #[error(transparent)]
    Dns(#[from] DnsError),
    #[error("{0}")]
    Files(String),
    #[error("a list can have {LISTED_TARGETS_MAX} targets: split it")]
    TooMany,
    #[error("own_namespace: {0}")]
    OwnNamespace(CredentialsError),
}

/// The last valid targets of each file.
type ByFile = BTreeMap<PathBuf, Arc<[Group]>>;
/// The contents of files, or why they cannot be read.
type Contents = Arc<BTreeMap<PathBuf, Result<Vec<u8>, String>>>;

/// What a discovery is for.
#[derive(Clone, Copy, PartialEq, Eq)]
pub enum DiscoveryPurpose {
    Targets,
    Alertmanagers,
}

/// Starts the discoveries of a node.
pub struct Discoverer {
    env: Rc<Environment>,
    pub operator: Rc<OperatorFile>,
    /// How many discoveries have been started.
    count: Cell<u64>,
}

/// A running discovery. Only one task may take its changes, since taking them clears them.
pub struct Source {
    pub config: Discovery,
    /// A unique number. It tells apart two discoveries whose configurations differ only in a
    /// secret.
    pub(crate) number: u64,
    sought: DiscoveryPurpose,
    /// `None` until the discovery has succeeded once.
    found: RefCell<Option<Arc<Found>>>,
    /// The number of targets in all groups of `found`.
    count: Cell<usize>,
    /// The keys of the groups that were added, removed or changed since the last
    /// [`Self::take_changes`].
    changed_keys: RefCell<Option<BTreeSet<Key>>>,
    /// Since when the discovery has worked without a failure; `None` while it fails.
    current_since: Cell<Option<Monotonic>>,
    /// For Kubernetes, when the objects were last listed in full. `found` has all changes before
    /// this time, even if a watch has silently stopped delivering events.
    pub(crate) listed_at: Cell<Option<Monotonic>>,
    /// Whether [`Self::request_relist`] has asked a Kubernetes discovery to list its objects again.
    pub(crate) wants_relist: Cell<bool>,
    pub(crate) relist_requested: Notify,
    stop: Gate,
}

/// All target groups of a discovery, and the keys of those that have changed since the changes were
/// last taken.
pub struct Changes {
    pub found: Arc<Found>,
    pub(crate) keys: BTreeSet<Key>,
}

impl Discoverer {
    #[must_use]
    pub fn new(scheduler: &Scheduler) -> Self {
        Self {
            env: Rc::clone(&scheduler.env),
            operator: Rc::clone(&scheduler.operator),
            count: Cell::new(0),
        }
    }

    /// Starts a discovery, which runs until it or the node is stopped. It notifies `changed`
    /// whenever its targets change.
    pub fn start(
        &self,
        config: &Discovery,
        sought: DiscoveryPurpose,
        changed: &Rc<Notify>,
    ) -> Rc<Source> {
        self.count.update(|count| count + 1);
        let source = Rc::new(Source {
            config: config.clone(),
            number: self.count.get(),
            sought,
            found: RefCell::default(),
            count: Cell::new(0),
            changed_keys: RefCell::default(),
            current_since: Cell::new(None),
            listed_at: Cell::new(None),
            wants_relist: Cell::new(false),
            relist_requested: Notify::new(),
            stop: Gate::new(),
        });
        if let Discovery::Static(list) = config {
            let found = Group::by_contents(&Group::of_list(list.clone()));
            source.update(found.into_iter().map(|(key, group)| (key, Some(group))).collect());
            source.set_current(true);
            return source;
        }

        let this = Rc::clone(&source);
        let env = Rc::clone(&self.env);
        let changed = Rc::clone(changed);
        spawn(async move {
            let stopped = race(this.stop.closed(), env.core.stop.closed());
            race(stopped, Box::pin(this.run(&env, &changed))).await;
            this.report(&env, None);
        });
        source
    }
}

impl Source {
    pub fn stop(&self) {
        self.stop.close();
    }

    #[must_use]
    pub fn has_succeeded(&self) -> bool {
        self.found.borrow().is_some()
    }

    /// Whether this service discovery has changes to its targets that have not been collected yet.
    /// Its first success counts as a change, even if it has found no targets.
    #[must_use]
    pub fn has_changes(&self) -> bool {
        self.changed_keys.borrow().is_some()
    }

    pub fn take_changes(&self) -> Changes {
        Changes { found: self.found(), keys: self.changed_keys.take().unwrap_or_default() }
    }

    pub(crate) fn found(&self) -> Arc<Found> {
        self.found.borrow().clone().unwrap_or_default()
    }

    /// The number of targets that this service discovery has found.
    pub(crate) fn count(&self) -> usize {
        self.count.get()
    }

    pub(crate) fn is_current(&self) -> bool {
        self.current_since.get().is_some()
    }

    pub(crate) fn has_been_current_for(&self, span: Duration) -> bool {
        self.current_since.get().is_some_and(|since| time::now().since(since) >= span)
    }

    /// Asks a Kubernetes discovery to list its objects again, because its watch may have missed
    /// changes.
    pub(crate) fn request_relist(&self) {
        self.wants_relist.set(true);
        self.relist_requested.notify_waiters();
    }

    pub(crate) fn set_current(&self, is_current: bool) {
        self.current_since.update(|since| is_current.then(|| since.unwrap_or_else(time::now)));
    }

    /// Applies the changed `groups` of a successful refresh. `None` removes the group with that
    /// key.
    pub(crate) fn update(&self, groups: Vec<(Key, Option<Group>)>) {
        if groups.is_empty() && self.has_succeeded() {
            return;
        }

        let mut found = self.found.borrow_mut();
        let found = Arc::make_mut(found.get_or_insert_default());
        let mut keys = self.changed_keys.borrow_mut();
        keys.get_or_insert_default().extend(groups.iter().map(|(key, _)| Arc::clone(key)));
        for (key, group) in groups {
            let added = group.as_ref().map_or(0, Group::count);
            let old = match group {
                Some(group) => found.insert(key, group),
                None => found.remove(&key),
            };
            self.count.update(|count| count + added - old.map_or(0, |old| old.count()));
        }
    }

    pub(crate) fn report(&self, env: &Environment, error: Option<DiscoveryError>) {
        let (topic, words) = match self.sought {
            DiscoveryPurpose::Targets => (Topic::Scraping, "keeps the last targets"),
            DiscoveryPurpose::Alertmanagers => (Topic::Rules, "cannot look up the Alertmanagers"),
        };
        let name = || match &self.config {
            Discovery::Static(_) => unreachable!("it has no task"),
            Discovery::Files(pattern) => pattern.display().to_string(),
            Discovery::Dns(dns) => dns.name.clone(),
            Discovery::Http { url, .. } => url.to_string(),
            Discovery::Kubernetes(config) => config.server.to_string(),
        };

        let node = &env.config().host.id;
        let text = |why: String| format!("node {node} {words} of {}: {why:.500}", name());
        let subject = format!("discovery {} of {node}", self.number);
        env.core.problems.set(topic, &subject, error.map(|why| text(why.to_string())));
    }

    async fn run(&self, env: &Rc<Environment>, changed: &Notify) {
        let watched = WatchedFile::default();
        let mut by_file = ByFile::new();
        let mut client = None;
        loop {
            let (refreshed, interval) = match &self.config {
                Discovery::Static(_) => return,
                Discovery::Files(pattern) => {
                    (self.read_files(env, pattern, &watched, &mut by_file).await, FILES_READ_EVERY)
                }
                Discovery::Dns(dns) => (self.look_up(env, dns).await, dns.refresh_interval),
                Discovery::Http { url, refresh_interval, client: config } => {
                    let client = client.get_or_insert_with(|| Client::new(config));
                    let refresh = async {
                        let list = of_http(env, client, url, *refresh_interval).await?;
                        self.set_listed(env, move || groups_of(list)).await
                    };
                    (refresh.await, *refresh_interval)
                }
                Discovery::Kubernetes(config) => {
                    let error = Box::pin(kubernetes::follow(self, env, config, changed)).await;
                    (Err(DiscoveryError::OwnNamespace(error)), RETRY_AFTER)
                }
            };
            if self.has_changes() {
                changed.notify_waiters();
            }

            let pause = if refreshed.is_ok() { interval } else { interval.min(RETRY_AFTER) };
            self.set_current(refreshed.is_ok());
            self.report(env, refreshed.err());
            time::sleep(pause).await;
        }
    }

    async fn look_up(&self, env: &Environment, config: &DnsConfig) -> Result<(), DiscoveryError> {
        let list = of_dns(config).await?;
        let is_empty = list.is_empty();
        self.set_listed(env, move || groups_of(list)).await?;

        // An empty answer is fine for a scrape job. For Alertmanagers it is reported, since alerts
        // would be lost.
        if is_empty && self.sought == DiscoveryPurpose::Alertmanagers {
            return Err(DnsError::NoRecords.into());
        }
        Ok(())
    }

    /// Replaces all groups by the result of `make`, which runs on a helper thread.
    async fn set_listed(
        &self,
        env: &Environment,
        make: impl FnOnce() -> Result<Vec<Group>, DiscoveryError> + Send + 'static,
    ) -> Result<(), DiscoveryError> {
        let before = self.found();
        let compare = move || {
            let now = Group::by_contents(&make()?);
            let gone = before.keys().filter(|key| !now.contains_key(*key));
            let mut groups = Vec::from_iter(gone.map(|key| (Arc::clone(key), None)));
            let new = now.into_iter().filter(|(key, _)| !before.contains_key(key));
            groups.extend(new.map(|(key, group)| (key, Some(group))));
            Ok::<_, DiscoveryError>(groups)
        };
        self.update(env.offload(compare).await?);
        Ok(())
    }

    async fn read_files(
        &self,
        env: &Environment,
        pattern: &Path,
        watched: &WatchedFile<Contents>,
        by_file: &mut ByFile,
    ) -> Result<(), DiscoveryError> {
        let read = async || {
            let subject = pattern.display().to_string();
            let pattern = pattern.to_owned();
            let read = external::run(&subject, FILE_TIMEOUT, move || read_contents(&pattern)).await;
            read.map_err(io::Error::from).flatten().map_err(|error| error.to_string())
        };
        let apply = async |contents: &Contents| {
            let contents = Arc::clone(contents);
            let before = std::mem::take(by_file);
            let error;
            (*by_file, error) = env.offload(move || parse_files(&contents, before)).await;

            let lists = Vec::from_iter(by_file.values().cloned());
            let set = self.set_listed(env, move || Ok(lists.concat())).await;
            let error = error.or(set.err().map(|why| why.to_string()));
            error.map_or(Ok(()), |why| Err(Rejection::Invalid(why)))
        };
        watched.reload(read, apply).await.map_err(DiscoveryError::Files)
    }
}

fn groups_of(list: Vec<TargetGroup>) -> Result<Vec<Group>, DiscoveryError> {
    let count: usize = list.iter().map(|group| group.addresses.len()).sum();
    if count > LISTED_TARGETS_MAX { Err(DiscoveryError::TooMany) } else { Ok(Group::of_list(list)) }
}

/// Validates the files of a discovery, and returns whether there are any. Blocks.
pub fn check_files(pattern: &Path) -> Result<bool, String> {
    let contents = read_contents(pattern).map_err(|error| error.to_string())?;
    let (_, error) = parse_files(&contents, ByFile::new());
    error.map_or(Ok(!contents.is_empty()), Err)
}

/// Reads the files that match `pattern`, with blocking I/O. A file that does not exist is left out.
fn read_contents(pattern: &Path) -> io::Result<Contents> {
    let read = |path: PathBuf| match blocking::read_file(&path, LIST_BYTES_MAX as u64) {
        Err(error) if error.kind() == ErrorKind::NotFound => None,
        read => Some((path, read.map_err(|error| error.to_string()))),
    };
    Ok(Arc::new(expand_glob(pattern)?.into_iter().filter_map(read).collect()))
}

/// Parses `contents`, and returns the targets of each file and the last error. A file with an error
/// keeps its previous targets from `found`.
fn parse_files(contents: &Contents, mut found: ByFile) -> (ByFile, Option<String>) {
    let mut error = None;
    found.retain(|path, _| contents.contains_key(path));

    for (path, bytes) in contents.iter() {
        let is_json = path.extension().is_some_and(|one| one.eq_ignore_ascii_case("json"));
        let groups =
            bytes.as_ref().map_err(String::clone).and_then(|bytes| match str::from_utf8(bytes) {
                // Like Go's parser of JSON, this replaces the bytes that are not UTF-8.
                _ if is_json => {
                    let text = String::from_utf8_lossy(bytes);
                    TargetGroup::of_json(text.trim_start_matches('\u{feff}').as_bytes())
                        .map_err(|why| format!("{}: {why}", path.display()))
                }
                Ok(text) => TargetGroup::of_yaml(path, text).map_err(|why| why.to_string()),
                Err(_) => Err(format!("{} is not UTF-8", path.display())),
            });

        let groups = groups.and_then(|list| {
            let groups = groups_of(with_label(list, "__meta_filepath", &clean(path)));
            groups.map_err(|why| format!("{}: {why}", path.display()))
        });
        match groups {
            Ok(groups) => {
                found.insert(path.clone(), groups.into());
            }
            Err(why) => error = Some(why),
        }
    }
    (found, error)
}

/// Removes `.` and `..` from a path without looking at the file system, as Prometheus does for
/// `__meta_filepath`.
fn clean(path: &Path) -> String {
    let mut cleaned = PathBuf::new();
    for part in path.components().filter(|part| *part != Component::CurDir) {
        if part == Component::ParentDir && cleaned.file_name().is_some() {
            cleaned.pop();
        } else {
            cleaned.push(part);
        }
    }
    cleaned.to_string_lossy().into_owned()
}

fn with_label(mut groups: Vec<TargetGroup>, name: &str, value: &str) -> Vec<TargetGroup> {
    groups.retain(|group| !group.addresses.is_empty());
    for group in &mut groups {
        group.labels.insert(name.to_owned(), value.to_owned());
    }
    groups
}

async fn of_dns(config: &DnsConfig) -> Result<Vec<TargetGroup>, DiscoveryError> {
    let addresses = match look_up(config).await {
        Err(DnsError::NoRecords) => return Ok(Vec::new()),
        found => found?,
    };

    let group = |address: String| {
        let (host, port) = address.rsplit_once(':').expect("a record has a port");
        let labels = match config.kind {
            DnsKind::Srv => vec![
                ("srv_record_target", format!("{host}.")),
                ("srv_record_port", port.to_owned()),
            ],
            DnsKind::Mx(_) => vec![("mx_record_target", format!("{host}."))],
            DnsKind::Ns(_) => vec![("ns_record_target", format!("{host}."))],
            DnsKind::A(_) | DnsKind::Aaaa(_) => Vec::new(),
        };
        let labels = labels.into_iter().map(|(name, value)| (format!("__meta_dns_{name}"), value));
        TargetGroup { addresses: vec![address], labels: labels.collect() }
    };
    Ok(with_label(addresses.into_iter().map(group).collect(), "__meta_dns_name", &config.name))
}

async fn of_http(
    env: &Environment,
    client: &Client,
    url: &Url,
    interval: Duration,
) -> Result<Vec<TargetGroup>, DiscoveryError> {
    let interval_s = interval.as_secs_f64().to_string();
    let request = Request {
        url,
        headers: &[
            ("Accept", "application/json"),
            ("Accept-Encoding", "gzip"),
            ("X-Prometheus-Refresh-Interval-Seconds", &interval_s),
        ],
        deadline: time::now().plus(interval),
        usual_bytes: 0,
        limit: (LIST_BYTES_MAX, "the most for a list of targets"),
    };
    let mut memory = env.allowance(LIST_BYTES_MAX);
    let page =
        time::timeout(interval, client.get(&mut Connections::default(), &request, &mut memory))
            .await;
    let page = page.map_err(|_| ScrapeError::Timeout(interval))??;
    if !page.content_type.to_ascii_lowercase().starts_with("application/json") {
        return Err(DiscoveryError::ContentType(page.content_type));
    }

    let url = url.with_query();
    env.offload(move || Ok(with_label(TargetGroup::of_json(&page.body)?, "__meta_url", &url))).await
}
