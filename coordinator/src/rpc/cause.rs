//! The cause of a replica's failure, as far as its coordinator acts on it.
//!
//! It travels beside the text of the error, which is only for people.

use m3_metric::wire::{Reader, Wire, WireError};
use m3_peer::frame::{REJECTED, TOO_LARGE};

/// Why a replica has failed a request.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
#[repr(u8)]
pub enum Cause {
    /// Nothing has failed.
    #[default]
    Unstated = 0,
    Other = REJECTED,
    /// The replica has another placement than the request. One of the two nodes is about to adopt
    /// the other's, so a retry is worth waiting for.
    StalePlacement = 2,
    /// The node that reports the failure has no link to the replica. Either may be at fault.
    Unreachable = 3,
    /// The replica cannot read the bucket.
    Bucket = 4,
    /// The replica cannot read a block file.
    Disk = 5,
    /// The response is larger than a link carries.
    TooLarge = TOO_LARGE,
}

impl Cause {
    /// The cause with this number. Later releases may have more.
    pub(super) const fn of_code(code: u8) -> Self {
        match code {
            0 => Self::Unstated,
            2 => Self::StalePlacement,
            3 => Self::Unreachable,
            4 => Self::Bucket,
            5 => Self::Disk,
            TOO_LARGE => Self::TooLarge,
            _ => Self::Other,
        }
    }

    pub(crate) const fn stale_if(is_stale: bool) -> Self {
        if is_stale { Self::StalePlacement } else { Self::Other }
    }
}

/// Only for the field of a message, which is left out if it is empty.
impl Wire for Cause {
    fn write(&self, out: &mut Vec<u8>) {
        if *self != Self::Unstated {
            out.push(*self as u8);
        }
    }

    fn read(from: &mut Reader<'_>) -> Result<Self, WireError> {
        u8::read(from).map(Self::of_code)
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::rpc::{RpcError, WriteAck};
    use m3_peer::LinkError;

    const STALE_TEXT: &str = "stale placement: node a has another one";

    #[test]
    fn the_code_of_a_rejection_counts_and_not_its_text() {
        let cause = |code, text: &str| {
            let text = text.to_owned();
            RpcError::Link(LinkError::Rejected { node: "a".into(), code, text }).cause()
        };

        assert_eq!(cause(2, "in other words"), Cause::StalePlacement);
        assert_eq!(cause(REJECTED, STALE_TEXT), Cause::Other);
        assert_eq!(cause(200, STALE_TEXT), Cause::Other);
    }

    #[test]
    fn every_cause_survives_a_message() {
        use Cause::{Bucket, Disk, Other, StalePlacement, Unreachable, Unstated};
        for cause in [Unstated, Other, StalePlacement, Unreachable, Bucket, Disk, Cause::TooLarge] {
            let mut bytes = Vec::new();
            WriteAck { round: 7, result: None, cause }.write(&mut bytes);

            let ack = WriteAck::read(&mut Reader::new(&bytes, 1 << 20)).unwrap();
            assert_eq!((ack.round, ack.cause), (7, cause));
        }
    }
}
