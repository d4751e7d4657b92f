//! Reads the jobs again when their files change, on SIGHUP and on `POST /-/reload`.

use crate::environment::Environment;
use m3_config::Reloaded;
use m3_config::expand_glob;
use m3_config::read_file;
use m3_config::scrape::Jobs;
use m3_config::watch::{Rejection, WatchedFile, poll_file};
use m3_io::external::{self, FILE_TIMEOUT};
use m3_io::{Notify, Semaphore, time};
use m3_metric::{Timestamp, btree};
use serde_json::Value as Json;
use std::cell::{Cell, OnceCell, RefCell};
use std::collections::{BTreeMap, BTreeSet};
use std::path::PathBuf;
use std::rc::Rc;
use std::time::Duration;

/// How long it may take to read and parse all jobs.
const LOAD_TIMEOUT: Duration = Duration::from_secs(60);

/// The texts of files; `None` for one that cannot be read.
type Texts = BTreeMap<PathBuf, Option<String>>;

pub(crate) struct JobFiles {
    env: Rc<Environment>,
    pub jobs: RefCell<Jobs>,
    /// Set when `jobs` changes.
    pub are_new: Cell<bool>,
    pub is_bad: Cell<bool>,
    /// When the files were last loaded without an error.
    pub loaded: Cell<Option<Timestamp>>,
    watched: WatchedFile<Texts>,
    /// The files that were not empty at the last successful reload.
    nonempty_files: RefCell<BTreeSet<PathBuf>>,
    /// All settings other than the scrape jobs, as they were first read. A change of them needs a
    /// restart.
    at_start: OnceCell<BTreeMap<String, Json>>,
    reloading: Semaphore,
    changed: Rc<Notify>,
}

impl JobFiles {
    pub(crate) fn new(env: &Rc<Environment>, changed: &Rc<Notify>) -> Self {
        Self {
            env: Rc::clone(env),
            jobs: RefCell::new(env.config().scrape.jobs.clone()),
            are_new: Cell::new(true),
            is_bad: Cell::new(false),
            loaded: Cell::new(None),
            watched: WatchedFile::default(),
            nonempty_files: RefCell::new(env.config().files.iter().cloned().collect()),
            at_start: OnceCell::new(),
            reloading: Semaphore::new(1),
            changed: Rc::clone(changed),
        }
    }

    pub(crate) async fn watch(&self) {
        let Some(path) = self.env.config().files.last() else { return };
        // An error is ignored here, since the polling below reports it.
        let _ = self.reload().await;
        poll_file(path, &self.env.core.stop, async || self.reload().await, async |_| {}).await;
    }

    pub(crate) async fn reload(&self) -> Result<(), String> {
        let _permit = self.reloading.acquire(1).await;
        let read = async || {
            let mut paths = self.env.config().files.clone();
            let patterns = self.jobs.borrow().files.clone();
            let subject = external::subject_of(&[&paths[..], &patterns].concat());
            let read = move || {
                paths.extend(patterns.iter().flat_map(|pattern| expand_glob(pattern)).flatten());
                Texts::from_iter(paths.iter().map(|path| (path.clone(), read_file(path).ok())))
            };
            external::run(&subject, FILE_TIMEOUT, read).await.map_err(|error| error.to_string())
        };

        // A node that does not scrape needs its configuration files only at its start. They may be
        // gone by now, which must not be reported as an error.
        let is_configured =
            self.jobs.borrow().is_configured || self.at_start.get().is_some() || self.is_bad.get();
        if !is_configured
            && !read().await?.values().flatten().any(|text| text.contains("scrape_config"))
        {
            return Ok(());
        }

        // An error counts as transient, so that the reload is retried even if the watched files do
        // not change. The mistake may be in a file that is not watched yet, because only the new
        // value of `scrape_config_files` names it.
        let apply = async |texts: &Texts| self.apply(texts).await.map_err(Rejection::Transient);
        let result = self.watched.reload(read, apply).await;

        let node = &self.env.config().host.id;
        let problem = |why| format!("node {node} keeps its previous scrape jobs: {why}");
        self.env.set_problem(&format!("files of {node}"), result.as_ref().err().map(problem));
        self.is_bad.set(result.is_err());
        result
    }

    async fn apply(&self, texts: &Texts) -> Result<(), String> {
        let files = self.env.config().files.clone();
        let subject = format!("the scrape jobs of {}", external::subject_of(&files));
        let read = move || Reloaded::read(&files, |name| std::env::var(name).ok(), read_file);
        let loaded = external::run(&subject, LOAD_TIMEOUT, read).await;
        let loaded = loaded.map_err(|error| error.to_string())?;
        let Reloaded { jobs, others } = loaded.map_err(|error| error.to_string())?;

        // A file that has become empty or has vanished is probably a half-finished deployment. The
        // reload is rejected, so that the file's jobs keep running.
        let is_empty = |path: &&PathBuf| {
            texts.get(*path).and_then(Option::as_ref).is_some_and(|text| text.trim().is_empty())
        };
        if jobs.all.len() < self.jobs.borrow().all.len()
            && let Some(path) = self.nonempty_files.borrow().iter().find(is_empty)
        {
            return Err(format!(
                "{} is empty; to remove its jobs, write scrape_configs: []",
                path.display()
            ));
        }
        if let Some(path) =
            jobs.missing_files.iter().find(|path| self.nonempty_files.borrow().contains(*path))
        {
            let path = path.display();
            return Err(format!("{path} is gone; to remove its jobs, remove it from the list too"));
        }
        let has_contents = |path: &&PathBuf| !is_empty(path) && !jobs.missing_files.contains(path);
        self.nonempty_files.replace(texts.keys().filter(has_contents).cloned().collect());

        let at_start = self.at_start.get_or_init(|| others.clone());
        let keys = btree::set(at_start.keys().chain(others.keys()).map(String::as_str));
        let differing =
            Vec::from_iter(keys.into_iter().filter(|key| at_start.get(*key) != others.get(*key)));
        let node = &self.env.config().host.id;
        let problem = || {
            format!("node {node} needs a restart to follow the change of {}", differing.join(", "))
        };
        self.env.set_problem(&format!("restart of {node}"), (!differing.is_empty()).then(problem));

        let problem = self.env.config().changes_federation(&jobs).then(|| {
            format!("node {node} needs a restart to change the external labels in /federate")
        });
        self.env.set_problem(&format!("federation of {node}"), problem);

        if jobs != *self.jobs.borrow() {
            tracing::info!(jobs = jobs.all.len(), "reloaded the scrape jobs");
            jobs.unfollowed_keys()
                .for_each(|key| tracing::warn!("this version does not support {key}"));
            self.jobs.replace(jobs);
            self.are_new.set(true);
            self.changed.notify_waiters();
        }

        self.loaded.set(Some(Timestamp(time::wall_ns())));
        Ok(())
    }
}
