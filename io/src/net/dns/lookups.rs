//! The table of names that all cores share: for each name, its running lookup and its last outcome.
//!
//! A lookup is a task on the core that needed it first. The task goes on when its callers give up,
//! so a lookup that is slower than their timeout still serves the next caller.
//!
//! Always holds: a name has at most one lookup of each [`Query`] at a time.

use std::collections::BTreeMap;
use std::sync::{Arc, Mutex};
use std::time::Duration;

use super::config::ConfigCache;
use super::search::{self, Found, Origin, Slots};
use super::{LookupError, Record, RecordType};
use crate::oneshot::{PendingReply, ReplyTo, oneshot};
use crate::process_wide::{ProcessWide, lock};
use crate::task::spawn;
use crate::time::{self, Monotonic};

/// The most names whose records are cached. At this limit, the least recently used half is evicted.
const NAMES_MAX: usize = 100_000;
/// The most concurrent lookups for service discovery and for names without cached addresses.
const FIRST_LOOKUPS_MAX: usize = 256;
/// The most concurrent lookups of names that have cached addresses to use meanwhile.
const REPEATED_LOOKUPS_MAX: usize = 128;
/// The most concurrent lookups of names that have cached addresses, and whose last lookup has
/// failed.
const FAILING_LOOKUPS_MAX: usize = 64;
/// A lookup that runs for longer than this is reported as failing, even before it has ended.
const FAILING_AFTER: Duration = Duration::from_secs(8);
/// The pause between the background lookups of a failing name.
pub(super) const RETRY_AFTER: Duration = Duration::from_secs(5);
/// For this long after a failed lookup, callers expect the next lookup to fail too, and use the
/// cached addresses without waiting for it.
const FAILURE_KEPT_FOR: Duration = Duration::from_secs(30);
/// How long after its last use a failing name is retried and reported.
const REPORTED_FOR: Duration = Duration::from_secs(600);

#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(super) enum Query {
    /// The IPv4 and IPv6 addresses, for a connection.
    Addresses,
    Records(RecordType),
}

#[derive(Clone, Copy, PartialEq, Eq)]
enum Purpose {
    Use,
    /// Nothing needs the name yet, so a failure is not reported.
    Preparation,
}

type Key = (String, Query);

/// What is known about a name after a lookup.
#[derive(Clone, Debug, Default)]
pub(super) struct Outcome {
    /// The records found. For a record type whose lookup has failed, the previous records are kept.
    pub records: Vec<Record>,
    pub failure: Option<LookupError>,
}

#[derive(Default)]
struct Entry {
    last: Outcome,
    /// Where records were last found.
    origin: Option<Origin>,
    running: Option<Running>,
    used_at: Option<Monotonic>,
    ended_at: Option<Monotonic>,
}

struct Running {
    begun_at: Monotonic,
    callers: Vec<ReplyTo<Outcome>>,
}

struct Resolver {
    names: Mutex<BTreeMap<Key, Entry>>,
    config: ConfigCache,
    /// The limits on concurrent lookups. They are separate, so that a new name does not wait behind
    /// the many names with cached addresses, and those do not wait behind the names of a zone whose
    /// server is silent.
    first_lookups: Slots,
    repeated_lookups: Slots,
    failing_lookups: Slots,
    system_lookups: Slots,
}

static RESOLVER: ProcessWide<Resolver> = ProcessWide::new();

impl Default for Resolver {
    fn default() -> Self {
        Self {
            names: Mutex::default(),
            config: ConfigCache::default(),
            first_lookups: Slots::new(FIRST_LOOKUPS_MAX),
            repeated_lookups: Slots::new(REPEATED_LOOKUPS_MAX),
            failing_lookups: Slots::new(FAILING_LOOKUPS_MAX),
            system_lookups: Slots::new(search::SYSTEM_LOOKUPS_MAX),
        }
    }
}

/// A caller's view of a running lookup.
pub(super) struct Lookup {
    /// The outcome of the lookup before this one.
    pub last: Outcome,
    begun_at: Monotonic,
    reply: PendingReply<Outcome>,
}

impl Lookup {
    /// Joins the running lookup of `name`, or starts one.
    pub(super) fn join(name: &str, query: Query) -> Self {
        Self::join_for(name, query, Purpose::Use)
    }

    /// Joins or starts a lookup of the addresses of `name`. `None` if a lookup has ended within
    /// `fresh_for`.
    pub(super) fn ahead_of_use(name: &str, fresh_for: Duration) -> Option<Self> {
        let key = (name.to_ascii_lowercase(), Query::Addresses);
        let ended_at = lock(&RESOLVER.get().names).get(&key).and_then(|entry| entry.ended_at);
        let is_due = ended_at.is_none_or(|at| time::now().since(at) >= fresh_for);
        is_due.then(|| Self::join_for(name, Query::Addresses, Purpose::Preparation))
    }

    fn join_for(name: &str, query: Query, purpose: Purpose) -> Self {
        let resolver = RESOLVER.get();
        let key = (name.to_ascii_lowercase(), query);
        let now = time::now();
        let (caller, reply) = oneshot();

        let mut names = lock(&resolver.names);
        if names.len() >= NAMES_MAX && !names.contains_key(&key) {
            evict(&mut names);
        }
        let entry = names.entry(key.clone()).or_default();
        if purpose == Purpose::Use {
            entry.used_at = Some(now);
        }

        let is_new = entry.running.is_none();
        let running = entry.running.get_or_insert(Running { begun_at: now, callers: Vec::new() });
        running.callers.retain(|caller| !caller.is_abandoned());
        running.callers.push(caller);
        let mut last = entry.last.clone();
        let has_rested = entry.ended_at.is_some_and(|at| now.since(at) >= FAILURE_KEPT_FOR);
        last.failure.take_if(|_| is_new && has_rested);
        let lookup = Self { last, begun_at: running.begun_at, reply };
        drop(names);

        if is_new {
            spawn(Task { resolver, key }.run());
        }
        lookup
    }

    pub(super) fn age(&self) -> Duration {
        time::now().since(self.begun_at)
    }

    pub(super) async fn outcome(self) -> Outcome {
        let stopped = LookupError::System("the worker that ran the lookup has stopped".to_owned());
        self.reply.await.unwrap_or(Outcome { failure: Some(stopped), ..self.last })
    }
}

fn evict(names: &mut BTreeMap<Key, Entry>) {
    let mut uses = Vec::from_iter(names.values().map(|entry| entry.used_at));
    let median = *uses.select_nth_unstable(names.len() / 2).1;
    names.retain(|_, entry| entry.used_at > median || entry.running.is_some());
}

/// The task of a running lookup. Dropping it ends the lookup, also when its runtime ends first.
struct Task {
    resolver: Arc<Resolver>,
    key: Key,
}

impl Task {
    async fn run(self) {
        let resolver = &*self.resolver;
        let (name, query) = &self.key;
        let types: &[RecordType] = match query {
            Query::Addresses => &[RecordType::A, RecordType::Aaaa],
            Query::Records(record_type) => &[*record_type],
        };

        let (origin, dns) = {
            let names = lock(&resolver.names);
            let Entry { origin, last, .. } = &names[&self.key];
            let slots = match &last.failure {
                _ if *query != Query::Addresses || last.records.is_empty() => {
                    &resolver.first_lookups
                }
                None => &resolver.repeated_lookups,
                Some(_) => &resolver.failing_lookups,
            };
            (origin.clone(), slots)
        };

        let mut found = match resolver.config.current().await {
            Ok(config) => {
                let origin = origin.as_ref();
                let system = &resolver.system_lookups;
                search::Search { config: &config, name, origin, types, dns, system }.run().await
            }
            Err(why) => Found::failed(types, &why),
        };

        let mut names = lock(&self.resolver.names);
        let entry = names.get_mut(&self.key).expect("a name stays while its lookup runs");
        entry.origin = found.origin.take().or(entry.origin.take());
        entry.last = entry.last.updated(found);
    }
}

impl Drop for Task {
    fn drop(&mut self) {
        let mut names = lock(&self.resolver.names);
        let entry = names.get_mut(&self.key).expect("a name stays while its lookup runs");
        let running = entry.running.take().expect("only this task ends the lookup");
        entry.ended_at = Some(time::now());
        let outcome = entry.last.clone();
        drop(names);

        running.callers.into_iter().for_each(|caller| caller.send(outcome.clone()));
    }
}

impl Outcome {
    fn updated(&self, found: Found) -> Self {
        let Found { mut records, failures, .. } = found;
        let has_failed =
            |record: &&Record| failures.iter().any(|(of, _)| *of == record.record_type());
        let kept = Vec::from_iter(self.records.iter().filter(has_failed).cloned());

        // Some servers fail every request for AAAA. Ignore the failure of one record type if the
        // other type was found, and the name had no records of the failed type before.
        let is_harmless = !records.is_empty() && kept.is_empty();
        let failure = failures.into_iter().next().filter(|_| !is_harmless).map(|(_, why)| why);

        records.extend(kept);
        records.sort_by_key(Record::record_type);
        Self { records, failure }
    }
}

/// A name to connect to, whose lookups fail.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct FailingName {
    pub name: String,
    pub why: LookupError,
    /// Whether connections can use cached addresses meanwhile.
    pub has_addresses: bool,
}

impl Entry {
    fn failure(&self, query: Query, now: Monotonic) -> Option<LookupError> {
        // Report a failure only for an address lookup that a connection has needed recently. Other
        // lookups are those of service discovery, which reports its failures itself.
        let is_used = self.used_at.is_some_and(|at| now.since(at) < REPORTED_FOR);
        if query != Query::Addresses || !is_used {
            return None;
        }
        let is_late =
            self.running.as_ref().is_some_and(|of| now.since(of.begun_at) >= FAILING_AFTER);
        self.last.failure.clone().or(is_late.then_some(LookupError::Unfinished(FAILING_AFTER)))
    }
}

/// The names that connections have needed lately, and whose lookups fail.
#[must_use]
pub fn failing_names() -> Vec<FailingName> {
    let now = time::now();
    let failing = |((name, query), entry): (&Key, &Entry)| {
        let why = entry.failure(*query, now)?;
        Some(FailingName { name: name.clone(), why, has_addresses: !entry.last.records.is_empty() })
    };
    lock(&RESOLVER.get().names).iter().filter_map(failing).collect()
}

/// Starts lookups of the [`failing_names`]. A long-lived connection causes no further lookup, so
/// without these retries the end of the failure would go unnoticed.
pub fn retry_failing_names() {
    let resolver = RESOLVER.get();
    let now = time::now();

    let mut tasks = Vec::new();
    for (key, entry) in lock(&resolver.names).iter_mut() {
        let is_due = entry.ended_at.is_some_and(|at| now.since(at) >= RETRY_AFTER);
        if is_due && entry.running.is_none() && entry.failure(key.1, now).is_some() {
            entry.running = Some(Running { begun_at: now, callers: Vec::new() });
            tasks.push(Task { resolver: Arc::clone(&resolver), key: key.clone() });
        }
    }
    tasks.into_iter().for_each(|task| spawn(task.run()));
}
