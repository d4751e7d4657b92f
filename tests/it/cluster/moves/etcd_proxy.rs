//! A TCP proxy on the loopback between nodes and their etcd, which can hold back what they send.
//!
//! A freeze lasts milliseconds. Every step of a move writes the placement, so a test that passes
//! these writes on one by one can stop the move at any step, however slow the machine is.

use std::io::{self, Read, Write};
use std::net::{Shutdown, TcpListener, TcpStream};
use std::sync::{Arc, Condvar, Mutex, MutexGuard, Weak};
use std::thread::{sleep, spawn};
use std::time::Duration;

/// Of all requests, only those that write a placement have this in their bytes.
const SHARD_FIELD: &[u8] = b"\"cutoverNanos\"";

/// What the proxy holds back.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub enum Hold {
    #[default]
    Nothing,
    /// Requests that write the placement, and those behind them on their connections.
    Steps,
    Everything,
}

/// One proxy for each member of etcd. They end with the value.
pub struct EtcdProxy {
    pub endpoints: Vec<String>,
    shared: Arc<Shared>,
}

#[derive(Default)]
struct Shared {
    state: Mutex<State>,
    changed: Condvar,
}

#[derive(Default)]
struct State {
    hold: Hold,
    /// The number of steps that have arrived, and of those that are not held back.
    arrived: u64,
    released: u64,
    response_delay: Duration,
    /// The streams to the node and to etcd.
    connections: Vec<Weak<[TcpStream; 2]>>,
    has_ended: bool,
}

impl EtcdProxy {
    pub fn start(members: &[String]) -> Self {
        let shared = Arc::<Shared>::default();
        let listen = |member: &String| {
            let listener = TcpListener::bind("127.0.0.1:0").unwrap();
            let endpoint = listener.local_addr().unwrap().to_string();
            let member = member.clone();
            let shared = Arc::clone(&shared);
            spawn(move || {
                for node in listener.incoming().take_while(|_| !shared.lock().has_ended) {
                    let member = member.clone();
                    let shared = Arc::clone(&shared);
                    spawn(move || shared.serve([node?, TcpStream::connect(member)?]));
                }
            });
            endpoint
        };
        Self { endpoints: members.iter().map(listen).collect(), shared }
    }

    pub fn hold(&self, hold: Hold) {
        self.shared.change(|state| state.hold = hold);
    }

    /// The number of steps that have arrived so far. One that arrives in pieces counts for each.
    pub fn arrived(&self) -> u64 {
        self.shared.lock().arrived
    }

    /// Passes on the first `count` steps.
    pub fn release(&self, count: u64) {
        self.shared.change(|state| state.released = count);
    }

    pub fn delay_responses(&self, delay: Duration) {
        self.shared.change(|state| state.response_delay = delay);
    }

    /// Ends all connections, which drops what is held back.
    pub fn disconnect(&self) {
        let connections = std::mem::take(&mut self.shared.lock().connections);
        connections.iter().filter_map(Weak::upgrade).for_each(|streams| end(&streams));
    }
}

impl Drop for EtcdProxy {
    fn drop(&mut self) {
        self.disconnect();
        self.shared.change(|state| (state.hold, state.has_ended) = (Hold::Nothing, true));
        // Wakes the threads that accept.
        self.endpoints.iter().for_each(|endpoint| drop(TcpStream::connect(endpoint)));
    }
}

fn end(streams: &[TcpStream; 2]) {
    streams.iter().for_each(|stream| drop(stream.shutdown(Shutdown::Both)));
}

impl Shared {
    fn lock(&self) -> MutexGuard<'_, State> {
        self.state.lock().unwrap()
    }

    fn change(&self, change: impl FnOnce(&mut State)) {
        change(&mut self.lock());
        self.changed.notify_all();
    }

    fn serve(&self, streams: [TcpStream; 2]) -> io::Result<()> {
        streams.iter().try_for_each(|stream| stream.set_nodelay(true))?;
        let streams = &Arc::new(streams);
        self.lock().connections.push(Arc::downgrade(streams));

        std::thread::scope(|scope| {
            for side in 0..2 {
                scope.spawn(move || {
                    let _ = self.forward(&streams[side], &streams[1 - side], side == 0);
                    end(streams);
                });
            }
        });
        Ok(())
    }

    fn forward(
        &self,
        mut from: &TcpStream,
        mut to: &TcpStream,
        is_request: bool,
    ) -> io::Result<()> {
        let mut chunk = vec![0; 64 << 10];
        while let len @ 1.. = from.read(&mut chunk)? {
            let is_step = is_request
                && chunk[..len].windows(SHARD_FIELD.len()).any(|bytes| bytes == SHARD_FIELD);
            let mut state = self.lock();
            state.arrived += u64::from(is_step);

            let number = state.arrived;
            let is_held = |state: &mut State| match state.hold {
                Hold::Nothing => false,
                Hold::Steps => is_step && number > state.released,
                Hold::Everything => true,
            };
            let delay = self.changed.wait_while(state, is_held).unwrap().response_delay;
            if !is_request {
                sleep(delay);
            }
            to.write_all(&chunk[..len])?;
        }

        Ok(())
    }
}
