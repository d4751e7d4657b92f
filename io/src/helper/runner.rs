//! A thread with a runtime, on which blocking threads have async work done.

use crate::driver::Driver;
use crate::{runtime, spawn};
use std::io;
use std::pin::Pin;
use std::rc::Rc;
use std::thread;

/// Items of one piece of work that its caller has not taken yet.
const ITEMS_AHEAD: usize = 16;

type Job<S> = Box<dyn FnOnce(Rc<S>) -> Pin<Box<dyn Future<Output = ()>>> + Send>;

/// Owns a state `S` that cannot leave its thread, such as a client's connections. The work of
/// several callers runs concurrently. The thread ends when this is dropped.
#[derive(Debug)]
pub struct Runner<S> {
    jobs: flume::Sender<Job<S>>,
}

/// Takes the items of [`Runner::stream`].
#[derive(Debug)]
pub struct Items<T>(flume::Sender<T>);

impl<T> Items<T> {
    /// Waits until the caller has room for an item. False if it wants no more.
    pub async fn send(&self, item: T) -> bool {
        self.0.send_async(item).await.is_ok()
    }
}

impl<S: 'static> Runner<S> {
    /// Starts a thread named `name`, and has it `create` the state.
    pub fn start<E: From<io::Error> + Send + 'static>(
        name: &str,
        create: impl FnOnce() -> Result<S, E> + Send + 'static,
    ) -> Result<Self, E> {
        let (jobs, queue) = flume::bounded::<Job<S>>(1);
        let (report, started) = flume::bounded::<Result<(), E>>(1);
        let serve = move || {
            let served = runtime::run_here(Driver::Epoll, async {
                let state = Rc::new(create()?);
                let _ = report.send(Ok(()));
                while let Ok(job) = queue.recv_async().await {
                    spawn(job(Rc::clone(&state)));
                }
                Ok(())
            });
            // Nobody listens any more if the start has succeeded.
            let _ = report.send(served.unwrap_or_else(|error| Err(io::Error::other(error).into())));
        };

        thread::Builder::new().name(name.to_owned()).spawn(serve)?;
        started.recv().expect("the thread reports its start")?;
        Ok(Self { jobs })
    }

    /// Blocks until `work` is done.
    pub fn run<T: Send + 'static>(&self, work: impl AsyncFnOnce(&S) -> T + Send + 'static) -> T {
        let mut results = self.stream(async move |state, result| {
            result.send(work(state).await).await;
        });
        results.next().expect("the work does not panic")
    }

    /// Begins `work`. The iterator blocks for each of its items, and ends when the work does.
    pub fn stream<T, W>(&self, work: W) -> impl Iterator<Item = T> + use<S, T, W>
    where
        T: Send + 'static,
        W: AsyncFnOnce(&S, Items<T>) + Send + 'static,
    {
        let (sender, items) = flume::bounded(ITEMS_AHEAD);
        let job: Job<S> =
            Box::new(|state| Box::pin(async move { work(&state, Items(sender)).await }));
        assert!(self.jobs.send(job).is_ok(), "no earlier work has panicked");
        items.into_iter()
    }
}
