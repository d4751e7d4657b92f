//! Replaces a large table of routes by a larger copy, in a task beside the writes.
//!
//! The copy begins while the table still has room. If new series use that up first, the further
//! ones are routed by their labels, and learned from their next samples.

use super::table::CopySize;
use super::{RouteTable, Routes, TableId};
use m3_io::{run_blocking, time, yield_now};
use m3_metric::slices;
use std::pin::pin;
use std::sync::Arc;
use std::time::Duration;

/// A time slice is as long as the other tasks ran before it, within these bounds. So the copy keeps
/// up on a core that new series saturate.
const SLICE_MIN: Duration = Duration::from_micros(200);
const SLICE_MAX: Duration = Duration::from_millis(2);

/// The claim to copy a table.
#[must_use = "no other core will copy the table"]
pub(crate) struct Growth {
    pub(super) routes: Arc<Routes>,
    pub(super) id: TableId,
    pub(super) table: Arc<RouteTable>,
    pub(super) size: CopySize,
}

impl Growth {
    pub(crate) async fn run(self) {
        let size = self.size;
        let empty = run_blocking(move || size.allocate()).await;

        let mut work = pin!(self.copy_to(empty));
        let mut slice_end = time::now().plus(SLICE_MIN);
        while slices::resume(work.as_mut()).is_none() {
            let paused = time::now();
            if paused >= slice_end {
                yield_now().await;
                let now = time::now();
                slice_end = now.plus(now.since(paused).clamp(SLICE_MIN, SLICE_MAX));
            }
        }
    }

    /// All of the work as one computation of [`slices`]. It returns the copy.
    pub(crate) async fn copy(self) -> Arc<RouteTable> {
        let empty = self.size.allocate();
        self.copy_to(empty).await
    }

    async fn copy_to(self, empty: RouteTable) -> Arc<RouteTable> {
        let copy = self.table.copy_to(empty).await;
        self.routes.replace(self.id, Some(&self.table), &copy);
        copy
    }
}
