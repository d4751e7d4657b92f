//! The fields of Kubernetes' objects that become labels. All other fields are skipped while
//! parsing, such as `managedFields` and the environment variables of containers.
//!
//! Always holds: if only skipped fields have changed, an object compares equal to its previous
//! version.

use crate::kind::Kind;
use crate::pairs::Pairs;
use serde::de::DeserializeOwned;
use serde::{Deserialize, Deserializer};
use std::hash::{Hash, Hasher};
use std::ops::Deref;
use std::sync::Arc;

/// `NAMESPACE/NAME`, where the namespace is empty for a node or a namespace.
pub type Name = Arc<str>;
type Text = Box<str>;

/// Declares structs whose fields are all optional in the JSON.
macro_rules! json_structs {
    ($($item:item)*) => {
        $(
            #[derive(Debug, Default, PartialEq, Hash, Deserialize)]
            #[serde(default, rename_all = "camelCase")]
            $item
        )*
    };
}

/// An array, for which Go writes `null` if it is empty.
#[derive(Debug, Default, PartialEq, Hash)]
pub(crate) struct List<T>(Box<[T]>);

impl<T> Deref for List<T> {
    type Target = [T];

    fn deref(&self) -> &[T] {
        &self.0
    }
}

impl<'de, T: Deserialize<'de>> Deserialize<'de> for List<T> {
    fn deserialize<D: Deserializer<'de>>(deserializer: D) -> Result<Self, D::Error> {
        Ok(Self(Option::<Vec<T>>::deserialize(deserializer)?.unwrap_or_default().into()))
    }
}

json_structs! {
    pub(crate) struct Metadata {
        pub name: Text,
        pub namespace: Text,
        pub uid: Text,
        pub labels: Pairs,
        pub annotations: Pairs,
        owner_references: List<Owner>,
    }

    pub(crate) struct Owner {
        pub kind: Text,
        pub name: Text,
        controller: bool,
    }

    pub(crate) struct Condition {
        pub r#type: Text,
        pub status: Text,
    }

    /// A port of a container, a service or endpoints.
    pub(crate) struct Port {
        pub name: Text,
        #[serde(alias = "containerPort")]
        pub port: Option<i32>,
        pub protocol: Text,
        pub app_protocol: Text,
    }

    pub(crate) struct Pod {
        pub metadata: Metadata,
        pub spec: PodSpec,
        pub status: PodStatus,
    }

    pub(crate) struct PodSpec {
        pub node_name: Text,
        pub containers: List<Container>,
        pub init_containers: List<Container>,
    }

    pub(crate) struct Container {
        pub name: Text,
        pub image: Text,
        pub ports: List<Port>,
    }

    pub(crate) struct PodStatus {
        pub phase: Text,
        #[serde(rename = "podIP")]
        pub pod_ip: Text,
        #[serde(rename = "hostIP")]
        pub host_ip: Text,
        /// Only `Ready` is kept.
        pub conditions: List<Condition>,
        pub container_statuses: List<ContainerStatus>,
        pub init_container_statuses: List<ContainerStatus>,
    }

    pub(crate) struct ContainerStatus {
        pub name: Text,
        #[serde(rename = "containerID")]
        pub id: Text,
    }

    pub(crate) struct Service {
        pub metadata: Metadata,
        pub spec: ServiceSpec,
        pub status: ServiceStatus,
    }

    pub(crate) struct ServiceSpec {
        pub r#type: Text,
        pub ports: List<Port>,
        #[serde(rename = "clusterIP")]
        pub cluster_ip: Text,
        #[serde(rename = "loadBalancerIP")]
        pub load_balancer_ip: Text,
        pub external_name: Text,
        pub ip_family_policy: Text,
        pub ip_families: List<Text>,
    }

    pub(crate) struct ServiceStatus {
        pub load_balancer: LoadBalancer,
    }

    pub(crate) struct LoadBalancer {
        pub ingress: List<Address>,
    }

    pub(crate) struct Endpoints {
        pub metadata: Metadata,
        pub subsets: List<Subset>,
    }

    pub(crate) struct Subset {
        pub addresses: List<Address>,
        pub not_ready_addresses: List<Address>,
        pub ports: List<Port>,
    }

    pub(crate) struct Address {
        pub ip: Text,
        pub hostname: Text,
        pub node_name: Text,
        pub target_ref: Reference,
    }

    pub(crate) struct Reference {
        pub kind: Text,
        pub namespace: Text,
        pub name: Text,
    }

    pub(crate) struct EndpointSlice {
        pub metadata: Metadata,
        pub address_type: Text,
        pub endpoints: List<Endpoint>,
        pub ports: List<Port>,
    }

    pub(crate) struct Endpoint {
        pub addresses: List<Text>,
        pub conditions: EndpointConditions,
        pub hostname: Text,
        pub node_name: Text,
        pub zone: Text,
        pub target_ref: Reference,
        pub deprecated_topology: Pairs,
    }

    pub(crate) struct EndpointConditions {
        pub ready: Option<bool>,
        pub serving: Option<bool>,
        pub terminating: Option<bool>,
    }

    pub(crate) struct Node {
        pub metadata: Metadata,
        pub spec: NodeSpec,
        pub status: NodeStatus,
    }

    pub(crate) struct NodeSpec {
        #[serde(rename = "providerID")]
        pub provider_id: Text,
    }

    pub(crate) struct NodeStatus {
        pub addresses: List<NodeAddress>,
        pub conditions: List<Condition>,
        pub daemon_endpoints: DaemonEndpoints,
    }

    pub(crate) struct NodeAddress {
        pub r#type: Text,
        pub address: Text,
    }

    pub(crate) struct DaemonEndpoints {
        pub kubelet_endpoint: DaemonEndpoint,
    }

    pub(crate) struct DaemonEndpoint {
        #[serde(rename = "Port")]
        pub port: i32,
    }

    pub(crate) struct Ingress {
        pub metadata: Metadata,
        pub spec: IngressSpec,
    }

    pub(crate) struct IngressSpec {
        pub ingress_class_name: Text,
        pub tls: List<IngressTls>,
        pub rules: List<IngressRule>,
    }

    pub(crate) struct IngressTls {
        pub hosts: List<Text>,
    }

    pub(crate) struct IngressRule {
        pub host: Text,
        pub http: Option<IngressPaths>,
    }

    pub(crate) struct IngressPaths {
        pub paths: List<IngressPath>,
    }

    pub(crate) struct IngressPath {
        pub path: Text,
    }

    /// A namespace, a replica set or a job.
    pub(crate) struct Plain {
        metadata: Metadata,
    }
}

#[derive(Debug, PartialEq, Hash)]
pub struct Object(pub(crate) Body);

#[derive(Debug, PartialEq, Hash)]
pub(crate) enum Body {
    Pod(Pod),
    Service(Service),
    Endpoints(Endpoints),
    EndpointSlice(EndpointSlice),
    Node(Node),
    Ingress(Ingress),
    Plain(Plain),
}

impl Metadata {
    pub(crate) fn controller(&self) -> Option<&Owner> {
        self.owner_references.iter().find(|owner| owner.controller)
    }
}

pub(crate) fn name_of(namespace: &str, name: &str) -> String {
    [namespace, "/", name].concat()
}

/// Parses an object, or with `is_event` the event of a watch that contains it.
fn parse<T: DeserializeOwned>(json: &[u8], is_event: bool) -> serde_json::Result<T> {
    #[derive(Deserialize)]
    struct Event<T> {
        object: T,
    }

    match is_event {
        true => serde_json::from_slice(json).map(|event: Event<T>| event.object),
        false => serde_json::from_slice(json),
    }
}

impl Object {
    pub(crate) fn parse(kind: Kind, json: &[u8], is_event: bool) -> serde_json::Result<Self> {
        Ok(Self(match kind {
            Kind::Pod => {
                let mut pod: Pod = parse(json, is_event)?;
                let all = std::mem::take(&mut pod.status.conditions.0).into_vec().into_iter();
                pod.status.conditions.0 = all.filter(|one| &*one.r#type == "Ready").collect();
                Body::Pod(pod)
            }
            Kind::Service => Body::Service(parse(json, is_event)?),
            Kind::Endpoints => Body::Endpoints(parse(json, is_event)?),
            Kind::EndpointSlice => Body::EndpointSlice(parse(json, is_event)?),
            Kind::Node => Body::Node(parse(json, is_event)?),
            Kind::Ingress => Body::Ingress(parse(json, is_event)?),
            Kind::Namespace => Body::Plain(parse(json, is_event)?),
            Kind::ReplicaSet | Kind::Job => {
                let mut plain: Plain = parse(json, is_event)?;
                plain.metadata.labels = Pairs::default();
                plain.metadata.annotations = Pairs::default();
                Body::Plain(plain)
            }
        }))
    }

    pub(crate) const fn metadata(&self) -> &Metadata {
        match &self.0 {
            Body::Pod(Pod { metadata, .. })
            | Body::Service(Service { metadata, .. })
            | Body::Endpoints(Endpoints { metadata, .. })
            | Body::EndpointSlice(EndpointSlice { metadata, .. })
            | Body::Node(Node { metadata, .. })
            | Body::Ingress(Ingress { metadata, .. })
            | Body::Plain(Plain { metadata }) => metadata,
        }
    }

    /// An estimate of the object's memory. It counts the bytes that the derived `Hash` feeds to a
    /// hasher, so that a field which is added later is counted automatically.
    #[must_use]
    pub fn bytes(&self) -> usize {
        let mut counter = ByteCounter(size_of::<Self>());
        self.hash(&mut counter);
        counter.0
    }
}

struct ByteCounter(usize);

impl Hasher for ByteCounter {
    fn write(&mut self, bytes: &[u8]) {
        // Each write counts one extra `usize`. Hashing a string makes two writes, so it gets two
        // extra `usize`s, which stand for its pointer and its length.
        self.0 += bytes.len() + size_of::<usize>();
    }

    fn finish(&self) -> u64 {
        self.0 as u64
    }
}
