//! Limits how many test clusters run at once on this machine.
//!
//! A cluster costs CPU for as long as it runs. With too many, each is slower and so costs more.
//!
//! The gate runs each test in a process of its own, so a turn is the name of an abstract
//! socket: only one thread of any process can hold it, and the kernel frees it after a crash.

use std::io::ErrorKind;
use std::os::linux::net::SocketAddrExt;
use std::os::unix::net::{SocketAddr, UnixDatagram};
use std::time::Duration;

const RETRY_AFTER: Duration = Duration::from_millis(100);

fn try_turn(number: usize) -> Option<UnixDatagram> {
    let name = SocketAddr::from_abstract_name(format!("m3ring-test-cluster-{number}")).unwrap();
    match UnixDatagram::bind_addr(&name) {
        Ok(turn) => Some(turn),
        Err(error) if error.kind() == ErrorKind::AddrInUse => None,
        Err(error) => panic!("{name:?}: {error}"),
    }
}

fn next_turn() -> UnixDatagram {
    let turns = 1 + 2 * std::thread::available_parallelism().map_or(1, usize::from);
    loop {
        if let Some(turn) = (0..turns).find_map(try_turn) {
            return turn;
        }
        std::thread::sleep(RETRY_AFTER);
    }
}

/// Waits until this thread may run clusters, which it may until it ends. It should not wait for
/// another thread that starts one.
pub fn wait_for_turn() {
    thread_local!(static TURN: UnixDatagram = next_turn());
    TURN.with(|_| ());
}
