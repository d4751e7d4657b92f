//! A sampling CPU profiler for the threads of this process.
//!
//! During a profile every thread is interrupted after each 10 ms of its CPU time. The signal
//! handler only copies the registers and the top of the stack (`sampler`). A separate thread
//! unwinds the copies (`unwind`) and finally resolves symbols (`symbols`). This needs no special
//! build, and costs nothing while no profile is taken.
//!
//! The crate `pprof` unwinds inside the signal handler instead. The interrupted code may hold the
//! loader's or the allocator's lock, or be halfway through building its frame, which has hung and
//! crashed processes.
//!
//! Always holds: one profile is taken at a time.

mod sampler;
mod symbols;
mod unwind;

#[cfg(test)]
mod tests;

use crate::error::Gone;
use crate::{oneshot, time};
use sampler::Sampler;
use std::collections::HashMap;
use std::io;
use std::sync::atomic::{AtomicBool, Ordering};
use std::thread;
use std::time::Duration;
use symbols::Symbols;
use unwind::Unwinder;

/// The CPU time after which a thread is interrupted.
pub const PERIOD: Duration = Duration::from_millis(10);
/// How often samples are collected; shorter than the time in which a thread fills its slots.
const TAKEN_EVERY: Duration = Duration::from_millis(10);

/// One profile at a time: there is one signal handler.
static IS_BUSY: AtomicBool = AtomicBool::new(false);

/// Why a profile could not be taken.
#[derive(Debug, thiserror::Error)]
pub enum ProfileError {
    #[error("another profile is in progress: retry when it has finished")]
    Busy,
    #[error("cannot take a profile: a simulated node has no threads")]
    Simulated,
    /// A system call failed while setting up `what`.
    #[error("cannot take a profile: {what}: {error}")]
    Setup { what: &'static str, error: io::Error },
    #[error("cannot take a profile: its thread panicked")]
    Panicked,
}

/// A function in which time was spent, or which called one.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Function {
    /// The demangled name, or the address.
    pub name: String,
    /// The source file; may be empty.
    pub file: String,
    /// The line of the call, or of the work; 0 if unknown.
    pub line: u32,
}

/// A code address with its functions.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct CodeLocation {
    pub address: u64,
    /// The functions there: the first is inlined in the second, and so on.
    pub functions: Vec<Function>,
}

/// A CPU profile.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Profile {
    /// The start, in nanoseconds since the epoch.
    pub begun_ns: i64,
    pub took: Duration,
    /// All distinct code locations.
    pub places: Vec<CodeLocation>,
    /// Each stack, as indexes into `places` with the innermost first, and how often it was seen.
    pub stacks: Vec<(Vec<usize>, u64)>,
    /// Samples that were dropped for lack of a slot.
    pub lost: u64,
}

/// Profiles for `span`, or until the caller stops waiting.
pub async fn take(span: Duration) -> Result<Profile, ProfileError> {
    #[cfg(debug_assertions)]
    if crate::sim::current().is_some() {
        return Err(ProfileError::Simulated);
    }
    if IS_BUSY.swap(true, Ordering::AcqRel) {
        return Err(ProfileError::Busy);
    }

    let (reply_to, reply) = oneshot();
    let work = move || {
        let done = catch(|| profile(span, || reply_to.is_abandoned()));
        IS_BUSY.store(false, Ordering::Release);
        reply_to.send(done);
    };
    if let Err(error) = thread::Builder::new().name("profile".to_owned()).spawn(work) {
        IS_BUSY.store(false, Ordering::Release);
        return Err(ProfileError::Setup { what: "the profiling thread", error });
    }

    reply.await.map_err(|Gone| ProfileError::Panicked)?
}

/// Runs `work`; a panic is an error.
fn catch(work: impl FnOnce() -> Result<Profile, ProfileError>) -> Result<Profile, ProfileError> {
    let caught = std::panic::catch_unwind(std::panic::AssertUnwindSafe(work));
    caught.unwrap_or(Err(ProfileError::Panicked))
}

#[expect(clippy::disallowed_methods, reason = "the thread is none of a core's")]
fn profile(span: Duration, is_cancelled: impl Fn() -> bool) -> Result<Profile, ProfileError> {
    let begun = time::now();
    let begun_ns = time::wall_ns();
    let mut stacks: HashMap<Vec<u64>, u64> = HashMap::new();
    let mut unwinder = Unwinder::new();
    let sampler = Sampler::start(PERIOD)?;
    while time::now().since(begun) < span && !is_cancelled() {
        thread::sleep(TAKEN_EVERY.min(span));
        sampler.take(|sample| *stacks.entry(unwinder.stack(sample)).or_default() += 1);
    }

    let took = time::now().since(begun);
    let lost = sampler.stop();
    let symbols = Symbols::load();
    let mut profile = Profile { begun_ns, took, lost, ..Profile::default() };
    let mut numbers = HashMap::new();

    for (stack, count) in stacks {
        let number = |(depth, address): (usize, u64)| {
            *numbers.entry((address, depth > 0)).or_insert_with(|| {
                // A return address points past the call instruction.
                let functions = symbols.find(address - u64::from(depth > 0));
                profile.places.push(CodeLocation { address, functions });
                profile.places.len() - 1
            })
        };
        let places = stack.into_iter().enumerate().map(number).collect();
        profile.stacks.push((places, count));
    }

    Ok(profile)
}
