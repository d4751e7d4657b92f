//! The addresses that a node listens on, with and without settings.

use crate::testing::load_with;

const CARBON: &str = "carbon: {ingester: {}}";
const CLUSTER: &str = "db: {discovery: {type: m3db_cluster, m3dbCluster: {endpoints: ['e:2379']}}}";

fn addresses(flags: &[&str], file: &str, env: &[(&str, &str)], has_ipv6: bool) -> String {
    let config = load_with(&[&["-f", "c.yml"], flags].concat(), &[("c.yml", file)], env).unwrap();
    let all = config.listeners(has_ipv6).into_iter().map(|(_, addr)| addr.to_string());
    Vec::from_iter(all).join(" ")
}

#[test]
fn every_default_is_on_loopback_in_each_address_family() {
    assert_eq!(
        addresses(&[], CARBON, &[], true),
        "127.0.0.1:7201 127.0.0.1:7203 127.0.0.1:7204 [::1]:7201 [::1]:7203 [::1]:7204"
    );
    assert_eq!(addresses(&[], "", &[], false), "127.0.0.1:7201 127.0.0.1:7203");

    let file = format!("coordinator: {{}}\n{CLUSTER}");
    assert_eq!(addresses(&[], &file, &[], false), "127.0.0.1:7201 127.0.0.1:7203 127.0.0.1:9000");
}

#[test]
fn other_ports_follow_the_host_of_the_api() {
    for (api, wanted) in [
        ("0.0.0.0:1", "0.0.0.0:1 0.0.0.0:7203 0.0.0.0:7204"),
        ("10.0.0.1:1", "10.0.0.1:1 10.0.0.1:7203 10.0.0.1:7204"),
        (":1", "[::]:1 [::]:7203 [::]:7204"),
    ] {
        assert_eq!(addresses(&["--http.listen", api], CARBON, &[], true), wanted);
    }
}

#[test]
fn other_ports_follow_each_address_of_the_api() {
    let with_second = |second| {
        let file = format!("http: {{moreListenAddresses: '{second}'}}");
        addresses(&["--http.listen", "127.0.0.1:1"], &file, &[], true)
    };
    assert_eq!(with_second("10.0.0.1:1"), "127.0.0.1:1 10.0.0.1:1 127.0.0.1:7203 10.0.0.1:7203");
    assert_eq!(with_second("0.0.0.0:2"), "127.0.0.1:1 0.0.0.0:2 0.0.0.0:7203");
}

#[test]
fn a_given_address_means_what_it_says() {
    let flags = ["--http.listen", "127.0.0.1:7201", "--metrics.listen", "0.0.0.0:7203"];
    let env = [("M3RING_LISTEN_HOST", "0.0.0.0")];
    assert_eq!(addresses(&flags, "", &env, true), "127.0.0.1:7201 0.0.0.0:7203");
}

#[test]
fn an_image_can_replace_the_default_host() {
    let env = [("M3RING_LISTEN_HOST", "0.0.0.0")];
    assert_eq!(addresses(&[], "", &env, true), "0.0.0.0:7201 0.0.0.0:7203");

    let error = load_with(&[], &[], &[("M3RING_LISTEN_HOST", "all")]).unwrap_err();
    assert!(error.contains("M3RING_LISTEN_HOST") && error.contains("0.0.0.0"), "{error}");
}
