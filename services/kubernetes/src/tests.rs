//! Parsing of API responses that arrive in pieces, and the target labels of each discovery role.

use crate::{Group, Kind, LabelMap, Object, Reader, ResponseError};
use m3_config::scrape::kubernetes::Attached;
use serde_json::{Value as Json, json};
use std::collections::BTreeSet;
use std::ops::ControlFlow;
use std::sync::Arc;

const ALL_ATTACHED: Attached =
    Attached { node: true, namespace: true, deployment: true, job: true, cronjob: true };

fn object(kind: Kind, json: &Json) -> Arc<Object> {
    Arc::new(Object::parse(kind, json.to_string().as_bytes(), false).unwrap())
}

fn group(own: (Kind, Json), others: &[(Kind, Json)], attached: Attached) -> Group {
    let find = |kind, name: &str| {
        let named = |json: &Json| {
            let text = |key: &str| json["metadata"][key].as_str().unwrap_or_default().to_owned();
            format!("{}/{}", text("namespace"), text("name")) == name
        };
        let (_, json) = others.iter().find(|(own, json)| *own == kind && named(json))?;
        Some(object(kind, json))
    };
    Group::new(object(own.0, &own.1), attached, &find)
}

/// The labels of each target, without the common prefix of their names.
fn targets(group: &Group) -> Vec<LabelMap> {
    let mut all = Vec::new();
    group.for_each_target(&mut |own| {
        let labels = group.shared_labels().into_iter().chain(own());
        let filled = labels.filter(|(_, value)| !value.is_empty());
        all.push(
            filled.map(|(name, value)| (name.replace("__meta_kubernetes_", ""), value)).collect(),
        );
        ControlFlow::Continue(())
    });
    assert_eq!(all.len(), group.count());
    all
}

/// `expected` has `NAME=VALUE` for each label, where an empty value means that it is missing.
#[track_caller]
fn assert_labels(labels: &LabelMap, expected: &str) {
    for (name, value) in expected.split_whitespace().map(|pair| pair.split_once('=').unwrap()) {
        assert_eq!(labels.get(name).map_or("", String::as_str), value, "{name} in {labels:?}");
    }
}

fn owned_by(name: &str, kind: &str, owner: &str) -> Json {
    let owners = json!([{ "kind": "Other" }, { "kind": kind, "name": owner, "controller": true }]);
    json!({ "name": name, "namespace": "shop", "ownerReferences": owners })
}

fn pod() -> (Kind, Json) {
    let mut metadata = owned_by("web-1", "ReplicaSet", "web-5d");
    metadata["labels"] = json!({ "app.kubernetes.io/name": "web", "empty": "" });
    metadata["annotations"] = json!({ "prometheus.io/scrape": "true" });
    let ports = json!([
        { "name": "metrics", "containerPort": 9100, "protocol": "TCP" },
        { "name": "dns", "containerPort": 53, "protocol": "UDP" },
    ]);
    let spec = json!({
        "nodeName": "one",
        "containers": [{ "name": "main", "image": "web:1", "ports": ports }],
        "initContainers": [{ "name": "setup", "ports": null }],
    });
    let status = json!({
        "podIP": "2001:db8::1",
        "phase": "Running",
        "conditions": [{ "type": "Initialized", "status": "False" }, { "type": "Ready", "status": "True" }],
        "containerStatuses": [{ "name": "main", "containerID": "c1" }],
    });
    (Kind::Pod, json!({ "metadata": metadata, "spec": spec, "status": status }))
}

fn node() -> (Kind, Json) {
    let address = |kind, address| json!({ "type": kind, "address": address });
    let status = json!({
        "addresses": [
            address("Hostname", "one"),
            address("InternalIP", "192.0.2.1"),
            address("InternalIP", "192.0.2.2"),
        ],
        "conditions": [{ "type": "DiskPressure", "status": "False" }],
        "daemonEndpoints": { "kubeletEndpoint": { "Port": 10250 } },
    });
    let metadata = json!({ "name": "one", "labels": { "zone": "a" } });
    (Kind::Node, json!({ "metadata": metadata, "status": status }))
}

fn service(spec: &Json) -> (Kind, Json) {
    let metadata = json!({ "name": "web", "namespace": "shop", "labels": { "tier": "front" } });
    (Kind::Service, json!({ "metadata": metadata, "spec": spec }))
}

fn slice(family: &str) -> (Kind, Json) {
    let labels = json!({ "kubernetes.io/service-name": "web" });
    let endpoint = json!({
        "addresses": ["192.0.2.7"],
        "conditions": { "ready": false },
        "nodeName": "one",
        "targetRef": { "kind": "Pod", "namespace": "shop", "name": "web-1" },
    });
    let slice = json!({
        "metadata": { "name": "web-x", "namespace": "shop", "labels": labels },
        "addressType": family,
        "endpoints": [endpoint],
        "ports": [{ "name": "http", "port": 9100, "protocol": "TCP" }],
    });
    (Kind::EndpointSlice, slice)
}

#[test]
fn a_pod_has_a_target_for_each_port_and_for_each_container_without_one() {
    let others = [
        node(),
        (Kind::Namespace, json!({ "metadata": { "name": "shop", "labels": { "team": "t" } } })),
        (Kind::ReplicaSet, json!({ "metadata": owned_by("web-5d", "Deployment", "web") })),
    ];
    let [metrics, dns, setup] = &targets(&group(pod(), &others, ALL_ATTACHED))[..] else {
        panic!()
    };

    assert_labels(
        metrics,
        "__address__=[2001:db8::1]:9100 namespace=shop pod_name=web-1 pod_ready=true \
         pod_label_app_kubernetes_io_name=web pod_label_empty= pod_labelpresent_empty=true \
         pod_annotation_prometheus_io_scrape=true pod_controller_name=web-5d \
         pod_deployment_name=web pod_container_id=c1 pod_container_init=false node_name=one \
         node_label_zone=a node_condition_diskpressure= namespace_label_team=t",
    );
    assert_labels(dns, "pod_container_port_number=53 pod_container_port_protocol=UDP");
    assert_labels(setup, "__address__=2001:db8::1 pod_container_init=true pod_container_id=");

    assert_eq!(group(pod(), &[], ALL_ATTACHED).count(), 0, "a selector has left out its node");
    assert_labels(&targets(&group(pod(), &others, Attached::default()))[0], "node_name=");
}

#[test]
fn endpoints_have_the_labels_and_the_other_ports_of_their_pods() {
    let others = [pod(), node(), service(&json!({}))];
    let address = slice("IPv4").1["endpoints"][0]["targetRef"].take();
    let subset = json!({
        "notReadyAddresses": [{ "ip": "192.0.2.7", "nodeName": "one", "targetRef": address }],
        "ports": [{ "name": "http", "port": 9100, "protocol": "TCP" }],
    });
    let metadata = json!({ "name": "web", "namespace": "shop" });
    let endpoints = (Kind::Endpoints, json!({ "metadata": metadata, "subsets": [subset] }));

    for (own, expected) in [
        (endpoints, "endpoints_name=web endpoint_ready=false endpoint_port_name=http"),
        (slice("IPv4"), "endpointslice_endpoint_conditions_ready=false endpointslice_port=9100"),
    ] {
        let [listed, other] = &targets(&group(own, &others, ALL_ATTACHED))[..] else { panic!() };
        assert_labels(listed, expected);
        assert_labels(
            listed,
            "__address__=192.0.2.7:9100 service_label_tier=front pod_name=web-1 \
             pod_container_port_name=metrics node_label_zone=a",
        );
        assert_labels(other, "__address__=[2001:db8::1]:53 service_name=web pod_name=web-1");
    }
}

#[test]
fn a_group_depends_on_the_objects_that_it_lacks() {
    let lacking = group(slice("IPv4"), &[], Attached::default());
    let depends = |kind, name: &str| lacking.depends_on(&BTreeSet::from([(kind, name.into())]));

    assert!(depends(Kind::Pod, "shop/web-1") && depends(Kind::Service, "shop/web"));
    assert!(!depends(Kind::Pod, "shop/web-2") && !depends(Kind::Node, "/one"));

    let shared = lacking.shared_labels();
    let value = |name| lacking.shared_value(&shared, &format!("__meta_kubernetes_{name}"));
    assert_eq!([value("namespace"), value("service_label_a")], [Some("shop"), Some("")]);
    assert_eq!([value("pod_label_a"), value("endpointslice_port_name")], [None, None]);
}

#[test]
fn only_the_first_address_family_of_a_service_has_targets() {
    let spec = json!({ "ipFamilyPolicy": "PreferDualStack", "ipFamilies": ["IPv6", "IPv4"] });
    let count = |family| group(slice(family), &[service(&spec)], Attached::default()).count();
    assert_eq!([count("IPv6"), count("IPv4")], [1, 0]);
}

#[test]
fn nodes_services_and_ingresses_have_the_addresses_that_prometheus_gives_them() {
    let of = |own| targets(&group(own, &[], Attached::default()));
    assert_labels(
        &of(node())[0],
        "__address__=192.0.2.1:10250 instance=one node_address_InternalIP=192.0.2.1 \
         node_condition_diskpressure=false namespace=",
    );

    let spec = json!({ "type": "ExternalName", "externalName": "x", "ports": [{ "port": 80 }] });
    assert_labels(&of(service(&spec))[0], "__address__=web.shop.svc:80 service_external_name=x");

    let rules = json!([
        { "host": "a.example.com", "http": { "paths": [{ "path": "/cart" }] } },
        { "host": "a.b.example.com" },
    ]);
    let spec = json!({ "tls": [{ "hosts": ["*.example.com"] }], "rules": rules });
    let found = of((Kind::Ingress, json!({ "spec": spec })));
    assert_labels(&found[0], "__address__=a.example.com ingress_scheme=https ingress_path=/cart");
    assert_labels(&found[1], "ingress_scheme=http ingress_path=/");
}

#[test]
fn a_group_says_when_it_lacks_targets() {
    let (kind, mut huge) = slice("IPv4");
    huge["endpoints"][0]["addresses"] = json!(vec!["a"; 10_000]);
    huge["ports"] = json!(vec![json!({}); 10_000]);
    let huge = group((kind, huge), &[], Attached::default());
    assert_eq!(huge.count(), 50_000);
    assert!(huge.warning().unwrap().contains("shop/web-x has more than 50000 targets"));

    let annotations = json!({ "endpoints.kubernetes.io/over-capacity": "truncated" });
    let cut = (Kind::Endpoints, json!({ "metadata": { "annotations": annotations } }));
    assert!(group(cut, &[], Attached::default()).warning().unwrap().contains("endpointslice"));
}

#[test]
fn fields_that_become_no_labels_take_no_memory_and_make_no_difference() {
    let (kind, plain) = pod();
    let mut changed = plain.clone();
    changed["metadata"]["managedFields"] = json!(["x".repeat(10_000)]);
    changed["spec"]["containers"][0]["env"] = json!([{ "name": "PASSWORD", "value": "secret" }]);
    changed["status"]["conditions"][0]["status"] = "True".into();

    assert_eq!(object(kind, &changed), object(kind, &plain));
    assert!((500..2000).contains(&object(kind, &changed).bytes()));
}

#[test]
fn a_response_may_be_cut_anywhere() {
    let item =
        |name| json!({ "metadata": { "name": name, "resourceVersion": "7" }, "a": "]}\\\"{" });
    let list = json!({
        "items": [item("a"), item("b")],
        "metadata": { "resourceVersion": "9", "continue": "[more" },
    });
    let event = |kind, name| json!({ "type": kind, "object": item(name) });
    let watch =
        format!("{:#}\n{}{}", event("ADDED", "a"), event("BOOKMARK", ""), event("DELETED", "b"));

    for (text, is_watch) in [(format!("{list:#}"), false), (watch, true)] {
        for cut in 0..text.len() {
            let mut reader = Reader::new(Kind::Node, is_watch);
            let (first, second) = text.as_bytes().split_at(cut);
            let objects = [first, second].map(|piece| reader.read(piece).unwrap().objects).concat();

            let names = Vec::from_iter(objects.iter().map(|(name, of)| (&**name, of.is_some())));
            assert_eq!(names, [("/a", true), ("/b", !is_watch)], "cut at {cut}");
            assert!(is_watch || reader.finish().unwrap().next == "[more");
        }
    }
}

#[test]
fn only_a_complete_list_is_accepted() {
    let read = |text: &str| {
        let mut reader = Reader::new(Kind::Pod, false);
        reader.read(text.as_bytes())?;
        reader.finish()
    };
    let with_items =
        |items: &str| format!(r#"{{"metadata":{{"resourceVersion":"1"}},"items":{items}"#);
    assert!(read(&with_items("null}")).is_ok() && read(&with_items("[]}")).is_ok());

    for text in [
        "",
        "{}",
        "<html>",
        "}",
        r#"{"metadata":{"resourceVersion":"1"}}"#,
        r#"{"metadata":{},"items":[]}"#,
        &with_items("["),
        &with_items("[1]}"),
        &with_items("[{}]}"),
        &with_items(r#"[{"metadata":{"name":5}}]}"#),
        &"[".repeat(1 << 20),
        &" ".repeat(1 << 20),
    ] {
        assert!(read(text).is_err(), "{text:.100}");
    }

    let with_text =
        |text: String| with_items(&format!(r#"[{{"a":"{text}","metadata":{{"name":"n"}}}}]}}"#));
    assert!(matches!(read(&with_text("x".repeat(5 << 20))), Err(ResponseError::TooLarge)));
    assert!(read(&with_text("\\u003c".repeat(1 << 20))).is_ok());
}
