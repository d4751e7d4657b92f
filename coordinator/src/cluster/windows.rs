//! Downsampling in a cluster: one node, the *leader*, has windows computed from what a majority of
//! the replicas has (decision 0032).
//!
//! Every node closes windows by its own clock, which only means that it records later samples of
//! them as late. Core 0 of each polls the status of the others, and all choose the same leader
//! (`poll`). The leader has the windows computed that have ended, and recomputed those that a node
//! reports because their samples have changed (`crate::downsample`).
//!
//! Invariant: a replica is read for a window only after it has closed it. So a sample that it
//! stores is either read, or recorded as late.

pub(crate) mod poll;

use super::Cluster;
use crate::message::windows::WindowsError;
use crate::rpc::{self, GetWindowStatus, WindowStatus};
use m3_dbnode::downsample::Progress;
use m3_io::{Semaphore, spawn_join};
use m3_metric::Span;
use m3_peer::To;
use poll::Poll;
use std::cell::{Cell, RefCell};
use std::collections::{BTreeMap, BTreeSet};
use std::rc::Rc;
use std::sync::Arc;
use std::time::Duration;

/// A node that takes longer to report its status counts as down.
const POLL_WITHIN: Duration = Duration::from_secs(3);

/// What core 0 knows of the cluster's windows.
pub struct Windows {
    levels: RefCell<BTreeMap<Span, WindowStatus>>,
    /// Admits one job at a time: a running sum continues from what the last one has stored.
    pub(crate) turn: Semaphore,
    /// Backoff level: each failed job halves what is read at once, and successes slowly undo it.
    pub(crate) backoff: Cell<u32>,
}

impl Default for Windows {
    fn default() -> Self {
        Self { levels: RefCell::default(), turn: Semaphore::new(1), backoff: Cell::new(0) }
    }
}

impl Windows {
    /// Notes that all cores have closed windows until `closed_ns`, and that those until `due_ns`
    /// are due. `recorded` is the progress that the disk has.
    pub fn set_closed(&self, resolution: Span, closed_ns: i64, due_ns: i64, recorded: Progress) {
        let mut levels = self.levels.borrow_mut();
        let own = levels.entry(resolution).or_insert_with(|| WindowStatus::new(recorded));
        (own.closed_ns, own.due_ns) = (closed_ns, due_ns);
    }

    /// Forgets all resolutions but these.
    pub fn keep(&self, resolutions: &BTreeSet<Span>) {
        self.levels.borrow_mut().retain(|resolution, _| resolutions.contains(resolution));
    }

    /// How far windows are computed, as far as this node has heard.
    #[must_use]
    pub fn progress(&self, resolution: Span) -> Option<Progress> {
        self.levels.borrow().get(&resolution).map(|own| own.progress)
    }

    /// The time span of the windows that are due and not computed, at the worst resolution.
    #[must_use]
    pub fn behind(&self) -> Span {
        let behind = |own: &WindowStatus| own.due_ns.saturating_sub(own.progress.until_ns);
        Span(self.levels.borrow().values().map(behind).fold(0, i64::max))
    }

    pub(crate) fn change(&self, resolution: Span, change: impl FnOnce(&mut WindowStatus)) {
        if let Some(own) = self.levels.borrow_mut().get_mut(&resolution) {
            change(own);
        }
    }
}

impl Cluster {
    /// What the node knows of windows; on core 0.
    #[must_use]
    pub const fn windows(&self) -> &Windows {
        &self.windows
    }

    /// Whether the placement gives this node shards, even ones that it still copies. Otherwise it
    /// has no part in windows.
    #[must_use]
    pub fn has_windows(&self) -> bool {
        let is_own = |id: &Arc<str>| self.is_me(id) && self.owns_address();
        self.layout().is_some_and(|all| all.topology.storing().any(is_own))
    }

    /// The status of this node; `None` if it has closed no such window.
    pub(crate) fn window_status(&self, resolution: Span) -> Option<WindowStatus> {
        let mut own = self.windows.levels.borrow().get(&resolution)?.clone();
        own.rules = self.node.catalog().downsampling.in_cluster?;
        own.best.take_if(|best| !self.is_up(&best.node));
        Some(own)
    }

    /// Gets the status of all nodes, and adopts their progress.
    pub(crate) async fn poll(self: &Rc<Self>, resolution: Span) -> Result<Poll, WindowsError> {
        let call = |node: Arc<str>| {
            let links = Rc::clone(&self.links);
            spawn_join(async move {
                let request = GetWindowStatus { resolution };
                let status = rpc::call(&links, To::node(&node), request, POLL_WITHIN).await;
                Some((node, status.ok()??))
            })
        };
        let mut nodes = BTreeMap::new();
        for pending in self.others().into_iter().map(call).collect::<Vec<_>>() {
            nodes.extend(pending.await);
        }
        let own = self.window_status(resolution).ok_or(WindowsError::NothingClosed)?;
        nodes.insert(Arc::clone(&self.me.id), own);
        let poll =
            Poll { me: Arc::clone(&self.me.id), resolution, now_ns: self.node.now_ns(), nodes };
        self.windows.change(resolution, |own| {
            (own.progress, own.best) = (poll.progress(), Some(poll.best()));
        });
        Ok(poll)
    }
}
