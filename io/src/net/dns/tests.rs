//! The resolver against simulated name servers, and its sockets against real ones.

use std::rc::Rc;

use super::config::{ResolvConf, Source, parse_sources};
use super::exchange::Transport;
use super::*;
use crate::net::{Options, TcpListener, UdpSocket, connect};
use crate::sim::NameServerReply::{NoSuchName, Records, ServerFailure, Silence};
use crate::sim::{HostId, NameServer, NameServerReply, World};
use crate::testing::on_each;
use crate::{blocking, file, join_all, race, spawn_join};

const SECOND: Duration = Duration::from_secs(1);
const PATIENCE: Duration = Duration::from_secs(600);
const ONE_SERVER: &str = "nameserver 10.0.0.2\n";
const WITH_EDNS: Transport = Transport { has_edns: true, requires_tcp: false };
const TWO_SERVERS: &str = "nameserver 10.0.0.2\nnameserver 10.0.0.3\n";

/// Runs `test` on a host with that `resolv.conf`, beside servers at 10.0.0.2 and 10.0.0.3.
fn simulate(resolv_conf: &str, test: impl AsyncFnOnce(&NameServer, &NameServer) + 'static) {
    let resolv_conf = resolv_conf.to_owned();
    let world = World::with_hosts(1, 3);
    world.enter(|| {
        let servers: [Rc<_>; 2] = [1, 2].map(|host| NameServer::start(&world, HostId(host)));
        let test = spawn_join(async move {
            blocking::create_dir_all("/etc").unwrap();
            put("/etc/resolv.conf", &resolv_conf).await;
            test(&servers[0], &servers[1]).await;
        });
        world.run(|| !test.is_finished());
    });
}

async fn put(path: &str, text: &str) {
    file::replace_file(path, text.into()).await.unwrap();
}

fn addresses(all: &[&str]) -> NameServerReply {
    Records(all.iter().map(|address| Record::Address(address.parse().unwrap())).collect())
}

/// Resolves `host` with the timeout `most`. Returns the addresses or the error as text, and the
/// whole seconds that the lookup took.
async fn timed(host: &str, most: Duration) -> (String, u64) {
    let begun = time::now();
    let text = match resolve(&format!("{host}:80"), most).await {
        Ok(all) => Vec::from_iter(all.addresses.iter().map(|one| one.ip().to_string())).join(" "),
        Err(error) => error.to_string(),
    };
    (text, time::now().since(begun).as_secs())
}

async fn resolved(host: &str) -> String {
    timed(host, PATIENCE).await.0
}

#[test]
fn a_name_has_one_lookup_at_a_time_and_an_address_needs_none() {
    simulate(ONE_SERVER, async |server, _| {
        server.set_zone(|_, _| addresses(&["::2", "10.1.0.1"]));
        let all = join_all(["db.test", "DB.test"].repeat(50).into_iter().map(resolved)).await;
        assert_eq!(all, ["10.1.0.1 ::2"; 100]);
        assert_eq!(server.take_requests().len(), 2);

        for address in ["10.1.0.7", "[::7]", "::7", "[fe80::1%2]"] {
            assert_eq!(resolved(address).await, address.trim_matches(['[', ']']).replace("%2", ""));
        }
        assert_eq!(server.take_requests(), []);

        // Callers that time out start no further lookup. The one lookup sends four requests: two
        // attempts each for A and AAAA.
        server.set_zone(|_, _| Silence);
        for _ in 0..9 {
            let text = "cannot resolve \"new.test:80\": the lookup has not finished within 1s";
            assert_eq!(timed("new.test", SECOND).await, (text.to_owned(), 1));
        }
        assert_eq!(server.take_requests().len(), 4);
    });
}

#[test]
fn connections_use_the_last_addresses_while_lookups_fail_and_that_is_reported() {
    for failure in [Silence, ServerFailure] {
        simulate(ONE_SERVER, async move |server, _| {
            server.set_zone(|_, _| addresses(&["10.1.0.1"]));
            assert_eq!(resolved("db.test").await, "10.1.0.1");

            // A connection may last for days before it needs the name again.
            time::sleep(100_000 * SECOND).await;
            server.set_zone(move |_, _| failure.clone());
            for _ in 0..30 {
                assert_eq!(timed("db.test", 2 * SECOND).await, ("10.1.0.1".to_owned(), 0));
                time::sleep(SECOND).await;
            }
            let [failing] = &failing_names()[..] else { panic!("{:?}", failing_names()) };
            assert!(failing.name == "db.test" && failing.has_addresses);
            assert!(failing.why.to_string().contains("10.0.0.2:53"), "{}", failing.why);

            server.set_zone(|_, _| addresses(&["10.1.0.2"]));
            for _ in 0..20 {
                retry_failing_names();
                time::sleep(SECOND).await;
            }
            assert_eq!(failing_names(), []);
            assert_eq!(resolved("db.test").await, "10.1.0.2");
        });
    }
}

#[test]
fn an_outage_of_long_ago_does_not_keep_a_connection_from_the_new_address() {
    simulate(ONE_SERVER, async |server, _| {
        for reply in [addresses(&["10.1.0.1"]), ServerFailure] {
            server.set_zone(move |_, _| reply.clone());
            assert_eq!(resolved("db.test").await, "10.1.0.1");
        }

        time::sleep(1000 * SECOND).await;
        server.set_zone(|_, _| addresses(&["10.1.0.2"]));
        assert_eq!(resolved("db.test").await, "10.1.0.2");
    });
}

#[test]
fn a_name_that_is_gone_loses_its_addresses() {
    simulate(ONE_SERVER, async |server, _| {
        server.set_zone(|_, _| addresses(&["10.1.0.1"]));
        assert_eq!(resolved("pod.test").await, "10.1.0.1");

        server.set_zone(|_, _| NoSuchName);
        assert_eq!(resolved("pod.test").await, "cannot resolve \"pod.test:80\": no such host");
        assert_eq!(failing_names(), []);

        server.set_zone(|_, _| ServerFailure);
        assert!(resolved("pod.test").await.ends_with("10.0.0.2:53 responded with SERVFAIL"));
    });
}

#[test]
fn the_domain_that_had_a_name_decides_between_a_failure_and_a_missing_name() {
    simulate("nameserver 10.0.0.2\nsearch prod.test corp.test\n", async |server, _| {
        let set = |in_prod: NameServerReply, in_corp: NameServerReply| {
            server.set_zone(move |name, _| match name.split_once('.') {
                Some((_, "prod.test")) => in_prod.clone(),
                Some(_) => in_corp.clone(),
                None => ServerFailure,
            });
        };

        set(addresses(&["10.1.0.1"]), addresses(&["10.2.0.1"]));
        assert_eq!(resolved("db").await, "10.1.0.1");

        set(ServerFailure, addresses(&["10.2.0.1"]));
        assert_eq!(resolved("db").await, "10.1.0.1");
        assert_eq!(failing_names().len(), 1);

        set(NoSuchName, ServerFailure);
        time::sleep(10 * SECOND).await;
        retry_failing_names();
        time::sleep(SECOND).await;
        assert!(resolved("db").await.ends_with("no such host"));

        set(NoSuchName, NoSuchName);
        assert!(resolved("mistyped").await.ends_with("no such host"));
        assert_eq!(failing_names(), []);
    });
}

#[test]
fn a_second_server_that_never_had_a_name_does_not_remove_it() {
    for failure in [Silence, ServerFailure] {
        simulate(TWO_SERVERS, async move |internal, public| {
            internal.set_zone(|_, _| addresses(&["10.1.0.1"]));
            public.set_zone(|_, _| NoSuchName);
            assert_eq!(resolved("db.test").await, "10.1.0.1");
            assert_eq!(look_up("db.test", RecordType::A).await.unwrap().len(), 1);

            put("/etc/resolv.conf", &format!("{TWO_SERVERS}options rotate")).await;
            for _ in 0..5 {
                time::sleep(SECOND).await;
                assert_eq!(resolved("db.test").await, "10.1.0.1");
            }

            internal.set_zone(move |_, _| failure.clone());
            for _ in 0..3 {
                assert_eq!(resolved("db.test").await, "10.1.0.1");
                assert!(look_up("db.test", RecordType::A).await.is_err());
            }
            assert_eq!(failing_names().len(), 1);

            internal.set_zone(|_, _| NoSuchName);
            assert_eq!(look_up("db.test", RecordType::A).await, Ok(Vec::new()));
        });
    }
}

#[test]
fn discovery_uses_the_hosts_file_only_for_names_without_records() {
    simulate(ONE_SERVER, async |server, _| {
        put("/etc/hosts", "127.0.1.1 app.test listed.test").await;
        let only = |address: &str| Ok(vec![Record::Address(address.parse().unwrap())]);
        server.set_zone(|name, _| match name {
            "app.test" => addresses(&["10.1.0.1", "::2"]),
            _ => NoSuchName,
        });

        assert_eq!(resolved("app.test").await, "127.0.1.1");
        assert_eq!(look_up("app.test", RecordType::A).await, only("10.1.0.1"));
        assert_eq!(look_up("app.test", RecordType::Aaaa).await, only("::2"));
        assert_eq!(look_up("listed.test", RecordType::A).await, only("127.0.1.1"));

        server.set_zone(|_, _| ServerFailure);
        assert!(look_up("app.test", RecordType::A).await.is_err());
        assert_eq!(look_up("listed.test", RecordType::A).await, only("127.0.1.1"));
    });
}

#[test]
fn a_silent_zone_does_not_delay_the_names_of_others() {
    simulate(ONE_SERVER, async |server, _| {
        let names = Vec::from_iter((0..600).map(|number| format!("host{number}.silent.test")));
        let use_all = || join_all(names.iter().map(|name| resolved(name)));
        server.set_zone(|_, _| addresses(&["10.1.0.1"]));
        use_all().await;
        resolved("db.test").await;

        server
            .set_zone(|name, _| if name == "db.test" { addresses(&["10.1.0.2"]) } else { Silence });
        for _ in 0..10 {
            time::sleep(10 * SECOND).await;
            use_all().await;
        }
        assert_eq!(resolved("db.test").await, "10.1.0.2");
    });
}

#[test]
fn a_prepared_name_has_addresses_when_its_first_connection_comes_in_an_outage() {
    simulate(ONE_SERVER, async |server, _| {
        server.set_zone(|_, _| addresses(&["10.1.0.1"]));
        for host_port in ["pager.test:80", "pager.test:81", "10.1.0.7:80", "[::7]:80"] {
            prepare(host_port).await;
        }
        assert_eq!(server.take_requests().len(), 2);

        server.set_zone(|_, _| ServerFailure);
        time::sleep(PREPARE_EVERY).await;
        prepare("pager.test:80").await;
        assert_eq!(failing_names(), []);
        assert_eq!(resolved("pager.test").await, "10.1.0.1");
    });
}

#[test]
fn a_connection_to_a_last_address_ends_if_the_name_has_moved() {
    for (later, is_closed) in [("10.0.0.1", false), ("10.1.0.2", true)] {
        simulate(ONE_SERVER, async move |server, _| {
            let address = "10.0.0.1:80".parse().unwrap();
            let _listener = TcpListener::bind(address, Options::default()).unwrap();
            server.set_zone(|_, _| addresses(&["10.0.0.1"]));
            prepare("db.test:80").await;

            server.set_zone(|_, _| Silence);
            let stream = connect("db.test:80", None, 10 * SECOND).await.unwrap();
            let has_ended = async || {
                time::timeout(60 * SECOND, stream.read(Vec::with_capacity(1))).await.is_ok()
            };
            time::sleep(60 * SECOND).await;
            stream.write_all(vec![0]).await.0.unwrap();

            server.set_zone(move |_, _| addresses(&[later]));
            assert_eq!(has_ended().await, is_closed);
        });
    }
}

#[test]
fn an_address_is_lost_even_if_the_other_family_fails() {
    simulate(ONE_SERVER, async |server, _| {
        server.set_zone(|_, _| addresses(&["10.1.0.1", "::2"]));
        resolved("db.test").await;

        server.set_zone(|_, of| match of {
            RecordType::A => addresses(&["10.1.0.2"]),
            _ => ServerFailure,
        });
        let lost = has_lost("db.test", "10.1.0.1".parse().unwrap(), || true);
        assert!(time::timeout(PATIENCE, lost).await.unwrap());
    });
}

#[test]
fn each_family_fails_by_itself() {
    simulate(ONE_SERVER, async |server, _| {
        let fail = |failing, how: NameServerReply| {
            let both = addresses(&["10.1.0.1", "::2"]);
            server.set_zone(move |_, of| if of == failing { how.clone() } else { both.clone() });
        };

        fail(RecordType::Aaaa, Silence);
        assert_eq!(timed("db.test", PATIENCE).await, ("10.1.0.1".to_owned(), 0));
        assert_eq!(failing_names(), []);

        fail(RecordType::A, ServerFailure);
        assert_eq!(resolved("db.test").await, "10.1.0.1 ::2");
        assert_eq!(failing_names().len(), 1);
        assert!(look_up("db.test", RecordType::A).await.is_err());
        assert_eq!(look_up("db.test", RecordType::Aaaa).await.unwrap().len(), 1);

        server.set_zone(|_, of| if of == RecordType::A { ServerFailure } else { NoSuchName });
        time::sleep(PATIENCE).await;
        assert_eq!(resolved("db.test").await, "10.1.0.1");
    });
}

#[test]
fn a_dead_first_server_delays_only_new_names_and_only_once() {
    let conf = format!("{TWO_SERVERS}search a.test b.test c.test\noptions ndots:5\n");
    simulate(&conf, async |_, second| {
        put("/etc/hosts", "10.1.0.9 Listed.test alias # comment\n").await;
        second.set_zone(|name, _| match name.ends_with(".c.test") {
            true => addresses(&["10.1.0.1"]),
            false => NoSuchName,
        });

        let names = Vec::from_iter((0..200).map(|number| format!("host{number}")));
        let all = || join_all(names.iter().map(|name| timed(name, 10 * SECOND)));
        assert_eq!(all().await, vec![("10.1.0.1".to_owned(), 5); 200]);
        assert_eq!(all().await, vec![("10.1.0.1".to_owned(), 0); 200]);

        // The 200 lookups above are still waiting for the first server, and must not delay these.
        assert_eq!(timed("listed.test", SECOND).await, ("10.1.0.9".to_owned(), 0));
        assert_eq!(timed("localhost", SECOND).await, ("127.0.0.1 ::1".to_owned(), 0));
        assert_eq!(timed("another", 10 * SECOND).await, ("10.1.0.1".to_owned(), 5));

        // A lookup continues after its caller has timed out, and the next caller gets its result.
        assert!(timed("late", 2 * SECOND).await.0.contains("has not finished"));
        time::sleep(4 * SECOND).await;
        assert_eq!(timed("late", 2 * SECOND).await, ("10.1.0.1".to_owned(), 0));
    });
}

#[test]
fn discovery_tells_missing_records_from_a_failure_for_each_type() {
    let host = || "h.test".to_owned();
    let all = [
        Record::Address("10.1.0.1".parse().unwrap()),
        Record::Address("::2".parse().unwrap()),
        Record::Service { host: host(), port: 9093 },
        Record::MailServer(host()),
        Record::NameServer(host()),
    ];

    simulate("nameserver 10.0.0.2\nsearch corp.test\n", async move |server, _| {
        // Each case uses a new name, because a name's earlier result affects its next lookup.
        let mut names = (0..).map(|number| format!("_app._tcp.svc{number}"));
        for record in &all {
            let others = Records(all.iter().filter(|other| *other != record).cloned().collect());
            let everything = Records(all.to_vec());
            // Each case has the reply for the plain name, the reply for the name with the search
            // domain, and the expected result.
            for (plain, in_domain, expected) in [
                (everything.clone(), Silence, Some(vec![record.clone()])),
                (NoSuchName, everything.clone(), Some(vec![record.clone()])),
                (NoSuchName, NoSuchName, Some(Vec::new())),
                (others.clone(), NoSuchName, Some(Vec::new())),
                (others, ServerFailure, Some(Vec::new())),
                (ServerFailure, NoSuchName, None),
                (NoSuchName, ServerFailure, None),
                (Silence, Silence, None),
            ] {
                let case = format!("{record:?}: {plain:?}, {in_domain:?}");
                server.set_zone(move |name, _| match name.ends_with(".corp.test") {
                    true => in_domain.clone(),
                    false => plain.clone(),
                });
                let found = look_up(&names.next().unwrap(), record.record_type()).await;
                assert_eq!(found.ok(), expected, "{case}");
            }
        }
    });
}

#[test]
fn a_large_response_comes_by_tcp() {
    let service = |port| Record::Service { host: format!("pod-{port}.test"), port };
    simulate(ONE_SERVER, async move |server, _| {
        server.set_zone(move |_, _| Records((0..1000).map(service).collect()));
        let found = look_up("_web._tcp.app.test", RecordType::Srv).await.unwrap();
        assert_eq!(found, Vec::from_iter((0..1000).map(service)));
    });
}

#[test]
fn changes_of_the_files_and_their_options_are_followed() {
    simulate(ONE_SERVER, async |first, second| {
        first.set_zone(|_, _| addresses(&["10.1.0.1", "::1"]));
        second.set_zone(|_, _| addresses(&["10.1.0.2"]));
        let change = async |path, text: &str| {
            put(path, text).await;
            time::sleep(2 * SECOND).await;
        };

        change("/etc/resolv.conf", &format!("{TWO_SERVERS}options rotate no-aaaa use-vc")).await;
        assert_eq!([resolved("a").await, resolved("b").await], ["10.1.0.1", "10.1.0.2"]);

        first.set_zone(|_, _| Silence);
        change("/etc/resolv.conf", &format!("{ONE_SERVER}options timeout:1 attempts:3")).await;
        assert_eq!(timed("c", PATIENCE).await.1, 3);

        change("/etc/resolv.conf", "nameserver 10.0.0.3").await;
        change("/etc/hosts", "10.1.0.9 d").await;
        assert_eq!(resolved("d").await, "10.1.0.9");
        change("/etc/nsswitch.conf", "hosts: dns files").await;
        assert_eq!(resolved("d").await, "10.1.0.2");
        change("/etc/nsswitch.conf", "hosts: files").await;
        assert!(resolved("e").await.ends_with("no such host"));
    });
}

#[test]
fn names_are_searched_in_the_order_that_ndots_gives() {
    for (conf, name, expected) in [
        ("search a.test b.test.", "db", "db.a.test db.b.test db"),
        ("search a.test", "db.prod", "db.prod db.prod.a.test"),
        ("search a.test\noptions ndots:5", "db.prod", "db.prod.a.test db.prod"),
        ("search a.test\noptions ndots:5", "db.prod.", "db.prod"),
        ("search a.test\ndomain b.test ; the last one counts", "db", "db.b.test db"),
        ("search a.test\nsearch\ndomain", "db", "db.a.test db"),
        ("search .\n# search a.test", "db", "db"),
    ] {
        let names = Vec::from_iter(ResolvConf::parse(conf).names_to_try(name));
        assert_eq!(names.join(" "), expected, "{conf}");
    }
}

#[test]
fn only_a_dynamic_program_leaves_other_sources_to_the_c_library() {
    use Source::{Dns, Files, System};
    let cases: [(&str, &[Source], &[Source]); 4] = [
        ("", &[Files, Dns], &[Files, Dns]),
        ("hosts:  dns files # mdns", &[Dns, Files], &[Dns, Files]),
        ("hosts: files mdns4_minimal [NOTFOUND=return] dns", &[Files, Dns, System], &[Files, Dns]),
        ("hosts: myhostname resolve [ !UNAVAIL=return ]", &[Files, Dns, System], &[Files, Dns]),
    ];
    for (nsswitch, of_dynamic, of_static) in cases {
        assert_eq!(parse_sources(nsswitch, true), of_dynamic, "{nsswitch}");
        assert_eq!(parse_sources(nsswitch, false), of_static, "{nsswitch}");
    }
}

#[test]
fn the_real_system_resolves_localhost_and_errors_quote_the_input() {
    on_each(|_| async {
        let found = resolve("localhost:7201", PATIENCE).await.unwrap();
        assert!(found.addresses.iter().all(|addr| addr.port() == 7201 && addr.ip().is_loopback()));
        assert_eq!(resolved("127.1").await, "127.0.0.1");

        let text = resolve("localhost", PATIENCE).await.unwrap_err().to_string();
        assert!(text.contains("\"localhost\"") && text.contains("HOST:PORT"), "{text}");
    });
}

#[test]
fn a_server_without_edns_is_asked_again_and_foreign_responses_are_ignored() {
    on_each(|_| async {
        let socket = UdpSocket::bind("127.0.0.1:0".parse().unwrap(), Options::default()).unwrap();
        let serve = async {
            loop {
                let (received, mut response) = socket.recv_from(Vec::with_capacity(512)).await;
                let client = received.unwrap().1;
                let has_edns = response[11] == 1;
                // A query with EDNS must offer 4096 bytes, since Consul leaves out the records that
                // do not fit.
                assert!(!has_edns || response[response.len() - 8..][..2] == 4096_u16.to_be_bytes());
                // The response is FORMERR to a query with EDNS, and otherwise NXDOMAIN.
                response[2..4].copy_from_slice(&[0x81, if has_edns { 0x81 } else { 0x83 }]);

                // First sends two SERVFAIL responses that must be ignored: one has a wrong ID, and
                // one a wrong name.
                for changed in [0, 13] {
                    let mut foreign = response.clone();
                    foreign[changed] ^= 1;
                    foreign[3] = 0x82;
                    socket.send_to(foreign, client).await.0.unwrap();
                }
                socket.send_to(response, client).await.0.unwrap();
            }
        };

        let ask = exchange::ask(socket.local_addr(), "db.test", RecordType::A, WITH_EDNS);
        let crate::Either::Left(response) = race(ask, serve).await;
        assert_eq!(response, Ok(exchange::Response::NoSuchName));
    });
}

#[test]
fn a_closed_port_fails_without_a_timeout() {
    on_each(|_| async {
        // A connected UDP socket rejects datagrams from other senders, so it acts as a closed port
        // that no other test can take.
        let other = UdpSocket::bind("127.0.0.1:0".parse().unwrap(), Options::default()).unwrap();
        let taken = UdpSocket::connect(other.local_addr()).unwrap();
        let response = exchange::ask(taken.local_addr(), "db.test", RecordType::A, WITH_EDNS).await;
        assert!(matches!(response, Err(LookupError::Unreachable { .. })), "{response:?}");
    });
}
