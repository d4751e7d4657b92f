//! The limits of links.

use std::time::Duration;

/// The limits of links. Each side announces in the handshake what it accepts.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Options {
    /// Most links that a core keeps to others, those to one core of a node and to a node alike.
    pub links_max: usize,
    /// Most links that a core accepts.
    pub accepted_max: usize,
    /// Most requests in progress that a core takes in one lane. Further ones wait at the client.
    pub requests_max: u32,
    /// Most bytes of the requests in progress in one lane. Further ones wait at the client; a
    /// longer one is sent alone.
    pub window_bytes: usize,
    pub request_bytes_max: usize,
    /// Most bytes of one response that this side takes.
    pub response_bytes_max: usize,
    /// Most bytes of responses that wait on one link until the client takes them. Further ones are
    /// rejected.
    pub waiting_bytes_max: usize,
    /// How long a connection and its handshake may take.
    pub connect_timeout: Duration,
    /// Each side sends something about this often.
    pub ping_every: Duration,
    /// A side that has sent nothing for this long is down.
    pub silence_max: Duration,
    /// The first pause before a node that is down is tried again; each further one is twice as
    /// long.
    pub retry_min: Duration,
    /// The longest pause before a node that is down is tried again.
    pub retry_max: Duration,
    /// Whether a node with TLS also has links without it, to nodes that have no certificate yet.
    pub allows_plaintext: bool,
}

impl Default for Options {
    fn default() -> Self {
        Self {
            links_max: 4096,
            accepted_max: 4096,
            requests_max: 1024,
            window_bytes: 8 << 20,
            request_bytes_max: 64 << 20,
            response_bytes_max: 256 << 20,
            waiting_bytes_max: 256 << 20,
            connect_timeout: Duration::from_secs(2),
            ping_every: Duration::from_secs(1),
            silence_max: Duration::from_secs(3),
            retry_min: Duration::from_millis(20),
            retry_max: Duration::from_secs(1),
            allows_plaintext: false,
        }
    }
}
