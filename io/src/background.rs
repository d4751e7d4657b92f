//! The background tasks of a core: those that run once, and jobs that repeat and are retried.

use crate::time::{self, Monotonic};
use crate::{Backoff, BoxFuture, Either, Gate, race, spawn};
use std::cell::RefCell;
use std::collections::BTreeMap;
use std::fmt::Display;
use std::rc::Rc;
use std::time::Duration;

/// How long a failure lasts before it is logged as a warning, and the pause between warnings.
const WARN_AFTER: Duration = Duration::from_secs(30);

/// When a job runs.
#[derive(Clone, Copy, Debug)]
pub struct Schedule {
    every: Duration,
    retries: Option<Backoff>,
}

impl Schedule {
    /// At each multiple of `period`, so that the jobs of an idle core wake it together.
    #[must_use]
    pub const fn every(period: Duration) -> Self {
        Self { every: period, retries: None }
    }

    /// After a failure, the job runs again after the pauses of `backoff` instead.
    #[must_use]
    pub const fn with_retries(self, backoff: Backoff) -> Self {
        Self { retries: Some(backoff), ..self }
    }
}

#[derive(Clone, Copy, Debug, Default)]
pub struct JobStats {
    /// Nanoseconds since the epoch; 0 before the first success.
    pub succeeded_ns: i64,
    pub failures: u64,
}

/// Starts the background tasks of one core. Each gets the `state` that it works on.
#[derive(Clone)]
pub struct Tasks {
    stop: Gate,
    jobs: Rc<RefCell<BTreeMap<&'static str, JobStats>>>,
}

impl Tasks {
    /// `stop` closes when the node stops.
    #[must_use]
    pub fn new(stop: Gate) -> Self {
        Self { stop, jobs: Rc::default() }
    }

    /// Runs a task until it returns or the core ends, so that it can finish its work at a stop.
    pub fn spawn<T: 'static>(
        &self,
        name: &'static str,
        state: &Rc<T>,
        task: impl AsyncFnOnce(Rc<T>) + 'static,
    ) {
        start(name, Box::pin(task(Rc::clone(state))));
    }

    /// As [`Self::spawn`], but drops the task when the node stops.
    pub fn spawn_until_stop<T: 'static>(
        &self,
        name: &'static str,
        state: &Rc<T>,
        task: impl AsyncFnOnce(Rc<T>) + 'static,
    ) {
        self.start_until_stop(name, Box::pin(task(Rc::clone(state))));
    }

    fn start_until_stop(&self, name: &'static str, task: BoxFuture<'static, ()>) {
        let stop = self.stop.clone();
        start(
            name,
            Box::pin(async move {
                race(stop.closed(), task).await;
            }),
        );
    }

    /// Runs a job by its `schedule` until the node stops. Its failures are logged and counted.
    pub fn repeat<T: 'static, E: Display>(
        &self,
        name: &'static str,
        schedule: Schedule,
        state: &Rc<T>,
        mut job: impl AsyncFnMut(&T) -> Result<(), E> + 'static,
    ) {
        let is_new = self.jobs.borrow_mut().insert(name, JobStats::default()).is_none();
        assert!(is_new, "two jobs have the name {name}");

        let tasks = self.clone();
        self.spawn(name, state, async move |state| {
            let failed = format!("the job {name} failed and will be retried");
            let mut failures = FailureLog::default();
            let mut retries = None;
            while tasks.wait(schedule.every, retries.as_mut()).await {
                let has_succeeded = failures.note(job(&state).await.map(|()| true), &failed);
                retries = retries.or(schedule.retries).filter(|_| !has_succeeded);
                tasks.count(name, has_succeeded);
            }
        });
    }

    /// Waits for a job's next run. Returns false if the node stops before.
    async fn wait(&self, every: Duration, retries: Option<&mut Backoff>) -> bool {
        let pause = async {
            match retries {
                Some(backoff) => time::sleep(backoff.next_pause()).await,
                None => time::tick(every).await,
            }
        };
        race(self.stop.closed(), pause).await == Either::Right(())
    }

    fn count(&self, name: &'static str, has_succeeded: bool) {
        let mut jobs = self.jobs.borrow_mut();
        let stats = jobs.entry(name).or_default();
        if has_succeeded {
            stats.succeeded_ns = time::wall_ns();
        } else {
            stats.failures += 1;
        }
    }

    #[must_use]
    pub fn job_stats(&self) -> BTreeMap<&'static str, JobStats> {
        self.jobs.borrow().clone()
    }
}

fn start(name: &'static str, task: BoxFuture<'static, ()>) {
    spawn(async move {
        task.await;
        tracing::debug!(name, "a background task has ended");
    });
}

/// Since when a task has been failing without a warning in the log.
#[derive(Default)]
pub struct FailureLog(Option<Monotonic>);

impl FailureLog {
    /// Logs a failure, and returns whether work was done.
    pub fn note(&mut self, done: Result<bool, impl Display>, what: &str) -> bool {
        match &done {
            Ok(true) => self.0 = None,
            Ok(false) => {}
            Err(why) if time::now().since(*self.0.get_or_insert_with(time::now)) < WARN_AFTER => {
                tracing::debug!(%why, "{what}");
            }
            Err(why) => {
                self.0 = None;
                tracing::warn!(%why, "{what}");
            }
        }
        matches!(done, Ok(true))
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::driver::Driver;
    use crate::runtime::run_here;
    use std::cell::Cell;

    #[test]
    fn a_job_is_retried_and_counted_and_ends_with_the_node() {
        let pause = Duration::from_millis(1);
        let test = async {
            let stop = Gate::new();
            let tasks = Tasks::new(stop.clone());
            let runs = Rc::new(Cell::new(0));
            let schedule = Schedule::every(pause).with_retries(Backoff::new(pause, 4 * pause));
            tasks.spawn_until_stop("endless", &runs, async |_runs| std::future::pending().await);
            tasks.repeat("job", schedule, &runs, async move |runs| {
                runs.update(|count| count + 1);
                if runs.get() == 5 {
                    stop.close();
                }
                if runs.get() <= 3 { Err("not yet") } else { Ok(()) }
            });

            while Rc::strong_count(&runs) > 1 {
                time::sleep(pause).await;
            }
            (runs.get(), tasks.job_stats()["job"])
        };

        let (runs, stats) = run_here(Driver::Epoll, test).unwrap();
        assert_eq!((runs, stats.failures), (5, 3));
        assert!(stats.succeeded_ns > 0);
    }
}
