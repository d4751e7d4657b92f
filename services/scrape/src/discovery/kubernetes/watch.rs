//! Keeps a copy of the Kubernetes objects of one kind: it lists them, and then watches for changes.
//! All discoveries that need the same objects share one watch.
//!
//! Always holds: a failure keeps the known objects, and a new list replaces them only after its
//! last page has arrived.

use super::api::{Api, ApiError, Body, REQUEST_TIMEOUT};
use crate::environment::Environment;
use crate::watches::{Inbox, Objects, Resource, Watch, Watches};
use m3_http::client::escape;
use m3_io::budget::Share;
use m3_io::time::{self, Monotonic};
use m3_io::{Backoff, Either, Gate, Notify, in_slices, race, spawn};
use m3_kubernetes::{Kind, Name, Object, Page, Reader};
use m3_metric::slices;
use std::cell::{Cell, RefCell};
use std::future::pending;
use std::rc::Rc;
use std::sync::Arc;
use std::time::Duration;

const PAGE_OBJECTS: usize = 500;
/// The bytes of a list that are parsed at once.
const PIECE_BYTES: usize = 256 << 10;
/// The most pages of one list, and below the most time for all its pages. The API server's continue
/// tokens expire after about five minutes.
pub(super) const PAGES_MAX: usize = 10_000;
pub(super) const LIST_TIMEOUT: Duration = Duration::from_secs(300);
/// The least time between two lists, if the second only checks that the watch has missed nothing.
const CONFIRMED_EVERY: Duration = Duration::from_secs(15);
/// The shortest `timeoutSeconds` of a watch request, and its random spread. The server thus ends a
/// watch after 40 to 50 seconds, and a longer silence means that the connection is lost.
const WATCH_SECONDS: (u64, u64) = (40, 10);
/// A watch request that has stayed open for this long counts as successful.
const WORKING_AFTER: Duration = Duration::from_secs(1);
/// How often all objects are listed again, give or take a quarter. An API server that is restored
/// from a backup may not report its changed state to existing watches.
const RELIST_EVERY: Backoff = Backoff::new(Duration::from_secs(1800), Duration::from_secs(3600));
const RETRY: Backoff = Backoff::new(Duration::from_millis(500), RETRY_MAX);
const RETRY_MAX: Duration = Duration::from_secs(15);
/// A transient failure is reported as a problem only once it has lasted this long.
const REPORTED_AFTER: Duration = Duration::from_secs(30);
/// The watches that objects outside `operator.trustedNamespaces` ask for may together use the
/// memory for Kubernetes objects divided by this number.
const UNTRUSTED_PART: usize = 4;
/// The most watches of a node, since each needs a connection. Further watches fail until others
/// have ended.
pub(super) const WATCHES_MAX: usize = 2000;
/// The most failing watches that the problem's message names. An unreachable server fails hundreds
/// of them.
const NAMED_FAILURES_MAX: usize = 5;

/// A discovery's use of a watch.
pub(super) struct Subscription {
    watch: Rc<Watch>,
    inbox: Rc<Inbox>,
}

impl Subscription {
    pub(super) fn new(env: &Rc<Environment>, resource: Resource, inbox: &Rc<Inbox>) -> Self {
        let mut all = env.watches.all.borrow_mut();
        let known = all.iter().find(|watch| watch.resource == resource && !watch.stop.is_closed());
        let watch = known.cloned().unwrap_or_else(|| {
            let watch = Watch::start(env, resource);
            all.push(Rc::clone(&watch));
            watch
        });

        watch.inboxes.borrow_mut().push(Rc::clone(inbox));
        Self { watch, inbox: Rc::clone(inbox) }
    }

    pub(super) fn kind(&self) -> Kind {
        self.watch.resource.kind
    }

    pub(super) fn is_listed(&self) -> bool {
        self.watch.objects.borrow().is_some()
    }

    pub(super) fn is_current(&self) -> bool {
        self.is_listed() && self.watch.failing_since.get().is_none()
    }

    pub(super) fn listed_at(&self) -> Monotonic {
        self.watch.listed_at.get()
    }

    /// Has the objects listed again, since a dead connection may have hidden changes. Does nothing
    /// if they were listed within [`CONFIRMED_EVERY`].
    pub(super) fn request_relist(&self) {
        if time::now().since(self.listed_at()) >= CONFIRMED_EVERY {
            self.watch.relist_requested.notify_waiters();
        }
    }

    pub(super) fn names(&self) -> Vec<Name> {
        self.watch.objects.borrow().iter().flat_map(Objects::keys).cloned().collect()
    }

    pub(super) fn get(&self, name: &str) -> Option<Arc<Object>> {
        self.watch.get(name)
    }
}

impl Drop for Subscription {
    fn drop(&mut self) {
        let mut inboxes = self.watch.inboxes.borrow_mut();
        inboxes.retain(|inbox| !Rc::ptr_eq(inbox, &self.inbox));
        if inboxes.is_empty() {
            self.watch.stop.close();
        }
    }
}

impl Resource {
    /// The URL path for listing the resource, with its selectors. It ends in `?` or `&`, so that
    /// more parameters can be appended.
    fn path(&self) -> String {
        let (group, resource) = self.kind.resource();
        let mut path =
            if group.is_empty() { "/api/v1".into() } else { format!("/apis/{group}/v1") };
        if let Some(namespace) = &self.namespace {
            path += &format!("/namespaces/{}", escape(namespace));
        }

        path += &format!("/{resource}?");
        for (key, text) in [("label", &self.selector.label), ("field", &self.selector.field)] {
            if !text.is_empty() {
                path += &format!("{key}Selector={}&", escape(text));
            }
        }
        path
    }

    fn describe_failure(&self, verb: &str, error: &ApiError) -> String {
        let Self { server, kind, namespace, .. } = self;
        let (group, resource) = kind.resource();
        let place = match namespace {
            Some(namespace) => format!("in the namespace {namespace:.100}"),
            None => "in the whole cluster".to_owned(),
        };

        match error.status() {
            Some(403) => format!(
                "it lacks the permission to {verb} {resource} (API group {group:?}) {place}, on \
                 {server}: {error}"
            ),
            _ => format!("it cannot {verb} {resource} {place}, on {server}: {error}"),
        }
    }
}

impl Watches {
    /// Whether `watch` is not among the [`WATCHES_MAX`] oldest watches, which are the ones that may
    /// run.
    fn is_beyond_limit(&self, watch: &Watch) -> bool {
        self.all.borrow().iter().skip(WATCHES_MAX).any(|other| std::ptr::eq(&**other, watch))
    }

    fn report(&self, env: &Environment) {
        let all = self.all.borrow();
        let mut failures = Vec::from_iter(all.iter().filter_map(|of| of.problem.borrow().clone()));
        failures.sort_unstable();

        let named = failures.iter().take(NAMED_FAILURES_MAX).map(|(_, text)| text.as_str());
        let mut text = Vec::from_iter(named).join("; ");
        if failures.len() > NAMED_FAILURES_MAX {
            text += &format!("; and {} more watches fail", failures.len() - NAMED_FAILURES_MAX);
        }

        let node = &env.config().host.id;
        let problem = || format!("node {node} keeps its last Kubernetes targets, since {text}");
        env.set_problem(&format!("Kubernetes on {node}"), (!failures.is_empty()).then(problem));
    }
}

impl Watch {
    fn start(env: &Rc<Environment>, resource: Resource) -> Rc<Self> {
        let watch = Rc::new(Self {
            resource,
            objects: RefCell::default(),
            listed_at: Cell::new(time::now()),
            relist_requested: Notify::new(),
            failing_since: Cell::new(None),
            problem: RefCell::default(),
            inboxes: RefCell::default(),
            stop: Gate::new(),
        });

        let this = Rc::clone(&watch);
        let env = Rc::clone(env);
        spawn(async move {
            let stopped = race(this.stop.closed(), env.core.stop.closed());
            race(stopped, Box::pin(Session::new(&this, &env).run())).await;
            env.watches.all.borrow_mut().retain(|other| !Rc::ptr_eq(other, &this));
            this.set_problem(&env, None);
        });
        watch
    }

    fn get(&self, name: &str) -> Option<Arc<Object>> {
        self.objects.borrow().as_ref()?.get(name).cloned()
    }

    fn announce(&self, name: Option<&Name>) {
        for inbox in self.inboxes.borrow().iter() {
            inbox.changed.borrow_mut().extend(name.map(|name| (self.resource.kind, name.clone())));
            inbox.notify.notify_waiters();
        }
    }

    fn set_problem(&self, env: &Environment, problem: Option<(bool, String)>) {
        if self.problem.replace(problem.clone()) != problem {
            env.watches.report(env);
        }
    }

    fn set_failing_since(&self, since: Option<Monotonic>) {
        if self.failing_since.replace(since) != since {
            self.announce(None);
        }
    }
}

/// Bytes that count against the node's memory for Kubernetes objects until this is dropped.
struct Charge<'a> {
    env: &'a Environment,
    is_untrusted: bool,
    bytes: usize,
}

impl<'a> Charge<'a> {
    const fn new(env: &'a Environment, watch: &Watch) -> Self {
        Self { env, is_untrusted: watch.resource.is_untrusted, bytes: 0 }
    }

    fn resize(&mut self, bytes: usize) -> Result<(), ApiError> {
        let Watches { bytes: total, untrusted_bytes, .. } = &self.env.watches;
        let limit = Share::KubernetesObjects.of_or_unlimited(self.env.budget().limit()) as usize;
        let growth = bytes.saturating_sub(self.bytes);
        if growth > 0 && total.get() + growth > limit {
            return Err(ApiError::NoMemory(limit));
        }
        if growth > 0
            && self.is_untrusted
            && untrusted_bytes.get() + growth > limit / UNTRUSTED_PART
        {
            return Err(ApiError::NoMemoryForUntrusted(limit / UNTRUSTED_PART));
        }

        for sum in [total].into_iter().chain(self.is_untrusted.then_some(untrusted_bytes)) {
            sum.update(|sum| sum + bytes - self.bytes);
        }
        self.bytes = bytes;
        Ok(())
    }
}

impl Drop for Charge<'_> {
    fn drop(&mut self) {
        self.resize(0).expect("only growth fails");
    }
}

/// The task of a watch.
struct Session<'a> {
    watch: &'a Watch,
    env: &'a Environment,
    /// The memory of the watch's objects.
    charge: Charge<'a>,
    /// The resource version that the objects have; `None` if they must be listed.
    version: Option<String>,
    relist_at: Monotonic,
    /// Whether the last watch request has ended before its `timeoutSeconds`, as when the server
    /// stops.
    was_interrupted: bool,
    /// The number of consecutive watch requests that have timed out without the server ending them.
    silent_count: u32,
    /// The verb of the current request, `list` or `watch`, for error messages.
    verb: &'static str,
    backoff: Backoff,
}

impl<'a> Session<'a> {
    fn new(watch: &'a Watch, env: &'a Environment) -> Self {
        Self {
            watch,
            env,
            charge: Charge::new(env, watch),
            version: None,
            relist_at: time::now(),
            was_interrupted: false,
            silent_count: 0,
            verb: "list",
            backoff: RETRY,
        }
    }

    async fn run(mut self) {
        loop {
            let mut begun = time::now();
            let Err(error) = self.connect_and_follow(&mut begun).await else { continue };
            if self.watch.failing_since.get().is_none() {
                self.backoff.reset();
            }

            let is_transient = error.is_transient();
            if !is_transient || error.status() == Some(410) || self.silent_count > 1 {
                self.version = None;
            }

            // `since` is when the failure began. A watch request stays open for long, and may have
            // worked until it broke or first timed out, so its failure begins now. For any other
            // request, the failure begins when the request began.
            let is_first_silence = self.verb == "watch" && self.silent_count <= 1;
            let since = if is_first_silence { time::now() } else { begun };
            let since = self.watch.failing_since.get().unwrap_or(since);
            self.watch.set_failing_since(Some(since));
            if !is_transient || time::now().since(since) >= REPORTED_AFTER {
                let text = self.watch.resource.describe_failure(self.verb, &error);
                self.watch.set_problem(self.env, Some((is_transient, text)));
            }

            let pause = match error {
                ApiError::Rejected { retry_after, .. } if is_transient => {
                    retry_after.max(self.backoff.next_pause())
                }
                _ if is_transient => self.backoff.next_pause(),
                _ => RETRY_MAX,
            };
            time::sleep(pause).await;
        }
    }

    /// Lists and watches over one connection, until a request fails or a new list is asked for.
    /// `begun` is set to the start of each request, so the caller knows when the failed one began.
    async fn connect_and_follow(&mut self, begun: &mut Monotonic) -> Result<(), ApiError> {
        self.verb = "list";
        if self.env.watches.is_beyond_limit(self.watch) {
            return Err(ApiError::TooManyWatches);
        }
        let api = Api::new(&self.watch.resource.server).await?;

        loop {
            *begun = time::now();
            self.verb = "list";
            let is_listed = self.version.is_some() && *begun < self.relist_at;
            if !is_listed || self.was_interrupted && self.is_server_behind(&api).await? {
                self.version = None;
                self.list(&api).await?;
            }

            *begun = time::now();
            self.verb = "watch";
            self.was_interrupted = true;
            let relist_requested = self.watch.relist_requested.notified();
            let watching = time::timeout(REQUEST_TIMEOUT, self.follow(&api));
            let Either::Left(watched) = race(watching, relist_requested).await else {
                // A new list was asked for. The connection may be dead, so the caller makes a new
                // one.
                self.version = None;
                return Ok(());
            };
            let Ok(watched) = watched else {
                self.silent_count += 1;
                return Err(ApiError::Timeout);
            };

            self.silent_count = 0;
            let lasted = time::now().since(*begun);
            if !watched? && lasted < WORKING_AFTER {
                return Err(ApiError::Ended);
            }
            self.was_interrupted = lasted.as_secs() + 1 < WATCH_SECONDS.0;
            note_success(self.watch, self.env);
            time::sleep(WORKING_AFTER.saturating_sub(lasted)).await;
        }
    }

    /// Whether the server's resource version is older than this watch's, as after a restore of its
    /// etcd. A watch from a version that the server has not reached yet would get no events.
    async fn is_server_behind(&self, api: &Api) -> Result<bool, ApiError> {
        let page = self.read_page(api, "limit=1", |_, _| Ok(())).await?;
        let number = |version: &str| version.parse::<u64>().ok();
        let own = self.version.as_deref().and_then(number);
        Ok(number(&page.resource_version).zip(own).is_none_or(|(theirs, own)| theirs < own))
    }

    /// Passes the objects of one page to `add`. Returns its metadata.
    async fn read_page(
        &self,
        api: &Api,
        parameters: &str,
        mut add: impl FnMut(Name, Arc<Object>) -> Result<(), ApiError>,
    ) -> Result<Page, ApiError> {
        let read = async {
            let response = api.get(&(self.watch.resource.path() + parameters)).await?;
            let mut body = Body::new(response, Reader::new(self.watch.resource.kind, false));
            while let Some(batch) = body.next(self.env, PIECE_BYTES).await? {
                for (name, object) in batch.objects {
                    add(name, object.expect("a list has no deleted objects"))?;
                }
            }
            Ok(body.into_reader().finish()?)
        };
        time::timeout(REQUEST_TIMEOUT, Box::pin(read)).await.unwrap_or(Err(ApiError::Timeout))
    }

    async fn list(&mut self, api: &Api) -> Result<(), ApiError> {
        let mut objects = Objects::new();
        let mut bytes = 0;
        // Unchanged objects are shared with the old list, so only the growth needs more memory.
        let mut growth = Charge::new(self.env, self.watch);
        let mut add = |name: Name, object: Arc<Object>| {
            bytes += object.bytes();
            let same = self.watch.get(&name).filter(|old| *old == object);
            let repeated = objects.insert(name, same.unwrap_or(object));
            bytes -= repeated.map_or(0, |object| object.bytes());
            growth.resize(bytes.saturating_sub(self.charge.bytes))
        };

        let mut page = Page::default();
        let begun = time::now();
        for number in 1.. {
            let token = if number == 1 { "" } else { "&continue=" };
            let parameters = format!("limit={PAGE_OBJECTS}{token}{}", escape(&page.next));
            let last_token = std::mem::take(&mut page.next);
            page = self.read_page(api, &parameters, &mut add).await?;
            if page.next.is_empty() {
                break;
            }
            let is_repeated = page.next == last_token;
            if is_repeated || number >= PAGES_MAX || time::now().since(begun) >= LIST_TIMEOUT {
                return Err(ApiError::Endless);
            }
        }

        drop(growth);
        self.charge.resize(bytes)?;
        in_slices(self.replace_objects(objects)).await;
        self.watch.listed_at.set(begun);
        self.watch.announce(None);

        self.version = Some(page.resource_version);
        self.relist_at = time::now().plus(RELIST_EVERY.pause_after(0));
        Ok(())
    }

    async fn replace_objects(&self, objects: Objects) {
        let added = Vec::from_iter(objects.keys().cloned());
        let before = self.watch.objects.replace(Some(objects));
        let Some(mut before) = before else { return };

        let compare = |name: Name| {
            let old = before.remove(&name).as_ref().map(Arc::as_ptr);
            if old != self.watch.get(&name).as_ref().map(Arc::as_ptr) {
                self.watch.announce(Some(&name));
            }
        };
        slices::for_each(added, compare).await;
        slices::for_each(before, |(name, _)| self.watch.announce(Some(&name))).await;
    }

    /// Applies events until the server ends the watch. Returns whether there were any.
    async fn follow(&mut self, api: &Api) -> Result<bool, ApiError> {
        let Self { watch, env, .. } = *self;
        let (shortest, spread) = WATCH_SECONDS;
        let seconds = shortest + (time::wall_ns().unsigned_abs() >> 10) % spread;
        let path = format!(
            "{}watch=true&allowWatchBookmarks=true&timeoutSeconds={seconds}&resourceVersion={}",
            watch.resource.path(),
            escape(self.version.as_deref().expect("a list comes first")),
        );
        let mut body = Body::new(api.get(&path).await?, Reader::new(watch.resource.kind, true));

        // A proxy may accept every watch request and pass on nothing. So after two timeouts in a
        // row, a request that merely stays open no longer counts as a success.
        let is_trusted = self.silent_count <= 1;
        let confirm = async {
            time::sleep(WORKING_AFTER).await;
            if is_trusted {
                note_success(watch, env);
            }
            pending().await
        };

        let apply = async {
            let mut has_events = false;
            while let Some(batch) = body.next(env, 1).await? {
                for (name, object) in batch.objects {
                    self.apply(name, object)?;
                }
                has_events |= batch.version.is_some();
                self.version = batch.version.or(self.version.take());
            }
            body.into_reader().finish_watch()?;
            Ok(has_events)
        };
        match race(Box::pin(apply), confirm).await {
            Either::Left(result) | Either::Right(result) => result,
        }
    }

    fn apply(&mut self, name: Name, object: Option<Arc<Object>>) -> Result<(), ApiError> {
        let old = self.watch.get(&name);
        if old == object {
            return Ok(());
        }

        let bytes_of = |object: &Option<Arc<Object>>| object.as_deref().map_or(0, Object::bytes);
        self.charge.resize(self.charge.bytes + bytes_of(&object) - bytes_of(&old))?;
        self.watch.announce(Some(&name));

        let mut objects = self.watch.objects.borrow_mut();
        let objects = objects.as_mut().expect("a list comes first");
        match object {
            Some(object) => objects.insert(name, object),
            None => objects.remove(&name),
        };
        Ok(())
    }
}

fn note_success(watch: &Watch, env: &Environment) {
    watch.set_failing_since(None);
    watch.set_problem(env, None);
}
