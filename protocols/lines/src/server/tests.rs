//! Both listeners in the simulated world.

use super::{Framing, Handler, LineLimits, LineStats, LineStatsSnapshot};
use super::{serve_connections, serve_packets};
use m3_io::net::{Options, TcpListener, TcpStream, UdpSocket};
use m3_io::sim::World;
use m3_io::{Gate, spawn, time};
use std::cell::{Cell, RefCell};
use std::net::SocketAddr;
use std::rc::Rc;
use std::time::Duration;

/// Records the lines, and takes a while for each call.
#[derive(Default)]
struct Lines {
    all: RefCell<Vec<String>>,
    takes: Duration,
}

impl Handler for Lines {
    async fn handle(&self, part: &[u8]) {
        assert!(part.len() <= 200_000, "{} bytes at once", part.len());
        let text = String::from_utf8(part.to_vec()).expect("lines are whole");
        self.all.borrow_mut().extend(text.lines().map(str::to_owned));
        time::sleep(self.takes).await;
    }
}

fn addr() -> SocketAddr {
    "127.0.0.1:8125".parse().expect("an address")
}

struct Served {
    lines: Vec<String>,
    stats: LineStatsSnapshot,
}

/// Serves `addr()` in the world of `seed` while `clients` runs, then stops.
fn serve<F>(seed: u64, takes: Duration, limits: LineLimits, clients: fn() -> F) -> Served
where
    F: Future<Output = ()> + 'static,
{
    let world = World::new(seed);
    let handler = Rc::new(Lines { takes, ..Lines::default() });
    let stats = Rc::new(LineStats::default());
    let running = Rc::new(Cell::new(3));

    world.enter(|| {
        let stop = Gate::new();
        let listener = TcpListener::bind(addr(), Options::default()).expect("free");
        let socket = UdpSocket::bind(addr(), Options::default()).expect("free");
        let theirs = Rc::clone(&handler);
        let counts = Rc::clone(&stats);
        let left = Rc::clone(&running);
        let stopped = stop.clone();
        world.spawn(async move {
            let framing = Framing::Lines(1000);
            serve_connections(listener, framing, limits, theirs, counts, stopped)
                .await
                .expect("the listener works");
            left.set(left.get() - 1);
        });

        let theirs = Rc::clone(&handler);
        let counts = Rc::clone(&stats);
        let left = Rc::clone(&running);
        let stopped = stop.clone();
        world.spawn(async move {
            serve_packets(socket, limits, theirs, counts, stopped).await.expect("it works");
            left.set(left.get() - 1);
        });

        let left = Rc::clone(&running);
        world.spawn(async move {
            clients().await;
            stop.close();
            left.set(left.get() - 1);
        });
        world.run(|| running.get() > 0);
    });
    Served { lines: handler.all.take(), stats: stats.snapshot() }
}

#[test]
fn lines_of_many_clients_arrive_whole_also_those_sent_just_before_the_stop() {
    for seed in 0..20 {
        let served = serve(seed, Duration::from_micros(500), LineLimits::default(), || async {
            let left = Rc::new(Cell::new(10));
            for client in 0..10 {
                let left = Rc::clone(&left);
                spawn(async move {
                    let stream = TcpStream::connect(addr()).await.expect("it listens");
                    let lines: String =
                        (0..500).map(|n| format!("tcp{client}.{n} 1 1\n")).collect();
                    stream.write_all(lines.into_bytes()).await.0.expect("it reads");

                    let long = format!("{}\nlast{client} 1 1", "x".repeat(70_000));
                    stream.write_all(long.into_bytes()).await.0.expect("it reads");
                    stream.shutdown().expect("open");

                    let from = "127.0.0.1:0".parse().expect("an address");
                    let socket = UdpSocket::bind(from, Options::default()).expect("free");
                    for n in 0..50 {
                        let packet = format!("udp{client}.{n} 1 1\nudp{client}.{n} 2 2");
                        socket.send_to(packet.into_bytes(), addr()).await.0.expect("sent");
                    }

                    left.set(left.get() - 1);
                });
            }

            while left.get() > 0 {
                time::sleep(Duration::from_millis(1)).await;
            }
        });

        let count =
            |begin: &str| served.lines.iter().filter(|line| line.starts_with(begin)).count();
        assert_eq!((count("tcp"), count("last"), count("udp")), (5000, 10, 1000), "seed {seed}");
        assert!(served.lines.iter().all(|line| line.ends_with(" 1 1") || line.ends_with(" 2 2")));

        let stats = served.stats;
        assert_eq!((stats.packets, stats.packets_shed, stats.too_long), (500, 0, 10));
        assert_eq!((stats.connections_opened, stats.connections_closed), (10, 10));
    }
}

#[test]
fn a_flood_of_packets_is_shed_and_counted() {
    let limits = LineLimits { waiting_bytes: 10_000, ..LineLimits::default() };
    let served = serve(1, Duration::from_millis(50), limits, || async {
        let socket =
            UdpSocket::bind("127.0.0.1:0".parse().expect("an address"), Options::default());
        let socket = socket.expect("free");
        for n in 0..1000 {
            let packet = format!("{n} {}", "x".repeat(90));
            socket.send_to(packet.into_bytes(), addr()).await.0.expect("sent");
            time::sleep(Duration::from_micros(100)).await;
        }
    });

    let stats = served.stats;
    assert_eq!(stats.packets, 1000);
    assert!(stats.packets_shed > 300, "{stats:?}");
    assert_eq!(served.lines.len() as u64, 1000 - stats.packets_shed);
}

#[test]
fn silent_and_surplus_connections_are_closed() {
    let limits =
        LineLimits { connections: 2, idle_timeout: Duration::from_secs(5), ..Default::default() };

    let served = serve(2, Duration::ZERO, limits, || async {
        let mut streams = Vec::new();
        for _ in 0..3 {
            streams.push(TcpStream::connect(addr()).await.expect("it listens"));
            time::sleep(Duration::from_millis(10)).await;
        }

        let begun = time::now();
        // A line without a newline may be truncated, and half a number must not be stored.
        let _ = streams[0].write_all(b"half 1 17000".to_vec()).await;
        for (stream, is_early) in streams.iter().rev().zip([true, false, false]) {
            let (end, _) = stream.read(Vec::with_capacity(1)).await;
            assert!(matches!(end, Ok(0) | Err(_)));
            assert_eq!(time::now().since(begun) < Duration::from_secs(1), is_early);
        }
    });

    assert_eq!((served.stats.connections_rejected, served.stats.timeouts), (1, 2));
    assert!(served.lines.is_empty());
}
