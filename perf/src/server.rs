//! The server under load, if we run it: start, wait, kill, stop.

use crate::client::{Connection, Target};
use crate::options::Options;
use crate::process;
use std::fs::File;
use std::process::{Child, Command, ExitStatus, Stdio};
use std::time::{Duration, Instant};

/// Longest time until a server is ready, or responds.
pub(crate) const READY_MAX: Duration = Duration::from_secs(300);
const STOP_MAX: Duration = Duration::from_secs(60);
const POLL: Duration = Duration::from_millis(2);

/// Longest time that the port stays taken after the process has ended.
const FREE_MAX: Duration = Duration::from_secs(10);

/// Waits until nobody listens at `target` and returns how long that took. The kernel closes the
/// sockets of an io_uring some time after its process has ended.
pub(crate) fn wait_free(target: &Target) -> Result<Duration, String> {
    let begun = Instant::now();
    while Connection::open(target).is_ok() {
        if begun.elapsed() > FREE_MAX {
            return Err(format!("something else listens at {}", target.address));
        }
        std::thread::sleep(POLL);
    }
    Ok(begun.elapsed())
}

/// A server's process, killed when dropped.
#[derive(Debug)]
pub(crate) struct Server {
    child: Child,
    started: Instant,
}

impl Server {
    /// Starts the command of `options`, which will listen at `target`; its output is appended to
    /// `--server-log`.
    pub(crate) fn start(options: &Options, target: &Target) -> Result<Self, String> {
        wait_free(target)?;
        let (program, args) = options.command.split_first().ok_or("no command after --")?;
        let output = || match &options.server_log {
            None => Ok(Stdio::null()),
            Some(log) => {
                let file = File::options().create(true).append(true).open(log);
                file.map(Stdio::from).map_err(|e| format!("{}: {e}", log.display()))
            }
        };

        let mut to_run = Command::new(program);
        to_run.args(args).stdin(Stdio::null()).stdout(output()?).stderr(output()?);

        let started = Instant::now();
        let child = to_run.spawn().map_err(|e| format!("{program}: {e}"))?;
        Ok(Self { child, started })
    }

    pub(crate) fn pid(&self) -> u32 {
        self.child.id()
    }

    /// Waits until `path` returns a 2xx status, and returns the time since the server was started.
    pub(crate) fn wait_ready(&mut self, target: &Target, path: &str) -> Result<Duration, String> {
        self.wait_accepted(target, target.get(path).as_bytes())
    }

    /// Sends `request` until it gets a 2xx, and returns the time since the start.
    pub(crate) fn wait_accepted(
        &mut self,
        target: &Target,
        request: &[u8],
    ) -> Result<Duration, String> {
        loop {
            let status = Connection::open(target).and_then(|mut c| c.exchange(request));
            if matches!(status, Ok(200..300)) {
                return Ok(self.started.elapsed());
            }
            if let Ok(Some(status)) = self.child.try_wait() {
                return Err(format!("the server ended before it was ready: {status}"));
            }
            if self.started.elapsed() > READY_MAX {
                return Err(format!("the server is not ready after {READY_MAX:?}: {status:?}"));
            }

            std::thread::sleep(POLL);
        }
    }

    pub(crate) fn age(&self) -> Duration {
        self.started.elapsed()
    }

    /// Kills the server, like a crash.
    pub(crate) fn kill(mut self) -> Result<(), String> {
        self.child.kill().map_err(|e| e.to_string())?;
        self.child.wait().map(drop).map_err(|e| e.to_string())
    }

    /// Stops the server with SIGTERM. Returns `None` if it does not stop, and kills it then.
    pub(crate) fn stop(mut self) -> Option<ExitStatus> {
        process::terminate(self.pid());
        let stopping = Instant::now();
        while stopping.elapsed() < STOP_MAX {
            if let Some(status) = self.child.try_wait().ok()? {
                return Some(status);
            }
            std::thread::sleep(POLL);
        }
        None
    }
}

impl Drop for Server {
    fn drop(&mut self) {
        // Both calls fail only if the process has already ended.
        let _ = self.child.kill();
        let _ = self.child.wait();
    }
}
