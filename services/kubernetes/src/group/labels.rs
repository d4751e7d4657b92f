//! The labels that describe whole objects, under the names that Prometheus gives them.

use super::Group;
use crate::kind::Kind;
use crate::objects::{Body, Metadata, Pod};
use crate::pairs::Pairs;
use std::collections::BTreeMap;

pub(crate) const PREFIX: &str = "__meta_kubernetes_";

/// Labels by their names. An empty value means that there is no such label.
pub type LabelMap = BTreeMap<String, String>;

#[derive(Default)]
pub(crate) struct Builder(pub LabelMap);

impl Builder {
    pub(crate) fn with_address(address: String) -> Self {
        Self(LabelMap::from([("__address__".to_owned(), address)]))
    }

    /// Sets the label [`PREFIX`] + `name`.
    pub(crate) fn set(&mut self, name: &str, value: impl Into<String>) {
        self.0.insert([PREFIX, name].concat(), value.into());
    }

    /// Sets the label [`PREFIX`] + `beginning` + `text`. Characters of `text` that are invalid in a
    /// label name become `_`, so `app.kubernetes.io/name` gives `app_kubernetes_io_name`.
    pub(crate) fn set_named(&mut self, beginning: &str, text: &str, value: impl Into<String>) {
        let mut name = [PREFIX, beginning].concat();
        name.extend(text.chars().map(|c| if c.is_ascii_alphanumeric() { c } else { '_' }));
        self.0.insert(name, value.into());
    }

    /// Sets two labels for each Kubernetes label or annotation in `pairs`, both ending in its name.
    /// The one that begins with `of_value` gets its value, and the one that begins with
    /// `of_presence` gets `true`.
    pub(crate) fn set_pairs(&mut self, of_value: &str, of_presence: &str, pairs: &Pairs) {
        for (name, value) in pairs.iter() {
            self.set_named(of_value, name, value);
            self.set_named(of_presence, name, "true");
        }
    }

    fn set_labels_and_annotations(&mut self, owner: &str, metadata: &Metadata) {
        for (word, pairs) in [("label", &metadata.labels), ("annotation", &metadata.annotations)] {
            self.set_pairs(&format!("{owner}_{word}_"), &format!("{owner}_{word}present_"), pairs);
        }
    }

    fn set_metadata(&mut self, owner: &str, metadata: &Metadata) {
        self.set(&format!("{owner}_name"), &*metadata.name);
        self.set_labels_and_annotations(owner, metadata);
    }
}

impl Group {
    pub(crate) fn role_name(&self) -> &'static str {
        match self.object.0 {
            Body::Pod(_) => "pod",
            Body::Service(_) => "service",
            Body::Endpoints(_) => "endpoints",
            Body::EndpointSlice(_) => "endpointslice",
            Body::Node(_) => "node",
            Body::Ingress(_) => "ingress",
            Body::Plain(_) => unreachable!("no role has such objects"),
        }
    }

    /// The labels that all of its targets have.
    #[must_use]
    pub fn shared_labels(&self) -> LabelMap {
        let metadata = self.object.metadata();
        let mut labels = Builder::default();
        labels.set("namespace", &*metadata.namespace);
        if let Some(namespace) = self.related(Kind::Namespace, "", &metadata.namespace) {
            labels.set_labels_and_annotations("namespace", namespace.metadata());
        }
        if let Some(service) = self.service() {
            labels.set_metadata("service", &service.metadata);
        }

        match &self.object.0 {
            Body::Pod(pod) => {
                self.describe_pod(pod, &mut labels);
                self.describe_node(&pod.spec.node_name, &mut labels);
                return labels.0;
            }
            Body::EndpointSlice(slice) => {
                labels.set("endpointslice_address_type", &*slice.address_type);
            }
            Body::Node(node) => {
                labels.set("node_provider_id", &*node.spec.provider_id);
                for condition in node.status.conditions.iter() {
                    let name = condition.r#type.to_lowercase();
                    labels.set_named("node_condition_", &name, condition.status.to_lowercase());
                }
            }
            Body::Ingress(ingress) => {
                labels.set("ingress_class_name", &*ingress.spec.ingress_class_name);
            }
            Body::Service(_) | Body::Endpoints(_) | Body::Plain(_) => {}
        }
        labels.set_metadata(self.role_name(), metadata);
        labels.0
    }

    /// Adds the labels of the node `name`. It adds nothing unless `attach_metadata` asks for nodes.
    pub(crate) fn describe_node(&self, name: &str, labels: &mut Builder) {
        if let Some(node) = self.related(Kind::Node, "", name) {
            labels.set_metadata("node", node.metadata());
        }
    }

    pub(crate) fn describe_pod(&self, Pod { metadata, spec, status }: &Pod, labels: &mut Builder) {
        let ready = status.conditions.first().map_or("Unknown", |ready| &ready.status);
        labels.set_metadata("pod", metadata);
        labels.set("pod_ip", &*status.pod_ip);
        labels.set("pod_ready", ready.to_lowercase());
        labels.set("pod_phase", &*status.phase);
        labels.set("pod_node_name", &*spec.node_name);
        labels.set("pod_host_ip", &*status.host_ip);
        labels.set("pod_uid", &*metadata.uid);

        let Some(controller) = metadata.controller() else { return };
        labels.set("pod_controller_kind", &*controller.kind);
        labels.set("pod_controller_name", &*controller.name);
        if self.attached.job && &*controller.kind == "Job" {
            labels.set("pod_job_name", &*controller.name);
        }

        let (kind, owner_kind, label) = match &*controller.kind {
            "ReplicaSet" => (Kind::ReplicaSet, "Deployment", "pod_deployment_name"),
            "Job" => (Kind::Job, "CronJob", "pod_cronjob_name"),
            _ => return,
        };
        if let Some(object) = self.related(kind, &metadata.namespace, &controller.name)
            && let Some(owner) = object.metadata().controller()
            && &*owner.kind == owner_kind
        {
            labels.set(label, &*owner.name);
        }
    }
}
