//! Interrupts threads and copies their registers and stacks.
//!
//! Each thread has a timer that counts its CPU time and sends it SIGPROF. The handler may do nearly
//! nothing, because the thread may hold any lock: it copies registers and stack to a slot that only
//! this thread fills and only the profiling thread empties.
//!
//! Always holds: the handler stays installed forever, because a signal may be late. It looks up the
//! current sampler, and a sampler ends only when no handler uses it.
#![expect(unsafe_code, reason = "signal handlers and timers of threads have no safe wrapper")]

use super::ProfileError;
use crate::blocking;
use std::cell::UnsafeCell;
use std::io;
use std::ptr;
use std::sync::atomic::{AtomicPtr, AtomicU64, AtomicUsize, Ordering::SeqCst};
use std::thread;
use std::time::Duration;

/// Bytes of stack that are copied. Outer callers of deeper stacks are missing.
const STACK_BYTES: usize = 32 << 10;
/// Samples per thread that may wait to be collected.
const SLOTS: usize = 4;
/// Threads that can be watched.
const THREADS_MAX: usize = 4096;

/// Registers by their numbers in DWARF, and the instruction.
pub(super) const REGISTERS: usize = 33;

/// The current sampler.
static SAMPLER: AtomicPtr<Shared> = AtomicPtr::new(ptr::null_mut());
/// The number of running handlers.
static HANDLERS: AtomicUsize = AtomicUsize::new(0);
/// Numbers the samplers, to recognize a late signal of an earlier one.
static SAMPLERS: AtomicUsize = AtomicUsize::new(0);

/// The registers and stack of a thread at one moment.
pub(super) struct Sample {
    /// Indexed by DWARF register number.
    pub(super) registers: [u64; REGISTERS],
    pub(super) instruction: u64,
    /// The stack pointer, from which on `stack` was copied.
    pub(super) stack_from: u64,
    len: usize,
    stack: [u8; STACK_BYTES],
}

impl Sample {
    /// The copy of the stack.
    pub(super) fn stack(&self) -> &[u8] {
        &self.stack[..self.len]
    }
}

/// The ring of sample slots of one thread.
struct ThreadSamples {
    /// Copies that were made, and those that were taken.
    made: AtomicUsize,
    taken: AtomicUsize,
    lost: AtomicU64,
    places: [UnsafeCell<Sample>; SLOTS],
}

struct Shared {
    number: usize,
    threads: Vec<Box<ThreadSamples>>,
    /// Memory that can hold stacks: start and end, ascending.
    regions: Vec<(u64, u64)>,
}

// SAFETY: a slot is written by the handler of its thread while `made - taken < SLOTS`, and read by
// the profiling thread after `made` has passed it; the two counters order these accesses.
unsafe impl Sync for Shared {}

/// The running timers of a profile.
pub(super) struct Sampler {
    shared: Box<Shared>,
    timers: Vec<libc::timer_t>,
}

impl Sampler {
    /// Interrupts each thread but this one whenever it has used CPU for `period`.
    pub(super) fn start(period: Duration) -> Result<Self, ProfileError> {
        let failed = |what| move |error| ProfileError::Setup { what, error };
        let own = thread_id();
        let threads = blocking::list_dir("/proc/self/task");
        let threads = threads.map_err(failed("the thread list"))?;
        let threads = threads.iter().filter_map(|entry| entry.name.parse::<i32>().ok());
        let threads: Vec<i32> = threads.filter(|id| *id != own).take(THREADS_MAX).collect();
        let maps = blocking::read_text("/proc/self/maps").map_err(failed("the memory map"))?;
        let number = SAMPLERS.fetch_add(1, SeqCst) & 0xffff;
        let watched = threads.iter().map(|_| ThreadSamples::new()).collect();
        let shared = Box::new(Shared { number, threads: watched, regions: regions(&maps) });
        install().map_err(failed("the signal handler"))?;

        let mut sampler = Self { shared, timers: Vec::with_capacity(threads.len()) };
        SAMPLER.store(ptr::from_mut(&mut *sampler.shared), SeqCst);

        let mut rejected = None;
        for (at, thread) in threads.iter().enumerate() {
            match start_timer(*thread, number << 16 | at, period) {
                Ok(timer) => sampler.timers.push(timer),
                // The thread may have ended.
                Err(error) => rejected = Some(error),
            }
        }

        match rejected {
            Some(error) if sampler.timers.is_empty() => Err(failed("a timer")(error)),
            _ => Ok(sampler),
        }
    }

    /// Hands over what was copied since the last call.
    pub(super) fn take(&self, mut each: impl FnMut(&Sample)) {
        for thread in &self.shared.threads {
            let mut taken = thread.taken.load(SeqCst);
            while taken < thread.made.load(SeqCst) {
                // SAFETY: the handler writes this slot again only after `taken` has passed it.
                each(unsafe { &*thread.places[taken % SLOTS].get() });
                taken += 1;
                thread.taken.store(taken, SeqCst);
            }
        }
    }

    /// Stops the timers; returns the number of dropped samples.
    pub(super) fn stop(self) -> u64 {
        self.shared.threads.iter().map(|thread| thread.lost.load(SeqCst)).sum()
    }
}

impl Drop for Sampler {
    #[expect(clippy::disallowed_methods, reason = "the thread is none of a core's")]
    fn drop(&mut self) {
        for timer in self.timers.drain(..) {
            // SAFETY: the timer was created by `start_timer` and is deleted once.
            unsafe { libc::timer_delete(timer) };
        }
        SAMPLER.store(ptr::null_mut(), SeqCst);
        // A handler that began before has the pointer; later ones find none.
        while HANDLERS.load(SeqCst) > 0 {
            thread::sleep(Duration::from_millis(1));
        }
    }
}

impl ThreadSamples {
    fn new() -> Box<Self> {
        // SAFETY: zeros are valid counters, and a valid sample without a stack. So large a value is
        // better not built on the stack, and untouched pages of it take no memory.
        unsafe { Box::<Self>::new_zeroed().assume_init() }
    }
}

/// Writable memory by `/proc/self/maps`.
fn regions(maps: &str) -> Vec<(u64, u64)> {
    let region = |line: &str| {
        let (range, rest) = line.split_once(' ')?;
        let (start, end) = range.split_once('-')?;
        let number = |text| u64::from_str_radix(text, 16).ok();
        rest.starts_with("rw").then_some((number(start)?, number(end)?))
    };
    maps.lines().filter_map(region).collect()
}

fn thread_id() -> i32 {
    // SAFETY: it takes nothing and cannot fail.
    unsafe { libc::gettid() }
}

fn install() -> io::Result<()> {
    // SAFETY: an all-zero sigaction is valid: no flags, an empty mask.
    let mut action: libc::sigaction = unsafe { std::mem::zeroed() };
    action.sa_sigaction = on_signal as *const () as usize;
    action.sa_flags = libc::SA_SIGINFO | libc::SA_RESTART;
    // SAFETY: the action outlives the call; its handler has the signature that SA_SIGINFO demands.
    let failed = unsafe { libc::sigaction(libc::SIGPROF, &action, ptr::null_mut()) } != 0;
    if failed { Err(io::Error::last_os_error()) } else { Ok(()) }
}

/// A timer that counts the CPU time of `thread` and interrupts it with `value`.
fn start_timer(thread: i32, value: usize, period: Duration) -> io::Result<libc::timer_t> {
    // The clock of a thread's CPU time, as the kernel numbers it (CPUCLOCK_PERTHREAD, _SCHED).
    let clock = !thread << 3 | 6;

    // SAFETY: an all-zero sigevent is valid.
    let mut event: libc::sigevent = unsafe { std::mem::zeroed() };
    event.sigev_notify = libc::SIGEV_THREAD_ID;
    event.sigev_signo = libc::SIGPROF;
    event.sigev_value = libc::sigval { sival_ptr: value as *mut libc::c_void };
    event.sigev_notify_thread_id = thread;

    let mut timer: libc::timer_t = ptr::null_mut();
    // SAFETY: event and timer outlive the call.
    if unsafe { libc::timer_create(clock, &mut event, &mut timer) } != 0 {
        return Err(io::Error::last_os_error());
    }

    let period = libc::timespec {
        tv_sec: period.as_secs() as libc::time_t,
        tv_nsec: libc::c_long::from(period.subsec_nanos() as i32),
    };
    let every = libc::itimerspec { it_interval: period, it_value: period };

    // SAFETY: the timer was just created; the times outlive the call.
    if unsafe { libc::timer_settime(timer, 0, &every, ptr::null_mut()) } != 0 {
        let error = io::Error::last_os_error();
        // SAFETY: the timer was just created, and nobody else has it.
        unsafe { libc::timer_delete(timer) };
        return Err(error);
    }

    Ok(timer)
}

/// Runs on the thread that is interrupted, in the middle of whatever it does.
extern "C" fn on_signal(_: libc::c_int, info: *mut libc::siginfo_t, context: *mut libc::c_void) {
    HANDLERS.fetch_add(1, SeqCst);
    let sampler = SAMPLER.load(SeqCst);
    if !sampler.is_null() {
        // SAFETY: `Sampler::drop` waits for this handler before it frees the sampler. The kernel
        // passes a siginfo_t with the value of the timer, and the thread's ucontext_t.
        unsafe {
            let value = (*info).si_value().sival_ptr as usize;
            (*sampler).copy(value, &*context.cast::<libc::ucontext_t>());
        }
    }
    HANDLERS.fetch_sub(1, SeqCst);
}

impl Shared {
    /// Copies what this thread does. Allocates nothing, takes no lock and does not panic.
    fn copy(&self, value: usize, context: &libc::ucontext_t) {
        if value >> 16 != self.number {
            return;
        }
        let Some(thread) = self.threads.get(value & 0xffff) else { return };
        let made = thread.made.load(SeqCst);
        if made.wrapping_sub(thread.taken.load(SeqCst)) >= SLOTS {
            thread.lost.fetch_add(1, SeqCst);
            return;
        }
        let Some(place) = thread.places.get(made % SLOTS) else { return };

        // SAFETY: the slot is free, and only this thread's handler fills it.
        let sample = unsafe { &mut *place.get() };
        read_registers(context, sample);

        // The stack of the main thread grows downwards, out of the region that it had.
        let from = sample.stack_from;
        let at = self.regions.partition_point(|(_, end)| *end <= from);
        let Some((_, end)) = self.regions.get(at) else { return };
        sample.len = (end.wrapping_sub(from) as usize).min(STACK_BYTES);

        // SAFETY: from the stack pointer to the end of its region is this thread's stack, which is
        // mapped and does not change while the handler runs on it.
        unsafe {
            ptr::copy_nonoverlapping(from as *const u8, sample.stack.as_mut_ptr(), sample.len);
        }
        thread.made.store(made.wrapping_add(1), SeqCst);
    }
}

#[cfg(target_arch = "x86_64")]
fn read_registers(context: &libc::ucontext_t, sample: &mut Sample) {
    use libc::{
        REG_R8, REG_R9, REG_R10, REG_R11, REG_R12, REG_R13, REG_R14, REG_R15, REG_RAX, REG_RBP,
        REG_RBX, REG_RCX, REG_RDI, REG_RDX, REG_RIP, REG_RSI, REG_RSP,
    };
    const ORDER: [libc::c_int; 16] = [
        REG_RAX, REG_RDX, REG_RCX, REG_RBX, REG_RSI, REG_RDI, REG_RBP, REG_RSP, REG_R8, REG_R9,
        REG_R10, REG_R11, REG_R12, REG_R13, REG_R14, REG_R15,
    ];

    let all = &context.uc_mcontext.gregs;
    for (register, number) in sample.registers.iter_mut().zip(ORDER) {
        *register = all[number as usize].cast_unsigned();
    }

    sample.instruction = all[REG_RIP as usize].cast_unsigned();
    sample.stack_from = all[REG_RSP as usize].cast_unsigned();
}

#[cfg(target_arch = "aarch64")]
fn read_registers(context: &libc::ucontext_t, sample: &mut Sample) {
    let machine = &context.uc_mcontext;
    for (register, value) in sample.registers.iter_mut().zip(machine.regs) {
        *register = value;
    }
    sample.registers[31] = machine.sp;
    sample.instruction = machine.pc;
    sample.stack_from = machine.sp;
}
