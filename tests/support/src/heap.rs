//! An allocator that counts, for tests of how much memory something takes.
//!
//! Resident memory depends on when an allocator returns pages, but these counts depend only on the
//! code. Each thread has its own, so parallel tests do not disturb each other, and a measurement
//! does not see the threads that it starts. A test binary opts in:
//!
//! ```ignore
//! #[global_allocator]
//! static ALLOCATOR: m3_testing::heap::Counting = m3_testing::heap::Counting;
//! ```
//!
//! One byte after each block says whether it was counted. So a block is subtracted exactly if it
//! was added, wherever [`set_counting`] stands when it is freed.
#![expect(unsafe_code, reason = "an allocator is an unsafe trait")]

#[cfg(test)]
mod tests;

use mimalloc::MiMalloc;
use std::alloc::{GlobalAlloc, Layout};
use std::cell::Cell;
use std::hint::black_box;
use std::marker::PhantomData;

struct Counters {
    is_counting: Cell<bool>,
    /// Negative in a thread that frees the blocks of others.
    live_bytes: Cell<i64>,
    peak_bytes: Cell<i64>,
    allocations: Cell<u64>,
    allocated_bytes: Cell<u64>,
}

thread_local! {
    static COUNTERS: Counters = const {
        Counters {
            is_counting: Cell::new(true),
            live_bytes: Cell::new(0),
            peak_bytes: Cell::new(0),
            allocations: Cell::new(0),
            allocated_bytes: Cell::new(0),
        }
    };
}

/// Records that a counted block changes its size. A size of 0 means that there is no block.
fn record(old_size: usize, new_size: usize) {
    COUNTERS.with(|counters| {
        let live_bytes = counters.live_bytes.get() + new_size as i64 - old_size as i64;
        counters.live_bytes.set(live_bytes);

        if new_size > old_size {
            counters.peak_bytes.update(|peak| peak.max(live_bytes));
            counters.allocations.update(|count| count + 1);
            counters.allocated_bytes.update(|bytes| bytes + (new_size - old_size) as u64);
        }
    });
}

/// The node's allocator with counters.
#[derive(Debug)]
pub struct Counting;

fn with_flag(size: usize, layout: Layout) -> Option<Layout> {
    Layout::from_size_align(size + 1, layout.align()).ok()
}

/// Counts a new block and writes its flag.
///
/// # Safety
/// `block` is null, or has `size + 1` bytes.
unsafe fn register(block: *mut u8, size: usize) -> *mut u8 {
    if block.is_null() {
        return block;
    }

    let is_counted = COUNTERS.with(|counters| counters.is_counting.get());
    // SAFETY: this is the last byte of the block.
    unsafe { block.add(size).write(is_counted.into()) };
    if is_counted {
        record(0, size);
    }
    block
}

// SAFETY: every call goes to `MiMalloc` with the same alignment and one more byte, which the caller
// never sees. The counters neither allocate nor have a destructor.
unsafe impl GlobalAlloc for Counting {
    unsafe fn alloc(&self, layout: Layout) -> *mut u8 {
        let Some(whole) = with_flag(layout.size(), layout) else { return std::ptr::null_mut() };
        // SAFETY: `whole` is one byte longer, so it is not empty.
        unsafe { register(MiMalloc.alloc(whole), layout.size()) }
    }

    unsafe fn alloc_zeroed(&self, layout: Layout) -> *mut u8 {
        let Some(whole) = with_flag(layout.size(), layout) else { return std::ptr::null_mut() };
        // SAFETY: `whole` is one byte longer, so it is not empty.
        unsafe { register(MiMalloc.alloc_zeroed(whole), layout.size()) }
    }

    unsafe fn dealloc(&self, block: *mut u8, layout: Layout) {
        let Some(whole) = with_flag(layout.size(), layout) else { return };
        // SAFETY: the block was allocated as `whole`, and its flag was written.
        unsafe {
            if block.add(layout.size()).read() != 0 {
                record(layout.size(), 0);
            }
            MiMalloc.dealloc(block, whole);
        }
    }

    unsafe fn realloc(&self, block: *mut u8, layout: Layout, new_size: usize) -> *mut u8 {
        let layouts = with_flag(layout.size(), layout).zip(with_flag(new_size, layout));
        let Some((old, new)) = layouts else { return std::ptr::null_mut() };
        // SAFETY: the block was allocated as `old`, and `new` has room for the flag.
        unsafe {
            let flag = block.add(layout.size()).read();
            let moved = MiMalloc.realloc(block, old, new.size());
            if !moved.is_null() {
                moved.add(new_size).write(flag);
                if flag != 0 {
                    record(layout.size(), new_size);
                }
            }
            moved
        }
    }
}

/// Sets whether this thread's new blocks are counted, and returns the previous setting.
pub fn set_counting(is_counting: bool) -> bool {
    COUNTERS.with(|counters| counters.is_counting.replace(is_counting))
}

/// What a thread has allocated since the start of a measurement.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct Usage {
    /// The most that it held at once.
    pub peak_bytes: u64,
    /// What it still holds.
    pub retained_bytes: u64,
    /// How often a block was allocated or grown.
    pub allocations: u64,
    /// The sum of all allocations, whether or not they were freed.
    pub allocated_bytes: u64,
}

/// Measures the current thread until it is dropped. Measurements may be nested, and then only the
/// innermost knows its peak.
#[derive(Debug)]
pub struct Measurement {
    live_bytes: i64,
    outer_peak_bytes: i64,
    allocations: u64,
    allocated_bytes: u64,
    not_send: PhantomData<*const ()>,
}

impl Measurement {
    /// # Panics
    /// If [`Counting`] is not the global allocator, since every bound would hold then.
    #[must_use]
    pub fn start() -> Self {
        COUNTERS.with(|counters| {
            let was_counting = set_counting(true);
            drop(black_box(Box::new(0_u8)));
            set_counting(was_counting);
            assert!(counters.allocations.get() > 0, "`Counting` is not the #[global_allocator]");

            Self {
                live_bytes: counters.live_bytes.get(),
                outer_peak_bytes: counters.peak_bytes.replace(counters.live_bytes.get()),
                allocations: counters.allocations.get(),
                allocated_bytes: counters.allocated_bytes.get(),
                not_send: PhantomData,
            }
        })
    }

    #[must_use]
    pub fn usage(&self) -> Usage {
        let above_start = |bytes: i64| u64::try_from(bytes - self.live_bytes).unwrap_or(0);
        COUNTERS.with(|counters| Usage {
            peak_bytes: above_start(counters.peak_bytes.get()),
            retained_bytes: above_start(counters.live_bytes.get()),
            allocations: counters.allocations.get() - self.allocations,
            allocated_bytes: counters.allocated_bytes.get() - self.allocated_bytes,
        })
    }
}

impl Drop for Measurement {
    fn drop(&mut self) {
        COUNTERS.with(|counters| counters.peak_bytes.update(|own| own.max(self.outer_peak_bytes)));
    }
}

/// Runs `work` in a [`Measurement`]. Its result counts as retained.
pub fn measure<T>(work: impl FnOnce() -> T) -> (T, Usage) {
    let measurement = Measurement::start();
    let result = black_box(work());
    (result, measurement.usage())
}
