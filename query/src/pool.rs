//! Hands parts of a computation to other cores.
//!
//! The computation puts jobs into a [`Pool`] and pauses. The code that drives the computation runs
//! all those jobs, on any cores, and then resumes it. So this crate needs no async runtime
//! (decision 0070).

use m3_metric::slices;
use std::cell::{Cell, RefCell};
use std::pin::Pin;
use std::sync::mpsc;

/// The fewest cells (values of one series at one step) that are worth waking another core for. They
/// take about a millisecond.
const CELLS_PER_PART: usize = 100_000;

/// Work for another core. That core calls the closure, and runs the returned future in [`slices`].
pub type Job = Box<dyn FnOnce() -> Pin<Box<dyn Future<Output = ()>>> + Send>;

/// The cores that one computation may use, and the jobs that it waits for.
pub struct Pool {
    cores: usize,
    cells_per_part: usize,
    jobs: RefCell<Vec<Job>>,
    was_used: Cell<bool>,
    has_skipped_sort: Cell<bool>,
    cores_used: Cell<usize>,
}

impl Pool {
    /// A pool for a computation that may use this many `cores`. With one core, no work is divided.
    #[must_use]
    pub fn new(cores: usize) -> Self {
        assert!(cores > 0, "the computation itself has a core");
        Self {
            cores,
            cells_per_part: CELLS_PER_PART,
            jobs: RefCell::default(),
            was_used: Cell::new(false),
            has_skipped_sort: Cell::new(false),
            cores_used: Cell::new(0),
        }
    }

    /// A pool with one core, in which every operation sees its rows in the order of their labels.
    /// Other pools may skip that sort for large inputs; this one treats no input as large.
    #[must_use]
    pub fn in_order() -> Self {
        Self::new(1).with_cells_per_part(usize::MAX)
    }

    /// Sets the least work that is worth a job of its own, in cells (values of one series at one
    /// step), in place of the default.
    #[must_use]
    pub fn with_cells_per_part(self, cells_per_part: usize) -> Self {
        Self { cells_per_part, ..self }
    }

    /// Takes the pending jobs. All of them must finish before the computation is resumed.
    #[must_use]
    pub fn take_jobs(&self) -> Vec<Job> {
        self.jobs.take()
    }

    #[must_use]
    pub const fn was_used(&self) -> bool {
        self.was_used.get()
    }

    /// Whether an operation may have seen its rows in another order than that of their labels.
    #[must_use]
    pub const fn has_reordered(&self) -> bool {
        self.was_used.get() || self.has_skipped_sort.get()
    }

    pub(crate) fn note_skipped_sort(&self) {
        self.has_skipped_sort.set(true);
    }

    /// Whether work on this many `cells` (values of one series at one step) is enough for two jobs,
    /// even if this pool has only one core.
    pub(crate) const fn is_large(&self, cells: usize) -> bool {
        cells / self.cells_per_part > 1
    }

    /// The most cores that have had jobs at once since the last call of this method.
    pub(crate) fn take_cores_used(&self) -> usize {
        self.cores_used.take()
    }

    /// The number of jobs into which work on this many `cells` (values of one series at one step)
    /// is divided: at most one for each core.
    #[must_use]
    pub fn parts_for(&self, cells: usize) -> usize {
        (cells / self.cells_per_part).clamp(1, self.cores)
    }

    /// Calls `work` with each input in a job of its own, and returns the results in order.
    pub async fn map<T: Send + 'static, U: Send + 'static>(
        &self,
        inputs: Vec<T>,
        work: impl AsyncFnOnce(T) -> U + Clone + Send + 'static,
    ) -> Vec<U> {
        let mut outputs = Vec::from_iter(inputs.iter().map(|_| None));
        let (sender, results) = mpsc::channel();
        for (at, input) in inputs.into_iter().enumerate() {
            let sender = sender.clone();
            let work = work.clone();
            // Sending fails only if the computation was canceled.
            let job: Job =
                Box::new(move || Box::pin(async move { _ = sender.send((at, work(input).await)) }));
            self.jobs.borrow_mut().push(job);
        }

        self.was_used.set(true);
        self.cores_used.update(|most| most.max(outputs.len()).min(self.cores));
        slices::pause().await;

        results.try_iter().for_each(|(at, output)| outputs[at] = Some(output));
        outputs.into_iter().map(|output| output.expect("the caller has run all jobs")).collect()
    }
}

/// Turns `of_senders[sender][receiver]` into `result[receiver][sender]`, so that each receiver gets
/// its piece from every sender.
pub(crate) fn transpose<T>(of_senders: Vec<Vec<T>>) -> Vec<Vec<T>> {
    let count = of_senders.first().map_or(0, Vec::len);
    let mut of_receivers = Vec::from_iter((0..count).map(|_| Vec::with_capacity(of_senders.len())));
    for pieces in of_senders {
        assert_eq!(pieces.len(), count, "a sender has a piece for each receiver");
        of_receivers.iter_mut().zip(pieces).for_each(|(all, piece)| all.push(piece));
    }
    of_receivers
}
