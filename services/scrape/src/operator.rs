//! Watches `operator.configFile`, the configuration that the Prometheus operator generates. Both
//! scraping and rules use it.
//!
//! Always holds: a file that is missing or invalid changes nothing.

use crate::environment::Environment;
use m3_config::operator::{Output, read_text};
use m3_config::watch::{Rejection, WatchedFile, poll_file};
use m3_io::external::{self, FILE_TIMEOUT};
use m3_io::{Notify, Semaphore};
use std::cell::{Cell, RefCell};
use std::rc::Rc;
use std::sync::Arc;

/// The most faults that one problem's message lists. A single mistake, such as a wrong number of
/// shards, can cause a fault in every job.
const NAMED_FAULTS_MAX: usize = 20;

pub struct OperatorFile {
    env: Rc<Environment>,
    output: RefCell<Arc<Output>>,
    /// Notified when the output changes.
    pub changed: Notify,
    pub(crate) is_bad: Cell<bool>,
    watched: WatchedFile<Arc<String>>,
    reloading: Semaphore,
}

/// Joins the error messages in `faults` into one, which quotes the first few and counts the rest.
/// `None` if there are none.
#[must_use]
pub fn summary_of(faults: &[String]) -> Option<String> {
    let (named, others) = faults.split_at(faults.len().min(NAMED_FAULTS_MAX));
    let more = (!others.is_empty()).then(|| format!("and {} more", others.len()));
    (!faults.is_empty()).then(|| Vec::from_iter(named.iter().cloned().chain(more)).join("; "))
}

impl OperatorFile {
    pub(crate) fn new(env: &Rc<Environment>) -> Self {
        Self {
            env: Rc::clone(env),
            output: RefCell::new(Arc::clone(&env.config().operator.at_start)),
            changed: Notify::new(),
            is_bad: Cell::new(false),
            watched: WatchedFile::default(),
            reloading: Semaphore::new(1),
        }
    }

    /// The parsed configuration from the Prometheus operator's file, which is empty if there is no
    /// file. The same `Arc` is returned until the configuration changes.
    #[must_use]
    pub fn output(&self) -> Arc<Output> {
        Arc::clone(&self.output.borrow())
    }

    pub(crate) async fn watch(&self) {
        let Some(path) = &self.env.config().operator.file else { return };
        // An error is ignored here, since the polling below reports it.
        let _ = self.reload().await;
        poll_file(path, &self.env.core.stop, async || self.reload().await, async |_| {}).await;
    }

    pub(crate) async fn reload(&self) -> Result<(), String> {
        let Some(path) = &self.env.config().operator.file else { return Ok(()) };
        let _permit = self.reloading.acquire(1).await;
        let read = async || {
            let subject = path.display().to_string();
            let path = path.clone();
            let read = move || read_text(&path).map(Arc::new).map_err(|error| error.to_string());
            let read = external::run(&subject, FILE_TIMEOUT, read).await;
            read.map_err(|error| error.to_string()).flatten()
        };
        let apply = async |text: &Arc<String>| self.apply(text).await.map_err(Rejection::Invalid);
        let result = self.watched.reload(read, apply).await;

        let node = &self.env.config().host.id;
        let problem = |why| format!("node {node} keeps what the operator had configured: {why}");
        let problem = result.as_ref().err().map(problem);
        self.env.set_problem(&format!("operator's file on {node}"), problem);
        self.is_bad.set(result.is_err());
        result
    }

    async fn apply(&self, text: &Arc<String>) -> Result<(), String> {
        let config = self.env.config().operator.clone();
        let text = Arc::clone(text);
        let before = self.output();
        let parse = move || {
            let output = config.parse(&text, &before, &|name| std::env::var(name).ok());
            let output = output.map_err(|error| error.to_string())?;
            Ok::<_, String>(if output == *before { before } else { Arc::new(output) })
        };
        let output = self.env.offload(parse).await?;

        let node = &self.env.config().host.id;
        let problem = |faults| format!("in the operator's configuration on node {node}, {faults}");
        let problem = summary_of(&output.faults).map(problem);
        self.env.set_problem(&format!("operator's objects on {node}"), problem);

        let at_start = &self.env.config().operator.at_start;
        let problem = (output.external_labels != at_start.external_labels).then(|| {
            format!("node {node} needs a restart to follow the operator's external labels")
        });
        self.env.set_problem(&format!("operator's labels on {node}"), problem);

        if !self.watched.has_been_read() || output.ignored_keys != self.output().ignored_keys {
            output.ignored_keys_line().inspect(|line| tracing::info!("{line}"));
        }
        if !Arc::ptr_eq(&self.output.replace(Arc::clone(&output)), &output) {
            tracing::info!(jobs = output.jobs.len(), "reloaded the operator's configuration");
            self.changed.notify_waiters();
        }
        Ok(())
    }
}
