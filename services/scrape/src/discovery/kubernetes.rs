//! Keeps the target groups of a Kubernetes discovery current. The module `watch` keeps copies of
//! the objects, and `api` sends the requests to the API server.
//!
//! Always holds: no target is published before all kinds of objects that the discovery needs are
//! listed. Otherwise endpoints would first lack the labels of their pods, and their series would
//! change when those labels arrive.

mod api;
mod watch;

pub use api::check_kubeconfig;

use super::Source;
use crate::environment::Environment;
use crate::group::Group;
use crate::watches::{Inbox, Resource};
use m3_config::Secret;
use m3_config::scrape::kubernetes::{
    ApiServer, KubernetesConfig, Namespace, SERVICE_ACCOUNT, Selector,
};
use m3_io::time::{self, Monotonic};
use m3_io::{Notify, in_slices, race};
use m3_kubernetes::{Kind, Name, Object};
use m3_metric::slices;
use m3_remotes::CredentialsError;
use std::collections::{BTreeMap, BTreeSet};
use std::path::Path;
use std::rc::Rc;
use std::sync::Arc;
use std::time::Duration;
use watch::Subscription;

/// The least time between two rebuilds of target groups. A rollout changes many objects in quick
/// succession, and the pause lets one rebuild cover them.
const REGROUP_EVERY: Duration = Duration::from_millis(500);
/// How long a deleted pod still provides labels. A pod is deleted a moment before the endpoints
/// that refer to it change, and without the pod's labels their targets would get different series.
const DELETED_POD_KEPT_FOR: Duration = Duration::from_secs(10);

/// Runs a Kubernetes discovery forever. It returns only if `own_namespace` is set and the node
/// cannot read the name of its namespace.
pub(crate) async fn follow(
    source: &Source,
    env: &Rc<Environment>,
    config: &KubernetesConfig,
    changed: &Notify,
) -> CredentialsError {
    let namespace = match namespace_of(config).await {
        Ok(namespace) => namespace,
        Err(error) => return error,
    };
    source.report(env, None);

    let inbox = Rc::new(Inbox::default());
    let subscribe = |(kind, selector): (Kind, _)| {
        let namespace = namespace.clone().filter(|_| kind.is_namespaced());
        let server = config.server.clone();
        let is_shared = server == ApiServer::InCluster && selector == Selector::default();
        let is_untrusted = config.is_untrusted && !is_shared;
        let resource = Resource { server, kind, namespace, selector, is_untrusted };
        Subscription::new(env, resource, &inbox)
    };
    let watches = Vec::from_iter(Kind::needed_by(config).into_iter().map(subscribe));
    let mut follower = Follower { source, config, watches, deleted_pods: BTreeMap::new() };

    while !follower.watches.iter().all(|watch| watch.is_listed()) {
        inbox.notify.notified().await;
        inbox.changed.take();
    }

    let mut outdated = follower.watch_of(Kind::of_role(config.role)).names();
    loop {
        let news = inbox.notify.notified();
        let is_current = follower.watches.iter().all(|watch| watch.is_current());
        let listed_at = follower.watches.iter().map(Subscription::listed_at).min();
        in_slices(follower.regroup(std::mem::take(&mut outdated), inbox.changed.take())).await;
        source.set_current(is_current);
        source.listed_at.set(listed_at);
        changed.notify_waiters();

        time::sleep(REGROUP_EVERY).await;
        if follower.deleted_pods.is_empty() && !source.wants_relist.get() {
            race(news, source.relist_requested.notified()).await;
        }
        if source.wants_relist.take() {
            follower.watches.iter().for_each(Subscription::request_relist);
        }
    }
}

/// The namespace that the discovery watches. `None` stands for all namespaces.
async fn namespace_of(config: &KubernetesConfig) -> Result<Option<String>, CredentialsError> {
    match &config.namespace {
        Namespace::All => Ok(None),
        Namespace::Named(name) => Ok(Some(name.clone())),
        Namespace::Own => {
            let path = Path::new(SERVICE_ACCOUNT).join("namespace");
            let name = m3_remotes::read_secret(&Secret::File(path.clone())).await?;
            if name.is_empty() { Err(CredentialsError::NotALine(path)) } else { Ok(Some(name)) }
        }
    }
}

struct Follower<'a> {
    source: &'a Source,
    config: &'a KubernetesConfig,
    /// One watch for each kind of object that the discovery needs.
    watches: Vec<Subscription>,
    /// Recently deleted pods, each with the time at which it is forgotten.
    deleted_pods: BTreeMap<Name, (Arc<Object>, Monotonic)>,
}

impl Follower<'_> {
    fn watch_of(&self, kind: Kind) -> &Subscription {
        self.watches.iter().find(|watch| watch.kind() == kind).expect("the role needs this kind")
    }

    /// Rebuilds the `outdated` target groups, and the groups that depend on the `changed` objects.
    async fn regroup(&mut self, mut outdated: Vec<Name>, mut changed: BTreeSet<(Kind, Name)>) {
        debug_assert!(
            self.watches.iter().all(Subscription::is_listed),
            "no target is published before all kinds of objects are listed"
        );
        let own_kind = Kind::of_role(self.config.role);
        let own = changed.extract_if(.., |(kind, _)| *kind == own_kind);
        outdated.extend(own.map(|(_, name)| name));

        let is_deleted = |(kind, name): &&(Kind, Name)| {
            *kind == Kind::Pod && self.watch_of(Kind::Pod).get(name).is_none()
        };
        let deleted = BTreeSet::from_iter(changed.iter().filter(is_deleted).cloned());
        let now = time::now();
        let expired = self.deleted_pods.extract_if(.., |_, (_, until)| *until <= now);
        changed.extend(expired.map(|(name, _)| (Kind::Pod, name)));

        if !changed.is_empty() {
            let found = self.source.found();
            let check = |(name, group): (&Name, &Group)| {
                let Group::Kubernetes(group) = group else { unreachable!("it has no lists") };
                if !group.depends_on(&changed) {
                    return;
                }

                outdated.push(Arc::clone(name));
                for (pod_name, pod) in group.related_among(&deleted) {
                    let kept = (Arc::clone(pod), now.plus(DELETED_POD_KEPT_FOR));
                    self.deleted_pods.insert(Arc::clone(pod_name), kept);
                }
            };
            slices::for_each(found.iter(), check).await;
        }
        outdated.sort_unstable();
        outdated.dedup();

        let find = |kind, name: &str| {
            let deleted = || self.deleted_pods.get(name).filter(|_| kind == Kind::Pod);
            self.watch_of(kind).get(name).or_else(|| Some(Arc::clone(&deleted()?.0)))
        };
        let mut groups = Vec::new();
        for name in outdated {
            let object = find(own_kind, &name);
            let group = object.map(|of| m3_kubernetes::Group::new(of, self.config.attached, &find));
            groups.push((name, group.map(|group| Group::Kubernetes(Arc::new(group)))));
            slices::pause().await;
        }
        self.source.update(groups);
    }
}
