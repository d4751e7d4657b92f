//! Changes whose responses are lost.

use std::cell::RefCell;
use std::time::Duration;

use super::run;
use crate::Error;
use crate::kv::memory::MemoryKv;
use crate::kv::{Change, ClusterId, Compare, Kv, Lease, Pending, Txn, Versioned, Watch};

/// What becomes of a transaction.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum Fate {
    /// The transaction is applied, and the response is lost.
    Made,
    /// The request is lost.
    Lost,
    /// The transaction is applied without a response, and another change follows.
    Overtaken,
}

/// A store that loses responses.
#[derive(Default)]
struct Forgetful {
    kv: MemoryKv,
    /// The fates of the next transactions, the last one first.
    fates: RefCell<Vec<Fate>>,
}

impl Kv for Forgetful {
    fn get<'a>(&'a self, key: &'a str) -> Pending<'a, Option<Versioned>> {
        self.kv.get(key)
    }

    fn get_version<'a>(&'a self, key: &'a str, version: u64) -> Pending<'a, Option<Versioned>> {
        self.kv.get_version(key, version)
    }

    fn list<'a>(&'a self, prefix: &'a str) -> Pending<'a, Vec<(String, Versioned)>> {
        self.kv.list(prefix)
    }

    fn txn(&self, when: Vec<Compare>, then: Vec<Change>) -> Pending<'_, Txn> {
        Box::pin(async move {
            let fate = self.fates.borrow_mut().pop();
            if fate == Some(Fate::Lost) {
                return Err(Error::InDoubt { reason: "lost".to_owned() });
            }

            let key = then[0].key().to_owned();
            let txn = self.kv.txn(when, then).await?;
            if fate == Some(Fate::Overtaken) {
                self.kv.set(&key, b"another".to_vec()).await?;
            }
            match fate {
                None => Ok(txn),
                Some(_) => Err(Error::InDoubt { reason: "no response".to_owned() }),
            }
        })
    }

    fn watch(&self, prefix: &str) -> Watch {
        self.kv.watch(prefix)
    }

    fn lease(&self, ttl: Duration) -> Pending<'_, Lease> {
        self.kv.lease(ttl)
    }

    fn identity(&self) -> Pending<'_, ClusterId> {
        self.kv.identity()
    }
}

#[test]
fn compare_and_set_resolves_an_unknown_outcome() {
    run(async {
        for fates in [vec![Fate::Made], vec![Fate::Lost], vec![Fate::Made, Fate::Lost]] {
            let kv = Forgetful::default();
            kv.set("a", b"old".to_vec()).await.unwrap();
            kv.fates.replace(fates.clone());
            assert_eq!(kv.compare_and_set("a", 1, b"new".to_vec()).await.unwrap(), 2, "{fates:?}");
            let now = kv.get("a").await.unwrap().unwrap();
            assert_eq!((&*now.value, now.version), (&b"new"[..], 2), "{fates:?}");
        }
        let kv = Forgetful::default();
        kv.fates.replace(vec![Fate::Lost]);
        kv.kv.set("a", b"theirs".to_vec()).await.unwrap();
        let error = kv.compare_and_set("a", 0, b"ours".to_vec()).await.unwrap_err();
        assert!(matches!(error, Error::Conflict { found: 1, .. }), "{error}");

        kv.fates.replace(vec![Fate::Overtaken]);
        let error = kv.compare_and_set("a", 1, b"ours".to_vec()).await.unwrap_err();
        assert!(matches!(error, Error::InDoubt { .. }), "it was made, or not: {error}");
    });
}
