//! What core 0 knows of the windows of each resolution, and how it gets the same from the other
//! nodes.

use super::WindowEvaluator;
use super::poll::Poll;
use crate::cluster::Cluster;
use crate::message::windows::WindowsError;
use crate::rpc::{self, GetWindowStatus, WindowStatus};
use m3_dbnode::downsample::Progress;
use m3_io::{Semaphore, spawn_join};
use m3_metric::Span;
use m3_peer::To;
use std::cell::{Cell, RefCell};
use std::collections::{BTreeMap, BTreeSet};
use std::rc::Rc;
use std::sync::Arc;
use std::time::Duration;

/// A node that takes longer to report its status counts as down.
const POLL_WITHIN: Duration = Duration::from_secs(3);

/// This node's status for each resolution.
pub struct WindowStatuses {
    levels: RefCell<BTreeMap<Span, WindowStatus>>,
    /// Admits one job at a time: a running sum continues from what the last one has stored.
    pub(crate) turn: Semaphore,
    /// Backoff level: each failed job halves what is read at once, and successes slowly undo it.
    pub(crate) backoff: Cell<u32>,
}

impl Default for WindowStatuses {
    fn default() -> Self {
        Self { levels: RefCell::default(), turn: Semaphore::new(1), backoff: Cell::new(0) }
    }
}

impl WindowStatuses {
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
    /// Whether the placement gives this node shards, even ones that it still copies. Otherwise it
    /// has no part in windows.
    #[must_use]
    pub fn has_windows(&self) -> bool {
        let is_own = |id: &Arc<str>| self.is_me(id) && self.owns_address();
        self.layout().is_some_and(|all| all.topology.storing().any(is_own))
    }
}

impl WindowEvaluator {
    /// The status of this node; `None` if it has closed no such window.
    pub(super) fn status(&self, resolution: Span) -> Option<WindowStatus> {
        let mut own = self.statuses.levels.borrow().get(&resolution)?.clone();
        own.rules = self.node.catalog().downsampling.digest;
        own.best.take_if(|best| self.cluster.get().is_some_and(|all| !all.is_up(&best.node)));
        Some(own)
    }

    /// Gets the status of all nodes, and adopts their progress.
    pub(crate) async fn poll(&self, resolution: Span) -> Result<Poll, WindowsError> {
        let (mut me, mut nodes) = (Arc::from(""), BTreeMap::new());
        if let Some(cluster) = self.cluster.get() {
            let call = |node: Arc<str>| {
                let links = Rc::clone(&cluster.links);
                spawn_join(async move {
                    let request = GetWindowStatus { resolution };
                    let status = rpc::call(&links, To::node(&node), request, POLL_WITHIN).await;
                    Some((node, status.ok()??))
                })
            };
            for pending in cluster.others().into_iter().map(call).collect::<Vec<_>>() {
                nodes.extend(pending.await);
            }
            me = Arc::clone(&cluster.me.id);
        }
        nodes.insert(Arc::clone(&me), self.status(resolution).ok_or(WindowsError::NothingClosed)?);
        let poll = Poll { me, resolution, now_ns: self.node.now_ns(), nodes };
        self.statuses.change(resolution, |own| {
            (own.progress, own.best) = (poll.progress(), Some(poll.best()));
        });
        Ok(poll)
    }
}
