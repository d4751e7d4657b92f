//! Lines over TCP and UDP: what senders send is what queries find and metrics count.

use crate::harness::{Client, Node, PATIENCE, now_ms, parse_exposition, until, wait_until};
use crate::limits::start_with;
use std::io::{Read, Write};
use std::net::{SocketAddr, TcpStream, UdpSocket};
use std::sync::atomic::{AtomicU32, Ordering};
use std::thread;

/// The address of the node's listener for this line protocol, from its banner.
pub fn listener_addr(node: &Node, name: &str) -> SocketAddr {
    let text = node.stderr();
    let line = text.lines().find_map(|line| line.trim_start().strip_prefix(name));
    line.unwrap_or_else(|| panic!("no {name}: {text}")).trim().parse().unwrap()
}

/// Sends bytes as `nc` does, and waits until the node has read them.
pub fn send(to: SocketAddr, bytes: &[u8]) {
    let mut stream = TcpStream::connect(to).unwrap();
    stream.write_all(bytes).unwrap();
    stream.shutdown(std::net::Shutdown::Write).unwrap();
    stream.set_read_timeout(Some(PATIENCE)).unwrap();
    assert_eq!(stream.read(&mut [0; 1]).unwrap(), 0, "there is no response");
}

/// Sends packets in small bursts, each after the node has taken the last one: the kernel drops what
/// a stalled node leaves. `sent` counts those of all senders.
fn send_packets(node: &Node, name: &str, sent: &AtomicU32, packets: impl Iterator<Item = String>) {
    let socket = UdpSocket::bind("127.0.0.1:0").unwrap();
    let to = listener_addr(node, name);
    for (number, packet) in packets.enumerate() {
        socket.send_to(packet.as_bytes(), to).unwrap();
        let all = f64::from(sent.fetch_add(1, Ordering::SeqCst) + 1);
        if number % 10 == 9 {
            let taken = || node.metric("m3ring_lines_packets_total");
            wait_until("the packets are taken", || taken() >= all);
        }
    }
}

fn wait_for(client: &mut Client, query: &str, want: f64) {
    let mut last = f64::NAN;
    wait_until(&format!("{query} is {want}"), || {
        last = client.number(query, now_ms() + 1000);
        assert!(last <= want, "{query} is {last}, more than the {want} that were sent");
        last == want
    });
}

/// A pickled message with one sample, as Python 2 writes it.
fn pickled(path: &str, seconds: i64, value: f64) -> Vec<u8> {
    let mut pickle = b"\x80\x02]q\x00(U".to_vec();
    pickle.push(path.len() as u8);
    pickle.extend_from_slice(path.as_bytes());
    pickle.push(b'J');
    pickle.extend_from_slice(&i32::try_from(seconds).unwrap().to_le_bytes());
    pickle.push(b'G');
    pickle.extend_from_slice(&value.to_be_bytes());
    pickle.extend_from_slice(b"\x86\x86e.");
    [&u32::try_from(pickle.len()).unwrap().to_be_bytes()[..], &pickle].concat()
}

#[test]
fn carbon_comes_in_over_tcp_and_udp_and_pickled() {
    let config = "coordinator:\n  carbon:\n    ingester:\n      listenAddress: 127.0.0.1:0\n      \
                  pickleListenAddress: 127.0.0.1:0\n      rules:\n        \
                  - {contains: unwanted, aggregation: {enabled: false}, policies: \
                  [{resolution: 1m, retention: 40d}]}\n        \
                  - {pattern: .*, policies: [{resolution: 1m, retention: 40d}]}\n";
    let node = start_with(config, &["--cores", "0,1"]);
    let carbon = listener_addr(&node, "carbon");
    let now = now_ms() / 1000;
    let sent = AtomicU32::new(0);
    thread::scope(|scope| {
        let node = &node;
        let sent = &sent;
        for sender in 0..4 {
            scope.spawn(move || {
                let line = |n: i64| format!("tcp.s{sender}.n{} {n} {}\n", n % 100, now - n / 100);
                let lines: String = (0..5000).map(line).collect();
                send(carbon, lines.as_bytes());
                let packet = |n: i64| {
                    let line = |m: i64| format!("udp.s{sender}.n{m} {n} {}\n", now - n);
                    (0..10).map(line).collect::<String>()
                };
                send_packets(node, "carbon", sent, (0..50).map(packet));
            });
        }
    });
    let messages: Vec<u8> =
        (0..100).flat_map(|n| pickled("pickled.path", now - n, n as f64)).collect();
    send(listener_addr(&node, "pickle"), &messages);
    send(carbon, b"bad\nbad..path 1 1\ntcp.unwanted 1 1700000000\nlast.line 7 -1");

    let mut client = node.client();
    for (name, count) in [("tcp", 20_000.0), ("udp", 2000.0), ("pickled", 100.0)] {
        wait_for(&mut client, &format!("sum(count_over_time({{__g0__=\"{name}\"}}[10m]))"), count);
    }
    wait_for(&mut client, "{__g0__=\"last\",__g1__=\"line\"}", 7.0);
    // Queries may find a line before it is counted.
    let metrics = until("all lines are counted", PATIENCE, || {
        let all = parse_exposition(&node.metrics_text());
        (all["m3ring_lines_taken_total"] + all["m3ring_lines_lost_total"] >= 22_103.0)
            .then_some(all)
    });
    for (name, want) in [
        ("m3ring_lines_taken_total", 22_102.0),
        ("m3ring_lines_malformed_total", 2.0),
        // No namespace has the policy of the first rule.
        ("m3ring_lines_lost_total", 1.0),
        ("m3ring_lines_packets_total", 200.0),
        ("m3ring_lines_packets_shed_total", 0.0),
    ] {
        assert_eq!(metrics[name], want, "{name}");
    }
    assert!(node.stderr().contains("cleanup") || node.stderr().contains("path value seconds"));
}

#[test]
fn statsd_metrics_of_all_senders_are_added_up_also_those_just_before_a_stop() {
    let config = "coordinator:\n  statsd:\n    listenAddress: 127.0.0.1:0\n    flushInterval: 1s\n    \
                  cumulativeCounters: false\n    mappings:\n      - {match: app.*.jobs, name: jobs_total, labels: {app: $1}}\n";
    let mut node = start_with(config, &["--cores", "0,1"]);
    let statsd = listener_addr(&node, "statsd");
    let sent = AtomicU32::new(0);
    thread::scope(|scope| {
        let node = &node;
        let sent = &sent;
        for sender in 0..8 {
            scope.spawn(move || {
                let packet = |n: i64| format!("app.web.jobs:1|c\napp.web.jobs:1:2|c|#n:{}", n % 5);
                send_packets(node, "statsd", sent, (0..100).map(packet));
                send(statsd, format!("app.web.jobs:5|c|@0.5\nusers:u{sender}|s\n").as_bytes());
            });
        }
    });
    let mut client = node.client();
    wait_for(&mut client, "sum(sum_over_time(jobs_total{app=\"web\"}[10m]))", 3280.0);
    wait_for(&mut client, "sum(sum_over_time(users[10m]))", 8.0);

    send(statsd, b"app.late.jobs:42|c\nbad\n");
    assert!(node.terminate().0.success(), "{}", node.stderr());
    node.restart(&["-f", "m3ring.yml", "--cores", "0,1"]);
    let mut client = node.client();
    wait_for(&mut client, "sum(sum_over_time(jobs_total{app=\"late\"}[10m]))", 42.0);
}

const STATSD: &str =
    "coordinator:\n  statsd: {listenAddress: \"127.0.0.1:0\", flushInterval: 1s}\n";

/// What `rate()` and `increase()` expect: a total from zero on, which a restart resets.
#[test]
fn statsd_counters_are_totals_that_begin_at_zero() {
    let mut node = start_with(STATSD, &["--cores", "0,1"]);
    send(listener_addr(&node, "statsd"), b"jobs:2|c\njobs:3|c\n");
    let mut client = node.client();
    wait_for(&mut client, "jobs", 5.0);
    send(listener_addr(&node, "statsd"), b"jobs:1|c|@0.25\njobs:-7|c\n");
    wait_for(&mut client, "jobs", 9.0);
    assert_eq!(client.number("min_over_time(jobs[10m])", now_ms() + 1000), 0.0);
    assert_eq!(client.number("resets(jobs[10m])", now_ms() + 1000), 0.0);
    assert!(node.stderr().contains("cumulativeCounters"), "the decrement is logged");

    assert!(node.terminate().0.success(), "{}", node.stderr());
    node.restart(&["-f", "m3ring.yml", "--cores", "0,1"]);
    // More than before, so that only the zero between them shows the restart.
    send(listener_addr(&node, "statsd"), b"jobs:20|c\n");
    let mut client = node.client();
    wait_for(&mut client, "jobs", 20.0);
    assert_eq!(client.number("resets(jobs[10m])", now_ms() + 1000), 1.0);
}

#[test]
fn statsd_metrics_of_one_name_and_several_kinds_are_all_kept() {
    let node = start_with(STATSD, &["--cores", "0,1"]);
    let lines = "request:1|c\nrequest:1|c\nrequest:35|ms\nrequest:7|g\nrequest:ann|s\n";
    send(listener_addr(&node, "statsd"), lines.as_bytes());

    let mut client = node.client();
    for (labels, value) in [
        ("agg=\"\",metric_type=\"\"", 2.0),
        ("agg=\"max\"", 35.0),
        ("metric_type=\"gauge\"", 7.0),
        ("metric_type=\"set\"", 1.0),
    ] {
        wait_for(&mut client, &format!("request{{{labels}}}"), value);
    }

    assert_eq!(node.metric("m3ring_lines_lost_total"), 0.0);
}

#[test]
fn statsd_values_with_times_are_stored_at_their_times() {
    let node = start_with(STATSD, &["--cores", "0,1"]);
    let then = now_ms() / 1000 - 3600;
    let mut lines = format!("views:15|c|#env:dev|T{then}\nload:-3|g|T{then}\n");
    for second in 1..=1000 {
        lines +=
            &format!("views:1|c|#env:dev|T{}\nload:{second}|g|T{}\n", then + second, then + second);
    }

    send(listener_addr(&node, "statsd"), lines.as_bytes());
    let mut client = node.client();
    let mut at =
        |query: &str, second: i64| client.value(query, second * 1000).as_str().map(str::to_owned);
    until("the last one is stored", PATIENCE, || at("views", then + 1000).filter(|v| v == "1015"));
    until("so is the gauge", PATIENCE, || at("load", then + 1000).filter(|v| v == "1000"));

    for (query, second, want) in [
        ("views{env=\"dev\"}", then, Some("15")),
        ("views", then + 10, Some("25")),
        ("views", then - 1, None),
        ("views", then + 2000, None),
        ("load", then, Some("-3")),
        ("load", then + 10, Some("10")),
        ("load", then + 2000, None),
    ] {
        assert_eq!(at(query, second).as_deref(), want, "{query} at {second}");
    }
}

#[test]
fn tags_of_carbon_are_labels() {
    let config = "coordinator:\n  carbon:\n    ingester: {listenAddress: \"127.0.0.1:0\", \
                  pickleListenAddress: \"127.0.0.1:0\"}\n";
    let node = start_with(config, &["--cores", "0,1"]);
    let now = now_ms() / 1000;
    let line = format!("disk.used;host=web01.example.org;dc=a\t42\t{now}\n  plain 1 {now}\n");
    send(listener_addr(&node, "carbon"), line.as_bytes());
    send(listener_addr(&node, "pickle"), &pickled("disk.free;dc=a", now, 7.0));

    let mut client = node.client();
    let used = "{__g0__=\"disk\",__g1__=\"used\",host=\"web01.example.org\",dc=\"a\"}";
    for (query, value) in
        [(used, 42.0), ("{__g1__=\"free\",dc=\"a\"}", 7.0), ("{__g0__=\"plain\"}", 1.0)]
    {
        wait_for(&mut client, query, value);
    }
}
