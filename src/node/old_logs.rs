//! Core 0 follows the cores through the commit logs of earlier runs: all replay them, all flush
//! what they have replayed, and only then the logs are released.

use super::core::Core;
use m3_io::{ReplyTo, spawn};
use m3_shard::commitlog::{LogFailed, SegmentId, release};
use m3_state::message::NodeMessage;
use std::cell::RefCell;
use std::rc::Rc;

pub(super) struct OldLogs {
    core: Rc<Core>,
    /// The cores that wait for the others during the replay.
    at_barrier: RefCell<Vec<ReplyTo<()>>>,
    /// How many cores have flushed, and the corrupt segments that they found.
    flushed: RefCell<(usize, Vec<SegmentId>)>,
}

impl OldLogs {
    pub(super) fn new(core: Rc<Core>) -> Self {
        Self { core, at_barrier: RefCell::default(), flushed: RefCell::default() }
    }

    /// Responds to all cores once the last one has reached the barrier.
    pub(super) fn reach_barrier(&self, back: ReplyTo<()>) {
        let mut waiting = self.at_barrier.borrow_mut();
        waiting.push(back);
        if waiting.len() == self.core.port.peers().count() {
            waiting.drain(..).for_each(|back| back.send(()));
        }
    }

    /// Counts one more core whose replayed samples are all in block files. After the last one, the
    /// commit logs of earlier runs are released.
    pub(super) fn flushed(self: &Rc<Self>, corrupt: Vec<SegmentId>) {
        let count = {
            let mut flushed = self.flushed.borrow_mut();
            flushed.0 += 1;
            flushed.1.extend(corrupt);
            flushed.0
        };
        if count < self.core.port.peers().count() {
            return;
        }

        let this = Rc::clone(self);
        spawn(async move {
            let options = this.core.node.log().options();
            let dir = options.dir.clone();
            let epoch = options.epoch;
            let corrupt = this.flushed.take().1;
            let _no_snapshot = this.core.node.files.hold_snapshots().await;
            if let Err(error) = release::old_logs(&dir, epoch, &corrupt).await {
                panic!("{}", LogFailed::after("release the logs of earlier runs", &error));
            }

            for peer in this.core.port.peers() {
                let _ = this.core.port.send(peer, NodeMessage::OldLogsGone).await;
            }
        });
    }
}
