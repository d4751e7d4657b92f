//! The order in which messages are sent, and what can be taken back.

use super::*;
use crate::incoming::Incoming;

fn long(number: u64) -> Message {
    Message::about(number, Kind::RESPONSE, vec![number as u8; PART_BYTES * 4])
}

fn short(number: u64) -> Message {
    Message::about(number, Kind::RESPONSE, vec![number as u8; 10])
}

/// The numbers of the messages in the order in which they are whole.
fn order(outgoing: &mut Outgoing, mut between: impl FnMut(&mut Outgoing, usize)) -> Vec<u64> {
    let mut incoming = Incoming::new();
    incoming.agree(GREETING_VERSION, 1 << 30);

    let mut found = Vec::new();
    for round in 0.. {
        between(outgoing, round);
        if outgoing.is_empty() {
            break;
        }

        let mut buffer = incoming.buffer();
        outgoing.fill(&mut buffer);
        incoming.put(buffer);
        while let Some(message) = incoming.next().unwrap() {
            found.push(message.number);
        }
    }

    found
}

#[test]
fn short_messages_do_not_wait_for_long_ones() {
    let mut outgoing = Outgoing::new();
    outgoing.push(long(1));
    outgoing.push(long(2));
    let order = order(&mut outgoing, |outgoing, round| {
        if round == 1 || round == 6 {
            outgoing.push(short(10 + round as u64));
        }
    });
    assert_eq!(order, [11, 1, 16, 2]);
}

#[test]
fn what_was_not_sent_can_be_taken_back() {
    let mut outgoing = Outgoing::new();
    let response = Kind::RESPONSE;
    [long(1), long(2), short(3)].into_iter().for_each(|message| outgoing.push(message));
    assert_eq!(outgoing.withdraw(response, 3), Withdrawn::All);
    assert_eq!(outgoing.withdraw(response, 3), Withdrawn::Nothing);

    outgoing.fill(&mut Vec::new());
    assert_eq!(outgoing.withdraw(response, 2), Withdrawn::All);
    assert_eq!(outgoing.bytes(), PART_BYTES * 3);
    assert_eq!(outgoing.withdraw(response, 1), Withdrawn::Rest);
    assert_eq!((outgoing.bytes(), outgoing.is_empty()), (0, true));

    outgoing.push(long(4));
    assert_eq!(order(&mut outgoing, |_, _| {}), [4]);
}
