//! What the system says about processes: CPU time and memory of the server, CPU time of our
//! threads, idle time of the machine. Also pins threads to cpus.

#![allow(unsafe_code, reason = "affinity, thread clocks and timer slack have no call in std")]

use std::collections::BTreeMap;
use std::ffi::OsString;
use std::path::Path;
use std::time::{Duration, Instant};

/// How long a server has to be nearly idle to count as quiet. [`BUSY_MAX`] limits the wait.
const QUIET_FOR: Duration = Duration::from_secs(8);
const BUSY_MAX: Duration = Duration::from_secs(120);
const POLL: Duration = Duration::from_millis(250);

#[derive(Clone, Copy, Debug, Default, PartialEq)]
pub(crate) struct Usage {
    /// Seconds in user mode. The kernel knows only the total CPU time exactly, and splits it into
    /// user and system time by sampling.
    pub(crate) user_s: f64,
    /// Seconds in the kernel.
    pub(crate) system_s: f64,
    /// The resident bytes. `anonymous` is the part that no file backs, and `peak` the maximum so
    /// far.
    pub(crate) resident: u64,
    pub(crate) anonymous: u64,
    pub(crate) peak: u64,
    pub(crate) threads: u64,
}

impl Usage {
    /// The usage of process `pid` with all its threads, including ended ones.
    pub(crate) fn of(pid: u32) -> Result<Self, String> {
        let read = |name: &str| {
            std::fs::read_to_string(format!("/proc/{pid}/{name}"))
                .map_err(|e| format!("the server's process {pid}: {e}"))
        };
        Ok(Self::parse(&read("stat")?, &read("status")?))
    }

    fn parse(stat: &str, status: &str) -> Self {
        // The command's name may contain spaces, so fields are counted after it.
        let fields: Vec<_> =
            stat.rsplit_once(')').map_or("", |(_, f)| f).split_whitespace().collect();
        let seconds = |at: usize| {
            let ticks = fields.get(at).and_then(|f| f.parse::<f64>().ok()).unwrap_or(0.0);
            ticks / ticks_per_s()
        };
        let value = |name: &str| {
            let line = status.lines().find_map(|l| l.strip_prefix(name));
            line.and_then(|l| l.split_whitespace().next()?.parse().ok()).unwrap_or(0)
        };

        Self {
            user_s: seconds(11),
            system_s: seconds(12),
            resident: value("VmRSS:") * 1024,
            anonymous: value("RssAnon:") * 1024,
            peak: value("VmHWM:") * 1024,
            threads: value("Threads:"),
        }
    }

    pub(crate) fn cpu_s(&self) -> f64 {
        self.user_s + self.system_s
    }
}

/// The CPU nanoseconds of each thread of a process. Empty if the kernel does not report them.
pub(crate) struct ThreadTimes(BTreeMap<OsString, u64>);

impl ThreadTimes {
    pub(crate) fn of(pid: u32) -> Self {
        let threads =
            std::fs::read_dir(format!("/proc/{pid}/task")).into_iter().flatten().flatten();
        let times = threads.filter_map(|thread| {
            let text = std::fs::read_to_string(thread.path().join("schedstat")).ok()?;
            Some((thread.file_name(), text.split(' ').next()?.parse().ok()?))
        });
        Self(times.collect())
    }

    pub(crate) fn busiest_share_since(&self, before: &Self) -> Option<f64> {
        let used = self
            .0
            .iter()
            .map(|(thread, ns)| ns.saturating_sub(*before.0.get(thread).unwrap_or(&0)));
        let most = used.clone().max().filter(|most| *most > 0)?;
        Some(most as f64 / used.sum::<u64>() as f64)
    }
}

/// CPU seconds of process `pid` with all its threads, to the microsecond.
pub(crate) fn exact_cpu_s(pid: u32) -> Result<f64, String> {
    let mut clock = 0;
    // SAFETY: the call writes one clock id, which is ours.
    let is_found = unsafe { libc::clock_getcpuclockid(pid.cast_signed(), &raw mut clock) } == 0;
    let seconds = is_found.then(|| clock_s(clock)).flatten();
    seconds.ok_or_else(|| format!("the server's process {pid} has ended"))
}

/// Waits until the processes have finished the flushes and compactions that follow a load. That
/// work belongs to the cost of the load, and would otherwise count against the first queries.
pub(crate) fn wait_until_quiet(pids: &[u32]) -> Result<(), String> {
    let read = || pids.iter().copied().map(exact_cpu_s).collect::<Result<Vec<_>, _>>();
    let begun = Instant::now();
    let mut busy = begun;
    let mut used_s = read()?;

    // The processes must be idle for `QUIET_FOR`, or only for as long as the CPU time that the
    // busiest has used, if that is less: a short load leaves little background work.
    let most_s = used_s.iter().copied().fold(0.0, f64::max);
    let quiet_for = QUIET_FOR.min(Duration::from_secs_f64(most_s));
    while busy.elapsed() < quiet_for && begun.elapsed() < BUSY_MAX {
        std::thread::sleep(POLL);
        let before_s = std::mem::replace(&mut used_s, read()?);
        if used_s.iter().zip(before_s).any(|(now, then)| now - then > POLL.as_secs_f64() / 10.0) {
            busy = Instant::now();
        }
    }

    Ok(())
}

fn ticks_per_s() -> f64 {
    // SAFETY: sysconf reads a constant of the system.
    let ticks = unsafe { libc::sysconf(libc::_SC_CLK_TCK) };
    if ticks > 0 { ticks as f64 } else { 100.0 }
}

/// Ticks of all cpus: idle, idle while waiting for the disk, and total.
#[derive(Clone, Copy, Debug, Default)]
pub(crate) struct Machine {
    idle: u64,
    waiting: u64,
    all: u64,
    cpus: usize,
}

impl Machine {
    pub(crate) fn now() -> Self {
        Self::parse(&std::fs::read_to_string("/proc/stat").unwrap_or_default())
    }

    fn parse(stat: &str) -> Self {
        let line = stat.lines().next().unwrap_or_default();
        // Only the first eight fields are summed, since they already include the time of guests.
        let ticks: Vec<u64> =
            line.split_whitespace().skip(1).take(8).filter_map(|t| t.parse().ok()).collect();
        let at = |index: usize| ticks.get(index).copied().unwrap_or(0);
        let is_cpu = |line: &&str| line.starts_with("cpu") && !line.starts_with("cpu ");
        let cpus = stat.lines().filter(is_cpu).count();
        Self { idle: at(3), waiting: at(4), all: ticks.iter().sum(), cpus }
    }

    /// The number of cpus, whatever this process is pinned to.
    pub(crate) const fn cpus(&self) -> usize {
        self.cpus
    }

    /// Shares of all cpus' time since `before`: idle, and idle while waiting for the disk.
    pub(crate) fn since(&self, before: &Self) -> (f64, f64) {
        let all = self.all.saturating_sub(before.all).max(1) as f64;
        let share = |now: u64, then: u64| now.saturating_sub(then) as f64 / all;
        (share(self.idle, before.idle), share(self.waiting, before.waiting))
    }
}

pub(crate) fn thread_cpu_s() -> f64 {
    clock_s(libc::CLOCK_THREAD_CPUTIME_ID).unwrap_or_default()
}

fn clock_s(clock: libc::clockid_t) -> Option<f64> {
    let mut time = libc::timespec { tv_sec: 0, tv_nsec: 0 };
    // SAFETY: the call writes one timespec, which is ours.
    let is_read = unsafe { libc::clock_gettime(clock, &raw mut time) } == 0;
    is_read.then(|| time.tv_sec as f64 + time.tv_nsec as f64 / 1e9)
}

/// Pins the calling thread, and the threads and processes that it starts, to `cpu`, or unpins it.
pub(crate) fn pin(cpu: Option<usize>) {
    let cpus = cpu.map_or(0..libc::CPU_SETSIZE as usize, |cpu| cpu..cpu + 1);
    // SAFETY: a zeroed cpu_set_t is an empty set; the calls read and write only that set, and do
    // nothing for cpus beyond it.
    unsafe {
        let mut set: libc::cpu_set_t = std::mem::zeroed();
        cpus.for_each(|cpu| libc::CPU_SET(cpu, &mut set));
        libc::sched_setaffinity(0, size_of::<libc::cpu_set_t>(), &raw const set);
    }
}

/// Makes the calling thread's sleeps accurate to a microsecond instead of 50.
pub(crate) fn sleep_exactly() {
    // SAFETY: the call takes no pointer, and only sets the calling thread's timer slack.
    unsafe { libc::prctl(libc::PR_SET_TIMERSLACK, 1000_u64) };
}

/// Sends SIGTERM to `pid`.
pub(crate) fn terminate(pid: u32) {
    if let Ok(pid) = i32::try_from(pid) {
        // SAFETY: sends a signal; `pid` is a child of ours that nobody has waited for yet.
        unsafe { libc::kill(pid, libc::SIGTERM) };
    }
}

/// A file or a directory. A directory has no bytes.
pub(crate) struct Entry {
    pub(crate) name: String,
    pub(crate) bytes: u64,
    disk_bytes: u64,
}

/// All that is below a directory, at any depth.
pub(crate) fn entries(dir: &Path) -> Vec<Entry> {
    use std::os::unix::fs::MetadataExt;
    let mut found = Vec::new();
    for entry in std::fs::read_dir(dir).into_iter().flatten().flatten() {
        // The server may have removed the file since it was listed.
        let Ok(metadata) = entry.metadata() else { continue };
        let name = entry.file_name().to_string_lossy().into_owned();
        if metadata.is_dir() {
            found.push(Entry { name, bytes: 0, disk_bytes: 0 });
            found.extend(entries(&entry.path()));
        } else {
            found.push(Entry { name, bytes: metadata.len(), disk_bytes: metadata.blocks() * 512 });
        }
    }
    found
}

/// Bytes on disk of the files in a directory.
pub(crate) fn disk_bytes(dir: &Path) -> u64 {
    entries(dir).iter().map(|entry| entry.disk_bytes).sum()
}

#[cfg(test)]
mod tests {
    use super::{Machine, Usage, thread_cpu_s};

    #[test]
    fn a_process_whose_name_has_blanks_is_read() {
        let stat = "7 (a ) b) S 1 7 7 0 -1 4194304 1 0 0 0 150 50 0 0 20 0 3 0 9";
        let status = "VmHWM:\t 300 kB\nVmRSS:\t  200 kB\nRssAnon:\t 100 kB\nThreads:\t3\n";
        let usage = Usage::parse(stat, status);
        assert!((usage.user_s - 1.5).abs() < 1e-9 && (usage.system_s - 0.5).abs() < 1e-9);
        let sizes = (usage.resident, usage.anonymous, usage.peak, usage.threads);
        assert_eq!(sizes, (204_800, 102_400, 307_200, 3));
        assert!(Usage::of(u32::MAX).is_err());
    }

    #[test]
    fn shares_of_the_machine_are_of_the_time_between() {
        let before = Machine::parse("cpu  10 0 10 100 20 0 0 0 0 0\ncpu0 1 1 1 1\n");
        let after = Machine::parse("cpu  60 0 10 130 40 0 0 0 7 7\n");
        let (idle, waiting) = after.since(&before);
        assert_eq!((before.cpus(), after.cpus()), (1, 0));
        assert!((idle - 0.3).abs() < 1e-9 && (waiting - 0.2).abs() < 1e-9, "{idle} {waiting}");
    }

    #[test]
    fn a_thread_knows_its_own_time() {
        let before = thread_cpu_s();
        let mut sum = 0_u64;
        while thread_cpu_s() - before < 0.01 {
            sum = std::hint::black_box(sum + 1);
        }
        std::thread::sleep(std::time::Duration::from_millis(50));
        assert!(thread_cpu_s() - before < 0.05);
    }
}
