//! The handshake of a link: who the two ends are, and what they agree on.
//!
//! 1. The client sends a [`Ticket`], 8 plain bytes that say which core is wanted. The core that
//!    accepted the connection hands it to that one.
//!    A node that probes its own address sends its incarnation instead, and closes.
//! 2. Both ends add TLS if they are configured to.
//! 3. The client sends a [`Hello`], the other end a [`Welcome`], or the reason why not.
//!
//! All numbers are little-endian. A later release may add fields at the end of a handshake message;
//! readers skip what they do not know.

#[cfg(test)]
mod tests;

use std::ops::RangeInclusive;
use std::sync::Arc;

use crate::frame::FrameError;

pub const TICKET_BYTES: usize = 8;
/// Most bytes of a [`Hello`] or a [`Welcome`].
pub const GREETING_BYTES_MAX: usize = 4 << 10;
/// Most bytes of a name in them.
const NAME_BYTES_MAX: usize = 1024;

const TICKET_MAGIC: [u8; 4] = *b"M3RL";

/// Which cluster a node belongs to. Nodes of different clusters reject each other.
#[derive(Clone, Debug, PartialEq, Eq, Hash, PartialOrd, Ord)]
pub struct ClusterId(pub Arc<str>);

impl std::fmt::Display for ClusterId {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.write_str(&self.0)
    }
}

impl From<&str> for ClusterId {
    fn from(id: &str) -> Self {
        Self(id.into())
    }
}

#[derive(Clone, Debug, PartialEq, Eq)]
pub struct NodeIdentity {
    pub cluster: ClusterId,
    /// The node's id in the placement.
    pub node: Arc<str>,
    /// The incarnation: random bits that are new at every start of the process.
    pub incarnation: u64,
    pub cores: u16,
}

/// Which core a connection is for.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum TargetCore {
    /// Exactly this core.
    Core(u16),
    /// Any, by preference the one with this number, modulo the number of cores.
    Any(u16),
}

impl TargetCore {
    /// The core of `cores` that gets the connection. If there is no such core, another one has to
    /// say so.
    #[must_use]
    pub fn among(self, cores: u16) -> u16 {
        let (Self::Core(core) | Self::Any(core)) = self;
        core % cores.max(1)
    }

    fn encode(self) -> [u8; 4] {
        let (Self::Core(core) | Self::Any(core)) = self;
        let [low, high] = core.to_le_bytes();
        [low, high, u8::from(matches!(self, Self::Any(_))), 0]
    }

    fn decode([low, high, is_any, _]: [u8; 4]) -> Result<Self, FrameError> {
        let core = u16::from_le_bytes([low, high]);
        match is_any {
            0 => Ok(Self::Core(core)),
            1 => Ok(Self::Any(core)),
            _ => Err(FrameError::Malformed("the core that is wanted")),
        }
    }
}

/// The first bytes of a connection, always plain.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Ticket(pub TargetCore);

impl Ticket {
    #[must_use]
    pub fn encode(self) -> [u8; TICKET_BYTES] {
        let mut out = [0; TICKET_BYTES];
        out[..4].copy_from_slice(&TICKET_MAGIC);
        out[4..].copy_from_slice(&self.0.encode());
        out
    }

    /// Reads a ticket.
    ///
    /// # Errors
    /// The connection does not come from a node.
    pub fn decode(bytes: [u8; TICKET_BYTES]) -> Result<Self, FrameError> {
        let [a, b, c, d, wanted @ ..] = bytes;
        if [a, b, c, d] != TICKET_MAGIC {
            return Err(FrameError::NotAFrame([a, b, c, d]));
        }
        TargetCore::decode(wanted).map(Self)
    }
}

/// The client's half of the handshake.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Hello {
    pub me: NodeIdentity,
    /// The protocol versions that the client speaks.
    pub versions: RangeInclusive<u8>,
    pub wanted: TargetCore,
    /// Most bytes of a response that the client accepts.
    pub response_bytes_max: u64,
}

/// The server's half of the handshake.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Welcome {
    pub me: NodeIdentity,
    /// The version that is spoken from now on.
    pub version: u8,
    /// Most requests in progress on this link.
    pub requests_max: u32,
    /// Most bytes of the requests in progress. A longer request may be sent alone.
    pub window_bytes: u64,
    /// Most bytes of one body.
    pub request_bytes_max: u64,
    /// Whether `requests_max` and `window_bytes` hold for each of the [`crate::LANES`] by itself.
    pub has_lanes: bool,
}

/// The highest version that both speak.
#[must_use]
pub fn common(ours: &RangeInclusive<u8>, theirs: &RangeInclusive<u8>) -> Option<u8> {
    let highest = *ours.end().min(theirs.end());
    (highest >= *ours.start().max(theirs.start())).then_some(highest)
}

impl Hello {
    /// The body of its frame.
    #[must_use]
    pub fn encode(&self) -> Vec<u8> {
        let mut out = vec![*self.versions.start(), *self.versions.end()];
        put_me(&mut out, &self.me);
        out.extend(self.wanted.encode());
        out.extend(self.response_bytes_max.to_le_bytes());
        out
    }

    /// Reads the body of its frame.
    ///
    /// # Errors
    /// `Malformed`.
    pub fn decode(body: &[u8]) -> Result<Self, FrameError> {
        let mut fields = FieldReader(body);
        let versions = fields.byte()?..=fields.byte()?;
        let me = fields.me()?;
        let wanted = TargetCore::decode(fields.take()?)?;
        let response_bytes_max = u64::from_le_bytes(fields.take()?);
        Ok(Self { me, versions, wanted, response_bytes_max })
    }
}

impl Welcome {
    /// The body of its frame.
    #[must_use]
    pub fn encode(&self) -> Vec<u8> {
        let mut out = vec![self.version];
        put_me(&mut out, &self.me);
        out.extend(self.requests_max.to_le_bytes());
        out.extend(self.window_bytes.to_le_bytes());
        out.extend(self.request_bytes_max.to_le_bytes());
        out.extend(self.has_lanes.then_some(1));
        out
    }

    /// Reads the body of its frame.
    ///
    /// # Errors
    /// `Malformed`.
    pub fn decode(body: &[u8]) -> Result<Self, FrameError> {
        let mut fields = FieldReader(body);
        let version = fields.byte()?;
        let me = fields.me()?;
        let requests_max = u32::from_le_bytes(fields.take()?);
        let window_bytes = u64::from_le_bytes(fields.take()?);
        let request_bytes_max = u64::from_le_bytes(fields.take()?);
        if requests_max == 0 || window_bytes == 0 {
            return Err(FrameError::Malformed("no request is allowed"));
        }

        let has_lanes = fields.byte() == Ok(1);
        Ok(Self { me, version, requests_max, window_bytes, request_bytes_max, has_lanes })
    }
}

fn put_me(out: &mut Vec<u8>, me: &NodeIdentity) {
    out.extend(me.incarnation.to_le_bytes());
    out.extend(me.cores.to_le_bytes());
    for name in [&me.cluster.0, &me.node] {
        debug_assert!(name.len() <= NAME_BYTES_MAX, "the configuration has limited it");
        out.extend((name.len() as u16).to_le_bytes());
        out.extend(name.as_bytes());
    }
}

/// The fields of a handshake message that are still to be read.
struct FieldReader<'a>(&'a [u8]);

impl FieldReader<'_> {
    fn take<const N: usize>(&mut self) -> Result<[u8; N], FrameError> {
        let (field, rest) =
            self.0.split_first_chunk().ok_or(FrameError::Malformed("a greeting is too short"))?;
        self.0 = rest;
        Ok(*field)
    }

    fn byte(&mut self) -> Result<u8, FrameError> {
        self.take().map(|[byte]| byte)
    }

    fn name(&mut self) -> Result<Arc<str>, FrameError> {
        let length = usize::from(u16::from_le_bytes(self.take()?));
        let bad = FrameError::Malformed("a name in a greeting");
        let Some((name, rest)) = self.0.split_at_checked(length) else { return Err(bad) };
        self.0 = rest;
        let name = std::str::from_utf8(name).ok().filter(|name| name.len() <= NAME_BYTES_MAX);
        name.map(Arc::from).ok_or(bad)
    }

    fn me(&mut self) -> Result<NodeIdentity, FrameError> {
        let incarnation = u64::from_le_bytes(self.take()?);
        let cores = u16::from_le_bytes(self.take()?);
        let cluster = ClusterId(self.name()?);
        let node = self.name()?;
        if cores == 0 {
            return Err(FrameError::Malformed("a node without cores"));
        }
        Ok(NodeIdentity { cluster, node, incarnation, cores })
    }
}
