//! Replaces a large table of routes by a larger copy, in a task beside the writes.
//!
//! The copy begins while the table still has room. If new series use that up first, the further
//! ones are routed by their labels, and learned from their next samples.

use super::table::CopySize;
use super::{RouteTable, Routes, TableId};
use m3_io::{run_blocking, time};
use m3_metric::slices;
use std::pin::pin;
use std::sync::Arc;
use std::time::Duration;

/// A write returns to its core several times. With yields, it would wait for a slice each time.
const PAUSE: Duration = Duration::from_millis(1);
/// A time slice is half as long as the pause before it has lasted, up to this. So the copy keeps up
/// on a core that new series saturate.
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
        let mut slice_end = time::now().plus(PAUSE / 2);
        while slices::resume(work.as_mut()).is_none() {
            let paused = time::now();
            if paused >= slice_end {
                time::sleep(PAUSE).await;
                let now = time::now();
                slice_end = now.plus(SLICE_MAX.min(now.since(paused) / 2));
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
