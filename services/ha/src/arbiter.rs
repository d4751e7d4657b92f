//! Core 0 decides the claims of all cores, and records each change of an election in the KV store
//! by compare-and-set before anybody acts on it.
//!
//! A node that cannot reach the store asks other nodes to do that. If none can, the last election
//! holds: its leader's samples are stored beyond its term, and that *overrun* is recorded when the
//! store is back. Other replicas wait for [`RECORDED_WITHIN`] then, so that they do not claim it.

use super::election::{Claim, Election, Timing};
use m3_cluster::Error;
use m3_cluster::kv::{Change, Compare, Kv};
use m3_cluster::limits::CAS_ATTEMPTS_MAX;
use m3_io::time::{self, Monotonic};
use m3_io::{Semaphore, boxed};
use m3_metric::btree;
use serde::{Deserialize, Serialize};
use sha2::{Digest, Sha256};
use std::cell::{Cell, RefCell};
use std::collections::BTreeMap;
use std::rc::Rc;
use std::sync::Arc;
use std::time::Duration;

/// The pairs of all users. Each is a key of the KV store.
pub const PAIRS_MAX: usize = 2000;
/// A pair that is silent for this long gives way to a new one. Prometheus keeps a backlog as long.
const SILENCE_MS_MAX: i64 = 2 * 3_600_000;
/// How long a claim waits for etcd. Other nodes wait a second longer for this one.
const ETCD_WITHIN: Duration = Duration::from_secs(2);
/// How long it takes all nodes to reconnect to etcd and record their overruns.
const RECORDED_WITHIN: Duration = Duration::from_secs(10);
/// How often a store that has failed is tried again, and for how long a full one is not counted.
pub const RETRY_EVERY: Duration = Duration::from_secs(1);

/// A claim, with its pair.
#[derive(Clone, Debug, Serialize, Deserialize)]
pub struct Request {
    pub pair: BTreeMap<String, String>,
    /// The labels that confine the user.
    pub tenant: Vec<(String, String)>,
    pub claim: Claim,
}

/// The response to a [`Request`].
#[derive(Clone, Debug, Serialize, Deserialize)]
#[serde(rename_all = "camelCase")]
pub enum Decision {
    /// The election is in the store, and has given the claim all that it gets.
    Recorded(Election),
    /// The store has failed. This is the last known election, or for a core how it is held.
    Unrecorded(Option<Election>),
    /// The store has just come back, and may still lack an overrun of the leader.
    Postponed,
    /// The pair is new, and its user has this many already.
    UserHasTooMany(usize),
    /// The pair is new, and there are [`PAIRS_MAX`] already.
    TooMany,
}

impl Decision {
    /// Decodes the response of another node.
    #[must_use]
    pub fn decode(bytes: &[u8]) -> Option<Self> {
        serde_json::from_slice(bytes).ok().filter(|decision| match decision {
            Self::Recorded(election) | Self::Unrecorded(Some(election)) => election.is_valid(),
            _ => true,
        })
    }
}

impl Request {
    /// Decodes the request of another node.
    #[must_use]
    pub fn decode(bytes: &[u8]) -> Option<Self> {
        serde_json::from_slice(bytes).ok().filter(|request: &Self| request.claim.is_valid())
    }
}

/// Where elections are kept.
pub struct Store {
    pub kv: Box<dyn Kv>,
    /// This node's copy of `kv`, which may be behind; `None` if `kv` is the node's own file.
    pub copy: Option<Box<dyn Kv>>,
    pub prefix: String,
}

/// What core 0 has of one pair.
struct Pair {
    /// Admits one claim at a time, since most are settled by the one before.
    turn: Semaphore,
    /// The newest election that the store or another node has reported.
    known: RefCell<Option<Election>>,
    /// The leader's claim that is not recorded yet.
    overrun: RefCell<Option<Request>>,
}

impl Pair {
    fn learn(&self, election: Option<Election>) {
        let changed_ms = |election: &Option<Election>| election.as_ref().map(|of| of.changed_ms);
        if changed_ms(&election) > changed_ms(&self.known.borrow()) {
            self.known.replace(election);
        }
    }
}

/// Decides the claims of one node.
pub struct Arbiter {
    store: Store,
    timing: Timing,
    user_pairs_max: usize,
    pairs: RefCell<BTreeMap<Arc<str>, Rc<Pair>>>,
    /// Held while a pair is counted and added.
    adding: Semaphore,
    /// The users who were at a limit since the last tick, and at which.
    full: RefCell<BTreeMap<Vec<(String, String)>, Decision>>,
    is_down: Cell<bool>,
    /// When the store came back.
    back_since: Cell<Option<Monotonic>>,
    /// Whether other nodes have failed to reach the store since the last tick.
    are_others_down: Cell<bool>,
    failovers: Cell<u64>,
}

impl Arbiter {
    #[must_use]
    pub fn new(store: Store, timing: Timing, user_pairs_max: usize) -> Self {
        Self {
            store,
            timing,
            user_pairs_max,
            pairs: RefCell::default(),
            adding: Semaphore::new(1),
            full: RefCell::default(),
            is_down: Cell::default(),
            back_since: Cell::default(),
            are_others_down: Cell::default(),
            failovers: Cell::default(),
        }
    }

    /// Whether this node currently cannot write the elections of HA pairs to the KV store.
    #[must_use]
    pub const fn is_down(&self) -> bool {
        self.is_down.get()
    }

    /// How many failovers this node has recorded, that is, changes of an HA pair's elected replica.
    #[must_use]
    pub const fn failovers(&self) -> u64 {
        self.failovers.get()
    }

    fn copy(&self) -> &dyn Kv {
        &**self.store.copy.as_ref().unwrap_or(&self.store.kv)
    }

    /// The elections of all pairs, as far as this node knows them.
    #[boxed]
    pub async fn elections(&self) -> Vec<Election> {
        let listed = time::timeout(ETCD_WITHIN, self.copy().list(&self.store.prefix)).await;
        let listed = listed.ok().and_then(Result::ok).unwrap_or_default();
        let mut all =
            btree::map(listed.iter().filter_map(|(key, stored)| {
                Some((key.as_str(), Election::decode(&stored.value)?))
            }));
        let pairs = self.pairs.borrow();

        // While this node cannot reach etcd, its cached copy of etcd is outdated. Other nodes then
        // write elections on its behalf, and their responses, kept in `known`, may be newer.
        for (key, pair) in pairs.iter().filter(|_| self.is_down.get()) {
            pair.learn(all.remove(&**key));
            all.extend(pair.known.borrow().clone().map(|known| (&**key, known)));
        }

        all.into_values().collect()
    }

    /// The KV store key of the HA pair with these `labels`, and the pair's state in memory, which
    /// is created if necessary.
    fn pair(&self, labels: &BTreeMap<String, String>) -> (Arc<str>, Rc<Pair>) {
        let digest = Sha256::digest(serde_json::to_vec(labels).expect("texts are JSON"));
        let hash = u128::from_be_bytes(*digest.first_chunk().expect("a digest has 32 bytes"));
        let key: Arc<str> = format!("{}{hash:032x}", self.store.prefix).into();

        let new = || {
            Rc::new(Pair {
                turn: Semaphore::new(1),
                known: RefCell::default(),
                overrun: RefCell::default(),
            })
        };
        let pair = Rc::clone(self.pairs.borrow_mut().entry(Arc::clone(&key)).or_insert_with(new));
        (key, pair)
    }

    /// Decides an HA replica's request to be elected, which a core of this node has passed on. If
    /// this node cannot reach the KV store, `ask_others` sends the request to other nodes.
    pub async fn decide(
        &self,
        request: &Request,
        ask_others: &impl AsyncFn(&Request) -> Vec<Decision>,
    ) -> Decision {
        let (key, pair) = self.pair(&request.pair);
        let _turn = pair.turn.acquire(1).await;
        let decision = self.record_anywhere((&key, &pair), request, ask_others).await;
        let Decision::Unrecorded(Some(known)) = decision else { return decision };
        let is_leader = known.leader() == Some(request.claim.replica.as_str());
        if let Some(mut claim) = known.leader_claim(&request.claim).filter(|_| is_leader) {
            let earlier = pair.overrun.take().filter(|of| of.claim.replica == claim.replica);
            earlier.inspect(|earlier| claim.include(&earlier.claim));
            pair.overrun.replace(Some(Request { claim, ..request.clone() }));
        }
        Decision::Unrecorded(Some(known.hold(&request.claim, self.timing)))
    }

    /// Decides an HA replica's request to be elected, on behalf of another node that cannot reach
    /// the KV store.
    #[boxed]
    pub async fn decide_for_other(&self, request: &Request) -> Decision {
        let (key, pair) = self.pair(&request.pair);
        // The pair's lock (`turn`) is not taken, to avoid a deadlock: the task that holds it may
        // itself be waiting for the node that has sent this request.
        self.record((&key, &pair), request).await
    }

    async fn record_anywhere(
        &self,
        (key, pair): (&str, &Pair),
        request: &Request,
        ask_others: &impl AsyncFn(&Request) -> Vec<Decision>,
    ) -> Decision {
        let own = self.record((key, pair), request).await;
        if !matches!(own, Decision::Unrecorded(_)) || self.are_others_down.get() {
            return own;
        }

        let mut decided = None;
        for decision in ask_others(request).await {
            match decision {
                Decision::Unrecorded(known) => pair.learn(known),
                Decision::Recorded(ref election) => {
                    pair.learn(Some(election.clone()));
                    decided = Some(decision);
                }
                _ => decided = decided.or(Some(decision)),
            }
        }

        self.are_others_down.set(decided.is_none());
        decided.unwrap_or_else(|| Decision::Unrecorded(pair.known.borrow().clone()))
    }

    /// Decides an HA replica's request to be elected. If the election that this node knows needs no
    /// change, that is the answer. Otherwise the election is updated in the KV store, and the
    /// result is `Unrecorded` if that fails.
    async fn record(&self, (key, pair): (&str, &Pair), request: &Request) -> Decision {
        if let Ok(Ok(Some(stored))) = time::timeout(ETCD_WITHIN, self.copy().get(key)).await {
            pair.learn(Election::decode(&stored.value));
        }

        let claim = &request.claim;
        if let Some(known) = &*pair.known.borrow() {
            // A staleness marker does not get a replica elected. But if the known election covers
            // no replica at the marker's time, a newer one may have elected this replica for it, so
            // the KV store must be asked.
            let has_marker = claim.marker_ms.is_none_or(|time| known.term_at(time).is_some());
            if has_marker && known.grant(claim, self.timing).is_none() {
                return Decision::Recorded(known.clone());
            }
        } else if let Some(full) = self.full.borrow().get(&request.tenant) {
            return full.clone();
        }

        if !self.is_down.get() {
            let changed = self.change((key, pair), request);
            // The timeout applies only to etcd. Without a `copy`, the store is a local file, which
            // may be slow but always responds.
            let changed = match self.store.copy {
                Some(_) => time::timeout(ETCD_WITHIN, changed).await.ok(),
                None => Some(changed.await),
            };
            match changed {
                Some(Ok(decision)) => return decision,
                Some(Err(error)) => self.set_down(&error.to_string()),
                None => self.set_down(&format!("etcd has not responded for {ETCD_WITHIN:?}")),
            }
        }
        Decision::Unrecorded(pair.known.borrow().clone())
    }

    fn set_down(&self, why: &str) {
        if !self.is_down.replace(true) {
            tracing::warn!(why, "elections of HA pairs cannot be recorded by this node");
        }
    }

    async fn change(
        &self,
        (key, pair): (&str, &Pair),
        request: &Request,
    ) -> Result<Decision, Error> {
        let Request { claim, tenant, .. } = request;
        for _ in 0..CAS_ATTEMPTS_MAX {
            let stored = self.store.kv.get(key).await?;
            // If etcd has lost the election, the version that this node remembers is used, and so
            // the next change writes it back.
            let found = stored.as_ref().and_then(|stored| Election::decode(&stored.value));
            let before =
                found.or_else(|| pair.known.borrow().clone()).unwrap_or_else(|| Election {
                    pair: request.pair.clone(),
                    tenant: tenant.clone(),
                    ..Election::default()
                });

            let Some(next) = before.grant(claim, self.timing) else {
                pair.learn(Some(before.clone()).filter(|before| !before.terms.is_empty()));
                return Ok(Decision::Recorded(before));
            };

            let is_challenger = before.leader().is_some_and(|leader| leader != claim.replica);
            let since = self.back_since.get();
            if is_challenger && since.is_some_and(|at| time::now().since(at) < RECORDED_WITHIN) {
                return Ok(Decision::Postponed);
            }

            let mut _adding = None;
            if stored.is_none() {
                _adding = Some(self.adding.acquire(1).await);
                if let Some(full) = self.make_room(key, request).await? {
                    self.full.borrow_mut().insert(tenant.clone(), full.clone());
                    return Ok(full);
                }
            }

            let when = vec![Compare::version(key, stored.map_or(0, |stored| stored.version))];
            if self.store.kv.txn(when, vec![Change::set(key, next.encode())]).await?.is_done {
                if next.leader() != before.leader() {
                    self.failovers.set(self.failovers.get() + u64::from(is_challenger));
                    let replica = &claim.replica;
                    let pair = &next.pair;
                    tracing::info!(?pair, ?replica, "elected a replica of an HA pair");
                }
                pair.known.replace(Some(next.clone()));
                return Ok(Decision::Recorded(next));
            }
        }

        Ok(Decision::Postponed)
    }

    /// Makes room for a new HA pair. If the limit on pairs is reached, it deletes the pair that has
    /// been inactive longest, provided that is over [`SILENCE_MS_MAX`]. Returns `None` if there is
    /// room now, and otherwise the rejection that names the limit.
    async fn make_room(&self, key: &str, request: &Request) -> Result<Option<Decision>, Error> {
        let listed = self.copy().list(&self.store.prefix).await?;
        let others = listed.iter().filter(|(other, _)| other != key);
        let mut rivals: Vec<_> = others
            .map(|(key, of)| (key, of.version, Election::decode(&of.value).unwrap_or_default()))
            .collect();
        let is_of_user = |(.., election): &(_, _, Election)| election.tenant == request.tenant;
        let full = if rivals.iter().filter(|one| is_of_user(one)).count() >= self.user_pairs_max {
            rivals.retain(is_of_user);
            Decision::UserHasTooMany(self.user_pairs_max)
        } else if rivals.len() >= PAIRS_MAX {
            Decision::TooMany
        } else {
            return Ok(None);
        };

        let oldest = rivals.iter().min_by_key(|(.., election)| election.changed_ms);
        let is_silent = |of: &Election| request.claim.arrived_ms - of.changed_ms > SILENCE_MS_MAX;
        let Some((key, version, _)) = oldest.filter(|(.., election)| is_silent(election)) else {
            return Ok(Some(full));
        };

        let when = Compare::version(key.as_str(), *version);
        let then = Change::delete(key.as_str());
        Ok((!self.store.kv.txn(vec![when], vec![then]).await?.is_done).then_some(full))
    }

    /// Does the periodic work for the elections of HA pairs. Call it every [`RETRY_EVERY`].
    ///
    /// It checks whether a failed KV store is back, records the times for which elected replicas
    /// were kept elected during the failure (overruns), and forgets inactive pairs. `sync_error`
    /// says why the node is not receiving etcd's changes, if that is so.
    pub async fn tick(
        &self,
        sync_error: Option<Error>,
        ask_others: &impl AsyncFn(&Request) -> Vec<Decision>,
    ) {
        if let Some(error) = sync_error {
            self.set_down(&error.to_string());
        } else if self.is_down.get()
            && let Ok(Ok(_)) =
                time::timeout(ETCD_WITHIN, self.store.kv.get(&self.store.prefix)).await
        {
            self.is_down.set(false);
            self.back_since.set(Some(time::now()));
        }

        self.are_others_down.set(false);
        self.full.borrow_mut().clear();

        let now_ms = m3_metric::Timestamp(time::wall_ns()).to_ms();
        let mut overruns = Vec::new();
        self.pairs.borrow_mut().retain(|key, pair| {
            if pair.overrun.borrow().is_some() {
                overruns.push((Arc::clone(key), Rc::clone(pair)));
            }
            let is_recent = |known: &Election| now_ms - known.changed_ms <= SILENCE_MS_MAX;
            Rc::strong_count(pair) > 1 || pair.known.borrow().as_ref().is_some_and(is_recent)
        });

        for (key, pair) in overruns {
            let _turn = pair.turn.acquire(1).await;
            let Some(overrun) = pair.overrun.take() else { continue };
            let decision = self.record_anywhere((&key, &pair), &overrun, ask_others).await;
            if matches!(decision, Decision::Unrecorded(_) | Decision::Postponed) {
                pair.overrun.replace(Some(overrun));
            }
        }
    }
}
