//! CPU-heavy work beside a core: threads on the same CPU.
//!
//! Work that can wait, such as compaction, runs only while the core is idle: the kernel's
//! SCHED_IDLE class preempts it without the core's cooperation. Work that frees memory shares the
//! CPU with the core. Data moves in with the job and comes back with its result.

#[cfg(test)]
mod tests;

use std::future::Future;
use std::panic::{AssertUnwindSafe, catch_unwind};
use std::thread;

use crate::error::{Gone, IoError};
use crate::{affinity, oneshot};

/// Most jobs that wait for a helper; [`Helper::run`] waits if there are more.
pub const QUEUE_MAX: usize = 64;

type Job = Box<dyn FnOnce() + Send>;

/// The scheduling priority of a helper.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Priority {
    /// Gets its share of the CPU, however busy the core is.
    Normal,
    /// Runs only while the CPU is otherwise idle.
    Idle,
}

/// A thread on one CPU. Clones share it. After the last clone is dropped it finishes its jobs and
/// ends.
#[derive(Clone, Debug)]
pub struct Helper {
    jobs: flume::Sender<Job>,
    /// The simulated world has no threads: there the core runs the jobs itself, after a while.
    #[cfg(debug_assertions)]
    world: Option<flume::Receiver<Job>>,
}

impl Helper {
    /// Starts a helper on `cpu`.
    ///
    /// # Errors
    /// `CoreStart` if the thread cannot be created. If pinning or the idle class is rejected, a
    /// warning is logged and the thread runs without it.
    pub fn start(cpu: usize, priority: Priority) -> Result<Helper, IoError> {
        let (jobs, queue) = flume::bounded::<Job>(QUEUE_MAX);
        #[cfg(debug_assertions)]
        if crate::sim::current().is_some() {
            return Ok(Helper { jobs, world: Some(queue) });
        }

        let work = move || {
            let placed = affinity::pin(cpu).and_then(|()| match priority {
                Priority::Normal => Ok(()),
                Priority::Idle => affinity::become_idle_class(),
            });
            if let Err(error) = placed {
                tracing::warn!(cpu, %error, "cannot set the cpu or priority of a helper thread");
            }
            queue.iter().for_each(|job| job());
        };

        let name = match priority {
            Priority::Normal => "helper",
            Priority::Idle => "idle",
        };
        let spawned = thread::Builder::new().name(format!("{name}-{cpu}")).spawn(work);

        match spawned {
            Ok(_detached) => Ok(Helper {
                jobs,
                #[cfg(debug_assertions)]
                world: None,
            }),
            Err(source) => Err(IoError::CoreStart {
                core: crate::runtime::current_core().map_or(0, |core| core.0),
                cpu,
                step: "starting its helper thread",
                source,
            }),
        }
    }

    /// The number of waiting jobs.
    pub fn backlog(&self) -> usize {
        self.jobs.len()
    }

    /// Runs `job` on the helper, after earlier jobs. A queued job runs even if the future is
    /// dropped.
    ///
    /// # Errors
    /// [`Gone`] if the job panicked. The panic is logged and the helper continues.
    pub fn run<T: Send + 'static>(
        &self,
        job: impl FnOnce() -> T + Send + 'static,
    ) -> impl Future<Output = Result<T, Gone>> + 'static {
        let (reply_to, reply) = oneshot();
        let job: Job = Box::new(move || {
            // The job owns everything it touches, so a panic cannot leave half-changed state
            // behind.
            if let Ok(value) = catch_unwind(AssertUnwindSafe(job)) {
                reply_to.send(value);
            }
        });
        let jobs = self.jobs.clone();

        #[cfg(debug_assertions)]
        let world = self.world.clone();
        async move {
            jobs.send_async(job).await.map_err(|_| Gone)?;
            #[cfg(debug_assertions)]
            if let Some(queue) = world {
                crate::yield_now().await;
                queue.try_iter().for_each(|job| job());
            }
            // The helper thread exits once all senders of jobs are dropped. Drop this one, so that
            // this future does not keep the thread alive while it awaits the result.
            drop(jobs);
            reply.await
        }
    }
}
