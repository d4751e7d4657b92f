//! A bad network between two nodes.

use std::cell::Cell;
use std::net::SocketAddr;
use std::rc::Rc;
use std::time::Duration;

use m3_io::net::{Options, TcpListener, TcpStream};
use m3_io::{spawn, time};

/// Passes connections on, and does to them what a test wants.
pub(super) struct Proxy {
    pub(super) addr: SocketAddr,
    pub(super) faults: Rc<Faults>,
}

/// What happens to the bytes that come back from the other node.
#[derive(Default)]
pub(super) struct Faults {
    /// Bytes until one bit is flipped.
    pub(super) flip_after: Cell<Option<usize>>,
    /// Bytes until the connection is cut.
    pub(super) cut_after: Cell<Option<usize>>,
    /// Nothing passes, in both directions, and nothing is closed.
    pub(super) is_stalled: Cell<bool>,
    /// Bits that were flipped.
    pub(super) flipped: Cell<u32>,
}

impl Proxy {
    pub(super) fn start(to: SocketAddr) -> Self {
        let listener =
            TcpListener::bind("127.0.0.1:0".parse().unwrap(), Options::default()).unwrap();
        let addr = listener.local_addr();
        let faults = Rc::new(Faults::default());
        let theirs = Rc::clone(&faults);
        spawn(async move {
            while let Ok((near, _)) = listener.accept().await {
                let Ok(far) = TcpStream::connect(to).await else { continue };
                spawn(pass(near.clone(), far.clone(), Rc::clone(&theirs), false));
                spawn(pass(far, near, Rc::clone(&theirs), true));
            }
        });
        Self { addr, faults }
    }
}

/// Passes what comes from `from` on to `to`.
async fn pass(from: TcpStream, to: TcpStream, faults: Rc<Faults>, is_back: bool) {
    let mut buffer = Vec::with_capacity(64 << 10);
    loop {
        buffer.clear();
        let (read, mut bytes) = from.read(buffer).await;
        while faults.is_stalled.get() {
            time::sleep(Duration::from_millis(10)).await;
        }

        if !matches!(read, Ok(1..)) || is_back && faults.harm(&mut bytes) {
            break;
        }

        let (written, back) = to.write_all(bytes).await;
        buffer = back;
        if written.is_err() {
            break;
        }
    }

    let _ = (from.abort(), to.abort());
}

impl Faults {
    /// Harms the bytes. True if the connection is cut now.
    fn harm(&self, bytes: &mut [u8]) -> bool {
        let count = bytes.len();
        if let Some(left) = self.flip_after.take() {
            if left < count {
                bytes[left] ^= 1 << (left % 8);
                self.flipped.set(self.flipped.get() + 1);
            } else {
                self.flip_after.set(Some(left - count));
            }
        }

        if let Some(left) = self.cut_after.take() {
            if left < count {
                return true;
            }
            self.cut_after.set(Some(left - count));
        }
        false
    }
}
