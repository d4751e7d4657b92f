//! The content of the model of etcd: a list of all changes, from which every response is made.

use m3_cluster::kv::etcd::proto::{
    Compare, DeleteRangeResponse, Header, KeyValue, PutResponse, RangeRequest, RangeResponse,
    Request, Response, ResponseOp, Target, TxnRequest, TxnResponse, WatchCreateRequest, WatchEvent,
    WatchResponse,
};
use std::collections::BTreeMap;
use std::time::Duration;

#[derive(Clone)]
pub(in crate::cluster) struct Store {
    /// The oldest first. A deletion has the version 0.
    changes: Vec<KeyValue>,
    revision: i64,
    /// Revisions before this one are compacted.
    compacted: i64,
    leases: BTreeMap<i64, Lease>,
}

#[derive(Clone, Copy)]
struct Lease {
    ttl_s: i64,
    /// The time since it was granted or renewed.
    age: Duration,
}

impl Default for Store {
    fn default() -> Self {
        Self { changes: Vec::new(), revision: 1, compacted: 0, leases: BTreeMap::new() }
    }
}

fn is_within(key: &[u8], first: &[u8], end: &[u8]) -> bool {
    key == first || (first..end).contains(&key)
}

impl Store {
    /// Another user of etcd writes two keys of its own, and compacts up to there.
    pub(super) fn compact(&mut self) {
        self.revision += 2;
        self.compacted = self.revision;
    }

    /// The keys of a range; `None` if the requested revision is compacted.
    pub(super) fn range(&self, request: &RangeRequest) -> Option<RangeResponse> {
        let revision = if request.revision == 0 { self.revision } else { request.revision };
        let mut newest = BTreeMap::new();
        for change in self.changes.iter().take_while(|change| change.mod_revision <= revision) {
            if is_within(&change.key, &request.key, &request.range_end) {
                newest.insert(&change.key, change);
            }
        }

        let kvs = newest.into_values().filter(|found| found.version > 0).cloned().collect();
        let header = Some(Header { revision: self.revision });
        (revision >= self.compacted).then_some(RangeResponse { header, kvs })
    }

    pub(super) fn succeeds(&self, request: &TxnRequest) -> bool {
        request.compare.iter().all(|compare| self.holds(compare))
    }

    pub(super) fn txn(&mut self, request: TxnRequest) -> TxnResponse {
        let succeeded = self.succeeds(&request);
        let before = self.changes.len();
        let requests =
            request.success.into_iter().filter_map(|op| op.request.filter(|_| succeeded));
        let responses =
            requests.map(|one| ResponseOp { response: Some(self.apply(one)) }).collect();
        self.revision += i64::from(self.changes.len() > before);
        TxnResponse { header: Some(Header { revision: self.revision }), succeeded, responses }
    }

    pub(super) fn grant(&mut self, id: i64, ttl_s: i64) {
        self.leases.insert(id, Lease { ttl_s, age: Duration::ZERO });
    }

    /// Returns the TTL of the lease, or 0 if it has ended.
    pub(super) fn renew(&mut self, id: i64) -> i64 {
        self.leases.get_mut(&id).map_or(0, |lease| {
            lease.age = Duration::ZERO;
            lease.ttl_s
        })
    }

    /// Ends a lease and deletes its keys. Returns whether it existed.
    pub(super) fn revoke(&mut self, id: i64) -> bool {
        let is_attached =
            |kv: &&KeyValue| kv.lease == id && self.find(&kv.key).as_ref() == Some(*kv);
        let keys = Vec::from_iter(self.changes.iter().filter(is_attached).map(|kv| kv.key.clone()));
        self.revision += i64::from(!keys.is_empty());
        let mod_revision = self.revision;
        let deletion = |key| KeyValue { key, mod_revision, ..KeyValue::default() };
        self.changes.extend(keys.into_iter().map(deletion));
        self.leases.remove(&id).is_some()
    }

    /// Lets `span` pass for all leases. Returns whether one has expired.
    pub(super) fn age_leases(&mut self, span: Duration) -> bool {
        let mut expired = Vec::new();
        for (id, lease) in &mut self.leases {
            // A part of the first span was before the renewal.
            if lease.age.as_secs() >= lease.ttl_s.unsigned_abs() {
                expired.push(*id);
            }
            lease.age += span;
        }

        for id in &expired {
            self.revoke(*id);
        }
        !expired.is_empty()
    }

    /// Whether a transaction would attach a key to a lease that has ended.
    pub(super) fn lacks_lease(&self, request: &TxnRequest) -> bool {
        let is_unknown = |op: &Option<Request>| match op {
            Some(Request::Put(put)) => put.lease != 0 && !self.leases.contains_key(&put.lease),
            _ => false,
        };
        self.succeeds(request) && request.success.iter().any(|op| is_unknown(&op.request))
    }

    /// The events that a watch has not received yet. Advances the watch past them.
    pub(super) fn events(&self, watch: &mut WatchCreateRequest) -> WatchResponse {
        let from = std::mem::replace(&mut watch.start_revision, self.revision + 1);
        if from < self.compacted {
            let compact_revision = self.compacted;
            return WatchResponse { canceled: true, compact_revision, ..WatchResponse::default() };
        }

        let is_new = |change: &&KeyValue| {
            change.mod_revision >= from && is_within(&change.key, &watch.key, &watch.range_end)
        };
        let event =
            |kv: &KeyValue| WatchEvent { kind: (kv.version == 0).into(), kv: Some(kv.clone()) };
        let events = self.changes.iter().filter(is_new).map(event).collect();
        WatchResponse { events, ..WatchResponse::default() }
    }

    pub(super) fn find(&self, key: &[u8]) -> Option<KeyValue> {
        self.changes.iter().rfind(|change| change.key == key).filter(|kv| kv.version > 0).cloned()
    }

    fn holds(&self, compare: &Compare) -> bool {
        let found = self.find(&compare.key).unwrap_or_default();
        match compare.value.expect("a condition has a value") {
            Target::Version(version) => found.version == version,
            Target::CreateRevision(revision) => found.create_revision == revision,
        }
    }

    fn apply(&mut self, request: Request) -> Response {
        let mod_revision = self.revision + 1;
        match request {
            Request::Put(put) => {
                let before = self.find(&put.key);
                self.changes.push(KeyValue {
                    create_revision: before.as_ref().map_or(mod_revision, |kv| kv.create_revision),
                    version: before.as_ref().map_or(0, |kv| kv.version) + 1,
                    mod_revision,
                    key: put.key,
                    value: put.value,
                    lease: put.lease,
                });
                Response::Put(PutResponse { prev_kv: before.filter(|_| put.prev_kv) })
            }
            Request::DeleteRange(delete) => {
                let before = self.find(&delete.key);
                if before.is_some() {
                    self.changes.push(KeyValue {
                        key: delete.key,
                        mod_revision,
                        ..KeyValue::default()
                    });
                }

                let prev_kvs = before.filter(|_| delete.prev_kv).into_iter().collect();
                Response::DeleteRange(DeleteRangeResponse { prev_kvs })
            }
        }
    }
}
