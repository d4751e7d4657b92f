//! Keeps the downsampler in step with storage: closes windows, and finds out which of them have
//! samples from before a start or a change of the rules.

use super::find::Scanner;
use super::state::CoreState;
use crate::downsample::Downsampler;
use crate::forward::LateSamples;
use m3_io::{Gate, Semaphore, boxed, time, yield_now};
use m3_metric::{NamespaceId, SeriesOrdinal, Span};
use m3_shard::ReadBuffer;
use std::cell::{Cell, Ref, RefCell};
use std::rc::Rc;
use std::sync::Arc;
use std::time::Duration;

/// Series whose cached routes are cleared between two yields.
const SERIES_AT_ONCE: usize = 4096;
/// Timeout for finding the newest sample.
const READ_MAX: Duration = Duration::from_secs(600);

/// Owns a core's downsampler, and reads storage for it.
pub struct WindowManager {
    pub(super) state: Rc<CoreState>,
    pub(super) scanner: Rc<Scanner>,
    pub(super) downsampler: RefCell<Downsampler>,
    pub(super) late_samples: RefCell<LateSamples>,
    /// Whether the dirty-window files of an earlier run were loaded.
    pub(super) is_restored: Cell<bool>,
    /// Held while the dirty-window file is written or linked into a snapshot.
    pub(super) late_file_lock: Semaphore,
    /// The writes with late samples that are in progress.
    pub(super) late_writes: Gate,
}

impl WindowManager {
    pub(super) fn new(state: Rc<CoreState>, scanner: Rc<Scanner>) -> Self {
        let mut downsampler = Downsampler::new(state.shared.shards);
        downsampler.set(Arc::clone(&state.catalog.borrow().downsampling), time::wall_ns());

        let downsampler = RefCell::new(downsampler);
        let late_file_lock = Semaphore::new(1);
        let late_writes = Gate::new();
        Self {
            state,
            scanner,
            downsampler,
            late_samples: RefCell::default(),
            is_restored: Cell::default(),
            late_file_lock,
            late_writes,
        }
    }

    #[must_use]
    pub fn downsampler(&self) -> Ref<'_, Downsampler> {
        self.downsampler.borrow()
    }

    /// Lets `work` change the downsampler.
    pub fn with_downsampler<T>(&self, work: impl FnOnce(&mut Downsampler) -> T) -> T {
        work(&mut self.downsampler.borrow_mut())
    }

    /// After a start, or if the rules have changed: makes every series match them again, and puts
    /// the windows in doubt that have samples already.
    #[boxed]
    pub async fn review_series(&self) {
        let Some(version) = self.downsampler.borrow().pending_review() else { return };
        let namespace = self.state.catalog().unaggregated().id;
        let mut next = 0;

        // An eviction may renumber the series meanwhile, always upwards.
        while let Some(some) = self.state.with(namespace, |store| {
            let begin = next.max(store.ordinals().start);
            let some = begin..store.ordinals().end.min(begin.saturating_add(SERIES_AT_ONCE as u32));
            store.forget_routes(some.clone());
            some
        }) {
            if some.len() < SERIES_AT_ONCE {
                break;
            }
            next = some.end;
            yield_now().await;
        }

        let mut newest_ns = None;
        if self.state.catalog().downsampling.is_used() {
            for namespace in self.inputs_of_windows() {
                newest_ns = newest_ns.max(self.newest_ns(namespace).await);
            }
        }
        self.downsampler.borrow_mut().end_review(version, newest_ns);
    }

    /// The end of the last block with samples in a namespace, on any core.
    fn last_block_ns(&self, namespace: NamespaceId) -> Option<i64> {
        Some(self.state.store.borrow().namespace(namespace)?.extent().range_ns()?.1)
    }

    /// A time after which no sample feeds windows on this node.
    #[must_use]
    pub fn stored_until_ns(&self) -> i64 {
        let namespaces = self.inputs_of_windows().into_iter();
        namespaces.filter_map(|namespace| self.last_block_ns(namespace)).fold(i64::MIN, i64::max)
    }

    /// A time after which the core has no sample in a namespace; `None` if it has none at all.
    async fn newest_ns(&self, namespace: NamespaceId) -> Option<i64> {
        let last_block_ns = self.last_block_ns(namespace)?;
        let now_ns = self.state.now_ns();
        let mut budget = self.scanner.read_budget(time::now().plus(READ_MAX)).await;
        budget.ignore_memory_limit();

        let mut newest_ns = now_ns.min(last_block_ns);
        let mut each = |_: &[u8], buffer: &ReadBuffer| {
            newest_ns = buffer.runs.times().iter().copied().fold(newest_ns, i64::max);
        };
        let read = self.scanner.read_each(namespace, &[], (now_ns, i64::MAX), budget, &mut each);
        Some(if read.await.is_ok() { newest_ns } else { last_block_ns })
    }

    /// Closes the windows of `resolution` that end by `until_ns`, and frees what is not needed any
    /// more.
    #[boxed]
    pub async fn close(&self, resolution: Span, until_ns: i64) {
        let newest_ns = self.stored_until_ns();
        self.downsampler.borrow_mut().close(resolution, until_ns, newest_ns);
        while self.with_downsampler(|downsampler| downsampler.retire(resolution)) {
            yield_now().await;
        }

        let now_ns = self.state.now_ns();
        while let Some(idle) = self.with_downsampler(|downsampler| downsampler.forget_idle(now_ns))
        {
            self.forget_routes(idle);
            yield_now().await;
        }
    }

    /// Has series that the downsampler has forgotten match the rules again at their next sample.
    fn forget_routes(&self, forgotten: Vec<u32>) {
        let mut store = self.state.store.borrow_mut();
        let Some(store) = store.namespace_mut(self.state.catalog.borrow().unaggregated().id) else {
            return;
        };
        for series in forgotten {
            if let Some(SeriesOrdinal(now)) = store.current_ordinal(SeriesOrdinal(series)) {
                store.forget_routes(now..now + 1);
            }
        }
    }
}
