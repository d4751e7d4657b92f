//! What another node sends: greetings, and frames. Most bytes have wrong checksums, so they are
//! also taken as a list of frames that get the right ones.

use crate::cut::Cut;
use m3_peer::frame::{FrameError, Head, Kind, Message};
use m3_peer::greeting::{Hello, TICKET_BYTES, Ticket, Welcome};
use m3_peer::incoming::Incoming;
use m3_peer::outgoing::Outgoing;

const VERSION: u8 = 1;
const BODY_BYTES_MAX: usize = 1000;
/// Most memory of a reader: a body that has grown, and its buffer.
const MEMORY_MAX: usize = 2 * BODY_BYTES_MAX + (128 << 10);
/// Bytes of a frame in the list, before its body: kind, flags, number, length.
const RECORD_BYTES: usize = 4;

/// The messages before the first error, and that error.
type Read = (Vec<Message>, Option<FrameError>);

pub fn run(data: &[u8]) {
    greetings(data);
    check(data);
    check(&frames(data));
}

fn greetings(data: &[u8]) {
    if let Ok(hello) = Hello::decode(data) {
        assert_eq!(Hello::decode(&hello.encode()), Ok(hello));
    }
    if let Ok(welcome) = Welcome::decode(data) {
        assert_eq!(Welcome::decode(&welcome.encode()), Ok(welcome));
    }
    if let Some(first) = data.first_chunk::<TICKET_BYTES>()
        && let Ok(ticket) = Ticket::decode(*first)
    {
        assert_eq!(Ticket::decode(ticket.encode()), Ok(ticket));
    }
}

/// Frames with the kinds, flags, numbers and lengths that `data` says, and true checksums.
fn frames(data: &[u8]) -> Vec<u8> {
    let mut out = Vec::new();
    let mut rest = data;

    while let Some(([kind, flags, number, length], after)) =
        rest.split_first_chunk::<RECORD_BYTES>()
    {
        let (body, later) = after.split_at(after.len().min(usize::from(*length)));
        let head = Head {
            version: VERSION,
            kind: Kind(*kind),
            is_continued: flags & 1 == 1,
            length: body.len() as u32,
            body_crc: crc32c::crc32c(body),
            number: u64::from(*number),
            time_left_ms: 0,
        };
        out.extend(head.encode());
        out.extend(body);
        rest = later;
    }

    out
}

fn check(bytes: &[u8]) {
    let whole = read(bytes, Cut::Whole);
    for cut in Cut::all(bytes) {
        assert!(whole == read(bytes, cut), "cut as {cut:?}");
    }

    let mut outgoing = Outgoing::new();
    outgoing.agree(VERSION);
    whole.0.iter().for_each(|message| outgoing.push(message.clone()));

    let mut again = Vec::new();
    while !outgoing.is_empty() {
        outgoing.fill(&mut again);
    }

    assert!(read(&again, Cut::Whole) == (whole.0, None), "written and read again");
}

fn read(bytes: &[u8], cut: Cut) -> Read {
    let mut incoming = Incoming::new();
    incoming.agree(VERSION, BODY_BYTES_MAX);

    let mut found = Vec::new();
    let mut at = 0;

    for end in cut.ends(bytes.len()) {
        while at < end {
            let mut buffer = incoming.buffer();
            let room = buffer.capacity() - buffer.len();
            assert!(room > 0, "there is room to read into");

            let next = end.min(at + room);
            buffer.extend_from_slice(&bytes[at..next]);
            incoming.put(buffer);
            at = next;

            loop {
                match incoming.next() {
                    Ok(Some(message)) => {
                        assert!(message.body.len() <= BODY_BYTES_MAX);
                        found.push(message);
                    }
                    Ok(None) => break,
                    Err(error) => return (found, Some(error)),
                }
            }

            assert!(incoming.held_bytes() <= MEMORY_MAX, "{} bytes", incoming.held_bytes());
        }
    }

    (found, None)
}
