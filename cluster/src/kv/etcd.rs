//! The KV store of a cluster: an etcd, which M3 and others may use as well.
//!
//! Suggested reading order: [`Options`], [`EtcdKv`], `link` (the one connection), `follow` (the
//! watched copy), `lease`, `grpc`, `proto` (etcd's messages), `packed` (large values), `m3`.
//!
//! [`EtcdKv`] reads from etcd itself, so it sees every acknowledged change. Its watches see this
//! node's copy. When a change returns, the copy includes it, unless the watch on etcd is down.
//!
//! Invariant: all keys are below [`ROOT`], since M3 has documents of another form under the same
//! names.

mod follow;
mod grpc;
mod lease;
mod link;
mod m3;
mod packed;
pub mod proto;
#[cfg(test)]
mod tests;

use std::cell::Cell;
use std::fmt;
use std::rc::Rc;
use std::time::Duration;

use m3_io::net::tls::Connector;
use m3_io::time::{self, timeout};
use m3_io::{Gate, Notify, boxed, spawn};

use super::change::{Change, Compare, Condition, Txn};
use super::history::{self, History};
use super::identity::{self, ClusterId};
use super::lease::Lease;
use super::table::{Table, check_changes, check_key};
use super::watch::{Content, Watch};
use super::{Kv, Pending, Versioned};
use crate::Error;
use crate::limits::VERSIONS_PER_KEY_MAX;
use follow::{rejection, versioned};
use link::{Link, Retry};
use packed::pack;
use proto::{
    DeleteRangeRequest, KeyValue, PutRequest, RangeRequest, RangeResponse, Request, RequestOp,
    Response, Target, TxnRequest, TxnResponse,
};

/// The prefix of all keys.
pub const ROOT: &str = "m3ring/";

/// How long a change waits for this node's copy.
const COPY_TIMEOUT: Duration = Duration::from_secs(1);
/// etcd's error texts for an expired lease and a compacted revision. Its gRPC status codes are not
/// specific enough to recognize them.
const NO_LEASE: &str = "etcdserver: requested lease not found";
const COMPACTED: &str = "etcdserver: mvcc: required revision has been compacted";

/// How to connect to an etcd.
#[derive(Clone)]
pub struct Options {
    endpoints: Vec<Endpoint>,
    /// The environment whose cluster this is.
    pub environment: String,
    /// The user name and password, if etcd requires authentication.
    pub user: Option<(String, String)>,
    /// For endpoints that begin with `https://`.
    pub tls: Option<Connector>,
    /// The cluster that this node belongs to, if it knows.
    pub cluster: Option<ClusterId>,
    /// The name of this node. With one, its changes are counted in etcd, so that their loss is
    /// detected.
    pub writer: Option<String>,
}

impl Options {
    /// Options for a set of equivalent endpoints, each `HOST:PORT` with an optional `http://` or
    /// `https://` prefix.
    pub fn new<T: AsRef<str>>(endpoints: &[T]) -> Result<Self, Error> {
        let endpoints: Result<Vec<_>, _> =
            endpoints.iter().map(|given| Endpoint::parse(given.as_ref())).collect();
        let endpoints = endpoints?;
        if endpoints.is_empty() {
            let reason = "at least one endpoint is needed";
            return Err(Error::BadEndpoint { given: String::new(), reason });
        }

        let environment = identity::ENVIRONMENT.to_owned();
        let user = None;
        Ok(Self { endpoints, environment, user, tls: None, cluster: None, writer: None })
    }
}

impl fmt::Debug for Options {
    /// Omits the password.
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let mut out = f.debug_struct("Options");
        out.field("endpoints", &self.endpoints).field("environment", &self.environment);
        out.finish_non_exhaustive()
    }
}

/// An etcd member, or a proxy in front of one.
#[derive(Clone, Debug, PartialEq, Eq)]
struct Endpoint {
    /// `HOST:PORT`.
    address: String,
    /// Whether to use TLS.
    is_secure: bool,
}

impl Endpoint {
    fn parse(given: &str) -> Result<Self, Error> {
        let bad = |reason| Err(Error::BadEndpoint { given: given.to_owned(), reason });
        let (scheme, rest) = given.split_once("://").unwrap_or(("http", given));
        let is_secure = match scheme {
            "http" => false,
            "https" => true,
            _ => return bad("it begins with http:// or https://"),
        };

        let address = rest.strip_suffix('/').unwrap_or(rest);
        let Some((host, port)) = address.rsplit_once(':') else {
            return bad("the port is missing: write it as HOST:PORT, mostly with the port 2379");
        };
        if host.is_empty() || host.contains(['/', '@', ' ']) || port.parse::<u16>().is_err() {
            return bad("write it as HOST:PORT");
        }

        Ok(Self { address: address.to_owned(), is_secure })
    }
}

/// A store in an etcd. Clones are handles to the same connection, which ends with the last one.
#[derive(Clone)]
pub struct EtcdKv {
    client: Rc<Client>,
    /// Whether changes through this handle are counted ([`Options::writer`]).
    is_counted: bool,
    _handle: Rc<Handle>,
}

/// What the tasks of a connection share with its handles.
struct Client {
    link: Rc<Link>,
    content: Rc<Content>,
    environment: String,
    /// The cluster that this node belongs to, as soon as it knows.
    known: Cell<Option<ClusterId>>,
    /// Set while etcd belongs to another cluster, or to none.
    other: Cell<Option<Option<ClusterId>>>,
    /// Set while etcd lacks changes that the copy has.
    is_rolled_back: Cell<bool>,
    /// Notified when the copy was replaced by that of another node.
    imported: Notify,
    /// The key that counts this node's changes.
    counter: Option<String>,
}

impl Client {
    /// Why the copy is not in sync with etcd; `None` if it is.
    fn sync_error(&self) -> Option<Error> {
        let is_followed = self.content.is_known() && !self.content.is_stale();
        rejection(self).or_else(|| if is_followed { None } else { Some(self.link.unavailable()) })
    }

    /// The changes that the copy includes.
    fn history(&self) -> History {
        History::of(&self.content.table.borrow(), &self.environment)
    }
}

/// Ends the tasks when the last handle is gone.
struct Handle(Gate);

impl Drop for Handle {
    fn drop(&mut self) {
        self.0.close();
    }
}

impl fmt::Debug for EtcdKv {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("EtcdKv").field("trouble", &self.sync_error()).finish_non_exhaustive()
    }
}

impl EtcdKv {
    /// Starts connecting and watching in the background. Requests wait for the connection.
    #[must_use]
    pub fn connect(options: Options) -> Self {
        Self::with_content(options, Content::unknown())
    }

    /// Starts connecting and watching, with content that is already known.
    pub(super) fn with_content(options: Options, content: Rc<Content>) -> Self {
        let kv = Self::new(options, content);
        spawn(follow::follow(Rc::clone(&kv.client)));
        spawn(m3::warn_if_present(Rc::clone(&kv.client)));
        kv
    }

    /// A connection that keeps no copy, and writes to etcd whichever cluster it belongs to.
    pub(super) fn unwatched(options: Options) -> Self {
        let content = Content::unknown();
        content.mark_stale(time::now());
        Self::new(Options { writer: None, ..options }, content)
    }

    fn new(options: Options, content: Rc<Content>) -> Self {
        let environment = options.environment.clone();
        let known = Cell::new(options.cluster);
        let counter = options.writer.as_ref().map(|name| history::counter_key(&environment, name));
        let link = Rc::new(Link::new(options));
        let handle = Rc::new(Handle(link.stop.clone()));
        spawn(Rc::clone(&link).keep());

        let client = Client {
            link,
            content,
            environment,
            known,
            other: Cell::default(),
            is_rolled_back: Cell::default(),
            imported: Notify::default(),
            counter,
        };
        Self { client: Rc::new(client), is_counted: true, _handle: handle }
    }

    /// A handle for keys that nodes republish by themselves, whose loss needs no restore.
    #[must_use]
    pub fn uncounted(&self) -> Self {
        Self { is_counted: false, ..self.clone() }
    }

    /// The changes that this node's copy includes.
    pub(super) fn history(&self) -> History {
        self.client.history()
    }

    /// Adopts `table` as the copy if it has all of the copy's changes and more. Returns whether it
    /// did.
    pub(super) fn advance(&self, table: Table) -> bool {
        let own = self.history();
        let theirs = History::of(&table, &self.client.environment);
        let is_newer = theirs.includes(&own) && theirs.count() > own.count();
        if is_newer {
            self.content().replace(table);
            self.client.imported.notify_waiters();
        }
        is_newer
    }

    /// What etcd has below `prefix` now.
    pub(super) async fn table(&self, prefix: &str) -> Result<Table, Error> {
        let name = format!("{ROOT}{prefix}");
        let request = RangeRequest { range_end: end_of(&name), key: name.into(), revision: 0 };
        let method = "/etcdserverpb.KV/Range";
        let found = self.client.link.call(method, &request, Retry::Always).await?;
        Ok(follow::table_of(found).await)
    }

    /// Rejects an etcd that was emptied or rolled back, also before the watch has noticed it. A
    /// change there would start a second history, and its documents are outdated.
    #[boxed]
    pub async fn check_history(&self) -> Result<(), Error> {
        let environment = &self.client.environment;
        let own = self.history();
        if let Some(known) = self.known() {
            identity::find(self, environment, Some(known)).await?;
        }
        let counters = self.table(&history::prefix(environment)).await?;
        History::of(&counters, environment).includes(&own).then_some(()).ok_or(Error::RolledBack)
    }

    /// Why this node does not see changes at the moment; `None` if it does.
    #[must_use]
    pub fn sync_error(&self) -> Option<Error> {
        self.client.sync_error()
    }

    pub(super) fn content(&self) -> &Rc<Content> {
        &self.client.content
    }

    /// The cluster that this node belongs to, if it knows.
    pub(super) fn known(&self) -> Option<ClusterId> {
        self.client.known.get()
    }

    /// Closes with the last handle.
    pub(super) fn stop(&self) -> Gate {
        self.client.link.stop.clone()
    }

    async fn range(&self, request: RangeRequest) -> Result<Vec<KeyValue>, Error> {
        let method = "/etcdserverpb.KV/Range";
        let found: RangeResponse = self.client.link.call(method, &request, Retry::Always).await?;
        Ok(found.kvs)
    }

    /// The key as it was at `revision`; 0 is now.
    async fn at(&self, key: &str, revision: i64) -> Result<Option<KeyValue>, Error> {
        check_key(key)?;
        let range_end = Vec::new();
        let found = self.range(RangeRequest { key: name_of(key), range_end, revision }).await?;
        Ok(found.into_iter().next())
    }

    /// Finds a version of a key by walking back through its revisions.
    async fn version(&self, key: &str, version: u64) -> Result<Option<Versioned>, Error> {
        let forgotten = || Error::Compacted { key: key.to_owned(), version };
        let mut found = self.at(key, 0).await?;

        for _ in 0..VERSIONS_PER_KEY_MAX {
            let Some(current) = found else { return Ok(None) };
            if current.version.unsigned_abs() <= version {
                let is_it = current.version.unsigned_abs() == version;
                return Ok(if is_it { Some(versioned(current).await) } else { None });
            }
            if version == 0 {
                return Ok(None);
            }

            found = match self.at(key, current.mod_revision - 1).await {
                Err(Error::Rejected { reason }) if reason == COMPACTED => return Err(forgotten()),
                found => found?,
            };
        }

        Err(forgotten())
    }

    async fn change(&self, when: Vec<Compare>, mut then: Vec<Change>) -> Result<Txn, Error> {
        check_changes(&then)?;
        if let Some(error) = rejection(&self.client) {
            return Err(error);
        }

        let change_count = then.len();
        if let Some(counter) = &self.client.counter {
            Box::pin(self.check_history()).await?;
            then.extend(self.is_counted.then(|| Change::set(counter.as_str(), Vec::new())));
        }

        let under = then.iter().find_map(|change| match change {
            Change::Set { lease, .. } => *lease,
            Change::Delete { .. } => None,
        });
        let mut success = Vec::with_capacity(then.len());
        for change in then {
            success.push(RequestOp { request: Some(request_of(change).await) });
        }

        let request = TxnRequest { compare: when.iter().map(compare_of).collect(), success };
        let method = "/etcdserverpb.KV/Txn";
        let called = self.client.link.call(method, &request, Retry::Never).await;
        let committed: TxnResponse = match (called, under) {
            (Err(Error::Rejected { reason }), Some(lease)) if reason == NO_LEASE => {
                return Err(Error::LeaseEnded { lease });
            }
            (called, _) => called?,
        };
        let revision = committed.header.unwrap_or_default().revision.unsigned_abs();
        let mut txn = Txn { is_done: committed.succeeded, revision, before: Vec::new() };

        if txn.is_done {
            let mut is_changed = false;
            for response in committed.responses {
                let before = match response.response {
                    Some(Response::Put(put)) => {
                        is_changed = true;
                        put.prev_kv
                    }
                    Some(Response::DeleteRange(deleted)) => deleted.prev_kvs.into_iter().next(),
                    None => None,
                };
                is_changed |= before.is_some();
                txn.before.push(match before {
                    Some(before) => Some(versioned(before).await),
                    None => None,
                });
            }

            txn.before.truncate(change_count);
            if is_changed {
                let _ = timeout(COPY_TIMEOUT, self.content().reach(revision)).await;
            }
        }
        Ok(txn)
    }
}

/// The key in etcd.
fn name_of(key: &str) -> Vec<u8> {
    format!("{ROOT}{key}").into_bytes()
}

/// The first key after all that begin with `prefix`.
fn end_of(prefix: &str) -> Vec<u8> {
    let mut end = prefix.as_bytes().to_vec();
    if let Some(last) = end.last_mut() {
        // No byte of UTF-8 is the highest one.
        *last += 1;
    }
    end
}

fn compare_of(Compare { key, is }: &Compare) -> proto::Compare {
    let signed = |number: u64| i64::try_from(number).unwrap_or(i64::MAX);
    let (target, value) = match is {
        Condition::Version(version) => (0, Target::Version(signed(*version))),
        Condition::Created(revision) => (1, Target::CreateRevision(signed(*revision))),
    };
    proto::Compare { target, key: name_of(key), value: Some(value) }
}

async fn request_of(change: Change) -> Request {
    match change {
        Change::Set { key, value, lease } => {
            let lease = lease.map_or(0, |lease| lease.0.cast_signed());
            let value = pack(value).await;
            Request::Put(PutRequest { key: name_of(&key), value, lease, prev_kv: true })
        }
        Change::Delete { key } => {
            Request::DeleteRange(DeleteRangeRequest { key: name_of(&key), prev_kv: true })
        }
    }
}

impl Kv for EtcdKv {
    fn get<'a>(&'a self, key: &'a str) -> Pending<'a, Option<Versioned>> {
        Box::pin(async move {
            match self.at(key, 0).await? {
                Some(found) => Ok(Some(versioned(found).await)),
                None => Ok(None),
            }
        })
    }

    fn get_version<'a>(&'a self, key: &'a str, version: u64) -> Pending<'a, Option<Versioned>> {
        Box::pin(self.version(key, version))
    }

    fn list<'a>(&'a self, prefix: &'a str) -> Pending<'a, Vec<(String, Versioned)>> {
        Box::pin(async move { Ok(self.table(prefix).await?.list(prefix)) })
    }

    fn txn(&self, when: Vec<Compare>, then: Vec<Change>) -> Pending<'_, Txn> {
        Box::pin(self.change(when, then))
    }

    fn watch(&self, prefix: &str) -> Watch {
        Watch::new(self.content(), prefix)
    }

    fn lease(&self, ttl: Duration) -> Pending<'_, Lease> {
        Box::pin(lease::begin(self, ttl))
    }

    fn identity(&self) -> Pending<'_, ClusterId> {
        Box::pin(async move {
            let Client { environment, known, .. } = &*self.client;
            let id = identity::decide(self, environment, known.get()).await?;
            known.set(Some(id));
            Ok(id)
        })
    }
}
