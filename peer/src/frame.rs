//! Frames: what travels on a link, as bytes.
//!
//! ```text
//!  0      4         5      6       8        12       16           24          28         32
//!  | M3RN | version | kind | flags | length | crc of | number of  | time left | crc of   | body
//!  |      |         |      |       | of body | body  | a request  | in ms     | the head |
//! ```
//!
//! All numbers are little-endian, both checksums CRC-32C. The head has one of its own because a
//! wrong length would make the reader wait for bytes that nobody sends. A frame's body has at most
//! [`FRAME_BYTES_MAX`]; a longer one is continued in further frames ([`CONTINUED`]) with the same
//! kind and number. At a time one body is continued in each direction. Whole ones may come in
//! between.
//!
//! Invariant: a reader guesses nothing. What it does not know ends the link ([`FrameError`]).

#[cfg(test)]
mod tests;

/// Bytes before the body.
pub const HEAD_BYTES: usize = 32;
/// Most bytes of one frame's body.
pub const FRAME_BYTES_MAX: usize = 16 << 20;
/// The flag of a frame whose body goes on in the next one of its kind and number.
pub const CONTINUED: u16 = 1;
/// The version of [`Kind::HELLO`] and [`Kind::WELCOME`], whose beginning never changes.
pub const GREETING_VERSION: u8 = 0;
/// The protocol versions that this release speaks.
pub const VERSIONS: std::ops::RangeInclusive<u8> = 2..=2;
/// The code of a rejection that has no more specific one. The server's handler defines more.
pub const REJECTED: u8 = 1;
/// The code of a response that is larger than the client takes.
pub const TOO_LARGE: u8 = 255;

const MAGIC: [u8; 4] = *b"M3RN";

/// What a frame is for. Requests have kinds from [`Kind::FIRST_REQUEST`] on, chosen by the client.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub struct Kind(pub u8);

impl Kind {
    /// The client's half of the handshake.
    pub const HELLO: Self = Self(1);
    /// The server's half of the handshake.
    pub const WELCOME: Self = Self(2);
    /// The response to a request.
    pub const RESPONSE: Self = Self(3);
    /// There will be no response; the body says why.
    pub const REJECTION: Self = Self(4);
    /// Nobody waits for the response any more.
    pub const CANCEL: Self = Self(5);
    /// Sent if there was nothing else to send for a while.
    pub const PING: Self = Self(6);
    /// The link ends; the body says why.
    pub const BYE: Self = Self(7);
    pub const FIRST_REQUEST: Self = Self(16);

    /// Whether this release knows it.
    fn is_known(self) -> bool {
        self.is_request() || (Self::HELLO..=Self::BYE).contains(&self)
    }

    /// Whether a response is expected.
    pub fn is_request(self) -> bool {
        self >= Self::FIRST_REQUEST
    }
}

/// The beginning of a frame.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Head {
    /// The protocol version.
    pub version: u8,
    pub kind: Kind,
    /// Whether the next frame of this kind and number continues the body.
    pub is_continued: bool,
    /// Bytes of this frame's body.
    pub length: u32,
    /// The checksum of this frame's body.
    pub body_crc: u32,
    /// Which request this is about; 0 if none.
    pub number: u64,
    /// Of a request, how long the client will wait. A rejection has its code here instead.
    pub time_left_ms: u32,
}

/// What is wrong with a frame. Any of these ends the link.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
pub enum FrameError {
    #[error("what came is no frame: it begins with {:?}", .0.escape_ascii().to_string())]
    NotAFrame([u8; 4]),
    #[error("a frame has version {found}, this link speaks {spoken}")]
    Version { found: u8, spoken: u8 },
    #[error("a frame has the unknown kind {0}")]
    Kind(u8),
    #[error("a frame has unknown flags, {0:#06x}")]
    Flags(u16),
    #[error("a frame has {0} bytes, more than the {FRAME_BYTES_MAX} it may have")]
    Length(u32),
    #[error("the head of a frame has a wrong checksum")]
    HeadChecksum,
    #[error("the body of a frame has a wrong checksum")]
    BodyChecksum,
    /// The body has more bytes than this node announced that it accepts.
    #[error("a body has more than the {max} bytes it may have")]
    TooLong { max: usize },
    #[error("two bodies are continued at the same time")]
    Interleaved,
    #[error("a frame of kind {} came at a wrong time", .0.0)]
    Unexpected(Kind),
    #[error("a frame is malformed: {0}")]
    Malformed(&'static str),
}

/// A number at `at`; the caller knows that it is there.
fn bytes_at<const N: usize>(bytes: &[u8], at: usize) -> [u8; N] {
    let mut found = [0; N];
    found.copy_from_slice(&bytes[at..at + N]);
    found
}

impl Head {
    #[must_use]
    pub fn encode(&self) -> [u8; HEAD_BYTES] {
        let mut out = [0; HEAD_BYTES];
        let flags = if self.is_continued { CONTINUED } else { 0 };
        out[..4].copy_from_slice(&MAGIC);
        (out[4], out[5]) = (self.version, self.kind.0);
        out[6..8].copy_from_slice(&flags.to_le_bytes());
        out[8..12].copy_from_slice(&self.length.to_le_bytes());
        out[12..16].copy_from_slice(&self.body_crc.to_le_bytes());
        out[16..24].copy_from_slice(&self.number.to_le_bytes());
        out[24..28].copy_from_slice(&self.time_left_ms.to_le_bytes());

        let crc = crc32c::crc32c(&out[..28]);
        out[28..].copy_from_slice(&crc.to_le_bytes());
        out
    }

    /// Reads the head of a frame on a link that speaks version `spoken`.
    ///
    /// # Errors
    /// The first thing that is wrong.
    pub fn decode(bytes: &[u8; HEAD_BYTES], spoken: u8) -> Result<Self, FrameError> {
        let magic = bytes_at(bytes, 0);
        if magic != MAGIC {
            return Err(FrameError::NotAFrame(magic));
        }
        if u32::from_le_bytes(bytes_at(bytes, 28)) != crc32c::crc32c(&bytes[..28]) {
            return Err(FrameError::HeadChecksum);
        }

        let version = bytes[4];
        let kind = Kind(bytes[5]);
        if version != spoken {
            return Err(FrameError::Version { found: version, spoken });
        }
        if !kind.is_known() {
            return Err(FrameError::Kind(kind.0));
        }

        let flags = u16::from_le_bytes(bytes_at(bytes, 6));
        if flags & !CONTINUED != 0 {
            return Err(FrameError::Flags(flags));
        }

        let length = u32::from_le_bytes(bytes_at(bytes, 8));
        if length as usize > FRAME_BYTES_MAX {
            return Err(FrameError::Length(length));
        }

        Ok(Self {
            version,
            kind,
            is_continued: flags & CONTINUED != 0,
            length,
            body_crc: u32::from_le_bytes(bytes_at(bytes, 12)),
            number: u64::from_le_bytes(bytes_at(bytes, 16)),
            time_left_ms: u32::from_le_bytes(bytes_at(bytes, 24)),
        })
    }
}

/// What one side sends the other: one frame, or several if it is long.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Message {
    pub kind: Kind,
    /// Which request it is about; 0 if none.
    pub number: u64,
    /// Of a request, how long the client will wait. A rejection has its code here instead.
    pub time_left_ms: u32,
    /// Opaque in this crate.
    pub body: Vec<u8>,
}

impl Message {
    #[must_use]
    pub fn about(number: u64, kind: Kind, body: Vec<u8>) -> Self {
        Self { kind, number, time_left_ms: 0, body }
    }

    pub(crate) fn rejection(number: u64, code: u8, text: &str) -> Self {
        Self { time_left_ms: code.into(), ..Self::about(number, Kind::REJECTION, text.into()) }
    }

    /// The code of a rejection.
    pub(crate) fn rejection_code(&self) -> u8 {
        u8::try_from(self.time_left_ms).unwrap_or(REJECTED)
    }
}
