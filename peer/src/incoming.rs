//! Turns the bytes of a link into messages, however they were cut on the way.
//!
//! Bytes are read into one buffer ([`Incoming::buffer`], [`Incoming::put`]) and copied once, into
//! the body they belong to. So a long body takes its own memory and no more.

#[cfg(test)]
mod tests;

use crate::frame::{FrameError, GREETING_VERSION, HEAD_BYTES, Head, Kind, Message};
use crate::greeting::GREETING_BYTES_MAX;

/// Bytes that are read at once on a busy link.
const READ_BYTES: usize = 128 << 10;
/// Bytes that are read at once on a quiet link, where only pings arrive.
const READ_BYTES_QUIET: usize = 4 << 10;

/// Reads one direction of a link.
#[derive(Debug)]
pub struct Incoming {
    version: u8,
    body_bytes_max: usize,
    /// What has arrived, from `begin` on still to be read.
    bytes: Vec<u8>,
    begin: usize,
    /// The frame whose body has not come whole.
    open: Option<OpenRequest>,
    /// The body that the next frame of its kind and number continues.
    continued: Option<Message>,
    is_busy: bool,
}

#[derive(Debug)]
struct OpenRequest {
    head: Head,
    /// With the bodies of the frames that it continues.
    message: Message,
    /// Of what has come of this frame's body.
    crc: u32,
    left: usize,
}

impl Incoming {
    /// Begins with handshake messages. [`Self::agree`] says what comes after them.
    #[must_use]
    pub fn new() -> Self {
        Self {
            version: GREETING_VERSION,
            body_bytes_max: GREETING_BYTES_MAX,
            bytes: Vec::new(),
            begin: 0,
            open: None,
            continued: None,
            is_busy: false,
        }
    }

    /// From now on frames have `version`, and bodies at most `body_bytes_max`.
    pub fn agree(&mut self, version: u8, body_bytes_max: usize) {
        self.version = version;
        self.body_bytes_max = body_bytes_max;
    }

    /// The buffer to read into. To be taken when [`Self::next`] has nothing more, and given back.
    pub fn buffer(&mut self) -> Vec<u8> {
        let mut bytes = std::mem::take(&mut self.bytes);
        bytes.drain(..std::mem::take(&mut self.begin));
        let wanted = if self.is_busy { READ_BYTES } else { READ_BYTES_QUIET };
        if bytes.capacity() > READ_BYTES_QUIET && !self.is_busy {
            bytes.shrink_to(wanted);
        }
        bytes.reserve_exact(wanted.saturating_sub(bytes.len()));
        self.is_busy = false;
        bytes
    }

    /// Gives the buffer back, with what was read behind what it held.
    pub fn put(&mut self, bytes: Vec<u8>) {
        self.bytes = bytes;
    }

    /// Bytes held of messages that have not come whole.
    #[must_use]
    pub fn held_bytes(&self) -> usize {
        let open = self.open.as_ref().map_or(0, |open| open.message.body.capacity());
        let continued = self.continued.as_ref().map_or(0, |message| message.body.capacity());
        self.bytes.capacity() + open + continued
    }

    /// The next message, if it has come whole.
    ///
    /// # Errors
    /// What is wrong with it. The link must end then, since nobody knows where the next one begins.
    #[expect(clippy::should_implement_trait, reason = "more may come after `None`")]
    pub fn next(&mut self) -> Result<Option<Message>, FrameError> {
        loop {
            let open = match self.open.take() {
                Some(open) => open,
                None => match self.begin()? {
                    Some(open) => open,
                    None => return Ok(None),
                },
            };
            match self.extend(open)? {
                Progress::Whole(message) => return Ok(Some(message)),
                Progress::Part => {}
                Progress::Waits => return Ok(None),
            }
        }
    }

    /// Reads the head of the next frame, if it is there.
    fn begin(&mut self) -> Result<Option<OpenRequest>, FrameError> {
        let Some(head) = self.bytes[self.begin..].first_chunk::<HEAD_BYTES>() else {
            return Ok(None);
        };

        let head = Head::decode(head, self.version)?;
        self.begin += HEAD_BYTES;
        self.is_busy |= head.kind != Kind::PING;

        let goes_on =
            |before: &mut Message| (before.kind, before.number) == (head.kind, head.number);
        let message = match self.continued.take_if(goes_on) {
            Some(message) => message,
            None if head.is_continued && self.continued.is_some() => {
                return Err(FrameError::Interleaved);
            }
            None => Message {
                kind: head.kind,
                number: head.number,
                time_left_ms: head.time_left_ms,
                body: Vec::new(),
            },
        };

        if head.is_continued && !(head.kind.is_request() || head.kind == Kind::RESPONSE) {
            return Err(FrameError::Unexpected(head.kind));
        }

        let left = head.length as usize;
        if message.body.len() + left > self.body_bytes_max {
            return Err(FrameError::TooLong { max: self.body_bytes_max });
        }
        Ok(Some(OpenRequest { head, message, crc: 0, left }))
    }

    /// Adds what has come of a frame's body.
    fn extend(&mut self, mut open: OpenRequest) -> Result<Progress, FrameError> {
        let arrived = &self.bytes[self.begin..];
        let part = &arrived[..open.left.min(arrived.len())];
        if open.message.body.is_empty() && !open.head.is_continued {
            open.message.body.reserve_exact(open.left);
        }

        open.message.body.extend_from_slice(part);
        open.crc = crc32c::crc32c_append(open.crc, part);
        open.left -= part.len();
        // Most reads within a long frame contain no head, although the link is busy.
        self.is_busy |= part.len() >= READ_BYTES_QUIET;
        self.begin += part.len();
        if open.left > 0 {
            self.open = Some(open);
            return Ok(Progress::Waits);
        }
        if open.crc != open.head.body_crc {
            return Err(FrameError::BodyChecksum);
        }

        let message = open.message;
        if open.head.is_continued {
            self.continued = Some(message);
            return Ok(Progress::Part);
        }
        if matches!(message.kind, Kind::CANCEL | Kind::REJECTION) {
            // Its sender does not continue the body.
            let _ = self.continued.take_if(|before| before.number == message.number);
        }

        Ok(Progress::Whole(message))
    }
}

/// What a frame's bytes have led to.
enum Progress {
    /// It is the last one of a message.
    Whole(Message),
    /// Further ones belong to its message.
    Part,
    /// More bytes of it are to come.
    Waits,
}

impl Default for Incoming {
    fn default() -> Self {
        Self::new()
    }
}
