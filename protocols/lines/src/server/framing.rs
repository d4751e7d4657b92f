//! Finds the boundaries of lines or messages in a stream, so that only complete ones are handled.
#![warn(clippy::arithmetic_side_effects)]

use m3_formats::carbon::PREFIX_BYTES;

/// How a stream is divided.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Framing {
    /// A newline ends each line. A line of more than this many bytes is skipped.
    Lines(usize),
    /// Each message has a four-byte big-endian length prefix. A message of more than this many
    /// bytes closes the connection.
    Messages(usize),
}

/// The framing state of one connection.
#[derive(Debug)]
pub(super) struct Framer {
    framing: Framing,
    /// Bytes at the beginning of the buffer that have no newline.
    searched: usize,
    /// The rest of a long line is still coming.
    is_skipping: bool,
    /// Whether the first line is still to be examined.
    is_first: bool,
}

/// What to do with the start of the buffer.
#[derive(Debug, PartialEq, Eq)]
pub(super) enum Frame {
    /// This many bytes, possibly zero, are complete lines or messages.
    Whole(usize),
    /// This many bytes belong to a line that is too long.
    Skip(usize),
    /// A message is too long, so nothing after it can be read.
    Broken,
    /// The client speaks HTTP or TLS, so nothing that it sends may be handled.
    OtherProtocol,
}

impl Framer {
    pub(super) fn new(framing: Framing) -> Self {
        Self { framing, searched: 0, is_skipping: false, is_first: true }
    }

    /// Examines the buffered bytes. The caller removes those that the result covers.
    pub(super) fn cut(&mut self, waiting: &[u8]) -> Frame {
        match self.framing {
            Framing::Lines(most) => {
                let frame = self.cut_lines(waiting, most);
                let is_first = frame != Frame::Whole(0) && std::mem::take(&mut self.is_first);
                if is_first && is_of_browser(waiting) { Frame::OtherProtocol } else { frame }
            }
            Framing::Messages(most) => cut_messages(waiting, most),
        }
    }

    fn cut_lines(&mut self, waiting: &[u8], most: usize) -> Frame {
        if self.is_skipping {
            let end = memchr::memchr(b'\n', waiting);
            self.is_skipping = end.is_none();
            return Frame::Skip(end.map_or(waiting.len(), |end| end.saturating_add(1)));
        }

        let fresh = waiting.get(self.searched..).unwrap_or_default();
        if let Some(end) = memchr::memrchr(b'\n', fresh) {
            let whole = self.searched.saturating_add(end).saturating_add(1);
            self.searched = waiting.len().saturating_sub(whole);
            return Frame::Whole(whole);
        }

        self.searched = waiting.len();
        if waiting.len() <= most {
            return Frame::Whole(0);
        }

        self.searched = 0;
        self.is_skipping = true;
        Frame::Skip(waiting.len())
    }

    /// Whether the bytes left when the client closes can be handled, as a last line without a
    /// newline.
    pub(super) fn may_end_here(&self) -> bool {
        matches!(self.framing, Framing::Lines(_)) && !self.is_skipping
    }
}

/// Whether a stream begins as a browser's does. Any web page can have a request sent to this port,
/// with valid lines in its body. `start` has the first line, or a part of one that is too long.
fn is_of_browser(start: &[u8]) -> bool {
    const TLS_HANDSHAKE: &[u8] = b"\x16\x03";

    let method_len = start.iter().take_while(|byte| byte.is_ascii_uppercase()).count();
    let has_method = method_len > 0 && start[method_len..].starts_with(b" /");
    // The name of a StatsD metric may begin like a request.
    let has_version = |end: usize| start[..end].ends_with(b" HTTP/1.1\r");
    start.starts_with(TLS_HANDSHAKE)
        || has_method && memchr::memchr(b'\n', start).is_none_or(has_version)
}

fn cut_messages(waiting: &[u8], most: usize) -> Frame {
    let mut whole = 0_usize;
    loop {
        let rest = waiting.get(whole..).unwrap_or_default();
        let Some(prefix) = rest.first_chunk::<PREFIX_BYTES>() else { return Frame::Whole(whole) };
        let len = u32::from_be_bytes(*prefix) as usize;
        if len > most {
            // The messages before it are valid.
            return if whole > 0 { Frame::Whole(whole) } else { Frame::Broken };
        }

        let end = len.saturating_add(PREFIX_BYTES);
        if rest.len() < end {
            return Frame::Whole(whole);
        }
        whole = whole.saturating_add(end);
    }
}

#[cfg(test)]
#[allow(clippy::arithmetic_side_effects, reason = "a test's own numbers")]
mod tests {
    use super::{Frame, Framer, Framing};

    /// What a stream gives when it arrives in pieces of `size` bytes.
    fn feed(framing: Framing, stream: &[u8], size: usize) -> (Vec<u8>, usize, bool) {
        let mut framer = Framer::new(framing);
        let mut whole = Vec::new();
        let mut skipped = 0;
        let mut waiting = Vec::new();

        for piece in stream.chunks(size) {
            waiting.extend_from_slice(piece);
            loop {
                assert!(waiting.len() <= 14 + size, "more than a line or a message waits");
                match framer.cut(&waiting) {
                    Frame::Whole(0) => break,
                    Frame::Whole(len) => whole.extend(waiting.drain(..len)),
                    Frame::Skip(len) => {
                        skipped += len;
                        waiting.drain(..len);
                    }
                    Frame::Broken | Frame::OtherProtocol => return (whole, skipped, true),
                }

                if waiting.is_empty() {
                    break;
                }
            }
        }

        (whole, skipped, false)
    }

    #[test]
    fn lines_are_whole_and_a_long_one_is_left_out_however_they_arrive() {
        let stream = b"a 1 2\nb 1 2\n\nxxxxxxxxxxxxxxxxxxxx\nc 1 2\nrest";
        for size in 1..stream.len() {
            let (whole, skipped, _) = feed(Framing::Lines(10), stream, size);
            // A long line that arrives in one piece needs no buffering, so it may pass.
            let all = String::from_utf8(whole).unwrap();
            assert!(all.starts_with("a 1 2\nb 1 2\n\n") && all.ends_with("c 1 2\n"), "{all}");
            assert_eq!(all.len() + skipped, stream.len() - 4, "pieces of {size}");
            assert!(size > 3 || skipped == 21);
        }
    }

    #[test]
    fn nothing_of_a_browsers_request_is_handled_however_it_arrives() {
        let long = format!("POST /{} HTTP/1.1\r\n\r\na:1|c\n", "x".repeat(30));
        for stream in ["PUT / HTTP/1.1\r\n\r\na:1|c\n", &long, "\x16\x03\x01\na:1|c\n"] {
            for size in 1..=stream.len() {
                let fed = feed(Framing::Lines(14), stream.as_bytes(), size);
                assert_eq!(fed, (Vec::new(), 0, true), "{stream:?} in pieces of {size}");
            }
        }
        let timers = b"GET /a:1|ms\nGET /b:1|ms\n";
        assert_eq!(feed(Framing::Lines(14), timers, 1), (timers.to_vec(), 0, false));
    }

    #[test]
    fn messages_are_whole_and_a_long_one_breaks_the_stream() {
        let stream = b"\0\0\0\x03abc\0\0\0\0\0\0\0\x02de\0\0\0\x0bno";
        for size in 1..stream.len() {
            let (whole, skipped, is_broken) = feed(Framing::Messages(10), stream, size);
            assert_eq!((whole, skipped), (stream[..17].to_vec(), 0), "pieces of {size}");
            assert!(is_broken);
        }
    }
}
