//! The network in front of a site: a TCP proxy on the loopback that counts bytes and can fail.

use std::io::{self, Read, Write};
use std::net::{Shutdown, SocketAddr, TcpListener, TcpStream};
use std::sync::{Arc, Condvar, Mutex, MutexGuard, Weak};
use std::thread::spawn;

const STATUS_REQUEST: &[u8; 25] = b"GET /api/v1/status/config";

#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub enum LinkState {
    #[default]
    Open,
    /// Open connections are closed, and so is each new one.
    Cut,
    /// Requests arrive, but responses are held back until the state changes.
    Silent,
    /// Open connections are closed, and each new one after this many bytes of responses.
    CutAfter(usize),
}

/// A proxy, which ends with the value.
pub struct Link {
    /// The address for callers.
    pub addr: SocketAddr,
    shared: Arc<Shared>,
}

#[derive(Default)]
struct Shared {
    state: Mutex<State>,
    changed: Condvar,
}

#[derive(Default)]
struct State {
    link: LinkState,
    /// The streams to the caller and to the site.
    connections: Vec<Weak<[TcpStream; 2]>>,
    /// Connections that their callers have not closed.
    callers: usize,
    requests: Vec<u8>,
    response_bytes: usize,
    has_ended: bool,
}

impl Link {
    /// A link to the site at `site`, which need not run yet.
    pub fn to(site: SocketAddr) -> Self {
        Self::to_any(vec![site])
    }

    /// A link that connects to the first of a site's nodes that runs, as a load balancer does.
    pub fn to_any(nodes: Vec<SocketAddr>) -> Self {
        let listener = TcpListener::bind("127.0.0.1:0").unwrap();
        let link = Self { addr: listener.local_addr().unwrap(), shared: Arc::default() };
        let shared = Arc::clone(&link.shared);
        spawn(move || {
            for caller in listener.incoming().take_while(|_| !shared.lock().has_ended) {
                let shared = Arc::clone(&shared);
                let nodes = nodes.clone();
                spawn(move || shared.serve([caller?, TcpStream::connect(&nodes[..])?]));
            }
        });
        link
    }

    pub fn set(&self, link: LinkState) {
        let mut state = self.shared.lock();
        state.link = link;
        if matches!(link, LinkState::Cut | LinkState::CutAfter(_)) {
            state.connections.drain(..).filter_map(|one| one.upgrade()).for_each(|one| end(&one));
        }
        self.shared.changed.notify_all();
    }

    /// All that callers have sent, in which request lines and headers can be searched.
    pub fn requests(&self) -> String {
        String::from_utf8_lossy(&self.shared.lock().requests).into_owned()
    }

    pub fn request_bytes(&self) -> usize {
        self.shared.lock().requests.len()
    }

    pub fn response_bytes(&self) -> usize {
        self.shared.lock().response_bytes
    }

    /// The number of connections that callers keep open.
    pub fn connections(&self) -> usize {
        self.shared.lock().callers
    }
}

impl Drop for Link {
    fn drop(&mut self) {
        self.set(LinkState::Cut);
        self.shared.lock().has_ended = true;
        // Wakes the thread that accepts.
        drop(TcpStream::connect(self.addr));
    }
}

fn end(streams: &[TcpStream; 2]) {
    streams.iter().for_each(|stream| drop(stream.shutdown(Shutdown::Both)));
}

impl Shared {
    fn lock(&self) -> MutexGuard<'_, State> {
        self.state.lock().unwrap()
    }

    fn serve(&self, streams: [TcpStream; 2]) -> io::Result<()> {
        streams.iter().try_for_each(|stream| stream.set_nodelay(true))?;
        let streams = &Arc::new(streams);
        // A node asks what a remote is, and checks its settings, on connections of their own.
        let mut first = [0; STATUS_REQUEST.len()];
        streams[0].peek(&mut first)?;
        let is_counted = first != *STATUS_REQUEST;

        let mut state = self.lock();
        if state.link == LinkState::Cut {
            return Ok(());
        }
        state.connections.push(Arc::downgrade(streams));
        state.callers += usize::from(is_counted);
        drop(state);
        std::thread::scope(|scope| {
            scope.spawn(|| {
                let _ = self.carry_responses(&streams[1], &streams[0], is_counted);
                end(streams);
            });
            let _ = self.carry_requests(&streams[0], &streams[1], is_counted);
            end(streams);
            self.lock().callers -= usize::from(is_counted);
        });
        Ok(())
    }

    fn carry_requests(
        &self,
        mut from: &TcpStream,
        mut to: &TcpStream,
        is_counted: bool,
    ) -> io::Result<()> {
        let mut chunk = vec![0; 64 << 10];
        while let len @ 1.. = from.read(&mut chunk)? {
            if is_counted {
                self.lock().requests.extend_from_slice(&chunk[..len]);
            }
            to.write_all(&chunk[..len])?;
        }
        Ok(())
    }

    fn carry_responses(
        &self,
        mut from: &TcpStream,
        mut to: &TcpStream,
        is_counted: bool,
    ) -> io::Result<()> {
        let mut chunk = vec![0; 64 << 10];
        let mut carried = 0;

        while let len @ 1.. = from.read(&mut chunk)? {
            let is_held = |state: &mut State| state.link == LinkState::Silent;
            let mut state = self.changed.wait_while(self.lock(), is_held).unwrap();
            let allowed = match state.link {
                LinkState::CutAfter(bytes) => len.min(bytes.saturating_sub(carried)),
                _ => len,
            };
            state.response_bytes += if is_counted { allowed } else { 0 };
            drop(state);
            to.write_all(&chunk[..allowed])?;
            if allowed < len {
                break;
            }

            carried += len;
        }

        Ok(())
    }
}
