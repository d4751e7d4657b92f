//! The targets of one object, as a function of it and of the objects that it refers to.
//!
//! A group records the objects that it refers to, including missing ones. So it is rebuilt when,
//! for example, a pod arrives after the endpoints that name it.

mod labels;
mod targets;

pub use labels::LabelMap;
pub use targets::Visit;

use crate::kind::Kind;
use crate::objects::{Body, Metadata, Name, Object, Pod, Reference, Service, name_of};
use labels::PREFIX;
use m3_config::scrape::kubernetes::Attached;
use std::collections::{BTreeMap, BTreeSet};
use std::ops::ControlFlow;
use std::sync::Arc;

/// The most targets of one object. It has a target for each combination of an address and a port.
const TARGETS_MAX: usize = 50_000;
const SERVICE_NAME: &str = "kubernetes.io/service-name";
const OVER_CAPACITY: &str = "endpoints.kubernetes.io/over-capacity";

#[derive(Debug)]
pub struct Group {
    pub(crate) object: Arc<Object>,
    pub(crate) attached: Attached,
    /// The objects that `object` refers to, including missing ones, sorted by kind and name.
    related: Box<[Related]>,
    /// The number of targets. Counting stops at [`TARGETS_MAX`] + 1, which stands for any larger
    /// number.
    count: usize,
}

#[derive(Debug)]
struct Related {
    key: (Kind, Name),
    object: Option<Arc<Object>>,
}

/// Looks up the objects that one object refers to.
struct Resolver<'a> {
    attached: Attached,
    find: &'a dyn Fn(Kind, &str) -> Option<Arc<Object>>,
    related: BTreeMap<(Kind, Name), Option<Arc<Object>>>,
}

impl Resolver<'_> {
    fn add(&mut self, kind: Kind, namespace: &str, name: &str) -> Option<Arc<Object>> {
        if name.is_empty() {
            return None;
        }

        let name = name_of(namespace, name);
        let object = (self.find)(kind, &name);
        self.related.insert((kind, name.into()), object.clone());
        object
    }

    fn add_node(&mut self, name: &str) {
        if self.attached.node {
            self.add(Kind::Node, "", name);
        }
    }

    fn add_controller(&mut self, pod: &Metadata) {
        let Some(owner) = pod.controller() else { return };
        let kind = match &*owner.kind {
            "ReplicaSet" if self.attached.deployment => Kind::ReplicaSet,
            "Job" if self.attached.cronjob => Kind::Job,
            _ => return,
        };
        self.add(kind, &pod.namespace, &owner.name);
    }

    fn add_endpoint(&mut self, node_name: &str, target: &Reference) {
        self.add_node(node_name);
        if &*target.kind == "Node" {
            self.add_node(&target.name);
        } else if &*target.kind == "Pod"
            && let Some(pod) = self.add(Kind::Pod, &target.namespace, &target.name)
        {
            self.add_controller(pod.metadata());
        }
    }

    fn add_all(&mut self, object: &Object) {
        let metadata = object.metadata();
        if self.attached.namespace {
            self.add(Kind::Namespace, "", &metadata.namespace);
        }
        self.add(Kind::Service, &metadata.namespace, service_name_of(object));

        match &object.0 {
            Body::Pod(pod) => {
                self.add_node(&pod.spec.node_name);
                self.add_controller(metadata);
            }
            Body::Endpoints(endpoints) => {
                for subset in endpoints.subsets.iter() {
                    for address in subset.addresses.iter().chain(&*subset.not_ready_addresses) {
                        self.add_endpoint(&address.node_name, &address.target_ref);
                    }
                }
            }
            Body::EndpointSlice(slice) => {
                for endpoint in slice.endpoints.iter() {
                    self.add_endpoint(&endpoint.node_name, &endpoint.target_ref);
                }
            }
            Body::Service(_) | Body::Node(_) | Body::Ingress(_) | Body::Plain(_) => {}
        }
    }
}

/// The name of the service that an `Endpoints` or `EndpointSlice` belongs to; empty for other
/// objects.
fn service_name_of(object: &Object) -> &str {
    match &object.0 {
        Body::Endpoints(endpoints) => &endpoints.metadata.name,
        Body::EndpointSlice(slice) => slice.metadata.labels.get(SERVICE_NAME).unwrap_or_default(),
        _ => "",
    }
}

impl Group {
    /// Builds the target group of the Kubernetes `object`. `find` looks up the objects that it
    /// refers to, by kind and [`Name`].
    pub fn new(
        object: Arc<Object>,
        attached: Attached,
        find: &dyn Fn(Kind, &str) -> Option<Arc<Object>>,
    ) -> Self {
        let mut resolver = Resolver { attached, find, related: BTreeMap::new() };
        resolver.add_all(&object);
        let related = resolver.related.into_iter().map(|(key, object)| Related { key, object });
        let mut group = Self { object, attached, related: related.collect(), count: 0 };

        let mut count = 0;
        let _ = group.visit_targets(&mut |_| {
            count += 1;
            if count > TARGETS_MAX { ControlFlow::Break(()) } else { ControlFlow::Continue(()) }
        });
        group.count = count;
        group
    }

    /// Whether the group refers to any of `objects`, even to one that was missing when the group
    /// was built.
    #[must_use]
    pub fn depends_on(&self, objects: &BTreeSet<(Kind, Name)>) -> bool {
        if objects.len() > self.related.len() {
            return self.related.iter().any(|related| objects.contains(&related.key));
        }
        objects.iter().any(|key| self.related.binary_search_by(|one| one.key.cmp(key)).is_ok())
    }

    /// The names and contents of those `objects` that this target group refers to, in the versions
    /// from which the group was built.
    pub fn related_among<'a>(
        &'a self,
        objects: &'a BTreeSet<(Kind, Name)>,
    ) -> impl Iterator<Item = (&'a Name, &'a Arc<Object>)> {
        let among = self.related.iter().filter(|related| objects.contains(&related.key));
        among.filter_map(|related| Some((&related.key.1, related.object.as_ref()?)))
    }

    /// The number of the group's targets, without those beyond the limit `TARGETS_MAX`.
    #[must_use]
    pub fn count(&self) -> usize {
        self.count.min(TARGETS_MAX)
    }

    /// Calls `visit` for each target, until it returns `Break`.
    pub fn for_each_target(&self, visit: &mut Visit<'_>) {
        let mut left = self.count();
        let _ = self.visit_targets(&mut |labels| {
            left -= 1;
            visit(labels)?;
            if left == 0 { ControlFlow::Break(()) } else { ControlFlow::Continue(()) }
        });
    }

    /// The value that the label `name` has in all targets of the group, if that is known without
    /// computing each target's labels. An empty value means that no target has the label. `shared`
    /// is the result of [`Self::shared_labels`].
    #[must_use]
    pub fn shared_value<'a>(&self, shared: &'a LabelMap, name: &str) -> Option<&'a str> {
        if let Some(value) = shared.get(name) {
            return Some(value);
        }

        // Labels from the Kubernetes labels and annotations of the object, its service and its
        // namespace are the same for all targets. So if `shared` lacks one, no target has it.
        let (owner, rest) = name.strip_prefix(PREFIX)?.split_once('_')?;
        let is_shared = [self.role_name(), "service", "namespace"].contains(&owner)
            && ["label", "annotation"].iter().any(|word| rest.starts_with(word));
        is_shared.then_some("")
    }

    /// A warning that explains why some of the group's targets are missing, if they are.
    #[must_use]
    pub fn warning(&self) -> Option<String> {
        let Metadata { namespace, name, labels, annotations, .. } = self.object.metadata();
        let mark = annotations.get(OVER_CAPACITY).or(labels.get(OVER_CAPACITY));
        if matches!(self.object.0, Body::Endpoints(_)) && mark == Some("truncated") {
            return Some(format!(
                "Kubernetes lists only 1000 addresses of the service {namespace}/{name} for the \
                 role endpoints: use the role endpointslice"
            ));
        }

        (self.count > TARGETS_MAX).then(|| {
            let role = self.role_name();
            format!("the {role} {namespace}/{name} has more than {TARGETS_MAX} targets")
        })
    }

    pub(crate) fn related(&self, kind: Kind, namespace: &str, name: &str) -> Option<&Object> {
        let name = name_of(namespace, name);
        let at = self.related.binary_search_by(|one| (one.key.0, &*one.key.1).cmp(&(kind, &name)));
        self.related[at.ok()?].object.as_deref()
    }

    pub(crate) fn pod_of(&self, target: &Reference) -> Option<&Pod> {
        match &self.related(Kind::Pod, &target.namespace, &target.name)?.0 {
            Body::Pod(pod) if &*target.kind == "Pod" => Some(pod),
            _ => None,
        }
    }

    pub(crate) fn service(&self) -> Option<&Service> {
        let namespace = &self.object.metadata().namespace;
        match &self.related(Kind::Service, namespace, service_name_of(&self.object))?.0 {
            Body::Service(service) => Some(service),
            _ => None,
        }
    }
}
