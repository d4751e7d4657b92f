//! Several machines in one world: their programs end on their own, and the network between them
//! loses nothing but order between connections.

use std::cell::{Cell, RefCell};
use std::io;
use std::net::SocketAddr;
use std::pin::Pin;
use std::rc::Rc;
use std::time::Duration;

use super::NetworkFaults;
use crate::driver::{Driver, DriverReport};
use crate::file::{self, File};
use crate::net::{Options, TcpListener, TcpStream};
use crate::runtime::{self, Cores, RING_ENTRIES_DEFAULT, TASKS_MAX_DEFAULT};
use crate::sim::{Crash, End, HostId, World};
use crate::{CoreId, blocking, spawn, time};

const CLIENT: HostId = HostId(0);
const A: HostId = HostId(1);
const B: HostId = HostId(2);

fn addr(host: HostId) -> SocketAddr {
    SocketAddr::new(host.ip(), 9000)
}

fn ms(count: u64) -> Duration {
    Duration::from_millis(count)
}

/// Starts a program on `host` that writes what each connection sends to a file of its own, and says
/// how many bytes are synced.
fn start(world: &Rc<World>, host: HostId, cores: usize) -> Cores {
    let options = runtime::Options {
        cpus: (0..cores).collect(),
        driver: DriverReport::assume(Driver::IoUring),
        ring_entries: RING_ENTRIES_DEFAULT,
        tasks_max: TASKS_MAX_DEFAULT,
    };

    let body = |_: CoreId| -> Pin<Box<dyn Future<Output = ()>>> {
        Box::pin(async {
            let listen = Options { reuse_port: true, ..Options::default() };
            let any = SocketAddr::new([0, 0, 0, 0].into(), 9000);
            let listener = TcpListener::bind(any, listen).unwrap();
            while let Ok((stream, from)) = listener.accept().await {
                spawn(async move {
                    let _ = store(stream, format!("/{}", from.port())).await;
                });
            }
        })
    };
    world.on(host, || runtime::start_cores(options, body)).unwrap()
}

async fn store(stream: TcpStream, path: String) -> io::Result<()> {
    let file = File::create_new(&path).await?;
    file::sync_dir("/").await?;

    let mut len = 0;
    loop {
        let (read, bytes) = stream.read(Vec::with_capacity(1000)).await;
        let count = read?;
        if count == 0 {
            return Ok(());
        }

        file.write_all_at(bytes, len).await.0?;
        file.sync_data().await?;
        len += count as u64;
        // A sender that is gone may have left more to read.
        let _ = stream.write_all(vec![len as u8]).await;
    }
}

/// Sends `bytes` and waits until `count` more are stored.
async fn send(stream: &TcpStream, bytes: Vec<u8>, until: u8) -> io::Result<()> {
    stream.write_all(bytes).await.0?;
    let mut received = Vec::with_capacity(100);
    while received.last() != Some(&until) {
        let (read, more) = stream.read(received).await;
        if read? == 0 {
            return Err(io::ErrorKind::UnexpectedEof.into());
        }
        received = more;
    }

    Ok(())
}

/// All files of a host with what is in them, by their names.
fn stored(world: &World, host: HostId) -> Vec<Vec<u8>> {
    world.on(host, || {
        let files = blocking::list_dir("/").unwrap();
        let read = |name: String| blocking::read_file(format!("/{name}"), 1 << 20).unwrap();
        files.into_iter().map(|file| read(file.name)).collect()
    })
}

/// Runs `story` on a machine of its own, beside two that store.
fn run_scenario<F>(seed: u64, story: impl FnOnce(Rc<World>) -> F) -> u64
where
    F: Future<Output = ()> + 'static,
{
    let world = World::with_hosts(seed, 3);
    let is_over = Rc::new(Cell::new(false));
    world.enter(|| {
        let _running = [start(&world, A, 1), start(&world, B, 2)];
        let telling = story(Rc::clone(&world));
        let over = Rc::clone(&is_over);
        world.spawn_on(CLIENT, async move {
            time::sleep(ms(1)).await;
            telling.await;
            over.set(true);
        });
        world.run(|| !is_over.get());
    });
    world.trace()
}

#[test]
fn programs_end_and_start_on_their_own_and_the_others_run_on() {
    let story = |seed| {
        run_scenario(seed, move |world| async move {
            let [a, b] = [A, B].map(addr);
            let [to_a, to_b] = [TcpStream::connect(a), TcpStream::connect(b)];
            let to_a = to_a.await.unwrap();
            let to_b = to_b.await.unwrap();
            send(&to_a, vec![1; 10], 10).await.unwrap();
            send(&to_b, vec![2; 20], 20).await.unwrap();
            world.host(A).crash(Crash::Process);
            assert_eq!(Rc::clone(&world).ended(A).await, End::Crashed(Crash::Process));
            assert!(send(&to_a, vec![1; 10], 20).await.is_err());
            assert!(TcpStream::connect(a).await.is_err());

            send(&to_b, vec![2; 10], 30).await.unwrap();
            let _running = start(&world, A, 3);
            time::sleep(ms(1)).await;
            send(&TcpStream::connect(a).await.unwrap(), vec![3; 5], 5).await.unwrap();
            assert_eq!(stored(&world, A), [vec![1; 10], vec![3; 5]]);
            assert_eq!(stored(&world, B), [vec![2; 30]]);
            assert_eq!(stored(&world, CLIENT), Vec::<Vec<u8>>::new());
        })
    };

    let traces: Vec<_> = (0..20).map(story).collect();
    assert_eq!((0..20).map(story).collect::<Vec<_>>(), traces);
    assert_ne!(traces[0], traces[1]);
}

/// Without power a machine does not even say that its connections have ended.
#[test]
fn peers_notice_a_power_cut_only_after_power_returns() {
    for seed in 0..50 {
        run_scenario(seed, move |world| async move {
            let old = TcpStream::connect(addr(A)).await.unwrap();
            send(&old, vec![1; 10], 10).await.unwrap();
            world.host(A).crash(Crash::Power);
            Rc::clone(&world).ended(A).await;

            let hears = time::timeout(ms(60_000), send(&old, vec![1; 10], 20)).await;
            assert!(hears.is_err(), "seed {seed}: {hears:?}");
            assert!(time::timeout(ms(9000), TcpStream::connect(addr(A))).await.is_err());

            let _running = start(&world, A, 1);
            let broken = old.read(Vec::with_capacity(10)).await.0.unwrap_err();
            assert_eq!(broken.kind(), io::ErrorKind::ConnectionReset);
            assert_eq!(stored(&world, A), [vec![1; 10]], "seed {seed}");
        });
    }
}

#[test]
fn what_a_cut_holds_back_arrives_after_what_was_sent_later_on_another_connection() {
    for seed in 0..50 {
        run_scenario(seed, move |world| async move {
            let old = TcpStream::connect(addr(A)).await.unwrap();
            send(&old, vec![1; 10], 10).await.unwrap();
            world.cut(CLIENT, A);
            old.write_all(vec![1; 10]).await.0.unwrap();
            // The sender closes. What it sent is still on its way.
            drop(old);
            let a = addr(A);
            let b = addr(B);
            assert!(time::timeout(ms(5000), TcpStream::connect(a)).await.is_err());
            send(&TcpStream::connect(b).await.unwrap(), vec![2; 5], 5).await.unwrap();
            assert_eq!(stored(&world, A), [vec![1; 10]], "seed {seed}");
            world.heal(CLIENT, A);
            time::sleep(ms(1000)).await;
            assert_eq!(stored(&world, A), [vec![1; 20]], "seed {seed}");

            let old = TcpStream::connect(a).await.unwrap();
            send(&old, vec![3; 10], 10).await.unwrap();
            world.stall_one(CLIENT, A, ms(5000));
            old.write_all(vec![3; 10]).await.0.unwrap();
            drop(old);
            send(&TcpStream::connect(a).await.unwrap(), vec![4; 5], 5).await.unwrap();
            assert_eq!(stored(&world, A), [vec![1; 20], vec![3; 10], vec![4; 5]]);
            time::sleep(ms(6000)).await;
            assert_eq!(stored(&world, A), [vec![1; 20], vec![3; 20], vec![4; 5]]);
        });
    }
}

/// One way that is cut does not close the other.
#[test]
fn a_partition_can_be_one_way() {
    run_scenario(7, |world| async move {
        let stream = TcpStream::connect(addr(A)).await.unwrap();
        world.cut(A, CLIENT);
        let sent = time::timeout(ms(5000), send(&stream, vec![1; 10], 10)).await;
        assert!(sent.is_err());
        assert_eq!(stored(&world, A), [vec![1; 10]]);
        world.heal_all();
        time::sleep(ms(1000)).await;
        assert_eq!(stream.read(Vec::with_capacity(10)).await.1, [10]);
    });
}

#[test]
fn an_aborted_connection_does_not_wait_for_what_a_partition_holds_back() {
    run_scenario(7, |world| async move {
        let stream = TcpStream::connect(addr(A)).await.unwrap();
        world.cut(A, CLIENT);
        // The other end responds to the shutdown by closing.
        stream.shutdown().unwrap();
        stream.abort().unwrap();
        time::sleep(ms(1000)).await;

        let read = time::timeout(ms(5000), stream.read(Vec::with_capacity(10))).await;
        assert!(read.is_ok_and(|(result, _)| result.is_err()));
    });
}

#[test]
fn a_broken_connection_has_delivered_any_part_of_what_was_sent() {
    let lengths = Rc::new(RefCell::new(std::collections::BTreeSet::new()));
    for seed in 0..200 {
        let seen = Rc::clone(&lengths);
        run_scenario(seed, move |world| async move {
            world.set_trouble(NetworkFaults { reset: 1000, ..NetworkFaults::default() });
            let stream = TcpStream::connect(addr(A)).await.unwrap();
            assert!(send(&stream, vec![1; 100], 100).await.is_err());
            time::sleep(ms(1000)).await;
            let stored = stored(&world, A).concat();
            assert!(stored.iter().all(|byte| *byte == 1));
            seen.borrow_mut().insert(stored.len());
        });
    }

    let seen = lengths.take();
    assert!(seen.len() > 50 && seen.last() <= Some(&100), "{seen:?}");
}

#[test]
fn each_machine_has_clocks_of_its_own() {
    let world = World::with_hosts(1, 3);
    world.host(A).set_clock(Duration::from_secs(60));
    world.host(B).set_clock_behind(Duration::from_secs(60));
    world.host(B).set_drift(-100_000);

    let took = Rc::new(RefCell::new(Vec::new()));
    world.enter(|| {
        for host in [CLIENT, A, B] {
            let took = Rc::clone(&took);
            world.spawn_on(host, async move {
                let begun = time::now();
                let wall = time::wall_ns();
                time::sleep(Duration::from_secs(9)).await;
                let slept = time::now().since(begun);
                assert!(slept >= Duration::from_secs(9) && slept < ms(9001), "{slept:?}");
                took.borrow_mut()
                    .push((host, wall / 1_000_000_000 - crate::sim::EPOCH_NS / 1_000_000_000));
            });
        }
        world.run(|| took.borrow().len() < 3);
    });

    // The slow one sleeps longest.
    let took = took.take();
    assert_eq!(took.last(), Some(&(B, -60)));
    assert!(took.contains(&(CLIENT, 0)) && took.contains(&(A, 60)), "{took:?}");
}
