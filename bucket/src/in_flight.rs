//! The pieces of objects that a core is requesting, so that concurrent reads request each once.

use crate::cache::PieceKey;
use m3_io::local::{Notified, Notify};
use m3_shard::block::ObjectId;
use std::cell::RefCell;
use std::collections::hash_map::{Entry, HashMap};

#[derive(Debug, Default)]
pub(crate) struct InFlight {
    /// For each piece, what tells of the end of the read that requests it.
    pieces: RefCell<HashMap<PieceKey, Notify>>,
}

/// The pieces that a read has to request. Others wait for them until this is dropped.
pub(crate) struct OwnPieces<'a> {
    in_flight: &'a InFlight,
    object: ObjectId,
    pub(crate) pieces: Vec<u64>,
    ended: Notify,
}

/// The pieces that other reads are requesting.
#[derive(Default)]
pub(crate) struct OthersPieces {
    pub(crate) pieces: Vec<u64>,
    ended: Vec<Notified>,
}

impl InFlight {
    /// Divides the `pieces` that a read needs, keeping their order. The read must drop its own
    /// before it waits for the others.
    pub(crate) fn divide(
        &self,
        object: ObjectId,
        pieces: Vec<u64>,
    ) -> (OwnPieces<'_>, OthersPieces) {
        let mut own = OwnPieces { in_flight: self, object, pieces: vec![], ended: Notify::new() };
        let mut others = OthersPieces::default();

        for piece in pieces {
            match self.pieces.borrow_mut().entry((object, piece)) {
                Entry::Vacant(entry) => {
                    entry.insert(own.ended.clone());
                    own.pieces.push(piece);
                }
                Entry::Occupied(entry) => {
                    others.ended.push(entry.get().notified());
                    others.pieces.push(piece);
                }
            }
        }
        (own, others)
    }
}

impl Drop for OwnPieces<'_> {
    fn drop(&mut self) {
        for piece in &self.pieces {
            self.in_flight.pieces.borrow_mut().remove(&(self.object, *piece));
        }
        self.ended.notify_waiters();
    }
}

impl OthersPieces {
    /// Waits until their reads have succeeded, failed or been canceled.
    pub(crate) async fn wait(&mut self) {
        for ended in self.ended.drain(..) {
            ended.await;
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use m3_shard::block::RandomId;
    use std::pin::pin;
    use std::task::{Context, Waker};

    #[test]
    fn a_piece_has_one_reader_until_that_one_ends() {
        let object = |id| ObjectId { store: RandomId([1; 16]), id: RandomId([id; 16]) };
        let in_flight = InFlight::default();
        let (first, _) = in_flight.divide(object(1), vec![1, 2]);
        let (second, mut others) = in_flight.divide(object(1), vec![0, 2, 3]);
        assert_eq!((&second.pieces[..], &others.pieces[..]), (&[0, 3][..], &[2][..]));
        assert_eq!(in_flight.divide(object(2), vec![2]).0.pieces, [2]);

        let mut context = Context::from_waker(Waker::noop());
        let mut waiting = pin!(others.wait());
        drop(second);
        assert!(waiting.as_mut().poll(&mut context).is_pending());
        drop(first);
        assert!(waiting.poll(&mut context).is_ready());
        assert!(in_flight.pieces.borrow().is_empty());
    }
}
