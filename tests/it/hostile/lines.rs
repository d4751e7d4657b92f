//! Hostile input at the carbon and StatsD listeners. These protocols have no responses, so only
//! metrics and the healthy client are checked.

use super::{Arena, Bounds, FLAT_MIB, connect, scaled};
use crate::harness::{Random, in_parallel, wait_until};
use crate::lines::listener_addr;
use std::io::{Read, Write};
use std::net::{Shutdown, SocketAddr, UdpSocket};
use std::time::{Duration, Instant};

const LISTENERS: &str = "coordinator:\n  carbon:\n    ingester:\n      listenAddress: 127.0.0.1:0\n      \
                     pickleListenAddress: 127.0.0.1:0\n  statsd:\n    listenAddress: 127.0.0.1:0\n    \
                     flushInterval: 1s\n";
/// Senders at once.
const SENDERS: usize = 8;

/// Sends `bytes` from all senders at once, until the node has read or closed. Returns how many
/// bytes it took.
fn send_all(to: SocketAddr, bytes: &[u8]) -> usize {
    let send = |_| {
        let mut stream = connect(to);
        let sent = bytes.chunks(1 << 16).take_while(|part| stream.write_all(part).is_ok()).count();
        let _ = stream.shutdown(Shutdown::Write);
        let _ = stream.read(&mut [0]);
        sent << 16
    };
    in_parallel(SENDERS, send).into_iter().sum()
}

#[test]
fn nonsense_in_lines_harms_nobody() {
    let arena = Arena::start(LISTENERS);
    let at = |name: &str| listener_addr(&arena.node, name);
    let bounds = Bounds { peak_mib: 64, stays_mib: FLAT_MIB };
    let count = |name: &str| arena.node.metric(name);
    let mut random = Random::new("nonsense_in_lines_harms_nobody");
    let noise: Vec<u8> = (0..scaled(4 << 20, 64 << 20)).map(|_| random.next() as u8).collect();
    for name in ["carbon", "statsd", "pickle"] {
        arena.case(&format!("noise to {name}"), bounds, |_| {
            format!("{} MiB taken", send_all(at(name), &noise) >> 20)
        });
        arena.case(&format!("a line without an end to {name}"), bounds, |_| {
            format!("{} MiB taken", send_all(at(name), &vec![b'x'; 16 << 20]) >> 20)
        });
    }

    assert!(count("m3ring_lines_malformed_total") > 100_000.0);
    assert_eq!(count("m3ring_request_panics_total"), 0.0);
}

#[test]
#[ignore = "long"]
fn a_flood_of_packets_is_shed_while_others_are_served() {
    let arena = Arena::start(LISTENERS);
    // The samples that get through are stored: the faster the machine, the more of them.
    let bounds = Bounds { peak_mib: 128, stays_mib: FLAT_MIB };
    let mut all = 0;

    for (name, line) in [("carbon", "flood.path 1 -1\n"), ("statsd", "flood:1|c\n")] {
        let to = listener_addr(&arena.node, name);
        let packet = line.repeat(1000 / line.len());

        arena.case(&format!("a flood of packets to {name}"), bounds, |_| {
            let flood = |_| {
                let socket = UdpSocket::bind("127.0.0.1:0").unwrap();
                let until = Instant::now() + Duration::from_secs(2);
                let mut sent = 0_u64;
                while Instant::now() < until {
                    sent += u64::from(socket.send_to(packet.as_bytes(), to).is_ok());
                }
                sent
            };
            let sent: u64 = in_parallel(2, flood).into_iter().sum();
            let count = |name: &str| arena.node.metric(&format!("m3ring_lines_{name}_total"));
            all += sent;

            wait_until("every packet is taken or counted as lost", || {
                let got = count("packets");
                let shed = count("packets_shed");
                assert!(got + shed <= all as f64, "{got} and {shed} of {all}");
                got + shed == all as f64
            });
            format!("{sent} sent, {} shed until now", count("packets_shed"))
        });
    }

    wait_until("the values are stored", || {
        let response = arena.node.client().get("/api/v1/query?query=flood").expect(200);
        response.text().contains("\"value\"")
    });
}
