//! The contract that every KV store implementation fulfills.

use std::future::Future;
use std::time::Duration;

use m3_io::time::timeout;

use crate::Error;
use crate::kv::{Change, Compare, Event, Kv, Watch, election};
use crate::limits::{KEY_BYTES_MAX, VALUE_BYTES_MAX};

/// No test waits longer for anything.
const PATIENCE: Duration = Duration::from_secs(60);

/// Awaits a future for at most [`PATIENCE`].
pub(in crate::kv) async fn soon<T>(what: &str, future: impl Future<Output = T>) -> T {
    match timeout(PATIENCE, future).await {
        Ok(value) => value,
        Err(_) => panic!("{what} did not happen within {PATIENCE:?}"),
    }
}

/// Checks the whole contract on an empty store.
pub(in crate::kv) async fn check(kv: &dyn Kv) {
    check_versions(kv).await;
    check_transactions(kv).await;
    check_watch(kv).await;
    check_leases(kv).await;
    check_election(kv).await;
    let id = kv.identity().await.unwrap();
    assert_eq!(kv.identity().await.unwrap(), id, "a cluster keeps its id");
}

async fn check_versions(kv: &dyn Kv) {
    assert_eq!(kv.get("a").await.unwrap(), None);
    assert_eq!(kv.set("a", b"one".to_vec()).await.unwrap(), 1);
    assert_eq!(kv.set("a", b"two".to_vec()).await.unwrap(), 2);
    let current = kv.get("a").await.unwrap().unwrap();
    assert_eq!((&*current.value, current.version), (&b"two"[..], 2));
    assert!(current.created < current.revision);
    assert_eq!(&*kv.get_version("a", 1).await.unwrap().unwrap().value, b"one");
    assert_eq!(kv.get_version("a", 3).await.unwrap(), None);

    let conflict = kv.compare_and_set("a", 1, b"late".to_vec()).await.unwrap_err();
    assert!(matches!(conflict, Error::Conflict { expected: 1, found: 2, .. }), "{conflict}");
    assert!(kv.compare_and_set("a", 0, b"new".to_vec()).await.is_err());
    assert_eq!(kv.compare_and_set("a", 2, b"three".to_vec()).await.unwrap(), 3);
    assert_eq!(kv.compare_and_set("ab", 0, b"b".to_vec()).await.unwrap(), 1);
    kv.set("b", Vec::new()).await.unwrap();

    let listed = kv.list("a").await.unwrap();
    let keys: Vec<&str> = listed.iter().map(|(key, _)| key.as_str()).collect();
    assert_eq!(keys, ["a", "ab"]);

    let was = kv.delete("a").await.unwrap().unwrap();
    assert_eq!(&*was.value, b"three");
    assert_eq!(kv.delete("a").await.unwrap(), None);
    assert_eq!(kv.get_version("a", 1).await.unwrap(), None, "a delete ends the history");
    assert_eq!(kv.set("a", b"again".to_vec()).await.unwrap(), 1);
    let again = kv.get("a").await.unwrap().unwrap();
    assert!(again.revision > was.revision, "revisions tell the two lives of a key apart");

    for bad in ["", "a\nb", &"k".repeat(KEY_BYTES_MAX + 1)] {
        assert!(kv.set(bad, Vec::new()).await.is_err());
    }
    assert!(kv.set("a", vec![0; VALUE_BYTES_MAX + 1]).await.is_err());
    assert_eq!(&*kv.get("a").await.unwrap().unwrap().value, b"again");
}

async fn check_transactions(kv: &dyn Kv) {
    let both = || vec![Change::set("t/1", "one"), Change::set("t/2", "two")];
    let new = || vec![Compare::version("t/1", 0), Compare::created("t/2", 0)];
    let done = kv.txn(new(), both()).await.unwrap();
    assert!(done.is_done);
    assert_eq!(done.before, [None, None]);
    let listed = kv.list("t/").await.unwrap();
    assert!(listed.iter().all(|(_, value)| value.revision == done.revision), "{listed:?}");

    assert!(!kv.txn(new(), both()).await.unwrap().is_done, "they exist now");
    assert_eq!(kv.list("t/").await.unwrap(), listed);

    // One false condition among true ones keeps everything as it is.
    let when = vec![Compare::created("t/1", done.revision), Compare::version("t/2", 7)];
    assert!(!kv.txn(when, vec![Change::delete("t/1")]).await.unwrap().is_done);
    let when = vec![Compare::created("t/1", done.revision)];
    let then = vec![Change::delete("t/1"), Change::set("t/2", "2"), Change::delete("t/none")];
    let done = kv.txn(when, then).await.unwrap();
    let before: Vec<_> =
        done.before.iter().map(|was| was.as_ref().map(|was| was.value.to_vec())).collect();
    assert_eq!(before, [Some(b"one".to_vec()), Some(b"two".to_vec()), None]);
    let left = kv.list("t/").await.unwrap();
    assert_eq!(left.len(), 1);
    assert_eq!((&*left[0].1.value, left[0].1.version), (&b"2"[..], 2));

    let twice = vec![Change::set("t/1", "x"), Change::delete("t/1")];
    let error = kv.txn(Vec::new(), twice).await.unwrap_err().to_string();
    assert_eq!(error, "key \"t/1\": a transaction changes a key once");
}

/// The next changes, as `key=value` or `-key`.
async fn reported(watch: &mut Watch) -> Vec<String> {
    let event = soon("an event", watch.next()).await;
    let changes = event.into_changes().into_iter();
    let reported = changes.map(|(key, now)| match now {
        Some(now) => format!("{key}={}", String::from_utf8_lossy(&now.value)),
        None => format!("-{key}"),
    });
    reported.collect()
}

async fn check_watch(kv: &dyn Kv) {
    kv.set("w/1", b"a".to_vec()).await.unwrap();
    kv.set("w/2", b"b".to_vec()).await.unwrap();
    let mut watch = kv.watch("w/");
    let first = soon("the content", watch.next()).await;
    let Event::Resynced(all) = first else { panic!("it begins with everything: {first:?}") };
    let keys: Vec<&str> = all.iter().map(|(key, _)| key.as_str()).collect();
    assert_eq!(keys, ["w/1", "w/2"]);

    kv.set("x", b"elsewhere".to_vec()).await.unwrap();
    kv.txn(Vec::new(), vec![Change::delete("w/1"), Change::set("w/3", "c")]).await.unwrap();
    assert_eq!(reported(&mut watch).await, ["-w/1", "w/3=c"], "a transaction is reported as one");
    kv.set("w/1", b"a".to_vec()).await.unwrap();
    assert_eq!(reported(&mut watch).await, ["w/1=a"]);

    let mut empty = kv.watch("none/");
    assert_eq!(soon("the content", empty.next()).await, Event::Resynced(Vec::new()));
}

async fn check_leases(kv: &dyn Kv) {
    let ttl = Duration::from_secs(2);
    let lease = kv.lease(ttl).await.unwrap();
    let under = vec![Change::set_under(&lease, "l/1", "x"), Change::set_under(&lease, "l/2", "y")];
    kv.txn(Vec::new(), under).await.unwrap();
    // Setting a key without the lease detaches it from the lease.
    kv.set("l/2", b"stays".to_vec()).await.unwrap();
    m3_io::time::sleep(ttl * 2).await;
    assert!(!lease.lost().is_closed(), "it renews itself");
    assert_eq!(kv.list("l/").await.unwrap().len(), 2);

    let late = Change::set_under(&lease, "l/3", "late");
    let lost = lease.lost().clone();
    let seen = kv.get("l/1").await.unwrap().map(|found| found.revision);
    lease.end().await;
    assert!(lost.is_closed());
    assert_eq!(soon("the end of the lease", kv.changed("l/1", seen)).await.unwrap(), None);
    let left = kv.list("l/").await.unwrap();
    assert_eq!(left.len(), 1, "{left:?}");
    assert_eq!(&*left[0].1.value, b"stays");
    let error = kv.txn(Vec::new(), vec![late]).await.unwrap_err();
    assert!(matches!(error, Error::LeaseEnded { .. }), "{error}");

    let lease = kv.lease(ttl).await.unwrap();
    kv.txn(Vec::new(), vec![Change::set_under(&lease, "l/4", "z")]).await.unwrap();
    let seen = kv.get("l/4").await.unwrap().map(|found| found.revision);
    drop(lease);
    let gone = soon("the end of the lease", kv.changed("l/4", seen)).await.unwrap();
    assert_eq!(gone, None);
}

async fn check_election(kv: &dyn Kv) {
    let ttl = Duration::from_secs(5);
    let [first, second] = [kv.lease(ttl).await.unwrap(), kv.lease(ttl).await.unwrap()];
    let leads = election::campaign(kv, "e", b"first", &first).await.unwrap();
    let waits = election::campaign(kv, "e", b"second", &second);
    let waits = timeout(Duration::from_millis(100), waits).await;
    assert!(waits.is_err(), "two lead at the same time");
    let oldest = kv.list("e/").await.unwrap().into_iter().min_by_key(|(_, one)| one.created);
    assert_eq!(&*oldest.unwrap().1.value, b"first");
    assert!(timeout(Duration::from_millis(10), leads.deposed(kv)).await.is_err());
    let guarded = || vec![Change::set("flushed", "1")];
    assert!(kv.txn(vec![leads.guard()], guarded()).await.unwrap().is_done);

    drop(first);
    let next = soon("the succession", election::campaign(kv, "e", b"second", &second)).await;
    let next = next.unwrap();
    assert!(next.term() > leads.term());
    let late = kv.txn(vec![leads.guard()], guarded()).await.unwrap();
    assert!(!late.is_done, "who led before changes nothing any more");
    second.end().await;
    soon("the end of the term", next.deposed(kv)).await.unwrap();
    assert_eq!(kv.list("e/").await.unwrap(), []);
}
