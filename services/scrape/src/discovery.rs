//! Finds targets and Alertmanagers in files, in DNS and by HTTP. Equal discoveries of several jobs
//! run once.
//!
//! Always holds: a source that fails keeps the targets that it had.

use crate::client::{Client, Connections, Request};
use crate::environment::Environment;
use crate::error::ScrapeError;
use crate::scheduler::Scheduler;
use m3_config::expand_glob;
use m3_config::scrape::{Discovery, DnsConfig, DnsKind, TargetGroup};
use m3_config::watch::{Rejection, WatchedFile};
use m3_http::client::Url;
use m3_io::external::{self, FILE_TIMEOUT};
use m3_io::{Gate, Notify, blocking, race, spawn, time};
use m3_remotes::dns::{DnsError, look_up};
use m3_status::problems::Topic;
use std::cell::{Cell, RefCell};
use std::collections::BTreeMap;
use std::io::{self, ErrorKind};
use std::path::{Component, Path, PathBuf};
use std::rc::Rc;
use std::sync::Arc;
use std::time::Duration;

/// The bytes of a list of targets.
const LIST_BYTES_MAX: usize = 16 << 20;
const FILES_READ_EVERY: Duration = Duration::from_secs(2);
/// The longest pause after a failure.
const RETRY_AFTER: Duration = Duration::from_secs(15);

#[derive(Debug, thiserror::Error)]
enum DiscoveryError {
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
}

/// Groups by the file that has them. Other discoveries have one entry.
type Found = BTreeMap<PathBuf, Arc<[TargetGroup]>>;
/// The contents of files, or why they cannot be read.
type Contents = Arc<BTreeMap<PathBuf, Result<Vec<u8>, String>>>;

/// What a discovery is for.
#[derive(Clone, Copy, PartialEq, Eq)]
pub enum Sought {
    Targets,
    Alertmanagers,
}

/// Starts the discoveries of a node.
pub struct Discoverer {
    env: Rc<Environment>,
    /// How many it has started.
    count: Cell<u64>,
}

/// A running discovery.
pub struct Source {
    pub(crate) config: Discovery,
    sought: Sought,
    /// Of its problem. Two discoveries may differ in nothing but a secret, so it has a number.
    subject: String,
    found: RefCell<Found>,
    /// Grows whenever `found` changes. It is zero until the discovery has succeeded once.
    pub version: Cell<u64>,
    /// Closed when no job has the discovery any more.
    pub(crate) stop: Gate,
}

impl Discoverer {
    #[must_use]
    pub fn new(scheduler: &Scheduler) -> Self {
        Self { env: Rc::clone(&scheduler.env), count: Cell::new(0) }
    }

    /// Runs a discovery until it or the node is stopped. It notifies `changed` of its news.
    pub fn start(&self, config: &Discovery, sought: Sought, changed: &Rc<Notify>) -> Rc<Source> {
        self.count.update(|count| count + 1);
        let source = Rc::new(Source {
            config: config.clone(),
            sought,
            subject: format!("discovery {} of {}", self.count.get(), self.env.config().host.id),
            found: RefCell::default(),
            version: Cell::new(0),
            stop: Gate::new(),
        });
        let (name, interval) = match config {
            Discovery::Static(groups) => {
                source.set_groups(groups.clone());
                return source;
            }
            Discovery::Files(pattern) => (pattern.display().to_string(), FILES_READ_EVERY),
            Discovery::Dns(dns) => (dns.name.clone(), dns.refresh_interval),
            Discovery::Http { url, refresh_interval, .. } => (url.to_string(), *refresh_interval),
        };

        let this = Rc::clone(&source);
        let env = Rc::clone(&self.env);
        let changed = Rc::clone(changed);
        spawn(async move {
            let stopped = race(this.stop.closed(), env.core.stop.closed());
            race(stopped, Box::pin(this.run(&env, &name, interval, &changed))).await;
            this.report(&env, &name, None);
        });
        source
    }
}

impl Source {
    /// The lists of groups that it has found.
    #[must_use]
    pub fn lists(&self) -> Vec<Arc<[TargetGroup]>> {
        self.found.borrow().values().cloned().collect()
    }

    fn report(&self, env: &Environment, name: &str, error: Option<DiscoveryError>) {
        let (topic, words) = match self.sought {
            Sought::Targets => (Topic::Scraping, "keeps the last targets"),
            Sought::Alertmanagers => (Topic::Rules, "cannot look up the Alertmanagers"),
        };
        let node = &env.config().host.id;
        let text =
            error.map(|why| format!("node {node} {words} of {name}: {:.500}", why.to_string()));
        env.core.problems.set(topic, &self.subject, text);
    }

    async fn run(&self, env: &Environment, name: &str, interval: Duration, changed: &Notify) {
        let watched = WatchedFile::default();
        let mut client = None;
        loop {
            let version = self.version.get();
            let refreshed = match &self.config {
                Discovery::Static(_) => return,
                Discovery::Files(pattern) => self.read_files(env, pattern, &watched).await,
                Discovery::Dns(dns) => self.look_up(dns).await,
                Discovery::Http { url, client: config, .. } => {
                    let client = client.get_or_insert_with(|| Client::new(config));
                    of_http(env, client, url, interval).await.map(|groups| self.set_groups(groups))
                }
            };
            if self.version.get() != version {
                changed.notify_waiters();
            }

            let pause = if refreshed.is_ok() { interval } else { interval.min(RETRY_AFTER) };
            self.report(env, name, refreshed.err());
            time::sleep(pause).await;
        }
    }

    async fn look_up(&self, config: &DnsConfig) -> Result<(), DiscoveryError> {
        let groups = of_dns(config).await?;
        let is_empty = groups.is_empty();
        self.set_groups(groups);

        // A job may be without targets for a while, but alerts would be lost.
        if is_empty && self.sought == Sought::Alertmanagers {
            return Err(DnsError::NoRecords.into());
        }
        Ok(())
    }

    fn set_groups(&self, groups: Vec<TargetGroup>) {
        self.set(Found::from([(PathBuf::new(), groups.into())]));
    }

    fn set(&self, found: Found) {
        if self.version.get() == 0 || found != *self.found.borrow() {
            self.found.replace(found);
            self.version.update(|version| version + 1);
        }
    }

    async fn read_files(
        &self,
        env: &Environment,
        pattern: &Path,
        watched: &WatchedFile<Contents>,
    ) -> Result<(), DiscoveryError> {
        let read = async || {
            let subject = pattern.display().to_string();
            let pattern = pattern.to_owned();
            let read = external::run(&subject, FILE_TIMEOUT, move || read_contents(&pattern)).await;
            read.map_err(io::Error::from).flatten().map_err(|error| error.to_string())
        };
        let apply = async |contents: &Contents| {
            let contents = Arc::clone(contents);
            let before = self.found.borrow().clone();
            let (found, error) = env.offload(move || parse_files(&contents, before)).await;
            self.set(found);
            error.map_or(Ok(()), |why| Err(Rejection::Invalid(why)))
        };
        watched.reload(read, apply).await.map_err(DiscoveryError::Files)
    }
}

/// Validates the files of a discovery, and returns whether there are any. Blocks.
pub fn check_files(pattern: &Path) -> Result<bool, String> {
    let contents = read_contents(pattern).map_err(|error| error.to_string())?;
    let (_, error) = parse_files(&contents, Found::new());
    error.map_or(Ok(!contents.is_empty()), Err)
}

/// A file that does not exist has no targets. Blocks.
fn read_contents(pattern: &Path) -> io::Result<Contents> {
    let read = |path: PathBuf| match blocking::read_file(&path, LIST_BYTES_MAX as u64) {
        Err(error) if error.kind() == ErrorKind::NotFound => None,
        read => Some((path, read.map_err(|error| error.to_string()))),
    };
    Ok(Arc::new(expand_glob(pattern)?.into_iter().filter_map(read).collect()))
}

/// Updates what was `found`, and returns the last error too.
fn parse_files(contents: &Contents, mut found: Found) -> (Found, Option<String>) {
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

        match groups {
            Ok(groups) => {
                found.insert(
                    path.clone(),
                    with_label(groups, "__meta_filepath", &clean(path)).into(),
                );
            }
            Err(why) => error = Some(why),
        }
    }
    (found, error)
}

/// A path without `.` and `..`, as far as its text tells, which is how Prometheus shows it.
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
