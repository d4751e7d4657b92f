//! Namespace numbers: adoption, deletion, and the document in the KV store.

use super::*;
use m3_cluster::kv::memory::MemoryKv;
use m3_cluster::{AdminRequest, AdminRoute, Registry, handle};
use m3_io::driver::Driver;
use m3_io::runtime::run_here;

/// A registry's namespaces after these were added; true is aggregated.
fn registered(wanted: &[(&str, bool)]) -> Vec<NamespaceMetadata> {
    run_here(Driver::Epoll, async {
        let kv = MemoryKv::default();
        for (name, aggregated) in wanted {
            let kind = if *aggregated {
                r#"{"aggregated":true,"attributes":{"resolutionDuration":"1m"}}"#
            } else {
                r#"{"aggregated":false}"#
            };

            let mut request = AdminRequest::new(AdminRoute::NamespaceAdd);
            request.body = format!(
                r#"{{"name":"{name}","options":{{"retentionOptions":{{
                "retentionPeriodDuration":"48h","blockSizeDuration":"2h","bufferFutureDuration":"2m",
                "bufferPastDuration":"10m"}},"aggregationOptions":{{"aggregations":[{kind}]}}}}}}"#
            )
            .into_bytes();

            let reply = handle(&kv, request, 0).await;
            assert_eq!(reply.status, 200, "{}", reply.body);
        }

        Registry::load(&kv).await.unwrap()
    })
    .unwrap()
}

#[test]
fn the_first_unaggregated_namespace_adopts_the_implicit_one() {
    let mut numbers = NamespaceNumbers::default();
    assert!(!numbers.reconcile(&[], 0));
    assert_eq!(Catalog::new(&[], &numbers).unaggregated().name, IMPLICIT_NAME);

    let all = registered(&[("agg", true), ("default", false), ("more", false)]);
    assert!(numbers.reconcile(&all, 0));
    assert_eq!(numbers.implicit, None);
    assert_eq!(
        (numbers.by_name["default"], numbers.by_name["agg"], numbers.by_name["more"]),
        (0, 1, 2)
    );
    let catalog = Catalog::new(&all, &numbers);
    assert_eq!(catalog.unaggregated().name, "default");
    assert_eq!(catalog.namespaces.len(), 3);
}

#[test]
fn a_number_is_never_reused() {
    let mut numbers = NamespaceNumbers::default();
    numbers.reconcile(&registered(&[("default", false)]), 0);
    assert!(numbers.reconcile(&[], 0));
    assert_eq!(numbers.implicit, Some(1));
    assert!(numbers.forget_deleted(100, 100));
    assert!(numbers.reconcile(&registered(&[("default", false)]), 0));
    assert_eq!(numbers.by_name["default"], 1);
    assert_eq!(numbers.next, 2);
}

#[test]
fn a_namespace_that_is_created_again_has_its_number_as_long_as_its_data_are_there() {
    let mut numbers = NamespaceNumbers::default();
    let both = [("default", false), ("agg", true)];
    numbers.reconcile(&registered(&both), 0);
    let before = numbers.clone();
    assert_eq!((numbers.by_name["default"], numbers.inputs), (0, Some((2, 0))));

    numbers.reconcile(&registered(&both[1..]), 1_000);
    assert_eq!((numbers.implicit, numbers.deleted[0].since_ms), (Some(3), 1_000));
    let catalog = Catalog::new(&registered(&both[1..]), &numbers);
    assert_eq!(catalog.unaggregated().name, IMPLICIT_NAME);
    let stored: Vec<_> = catalog.storage().iter().map(|(id, _)| id.0).collect();
    assert_eq!((stored, catalog.is_deleted(NamespaceId(0))), (vec![1, 3, 0, 2], true));

    // Another kind of the same name is another namespace, and another name takes the implicit one.
    let mut other = numbers.clone();
    other.reconcile(&registered(&[("default", true), ("new", false)]), 2_000);
    assert_eq!((other.by_name["default"], other.by_name["new"]), (5, 3));
    assert_eq!(other.deleted[0], numbers.deleted[0]);
    assert!(!numbers.forget_deleted(1_099, 100));

    numbers = NamespaceNumbers::decode(&numbers.encode()).unwrap();
    numbers.reconcile(&registered(&both), 2_000);
    assert_eq!((&numbers.by_name, numbers.inputs), (&before.by_name, before.inputs));

    // What came in the meantime is still there, and kept as long as the rest.
    let mut catalog = Catalog::new(&registered(&both), &numbers);
    let options = catalog.unaggregated().options;
    let implicit = catalog.namespaces.iter().find(|n| n.name == IMPLICIT_NAME).unwrap();
    assert_eq!((implicit.id, implicit.options), (NamespaceId(3), options));

    let of_both = |catalog: &Catalog, (start_ms, end_ms)| {
        let sources = catalog.sources(&[], start_ms, end_ms, 10_000);
        sources.iter().map(|source| source.namespace.0).collect::<Vec<_>>()
    };
    assert_eq!(of_both(&catalog, (0, 10_000)), [0]);

    let extent = Arc::new(Extent::default());
    extent.add(5_000_000_000, 6_000_000_000);
    catalog.extents.insert(NamespaceId(3), extent);
    assert_eq!(of_both(&catalog, (0, 10_000)), [0, 3]);
    assert_eq!(of_both(&catalog, (7_000, 10_000)), [0]);
}

#[test]
fn numbers_round_trip() {
    let mut numbers = NamespaceNumbers::default();
    numbers.reconcile(&registered(&[("a b", false), ("agg", true)]), 0);
    assert_eq!(NamespaceNumbers::decode(&numbers.encode()), Some(numbers));

    // What was written before numbers outlived their namespaces.
    let old = "next 3\ninputs 2 0\nnamespace 0 a b\nnamespace 1 agg\n";
    let mut numbers = NamespaceNumbers::decode(old.as_bytes()).unwrap();
    assert!(numbers.kinds.is_empty() && numbers.by_name["a b"] == 0);
    assert!(numbers.reconcile(&registered(&[("agg", true)]), 0));
    assert_eq!((numbers.deleted[0].number, numbers.deleted[0].inputs), (0, Some(2)));
    assert_eq!(NamespaceNumbers::decode(b"next x"), None);
    assert_eq!(NamespaceNumbers::decode(b""), None);
}
