//! One pinned thread per CPU, each with its own runtime. All start together and end together.
//!
//! [`run_cores`] runs the node. [`run_here`] runs one core on the calling thread, for tests and
//! tools.
//!
//! Four precautions adapt the underlying runtime to this use, and each has a test:
//!
//! - Rings are created only with the size and flags that the probe has tried.
//! - The kernel runs the rings' task work cooperatively, never deferred.
//! - The wake queue is larger than the number of tasks, so that two cores that wake each other
//!   cannot block each other.
//! - The number of tasks is bounded ([`crate::try_spawn`]).
//!
//! Always holds: a panic on a core aborts the process, unless it is caught as described in
//! [`crate::panics`]. The other cores never continue without a core that has ended.

pub(crate) mod core;
pub(crate) mod mask;
#[cfg(test)]
pub(crate) mod tests;

use std::backtrace::{Backtrace, BacktraceStatus};
use std::future::{Future, poll_fn};
use std::io;
use std::panic::PanicHookInfo;
use std::pin::Pin;
use std::sync::{Once, mpsc};
use std::thread::{self, JoinHandle};
use std::time::Duration;

use compio::driver::{DriverType, ProactorBuilder};
use rustix::thread::CpuSet;

use crate::driver::{Driver, DriverReport};
use crate::error::IoError;
use crate::{CoreId, affinity, blocking, log, panics, pool, spawn_join, time};

/// Options of the cores.
#[derive(Clone, Debug)]
pub struct Options {
    /// The CPU of each core. Several cores may share one.
    pub cpus: Vec<usize>,
    /// The result of [`crate::driver::probe`].
    pub driver: DriverReport,
    /// Submission entries of each ring; a power of two.
    pub ring_entries: u32,
    /// The task count at which [`crate::try_spawn`] fails.
    pub tasks_max: usize,
}

/// Default of `ring_entries`. A full ring costs one extra system call and loses nothing.
pub const RING_ENTRIES_DEFAULT: u32 = 1024;
pub const TASKS_MAX_DEFAULT: usize = 60_000;
/// Upper bound of `tasks_max`; the wake queue takes 16 bytes per task.
pub const TASKS_MAX_LIMIT: usize = 1 << 20;
/// Room in the wake queue for the node's own tasks, which are not bounded.
const TASKS_RESERVED: usize = 5_536;
/// Stack of a core's thread in bytes.
const STACK_BYTES: usize = 8 << 20;
/// Most cores of one node; a CoreId must be able to number them.
pub const CORES_MAX: usize = 1024;

/// The CPUs that this process may use and that are online, ascending. Empty only if the kernel does
/// not say.
pub fn affinity() -> Vec<usize> {
    // This call omits offline CPUs. It fails if the kernel supports more CPUs than a `CpuSet`
    // holds; `/proc` is read then.
    if let Ok(mask) = rustix::thread::sched_getaffinity(Some(rustix::process::getpid())) {
        return (0..CpuSet::MAX_CPU).filter(|cpu| mask.is_set(*cpu)).collect();
    }
    let status = blocking::read_text("/proc/self/status").unwrap_or_default();
    let online = blocking::read_text("/sys/devices/system/cpu/online").unwrap_or_default();
    usable(&status, &online)
        .unwrap_or_else(|| (0..thread::available_parallelism().map_or(0, usize::from)).collect())
}

/// The CPUs that `/proc/self/status` allows, as far as they are `online`.
fn usable(status: &str, online: &str) -> Option<Vec<usize>> {
    let list = status.lines().find_map(|line| line.strip_prefix("Cpus_allowed_list:"))?;
    let mut allowed = parse_cpu_list(list.trim()).ok()?;
    // A sandbox may hide the list of online CPUs. Then all allowed CPUs are used.
    if let Ok(online) = parse_cpu_list(online.trim()) {
        allowed.retain(|cpu| online.contains(cpu));
    }
    Some(allowed)
}

/// Chooses as many of the `allowed` CPUs as the cgroup `quota` covers in full, but at least one: a
/// quota of 2.5 gives 2. With more, the kernel would throttle all cores together for a good part of
/// each 100 ms period. `place` is any number, and selects the first CPU, so that several nodes on
/// one machine use different CPUs.
pub fn within_quota(allowed: &[usize], quota: Option<f64>, place: u64) -> Vec<usize> {
    let Some(quota) = quota.filter(|quota| *quota < allowed.len() as f64) else {
        return allowed.to_vec();
    };
    let first = place.checked_rem(allowed.len() as u64).unwrap_or(0) as usize;
    let from_first = allowed.iter().cycle().skip(first);
    let mut cpus: Vec<_> = from_first.take((quota as usize).max(1)).copied().collect();
    cpus.sort_unstable();
    cpus
}

/// Parses a list of CPUs such as `0-3,8`. The result is ascending and without duplicates.
pub fn parse_cpu_list(text: &str) -> Result<Vec<usize>, IoError> {
    let bad = |why: String| IoError::BadCpuList { given: text.to_owned(), why };
    let number = |part: &str| match part.trim().parse::<usize>() {
        Ok(cpu) if cpu <= usize::from(u16::MAX) => Ok(cpu),
        Ok(cpu) => Err(bad(format!("there is no cpu {cpu}"))),
        Err(_) if part.trim().is_empty() => Err(bad("a number is missing".to_owned())),
        Err(_) => Err(bad(format!("{:?} is not a number", part.trim()))),
    };

    let mut cpus = Vec::new();
    for part in text.split(',') {
        let (first, last) = match part.split_once('-') {
            Some((first, last)) => (number(first)?, number(last)?),
            None => (number(part)?, number(part)?),
        };
        if first > last {
            return Err(bad(format!("{first}-{last} runs backwards")));
        }
        cpus.extend(first..=last);
    }

    cpus.sort_unstable();
    cpus.dedup();
    Ok(cpus)
}

/// The core of the calling thread; `None` on other threads.
pub fn current_core() -> Option<CoreId> {
    #[cfg(debug_assertions)]
    if let Some(world) = crate::sim::current() {
        return world.core();
    }
    core::current()
}

/// The driver of the calling thread's runtime.
pub fn current_driver() -> Driver {
    core::driver()
}

type Body = Pin<Box<dyn Future<Output = ()>>>;

/// Cores that were started together.
#[derive(Debug)]
#[must_use = "the process does not wait for its cores by itself"]
pub struct Cores {
    threads: Vec<JoinHandle<()>>,
    #[cfg(debug_assertions)]
    world: Option<crate::sim::Program>,
}

impl Cores {
    /// Waits until all have ended.
    pub fn join(self) {
        #[cfg(debug_assertions)]
        if let Some(program) = self.world {
            return program.join();
        }
        for handle in self.threads {
            let core = handle.thread().name().unwrap_or("core").to_owned();
            if handle.join().is_err() {
                // Our panic hook has aborted before this, unless another hook replaced it.
                log::write(format!("{core} panicked; stopping\n"));
                log::finish();
                std::process::abort();
            }
        }
    }
}

/// Like [`start_cores`], and returns when all cores have ended.
pub fn run_cores<F>(options: Options, body: F) -> Result<(), IoError>
where
    F: Fn(CoreId) -> Body + Clone + Send + 'static,
{
    start_cores(options, body).map(Cores::join)
}

/// Starts a core for each of `options.cpus`, which runs `body` to its end. No body starts before
/// every core has been created. Tasks that still run on a core when its body ends are dropped.
///
/// # Errors
/// `BadOption`, `CpuNotAllowed` or `CoreStart`; then no body has run.
///
/// A panic on a core prints core, place and message and aborts the process.
pub fn start_cores<F>(options: Options, body: F) -> Result<Cores, IoError>
where
    F: Fn(CoreId) -> Body + Clone + Send + 'static,
{
    #[cfg(debug_assertions)]
    if let Some(world) = crate::sim::current() {
        let program = world.start_cores(options.cpus.len(), &body);
        return Ok(Cores { threads: Vec::new(), world: Some(program) });
    }

    check(&options)?;
    watch_panics();

    let mut threads = Vec::with_capacity(options.cpus.len());
    let mut starts = Vec::with_capacity(options.cpus.len());
    let (ready, readiness) = mpsc::channel();

    for (id, &cpu) in (0..=u16::MAX).map(CoreId).zip(&options.cpus) {
        let (start, started) = mpsc::channel::<()>();
        let plan =
            CorePlan { core: id, cpu, options: options.clone(), ready: ready.clone(), started };
        let body = body.clone();
        let thread = thread::Builder::new().name(format!("core-{id}")).stack_size(STACK_BYTES);
        let spawned = mask::without_signals(|| thread.spawn(move || plan.run(body)));

        match spawned {
            Ok(handle) => threads.push(handle),
            Err(source) => {
                let rejected =
                    IoError::CoreStart { core: id.0, cpu, step: "starting its thread", source };
                let _ = ready.send(Err(rejected));
            }
        }
        starts.push(start);
    }

    drop(ready);
    // Each thread reports once whether it was created; the iterator ends when all have reported.
    let made: Result<(), IoError> = readiness.iter().collect();
    if made.is_ok() {
        for start in &starts {
            let _ = start.send(());
        }
    }

    // If a core could not be created, no start message was sent, and dropping the senders makes the
    // other cores' threads exit.
    drop(starts);

    let cores = Cores {
        threads,
        #[cfg(debug_assertions)]
        world: None,
    };

    match made {
        Ok(()) => Ok(cores),
        Err(rejected) => {
            cores.join();
            Err(rejected)
        }
    }
}

fn check(options: &Options) -> Result<(), IoError> {
    let bad =
        |name, given: String, allowed: String| Err(IoError::BadOption { name, given, allowed });
    let cores = options.cpus.len();
    if cores == 0 || cores > CORES_MAX {
        return bad("number of cores", cores.to_string(), format!("1 to {CORES_MAX}"));
    }

    let entries = options.ring_entries;
    if !entries.is_power_of_two() || entries > 32_768 {
        return bad("ring_entries", entries.to_string(), "a power of two up to 32768".to_owned());
    }
    if options.tasks_max == 0 || options.tasks_max > TASKS_MAX_LIMIT {
        let given = options.tasks_max.to_string();
        return bad("tasks_max", given, format!("1 to {TASKS_MAX_LIMIT}"));
    }

    let allowed = affinity();
    match options.cpus.iter().find(|cpu| !allowed.contains(cpu)) {
        Some(&cpu) => Err(IoError::CpuNotAllowed { cpu, allowed }),
        None => Ok(()),
    }
}

/// Everything that a thread needs to become a core.
struct CorePlan {
    core: CoreId,
    cpu: usize,
    options: Options,
    ready: mpsc::Sender<Result<(), IoError>>,
    started: mpsc::Receiver<()>,
}

impl CorePlan {
    fn run(self, body: impl Fn(CoreId) -> Body) {
        core::become_core(self.core);
        let made = self.prepare();
        let (runtime, verdict) = match made {
            Ok(runtime) => (Some(runtime), Ok(())),
            Err(rejected) => (None, Err(rejected)),
        };
        let _ = self.ready.send(verdict);
        drop(self.ready);

        // If there is no start message, another core could not be created.
        if let (Some(runtime), Ok(())) = (runtime, self.started.recv()) {
            // Run the body as a spawned task. As the root future it would be polled in every
            // iteration of the event loop, even without a wakeup.
            block_on(&runtime, Box::pin(async { spawn_join(body(self.core)).await }));
        }
    }

    fn prepare(&self) -> Result<compio::runtime::Runtime, IoError> {
        let failed = |step| {
            let core = self.core.0;
            let cpu = self.cpu;
            move |source| IoError::CoreStart { core, cpu, step, source }
        };

        match affinity::pin(self.cpu) {
            // A sandbox that forbids pinning still runs the node, only less evenly.
            Err(e) if matches!(e.raw_os_error(), Some(libc::EPERM | libc::ENOSYS)) => {
                tracing::warn!(core = self.core.0, cpu = self.cpu, error = %e, "core is not pinned to its cpu");
            }
            other => other.map_err(failed("pinning its thread"))?,
        }

        let options = &self.options;
        build(&options.driver, options.ring_entries, options.tasks_max)
            .map_err(failed("building its runtime"))
    }
}

/// Builds this thread's runtime and records it for the thread.
fn build(
    report: &DriverReport,
    ring_entries: u32,
    tasks_max: usize,
) -> io::Result<compio::runtime::Runtime> {
    let mut proactor = ProactorBuilder::new();
    proactor.capacity(ring_entries).thread_pool_limit(pool::THREADS);

    match report.driver {
        Driver::IoUring => {
            // Use COOP_TASKRUN, not DEFER_TASKRUN: deferred completions starve while the core is
            // busy and never sleeps.
            proactor.driver_type(DriverType::IoUring);
            proactor.coop_taskrun(report.cooperative).taskrun_flag(report.cooperative);
        }
        Driver::Epoll => {
            proactor.driver_type(DriverType::Poll);
        }
    }

    let mut builder = compio::runtime::Runtime::builder();
    builder.with_proactor(proactor).sync_queue_size(tasks_max + TASKS_RESERVED);
    let runtime = retry_out_of_memory(|| builder.build())?;
    core::note_runtime(report.driver, tasks_max);
    pool::reset();
    Ok(runtime)
}

/// Calls `build`, and retries for about a second while it fails with ENOMEM. An io_uring needs
/// locked memory, which the kernel frees only shortly after an earlier ring was dropped, such as
/// the one that tested at startup whether io_uring works.
fn retry_out_of_memory<T>(mut build: impl FnMut() -> io::Result<T>) -> io::Result<T> {
    for _ in 0..50 {
        match build() {
            Err(e) if e.raw_os_error() == Some(libc::ENOMEM) => pause(Duration::from_millis(20)),
            other => return other,
        }
    }
    build()
}

#[expect(clippy::disallowed_methods, reason = "no runtime exists yet on this thread")]
fn pause(span: Duration) {
    thread::sleep(span);
}

/// Runs `future` as the root future of `runtime`. It is not generic, since each caller would
/// compile the whole event loop again.
fn block_on(
    runtime: &compio::runtime::Runtime,
    mut future: Pin<Box<dyn Future<Output = ()> + '_>>,
) {
    // Sets the origin of the monotonic clock before anything is measured.
    let _ = time::now();
    runtime.block_on(poll_fn(move |cx| {
        core::note_turn();
        core::note_root(cx.waker());
        assert!(!core::panicked(), "a task of this runtime panicked");
        let polled = future.as_mut().poll(cx);
        assert!(!core::panicked(), "a task of this runtime panicked");
        polled
    }));
}

/// Runs `future` to its end on the calling thread, which is not pinned and not a core. For tests,
/// benchmarks and tools. A panic in a task panics here.
///
/// # Errors
/// `CoreStart` if the runtime cannot be built, for example because io_uring is rejected.
pub fn run_here<T>(driver: Driver, future: impl Future<Output = T>) -> Result<T, IoError> {
    let report = DriverReport::assume(driver);
    let runtime = build(&report, RING_ENTRIES_DEFAULT, TASKS_MAX_DEFAULT).map_err(|source| {
        IoError::CoreStart { core: 0, cpu: 0, step: "building its runtime", source }
    })?;

    let mut output = None;
    block_on(&runtime, Box::pin(async { output = Some(future.await) }));
    Ok(output.expect("the future has ended"))
}

/// Installs a panic hook, once per process. The hook logs each panic with its thread and source
/// location, and aborts the process for an uncaught panic on a core.
pub(crate) fn watch_panics() {
    static HOOKED: Once = Once::new();
    HOOKED.call_once(|| {
        let before = std::panic::take_hook();
        std::panic::set_hook(Box::new(move |info| {
            let core = core::current();
            let scope = core.map(|_| panics::note(info));
            if scope == Some(panics::Scope::Caught) {
                return;
            }

            if core.is_some() || log::is_started() {
                report_panic(core, info);
            }
            // Skip the standard hook once the log thread runs: the hook writes to standard error
            // directly, which may block.
            if !log::is_started() {
                before(info);
            }

            if scope == Some(panics::Scope::Ends) {
                log::finish();
                std::process::abort();
            }
        }));
    });
}

fn report_panic(core: Option<CoreId>, info: &PanicHookInfo<'_>) {
    let message = info.payload_as_str().unwrap_or("(no message)");
    let place = info.location().map_or_else(|| "unknown place".to_owned(), ToString::to_string);
    let text = match core {
        Some(core) => format!("core {core} panicked at {place}: {message}; stopping the process"),
        None => {
            let thread = thread::current();
            format!(
                "thread {} panicked at {place}: {message}",
                thread.name().unwrap_or("(unnamed)")
            )
        }
    };

    // `tracing` is not set up before the configuration is loaded, so write to the log directly.
    if !tracing::enabled!(tracing::Level::ERROR) {
        return log::write(text + "\n");
    }

    let backtrace = Backtrace::capture();
    let is_captured = backtrace.status() == BacktraceStatus::Captured;
    let backtrace = is_captured.then(|| tracing::field::display(&backtrace));
    tracing::error!(core = core.map(|core| core.0), place, backtrace, "{text}");
}
