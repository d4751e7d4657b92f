//! What waits to be sent on a link, and how it becomes bytes.
//!
//! Long bodies are cut, and whole ones go in between: a large response does not delay a small one.
//! Long ones follow each other, so that the other end holds parts of one body at a time.

#[cfg(test)]
mod tests;

use std::collections::VecDeque;

use crate::frame::{GREETING_VERSION, Head, Kind, Message};

/// Longer bodies are cut into parts of this many bytes.
pub const PART_BYTES: usize = 256 << 10;

/// Writes one direction of a link.
#[derive(Debug)]
pub struct Outgoing {
    version: u8,
    /// Each message with the protocol version that was in use when it was queued.
    whole: VecDeque<(u8, Message)>,
    long: VecDeque<(u8, Message)>,
    /// Bytes of the first long one that have been sent.
    sent: usize,
    /// Bytes of all bodies here.
    bytes: usize,
}

/// How much of a message was still here.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Withdrawn {
    /// All of it: the other end will never hear of it.
    All,
    /// Not its beginning.
    Rest,
    Nothing,
}

impl Outgoing {
    /// Begins with handshake messages.
    #[must_use]
    pub fn new() -> Self {
        let whole = VecDeque::new();
        let long = VecDeque::new();
        Self { version: GREETING_VERSION, whole, long, sent: 0, bytes: 0 }
    }

    /// What comes from now on has `version`.
    pub fn agree(&mut self, version: u8) {
        self.version = version;
    }

    /// Whether the handshake is over.
    #[must_use]
    pub fn is_agreed(&self) -> bool {
        self.version != GREETING_VERSION
    }

    /// Bytes of bodies that wait.
    #[must_use]
    pub fn bytes(&self) -> usize {
        self.bytes
    }

    /// Whether nothing waits.
    #[must_use]
    pub fn is_empty(&self) -> bool {
        self.whole.is_empty() && self.long.is_empty()
    }

    /// Adds a message.
    pub fn push(&mut self, message: Message) {
        self.bytes += message.body.len();
        let queue = if message.body.len() <= PART_BYTES { &mut self.whole } else { &mut self.long };
        queue.push_back((self.version, message));
    }

    /// Takes back what waits of a message.
    pub fn withdraw(&mut self, kind: Kind, number: u64) -> Withdrawn {
        let is_it = |(_, message): &(u8, Message)| message.kind == kind && message.number == number;
        if let Some(at) = self.whole.iter().position(is_it) {
            let removed = self.whole.remove(at);
            self.bytes -= removed.map_or(0, |(_, message)| message.body.len());
            return Withdrawn::All;
        }
        let Some(at) = self.long.iter().position(is_it) else { return Withdrawn::Nothing };
        let removed = self.long.remove(at);
        let sent = if at == 0 { std::mem::take(&mut self.sent) } else { 0 };
        self.bytes -= removed.map_or(0, |(_, message)| message.body.len()) - sent;
        if sent == 0 { Withdrawn::All } else { Withdrawn::Rest }
    }

    /// Appends the next frames to `out`: whole messages of some [`PART_BYTES`], and one part of a
    /// long one.
    pub fn fill(&mut self, out: &mut Vec<u8>) {
        let end = out.len() + PART_BYTES;
        while out.len() < end
            && let Some((version, message)) = self.whole.pop_front()
        {
            self.bytes -= message.body.len();
            put_frame(out, version, &message, &message.body, false);
        }

        let Some((version, message)) = self.long.front() else { return };
        let rest = &message.body[self.sent..];
        let part = &rest[..rest.len().min(PART_BYTES)];
        let is_continued = part.len() < rest.len();
        put_frame(out, *version, message, part, is_continued);
        self.sent += part.len();
        self.bytes -= part.len();
        if !is_continued {
            self.long.pop_front();
            self.sent = 0;
        }
    }
}

impl Default for Outgoing {
    fn default() -> Self {
        Self::new()
    }
}

fn put_frame(out: &mut Vec<u8>, version: u8, message: &Message, part: &[u8], is_continued: bool) {
    let head = Head {
        version,
        kind: message.kind,
        is_continued,
        length: part.len() as u32,
        body_crc: crc32c::crc32c(part),
        number: message.number,
        time_left_ms: message.time_left_ms,
    };
    out.extend_from_slice(&head.encode());
    out.extend_from_slice(part);
}
