//! Sockets on both drivers.

use std::rc::Rc;
use std::time::Duration;

use super::*;
use crate::testing::on_each;
use crate::time::{now, sleep, timeout};
use crate::{spawn, spawn_join};

fn loopback() -> SocketAddr {
    "127.0.0.1:0".parse().unwrap()
}

/// An address that no other test takes after its socket is closed.
fn own_addr() -> SocketAddr {
    ([127, 0, 0, 1], m3_testing::own_port()).into()
}

/// Both ends of one connection.
async fn pair() -> (TcpStream, TcpStream) {
    let listener = TcpListener::bind(loopback(), Options::default()).unwrap();
    let addr = listener.local_addr();
    let accepted = spawn_join(async move { listener.accept().await.unwrap().0 });
    let client = TcpStream::connect(addr).await.unwrap();
    (client, accepted.await)
}

#[test]
fn a_read_appends_behind_what_the_buffer_holds_and_never_grows_it() {
    on_each(|_| async {
        let (client, server) = pair().await;
        client.set_nodelay(true).unwrap();
        client.write_all(b"hello world".to_vec()).await.0.unwrap();
        let mut buf = Vec::with_capacity(16);
        buf.extend_from_slice(b"POST ");

        let room = buf.capacity();
        let at = buf.as_ptr();
        while buf.len() < 16 {
            let (got, back) = server.read(buf).await;
            buf = back;
            assert!(got.unwrap() > 0);
        }

        assert_eq!(buf, b"POST hello world");
        assert_eq!((buf.capacity(), buf.as_ptr()), (room, at));
        let full = server.read(buf).await;
        assert_eq!(full.0.unwrap_err().kind(), io::ErrorKind::InvalidInput);

        client.shutdown().unwrap();
        let (end, _) = server.read(Vec::with_capacity(1)).await;
        assert_eq!(end.unwrap(), 0);
    });
}

#[test]
fn large_bodies_pass_whole_in_both_directions_at_once() {
    const SIZE: usize = 8 << 20;
    on_each(|_| async {
        let (client, server) = pair().await;
        let body: Vec<u8> = (0..SIZE).map(|i| (i % 251) as u8).collect();
        for end in [server.clone(), client.clone()] {
            let sent = body.clone();
            spawn(async move {
                let (result, back) = end.write_all(sent).await;
                result.unwrap();
                assert_eq!(back.len(), SIZE);
                end.shutdown().unwrap();
            });
        }

        for end in [client, server] {
            let mut got = Vec::with_capacity(SIZE + 1);
            loop {
                let (count, back) = end.read(got).await;
                got = back;
                if count.unwrap() == 0 {
                    break;
                }
            }
            assert!(got == body, "the body changed on its way");
        }
    });
}

#[test]
fn a_peer_that_leaves_is_noticed() {
    on_each(|_| async {
        let (client, server) = pair().await;
        assert!(!server.is_peer_closed());
        drop(client);
        timeout(Duration::from_secs(180), server.peer_closed()).await.unwrap();

        // Writing to the closed connection returns an error, and raises no SIGPIPE.
        let mut result = Ok(());
        for _ in 0..100 {
            result = server.write_all(vec![0; 65536]).await.0;
            if result.is_err() {
                break;
            }
        }

        assert!(result.is_err());
    });
}

#[test]
fn a_cancelled_read_does_not_keep_the_connection_open() {
    on_each(|_| async {
        let (client, server) = pair().await;
        let cancelled =
            timeout(Duration::from_millis(10), server.read(Vec::with_capacity(8))).await;
        assert!(cancelled.is_err());
        drop(server);
        let end = timeout(Duration::from_secs(180), client.read(Vec::with_capacity(8))).await;
        assert_eq!(end.unwrap().0.unwrap(), 0);
    });
}

#[test]
fn abort_ends_a_read_in_flight() {
    on_each(|_| async {
        let (_client, server) = pair().await;
        let reader = server.clone();
        let reading = spawn_join(async move { reader.read(Vec::with_capacity(8)).await.0 });
        sleep(Duration::from_millis(5)).await;
        server.abort().unwrap();
        let end = timeout(Duration::from_secs(180), reading).await.unwrap();
        assert!(matches!(end, Ok(0) | Err(_)));
    });
}

#[test]
fn binding_a_used_address_fails_unless_the_port_is_shared() {
    on_each(|_| async {
        let first = TcpListener::bind(loopback(), Options::default()).unwrap();
        let rejected = TcpListener::bind(first.local_addr(), Options::default()).unwrap_err();
        assert!(matches!(rejected, IoError::AddressInUse { addr } if addr == first.local_addr()));
        let text = rejected.to_string();
        assert!(text.contains("already in use") && text.contains("ss -ltnp"), "{text}");

        let share = Options { reuse_port: true, ..Options::default() };
        let first = TcpListener::bind(own_addr(), share).unwrap();
        let second = TcpListener::bind(first.local_addr(), share).unwrap();
        assert_eq!(first.local_addr(), second.local_addr());

        let foreign = TcpListener::bind("192.0.2.1:0".parse().unwrap(), Options::default());
        assert!(foreign.unwrap_err().to_string().contains("no interface"));
        let nobody = first.local_addr();
        drop((first, second));
        let text = TcpStream::connect(nobody).await.unwrap_err().to_string();
        assert!(text.contains(&nobody.to_string()), "{text}");
    });
}

#[test]
fn a_reserved_address_is_shared_by_the_cores_and_by_nobody_else() {
    on_each(|_| async {
        let reserved = Reservation::take(loopback()).unwrap();
        let share = Options { reuse_port: true, ..Options::default() };
        let cores: Vec<_> =
            (0..2).map(|_| TcpListener::bind(reserved.addr(), share).unwrap()).collect();

        // Another process finds the address taken, and the reservation gets no connections.
        let second = Reservation::take(reserved.addr()).unwrap_err();
        assert!(matches!(second, IoError::AddressInUse { .. }), "{second}");
        for listener in cores {
            spawn(async move { while listener.accept().await.is_ok() {} });
        }

        for _ in 0..50 {
            let stream = TcpStream::connect(reserved.addr()).await.unwrap();
            let end = timeout(Duration::from_secs(180), stream.read(Vec::with_capacity(1))).await;
            assert!(end.is_ok(), "nobody accepted");
        }
    });
}

/// A node reserves its address at once, but may replay its commit log for minutes before it
/// listens.
#[test]
fn a_reserved_address_is_rejected_to_others_before_anyone_listens() {
    let v6 = "[::]:0".parse().unwrap();
    for any in [loopback(), "0.0.0.0:0".parse().unwrap(), v6] {
        let Ok(reserved) = Reservation::take(any) else {
            assert_eq!(any, v6, "only IPv6 may be missing");
            continue;
        };

        let addr = reserved.addr();
        let again = Reservation::take(addr).unwrap_err();
        assert!(matches!(again, IoError::AddressInUse { .. }), "{again}");

        // Another program cannot bind the port even with `SO_REUSEADDR`, which std sets.
        let port = addr.port();
        assert!(std::net::TcpListener::bind(("127.0.0.1", port)).is_err(), "{addr}");
        assert!(std::net::TcpStream::connect(("127.0.0.1", port)).is_err(), "nobody listens");

        let addr = SocketAddr::new(addr.ip(), m3_testing::own_port());
        drop(Reservation::take(addr).unwrap());
        assert_eq!(Reservation::take(addr).unwrap().addr(), addr);
    }
}

#[test]
fn one_of_many_concurrent_reservations_succeeds() {
    for _ in 0..20 {
        let addr = own_addr();
        let begin = std::sync::Barrier::new(8);
        let taken: Vec<_> = std::thread::scope(|scope| {
            let take = || {
                begin.wait();
                Reservation::take(addr).ok()
            };
            let takers: Vec<_> = (0..8).map(|_| scope.spawn(take)).collect();
            takers.into_iter().filter_map(|taker| taker.join().unwrap()).collect()
        });
        assert!(taken.len() <= 1, "{} have it", taken.len());
    }
}

/// The side that closes first keeps the connection in `TIME_WAIT` for a minute. That must not keep
/// a restarted node from reserving its address.
#[test]
fn connections_of_the_last_run_do_not_hold_an_address() {
    for reuse_port in [false, true] {
        on_each(|_| async move {
            let options = Options { reuse_port, ..Options::default() };
            let listener = TcpListener::bind(own_addr(), options).unwrap();
            let addr = listener.local_addr();
            let client = TcpStream::connect(addr).await.unwrap();
            let (server, _) = listener.accept().await.unwrap();
            server.shutdown().unwrap();
            assert_eq!(client.read(Vec::with_capacity(1)).await.0.unwrap(), 0);

            drop((client, server, listener));
            sleep(Duration::from_millis(20)).await;
            let reserved = Reservation::take(addr).unwrap();
            let shared = Options { reuse_port: true, ..Options::default() };
            TcpListener::bind(reserved.addr(), shared).unwrap();
        });
    }
}

#[test]
fn a_reserved_address_for_datagrams_is_rejected_to_others_until_the_cores_have_it() {
    on_each(|_| async {
        let addr = own_addr();
        let reserved = UdpReservation::take(addr).unwrap();
        assert!(UdpReservation::take(addr).is_err() && std::net::UdpSocket::bind(addr).is_err());
        let shared = Options { reuse_port: true, ..Options::default() };
        let cores = [(); 2].map(|()| UdpSocket::bind(addr, shared).unwrap());
        reserved.release();
        assert!(UdpReservation::take(addr).is_err() && std::net::UdpSocket::bind(addr).is_err());
        drop(cores);
        UdpReservation::take(addr).unwrap();
    });
}

#[test]
fn the_connection_that_is_idle_for_the_longest_time_makes_room() {
    on_each(|_| async {
        let listener = TcpListener::bind(loopback(), Options::default()).unwrap();
        let addr = listener.local_addr();
        let connect = async || {
            let client = TcpStream::connect(addr).await.unwrap();
            (client, listener.accept().await.unwrap().0)
        };

        let echo = |server: TcpStream| {
            spawn(async move {
                loop {
                    let (read, bytes) = server.read(Vec::with_capacity(8)).await;
                    if !matches!(read, Ok(1..)) || server.write_all(bytes).await.0.is_err() {
                        break;
                    }
                }
            });
        };

        let exchange = async |client: &TcpStream| {
            let sent = client.write_all(b"ask".to_vec()).await.0;
            let (read, bytes) = client.read(Vec::with_capacity(8)).await;
            sent.is_ok() && read.is_ok() && bytes == b"ask"
        };
        connection_limit::limit(3);

        let [(first, a), (second, b), (busy, c)] =
            [connect().await, connect().await, connect().await];

        // The client `busy` has sent a part of a request and has no response yet, so it is not
        // idle.
        busy.write_all(b"half".to_vec()).await.0.unwrap();
        assert_eq!(c.read(Vec::with_capacity(8)).await.1, b"half");
        [a, b].into_iter().for_each(echo);
        assert!(exchange(&second).await && exchange(&first).await);

        let (fourth, d) = connect().await;
        echo(d);
        assert!(exchange(&first).await && exchange(&fourth).await, "they were used later");
        assert!(!exchange(&second).await, "it has made room");

        let (_fifth, e) = connect().await;
        let (_sixth, f) = connect().await;
        // Connections that are not idle stay open, even beyond the limit.
        for half in [&e, &f] {
            assert!(!half.is_peer_closed());
        }

        c.write_all(b"done".to_vec()).await.0.unwrap();
        assert_eq!(busy.read(Vec::with_capacity(8)).await.1, b"done");
        connection_limit::limit(usize::MAX / 2);
    });
}

#[test]
fn accept_errors_are_sorted_by_what_to_do() {
    let sort = |code| AcceptError::sort(io::Error::from_raw_os_error(code));
    assert!(matches!(sort(libc::EMFILE), AcceptError::Exhausted(_)));
    assert!(sort(libc::EMFILE).to_string().contains("ulimit -n"));
    assert!(matches!(sort(libc::ECONNABORTED), AcceptError::Connection(_)));
    assert!(matches!(sort(libc::EBADF), AcceptError::Listener(_)));
}

#[test]
fn a_busy_peer_does_not_starve_other_tasks() {
    on_each(|_| async {
        let (client, server) = pair().await;
        let stop = Rc::new(std::cell::Cell::new(false));
        let feeding = Rc::clone(&stop);
        let reading = Rc::clone(&stop);

        spawn(async move {
            let mut buf = vec![1u8; 65536];
            while !feeding.get() {
                let (result, back) = client.write_all(buf).await;
                buf = back;
                if result.is_err() {
                    break;
                }
            }
        });

        spawn(async move {
            let mut buf = Vec::with_capacity(1);
            while !reading.get() {
                buf.clear();
                let (result, back) = server.read(buf).await;
                buf = back;
                if result.is_err() {
                    break;
                }
            }
        });

        let mut took = Vec::new();
        for _ in 0..21 {
            let start = now();
            sleep(Duration::from_millis(5)).await;
            took.push(now().since(start));
        }

        stop.set(true);
        // Checks the median, since one timer may be late on a busy machine. Starvation would delay
        // all of them.
        took.sort();
        assert!(took[10] < Duration::from_millis(500), "5 ms timers took {took:?}");
    });
}

#[test]
fn datagrams_arrive_with_their_sender() {
    on_each(|_| async {
        let a = UdpSocket::bind(loopback(), Options::default()).unwrap();
        let b = UdpSocket::bind(loopback(), Options::default()).unwrap();
        let (sent, _) = a.send_to(b"stat:1|c".to_vec(), b.local_addr()).await;
        assert_eq!(sent.unwrap(), 8);
        let mut buf = Vec::with_capacity(100);
        buf.push(b'>');
        let (got, buf) = b.recv_from(buf).await;
        assert_eq!(got.unwrap(), (8, a.local_addr()));
        assert_eq!(buf, b">stat:1|c");
    });
}

#[test]
fn datagrams_that_wait_are_taken_together() {
    on_each(|_| async {
        let a = UdpSocket::bind(loopback(), Options::default()).unwrap();
        let b = UdpSocket::bind(loopback(), Options::default()).unwrap();
        let taken = UdpReservation::take(b.local_addr()).unwrap_err();
        assert!(matches!(taken, IoError::AddressInUse { .. }), "{taken}");

        for number in 0..100 {
            a.send_to(format!("n{number}:1|c").into_bytes(), b.local_addr()).await.0.unwrap();
        }

        a.send_to(Vec::new(), b.local_addr()).await.0.unwrap();
        a.send_to(vec![b'x'; 60_000], b.local_addr()).await.0.unwrap();
        let (none, _) = b.recv_many(Vec::with_capacity(DATAGRAM_BYTES_MAX), b'\n').await;
        assert_eq!(none.unwrap_err().kind(), io::ErrorKind::InvalidInput);

        let mut count = 0;
        let mut all = Vec::new();
        let mut calls = 0;
        while count < 102 {
            let buf = Vec::with_capacity(4 * DATAGRAM_BYTES_MAX);
            let (got, buf) = b.recv_many(buf, b'\n').await;
            count += got.unwrap();
            all.extend_from_slice(&buf);
            calls += 1;
        }

        assert!(calls < 20, "{calls} calls for {count} datagrams");
        let lines: Vec<_> = all.split(|byte| *byte == b'\n').collect();
        assert_eq!((lines.len(), lines[99], lines[100]), (103, &b"n99:1|c"[..], &b""[..]));
        assert_eq!(lines[101].len(), 60_000);
    });
}

#[test]
fn datagrams_that_the_kernel_drops_are_counted() {
    on_each(|_| async {
        let full = UdpSocket::bind(loopback(), Options::default()).unwrap();
        let sender = UdpSocket::bind(loopback(), Options::default()).unwrap();
        assert_eq!(datagrams_dropped(full.local_addr().port()), 0);
        // Sends 18 MB. A socket's buffer holds at most 16 MiB, including the kernel's overhead.
        for _ in 0..300 {
            let _ = sender.send_to(vec![0; 60_000], full.local_addr()).await;
        }
        assert!(datagrams_dropped(full.local_addr().port()) > 0);
        assert_eq!(datagrams_dropped(sender.local_addr().port()), 0);
    });
}
