//! The store on a real etcd.

#[cfg(debug_assertions)]
mod quiet;
mod secured;

use std::time::Duration;

use m3_io::driver::{Driver, DriverChoice, probe};
use m3_io::runtime::{RING_ENTRIES_DEFAULT, run_here};
use m3_io::time::sleep;
use m3_testing::{Etcd, TempDir};

use super::*;
use crate::kv::cache::CachedKv;
use crate::kv::image;
use crate::kv::restore::{RestoreSource, restore};
use crate::kv::tests::contract::{self, soon};
use crate::kv::{Change, Event, election};
use crate::limits::VALUE_BYTES_MAX;

/// On the node's own driver, if this machine allows it.
fn run<T>(future: impl Future<Output = T>) -> T {
    let found = probe(DriverChoice::Auto, 1, RING_ENTRIES_DEFAULT);
    run_here(found.map_or(Driver::Epoll, |report| report.driver), future).unwrap()
}

fn options(etcd: &Etcd) -> Options {
    Options::new(&etcd.endpoints()).unwrap()
}

/// Repeats a change until etcd takes it.
async fn set_in_the_end(kv: &dyn Kv, key: &str, value: &str) {
    let attempts = async {
        while let Err(error) = kv.set(key, value.into()).await {
            let may_pass = matches!(error, Error::Unavailable { .. } | Error::InDoubt { .. });
            assert!(may_pass, "{error}");
            sleep(Duration::from_millis(20)).await;
        }
    };
    soon("a change", attempts).await;
}

/// Waits until the watch reports this value of this key.
async fn wait_for(watch: &mut Watch, key: &str, value: &str) {
    let reported = async {
        loop {
            let changes = watch.next().await.into_changes();
            let is_it = |(changed, now): &(String, Option<Versioned>)| {
                changed == key && now.as_ref().is_some_and(|now| *now.value == *value.as_bytes())
            };
            if changes.iter().any(is_it) {
                return;
            }
        }
    };
    soon(&format!("{key}={value}"), reported).await;
}

/// Waits until the watch says that etcd cannot be followed.
async fn wait_for_stale(watch: &mut Watch) {
    let reported = async { while !matches!(watch.next().await, Event::Stale { .. }) {} };
    soon("the end of the watch", reported).await;
}

#[test]
fn etcd_keeps_the_contract() {
    let Some(etcd) = Etcd::start("etcd-contract") else { return };
    run(async {
        let kv = EtcdKv::connect(options(&etcd));
        contract::check(&kv).await;
        let dir = TempDir::new("etcd-contract-cache");
        etcd.ctl(&["del", "--prefix", "m3ring/"]);
        drop(kv);
        let kv = CachedKv::open(dir.path().join("kv/cache.kv"), options(&etcd)).await.unwrap();
        contract::check(&kv).await;
    });

    let keys = etcd.ctl(&["get", "--prefix", "--keys-only", ""]);
    let strays: Vec<_> = keys.lines().filter(|key| !key.is_empty()).collect();
    assert!(strays.iter().all(|key| key.starts_with(ROOT)), "{strays:?}");
}

#[test]
fn endpoints_are_checked() {
    let text = |given: &[&str]| Options::new(given).unwrap_err().to_string();
    assert_eq!(text(&[]), "endpoint \"\": at least one endpoint is needed");
    assert!(text(&["etcd1"]).contains("the port is missing"));
    assert!(text(&["ftp://etcd1:2379"]).contains("it begins with http:// or https://"));
    assert!(text(&["etcd1:port"]).contains("HOST:PORT"));
    let parsed = Options::new(&["https://etcd1:2379/", "[::1]:2379"]).unwrap();
    let found: Vec<_> =
        parsed.endpoints.iter().map(|one| (one.address.as_str(), one.is_secure)).collect();
    assert_eq!(found, [("etcd1:2379", true), ("[::1]:2379", false)]);
}

#[test]
fn a_large_document_fits() {
    let Some(etcd) = Etcd::start("etcd-large") else { return };
    run(async {
        let kv = EtcdKv::connect(options(&etcd));
        let shard = br#"{"id":1234,"state":"AVAILABLE","sourceId":"","cutoverNanos":"0"},"#;
        let document: Vec<u8> = shard.iter().copied().cycle().take(VALUE_BYTES_MAX).collect();
        let mut watch = kv.watch("placement");
        kv.set("placement", document.clone()).await.unwrap();
        assert!(*kv.get("placement").await.unwrap().unwrap().value == *document);
        let reported = soon("the document", watch.next()).await.into_changes();
        let reported =
            if reported.is_empty() { watch.next().await.into_changes() } else { reported };
        assert!(*reported[0].1.as_ref().unwrap().value == *document);

        // etcd rejects a large incompressible value with its own error text.
        let mut random = m3_testing::Random::new("a_large_document_fits");
        let noise: Vec<u8> =
            (0..VALUE_BYTES_MAX / 8).flat_map(|_| random.next().to_le_bytes()).collect();
        let error = kv.set("noise", noise).await.unwrap_err();
        assert!(matches!(error, Error::Rejected { .. }), "{error}");
        assert!(error.to_string().contains("larger than"), "{error}");
    });
}

#[test]
fn a_killed_etcd_comes_back() {
    let Some(mut etcd) = Etcd::start("etcd-killed") else { return };
    run(async {
        let kv = EtcdKv::connect(options(&etcd));
        kv.set("a", b"1".to_vec()).await.unwrap();
        let lease = kv.lease(Duration::from_secs(60)).await.unwrap();
        kv.txn(Vec::new(), vec![Change::set_under(&lease, "held", "x")]).await.unwrap();
        let mut watch = kv.watch("");
        wait_for(&mut watch, "a", "1").await;
        assert!(kv.sync_error().is_none());

        etcd.kill(0);
        wait_for_stale(&mut watch).await;
        let error = kv.get("a").await.unwrap_err().to_string();
        let begin = format!("the KV store ({}) has been unreachable since 2", etcd.endpoints()[0]);
        assert!(error.starts_with(&begin), "{error}");
        assert_eq!(kv.sync_error().unwrap().to_string().split(':').next(), error.split(':').next());
        assert!(kv.set("a", b"lost".to_vec()).await.is_err());

        etcd.restart(0);
        set_in_the_end(&kv, "a", "2").await;
        let back = soon("the watch", watch.next()).await;
        assert!(matches!(back, Event::Resynced(_)), "{back:?}");
        assert!(!lease.lost().is_closed(), "it has a minute");
        assert_eq!(kv.list("").await.unwrap().len(), 2);
    });
}

#[test]
fn a_lease_is_lost_before_etcd_may_end_it() {
    let Some(mut etcd) = Etcd::start("etcd-lease") else { return };
    run(async {
        let kv = EtcdKv::connect(options(&etcd));
        let ttl = Duration::from_secs(3);
        let lease = kv.lease(ttl).await.unwrap();
        let leads = election::campaign(&kv, "e", b"me", &lease).await.unwrap();
        etcd.kill(0);

        let killed = time::now();
        soon("the loss", lease.lost().closed()).await;
        let lost = time::now().since(killed);
        assert!(lost < ttl, "it was acted on for {lost:?} without a renewal");
        etcd.restart(0);

        // The holder notices the loss, even if etcd still has the key.
        let again = election::campaign(&kv, "e", b"me", &lease).await;
        assert!(again.is_err(), "{again:?}");
        drop(leads);
    });
}

#[test]
fn compaction_under_a_watch_loses_nothing() {
    let Some(etcd) = Etcd::start("etcd-compacted") else { return };
    run(async {
        let kv = EtcdKv::connect(options(&etcd));
        for n in 0..5 {
            kv.set("a", vec![b'0' + n]).await.unwrap();
        }

        let mut watch = kv.watch("");
        wait_for(&mut watch, "a", "4").await;
        let revision = kv.get("a").await.unwrap().unwrap().revision;
        assert_eq!(&*kv.get_version("a", 2).await.unwrap().unwrap().value, b"1");
        etcd.ctl(&["compact", &revision.to_string()]);

        let error = kv.get_version("a", 2).await.unwrap_err();
        assert!(matches!(error, Error::Compacted { version: 2, .. }), "{error}");
        assert_eq!(&*kv.get_version("a", 5).await.unwrap().unwrap().value, b"4");
        kv.set("a", b"5".to_vec()).await.unwrap();
        wait_for(&mut watch, "a", "5").await;
    });
}

#[test]
fn a_node_starts_without_etcd() {
    let Some(mut etcd) = Etcd::start("etcd-cache") else { return };
    let dir = TempDir::new("etcd-cache-file");
    let path = dir.path().join("kv/cache.kv");

    let id = run(async {
        let kv = CachedKv::open(&path, options(&etcd)).await.unwrap();
        let id = kv.identity().await.unwrap();
        let lease = kv.lease(Duration::from_secs(60)).await.unwrap();
        let then = vec![Change::set("kept", "1"), Change::set_under(&lease, "held", "2")];
        kv.txn(Vec::new(), then).await.unwrap();

        let is_kept = || {
            let bytes = m3_io::blocking::read_file(&path, 1 << 20).unwrap_or_default();
            bytes.windows(4).any(|part| part == b"kept")
        };
        let written = async {
            while !is_kept() {
                sleep(Duration::from_millis(20)).await
            }
        };
        soon("the file", written).await;
        id
    });

    etcd.kill(0);
    run(async {
        let kv = CachedKv::open(&path, options(&etcd)).await.unwrap();
        assert_eq!(kv.identity().await.unwrap(), id);
        assert_eq!(&*kv.get("kept").await.unwrap().unwrap().value, b"1");
        assert_eq!(kv.get("held").await.unwrap(), None, "nobody knows whether it is still held");
        assert!(kv.etcd().get("kept").await.is_err(), "admin requests see no copy");

        let mut watch = kv.watch("kept");
        let first = soon("the copy", watch.next()).await;
        assert!(matches!(&first, Event::Resynced(all) if all.len() == 1), "{first:?}");

        wait_for_stale(&mut watch).await;
        etcd.restart(0);
        set_in_the_end(&kv, "kept", "2").await;
        wait_for(&mut watch, "kept", "2").await;
        assert!(kv.sync_error().is_none());
    });
}

#[test]
fn a_wiped_etcd_changes_nothing() {
    let Some(mut etcd) = Etcd::start("etcd-wiped") else { return };
    let dir = TempDir::new("etcd-wiped-file");
    run(async {
        let kv = CachedKv::open(dir.path().join("cache.kv"), options(&etcd)).await.unwrap();
        let id = kv.identity().await.unwrap();
        kv.set("placement", b"1".to_vec()).await.unwrap();
        kv.set("placement", b"2".to_vec()).await.unwrap();
        let mut watch = kv.watch("placement");
        wait_for(&mut watch, "placement", "2").await;
        let path = dir.path().join("cache.kv");
        let is_kept = || {
            let bytes = m3_io::blocking::read_file(&path, 1 << 20).unwrap_or_default();
            image::decode(&path, &bytes)
                .is_ok_and(|table| table.get("placement").is_some_and(|kept| kept.version == 2))
        };
        let written = async {
            while !is_kept() {
                sleep(Duration::from_millis(20)).await
            }
        };
        soon("the file", written).await;

        etcd.kill(0);
        etcd.wipe(0);
        etcd.restart(0);
        wait_for_stale(&mut watch).await;
        assert_eq!(&*kv.get("placement").await.unwrap().unwrap().value, b"2");
        let noticed = async {
            while !matches!(kv.sync_error(), Some(Error::OtherCluster { .. })) {
                sleep(Duration::from_millis(20)).await;
            }
        };
        soon("the empty etcd to be noticed", noticed).await;
        let error = kv.set("placement", b"3".to_vec()).await.unwrap_err().to_string();
        assert!(error.contains("but the store is empty"), "{error}");

        // The copy of any node brings everything back.
        let source = async || RestoreSource::read(&path).await.unwrap();
        assert_eq!(restore(source().await, options(&etcd)).await.unwrap(), 2);
        let event = soon("the restored etcd", watch.next()).await;
        assert!(matches!(event, Event::Resynced(_)), "{event:?}");
        let restored = kv.etcd().get("placement").await.unwrap().unwrap();
        assert_eq!((&*restored.value, restored.version), (&b"2"[..], 2));
        assert_eq!(kv.etcd().identity().await.unwrap(), id);
        assert_eq!(kv.compare_and_set("placement", 2, b"3".to_vec()).await.unwrap(), 3);
        let again = restore(source().await, options(&etcd)).await.unwrap_err();
        assert!(matches!(again, Error::OtherCluster { .. }), "{again}");

        // Another cluster begins there.
        etcd.ctl(&["del", "--prefix", ROOT]);
        let other = EtcdKv::connect(options(&etcd));
        assert_ne!(other.identity().await.unwrap(), id);
        let error = kv.etcd().identity().await.unwrap_err();
        assert!(matches!(error, Error::OtherCluster { known, found: Some(_) } if known == id));
    });
}

#[test]
fn a_killed_leader_costs_no_change() {
    let Some(mut etcd) = Etcd::start_members("etcd-three", 3) else { return };
    run(async {
        let kv = EtcdKv::connect(options(&etcd));
        kv.set("n", b"0".to_vec()).await.unwrap();
        let mut watch = kv.watch("");
        wait_for(&mut watch, "n", "0").await;

        let lease = kv.lease(Duration::from_secs(10)).await.unwrap();
        let leader = etcd.leader();
        etcd.kill(leader);
        for n in 1..=20 {
            set_in_the_end(&kv, "n", &n.to_string()).await;
        }

        wait_for(&mut watch, "n", "20").await;
        assert!(!lease.lost().is_closed());
        etcd.restart(leader);
        set_in_the_end(&kv, "n", "21").await;
        assert_eq!(&*kv.get("n").await.unwrap().unwrap().value, b"21");
    });
}

#[test]
fn a_hung_member_causes_failover() {
    let Some(etcd) = Etcd::start_members("etcd-hangs", 3) else { return };
    run(async {
        let kv = EtcdKv::connect(options(&etcd));
        kv.set("n", b"0".to_vec()).await.unwrap();
        let mut watch = kv.watch("");

        // One of the members is the connected one, and one is the leader.
        for member in 0..3_u8 {
            etcd.hang(member.into(), true);
            let value = vec![b'1' + member];
            let expected = u64::from(member) + 1;
            let made = async {
                while let Err(error) = kv.compare_and_set("n", expected, value.clone()).await {
                    assert!(matches!(error, Error::Unavailable { .. }), "{error}");
                }
            };
            soon("a change", made).await;
            etcd.hang(member.into(), false);
        }

        wait_for(&mut watch, "n", "3").await;
        assert_eq!(kv.get("n").await.unwrap().unwrap().version, 4, "each was made once");
    });
}

#[test]
fn a_change_in_flight_survives_the_failure_of_a_watch() {
    let Some(etcd) = Etcd::start("etcd-in-flight") else { return };
    run(async {
        let kv = EtcdKv::connect(options(&etcd));
        kv.set("a", b"1".to_vec()).await.unwrap();
        let channel = kv.client.link.connected().await;
        etcd.hang(0, true);

        let failure = async {
            sleep(Duration::from_millis(100)).await;
            kv.client.link.leave(&channel, "the watch has ended".to_owned());
            sleep(Duration::from_millis(100)).await;
            etcd.hang(0, false);
            std::future::pending::<()>().await;
        };

        match m3_io::race(kv.set("a", b"2".to_vec()), failure).await {
            m3_io::Either::Left(result) => assert!(result.is_ok(), "{result:?}"),
            m3_io::Either::Right(()) => unreachable!("it never ends"),
        }
    });
}
