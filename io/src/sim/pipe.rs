//! One direction of a simulated connection.
//!
//! Within a host both ends see at once what one of them does. Between hosts everything travels: an
//! end and a reset arrive after the bytes that were sent before, and nothing arrives while the link
//! is cut.

use std::collections::VecDeque;
use std::io;
use std::task::Waker;

use super::HostId;

/// A time of arrival that is not known before the link is healed.
pub(super) const NEVER: u64 = u64::MAX;

/// How a direction ends for one of its sides.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Ending {
    /// Nothing more is sent.
    Closed,
    /// The connection is broken.
    Reset,
}

impl Ending {
    pub(super) fn read_error(self) -> io::Result<()> {
        match self {
            Self::Closed => Ok(()),
            Self::Reset => Err(io::Error::from_raw_os_error(libc::ECONNRESET)),
        }
    }

    pub(super) fn write_error(self) -> io::Error {
        io::Error::from_raw_os_error(match self {
            Self::Closed => libc::EPIPE,
            Self::Reset => libc::ECONNRESET,
        })
    }
}

/// What travels.
#[derive(Debug)]
pub(super) enum Piece {
    Bytes(Vec<u8>),
    Ending(Ending),
}

/// One direction of a connection.
#[derive(Debug, Default)]
pub(super) struct Pipe {
    pub(super) from: HostId,
    pub(super) to: HostId,
    /// Whether `from` has opened the connection.
    pub(super) is_of_client: bool,
    /// Pieces with their times of arrival, which never decrease.
    pub(super) pieces: VecDeque<(u64, Piece)>,
    pub(super) bytes: usize,
    /// What the reader gets after the pieces.
    pub(super) read_end: Option<Ending>,
    /// What the writer gets from now on.
    pub(super) write_end: Option<Ending>,
    /// The reader is gone, so the host responds to data with a reset.
    pub(super) is_unread: bool,
    /// Nothing arrives before.
    pub(super) not_before: u64,
    pub(super) reader: Option<Waker>,
    pub(super) writer: Option<Waker>,
}

impl Pipe {
    pub(super) fn wake(&mut self) {
        self.reader.take().into_iter().chain(self.writer.take()).for_each(Waker::wake);
    }

    pub(super) fn is_remote(&self) -> bool {
        self.from != self.to
    }

    /// Ends the direction for both sides at once. Nobody reads what is on its way to a reset.
    pub(super) fn end(&mut self, how: Ending) {
        if how == Ending::Reset {
            self.discard();
            self.read_end = Some(how);
            self.write_end = Some(how);
        } else {
            self.read_end.get_or_insert(how);
            self.write_end.get_or_insert(how);
        }
        self.wake();
    }

    /// Forgets what is on its way.
    pub(super) fn discard(&mut self) {
        self.pieces.clear();
        self.bytes = 0;
    }

    /// Adds a piece that arrives at `when`, but not before those that were sent earlier.
    pub(super) fn push(&mut self, when: u64, piece: Piece) {
        let after = self.pieces.back().map_or(0, |(when, _)| *when).max(self.not_before);
        if let Piece::Bytes(bytes) = &piece {
            self.bytes += bytes.len();
        }
        self.pieces.push_back((when.max(after), piece));
        self.reader.take().into_iter().for_each(Waker::wake);
    }

    /// Keeps only the first `count` bytes that are on their way. Then, at `when`, it breaks.
    pub(super) fn break_after(&mut self, mut count: usize, when: u64) {
        let pieces = std::mem::take(&mut self.pieces);
        self.bytes = count;
        for (when, piece) in pieces {
            let Piece::Bytes(mut bytes) = piece else { break };
            bytes.truncate(count);
            count -= bytes.len();
            if !bytes.is_empty() {
                self.pieces.push_back((when, Piece::Bytes(bytes)));
            }
        }

        self.write_end = Some(Ending::Reset);
        self.push(when, Piece::Ending(Ending::Reset));
        self.wake();
    }

    /// Holds what has not arrived at `now` until the link is healed.
    pub(super) fn hold(&mut self, now: u64) {
        let late = self.pieces.iter_mut().filter(|(when, _)| *when > now);
        late.for_each(|(when, _)| *when = NEVER);
    }

    /// Delivers the held pieces at `when`.
    pub(super) fn release(&mut self, when: u64) {
        let held = self.pieces.iter_mut().filter(|(at, _)| *at == NEVER);
        held.for_each(|(at, _)| *at = when);
        self.wake();
    }

    /// Delays all pieces until `when`.
    pub(super) fn stall(&mut self, when: u64) {
        self.not_before = when;
        self.pieces.iter_mut().for_each(|(at, _)| *at = when.max(*at));
    }

    /// Whether a reader at `now` has everything and will get no more.
    pub(super) fn is_over(&self, now: u64) -> bool {
        match self.pieces.front() {
            None => self.read_end.is_some(),
            Some((when, Piece::Ending(_))) => *when <= now,
            Some(_) => false,
        }
    }
}
