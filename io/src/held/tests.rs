//! Addresses and directories that are released after a while, or never.

use std::net::{SocketAddr, TcpListener};

use super::*;
use crate::blocking::lock_dir;
use crate::net::Reservation;
use m3_testing::TempDir;

const LONG: Duration = Duration::from_secs(60);
const SHORT: Duration = Duration::from_millis(50);

fn listener() -> (TcpListener, SocketAddr) {
    let listener = TcpListener::bind(("127.0.0.1", m3_testing::own_port())).unwrap();
    let addr = listener.local_addr().unwrap();
    (listener, addr)
}

#[test]
fn a_released_resource_is_acquired() {
    let dir = TempDir::new("io");
    let lock = lock_dir(dir.path()).unwrap();
    let (holder, addr) = listener();
    let mut tries = 0;
    let mut held = Some((lock, holder));
    let mut patience = StartupWait::new(LONG);
    let lock = patience.until_free(|| {
        tries += 1;
        if tries == 3 {
            held = None;
        }
        lock_dir(dir.path())
    });
    assert_eq!(tries, 3);

    let reserved = patience.until_free(|| Reservation::take(addr)).unwrap();
    assert_eq!(reserved.addr(), addr);
    drop(lock.unwrap());
}

#[test]
fn the_error_names_the_holder_and_the_time_waited() {
    let (_holder, addr) = listener();
    let mut patience = StartupWait::new(SHORT);
    let rejected = patience.until_free(|| Reservation::take(addr)).unwrap_err();
    assert!(now().since(patience.begun) >= SHORT);
    let IoError::StillHeld { held, waited } = &rejected else { panic!("{rejected}") };
    assert!(matches!(**held, IoError::AddressInUse { addr: found } if found == addr));
    assert!(*waited >= SHORT);
    let text = rejected.to_string();
    assert!(text.contains("already in use") && text.contains("(waited "), "{text}");

    // What was waited for the address is not waited again for the directory.
    let dir = TempDir::new("io");
    let _lock = lock_dir(dir.path()).unwrap();
    let mut tries = 0;
    let rejected = patience.until_free(|| {
        tries += 1;
        lock_dir(dir.path())
    });
    assert!(matches!(rejected, Err(IoError::StillHeld { .. })));
    assert_eq!(tries, 1);
}

#[test]
fn other_errors_are_returned_without_waiting() {
    let mut patience = StartupWait::new(LONG);
    let dir = TempDir::new("io");
    let missing = patience.until_free(|| lock_dir(dir.path().join("none")));
    assert!(matches!(missing, Err(IoError::File(_))));
    // An address of a network that is for documents only.
    let foreign = "192.0.2.1:1".parse().unwrap();
    let rejected = patience.until_free(|| Reservation::take(foreign));
    assert!(matches!(rejected, Err(IoError::Bind { .. })));
    assert!(!patience.is_logged);
}
