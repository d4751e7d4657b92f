//! The targets of each role, with the labels in which they differ from the others of their group.

use super::Group;
use super::labels::{Builder, LabelMap};
use crate::kind::Kind;
use crate::objects::{
    Body, Container, EndpointSlice, Endpoints, Ingress, Node, Pod, Port, Reference, Service,
};
use std::collections::{BTreeMap, BTreeSet};
use std::ops::ControlFlow::{self, Continue};

/// The types of a node's addresses, in the order in which they are preferred.
const NODE_ADDRESSES: [&str; 6] =
    ["InternalIP", "InternalDNS", "ExternalIP", "ExternalDNS", "LegacyHostIP", "Hostname"];

/// A callback for each target. It gets a function that computes the target's own labels, so a
/// caller that only counts targets does not pay for the labels.
pub type Visit<'a> = dyn FnMut(&dyn Fn() -> LabelMap) -> ControlFlow<()> + 'a;

/// The pods behind some endpoints by namespace and name, each with the ports that have a target.
type CoveredPorts<'a> = BTreeMap<(&'a str, &'a str), (&'a Pod, BTreeSet<Option<i32>>)>;

fn address_of(host: &str, port: Option<i32>) -> String {
    match port {
        None => host.to_owned(),
        Some(port) if host.contains(':') => format!("[{host}]:{port}"),
        Some(port) => format!("{host}:{port}"),
    }
}

fn text_of(value: Option<impl ToString>) -> String {
    value.map(|value| value.to_string()).unwrap_or_default()
}

/// Each container, with whether it is an init container.
fn containers_of(pod: &Pod) -> impl Iterator<Item = (&Container, bool)> {
    let usual = pod.spec.containers.iter().map(|container| (container, false));
    usual.chain(pod.spec.init_containers.iter().map(|container| (container, true)))
}

fn describe_container(
    (container, is_init): (&Container, bool),
    port: Option<&Port>,
    labels: &mut Builder,
) {
    labels.set("pod_container_name", &*container.name);
    labels.set("pod_container_image", &*container.image);
    labels.set("pod_container_init", is_init.to_string());
    if let Some(port) = port {
        labels.set("pod_container_port_name", &*port.name);
        labels.set("pod_container_port_number", text_of(port.port));
        labels.set("pod_container_port_protocol", &*port.protocol);
    }
}

fn cover<'a>(covered: &mut CoveredPorts<'a>, pod: Option<&'a Pod>, port: &Port) {
    let Some(pod) = pod else { return };
    let entry = covered.entry((&pod.metadata.namespace, &pod.metadata.name));
    entry.or_insert_with(|| (pod, BTreeSet::new())).1.insert(port.port);
}

impl Group {
    /// Calls `visit` for each target, until it returns `Break`. Every iteration of an innermost
    /// loop calls `visit`, so `visit` can bound the total work.
    pub(crate) fn visit_targets(&self, visit: &mut Visit<'_>) -> ControlFlow<()> {
        match &self.object.0 {
            Body::Pod(pod) => self.visit_pod(pod, visit),
            Body::Service(service) => visit_service(service, visit),
            Body::Endpoints(endpoints) => self.visit_endpoints(endpoints, visit),
            Body::EndpointSlice(slice) => self.visit_slice(slice, visit),
            Body::Node(node) => visit_node(node, visit),
            Body::Ingress(ingress) => visit_ingress(ingress, visit),
            Body::Plain(_) => Continue(()),
        }
    }

    fn visit_pod(&self, pod: &Pod, visit: &mut Visit<'_>) -> ControlFlow<()> {
        // With attached node metadata, a pod whose node is unknown has no targets. That is how a
        // selector on nodes restricts the pods.
        let lacks_node =
            self.attached.node && self.related(Kind::Node, "", &pod.spec.node_name).is_none();
        if pod.status.pod_ip.is_empty() || lacks_node {
            return Continue(());
        }

        for (container, is_init) in containers_of(pod) {
            let statuses = match is_init {
                true => &pod.status.init_container_statuses,
                false => &pod.status.container_statuses,
            };
            // Relabeling may give a port to a container that declares none.
            let no_port = container.ports.is_empty().then_some(None);
            for port in container.ports.iter().map(Some).chain(no_port) {
                visit(&|| {
                    let address = address_of(&pod.status.pod_ip, port.and_then(|port| port.port));
                    let mut labels = Builder::with_address(address);
                    describe_container((container, is_init), port, &mut labels);
                    let status = statuses.iter().find(|status| status.name == container.name);
                    labels.set("pod_container_id", text_of(status.map(|status| &status.id)));
                    labels.0
                })?;
            }
        }
        Continue(())
    }

    fn visit_endpoints(&self, endpoints: &Endpoints, visit: &mut Visit<'_>) -> ControlFlow<()> {
        let mut covered = CoveredPorts::new();
        for subset in endpoints.subsets.iter() {
            let ready = subset.addresses.iter().map(|address| (address, "true"));
            let not_ready = subset.not_ready_addresses.iter().map(|address| (address, "false"));

            for (address, readiness) in ready.chain(not_ready) {
                let target = &address.target_ref;
                let pod = self.pod_of(target);
                for port in subset.ports.iter() {
                    cover(&mut covered, pod, port);
                    visit(&|| {
                        let mut labels = Builder::with_address(address_of(&address.ip, port.port));
                        labels.set("endpoint_port_name", &*port.name);
                        labels.set("endpoint_port_protocol", &*port.protocol);
                        labels.set("endpoint_ready", readiness);
                        labels.set("endpoint_address_target_kind", &*target.kind);
                        labels.set("endpoint_address_target_name", &*target.name);
                        labels.set("endpoint_node_name", &*address.node_name);
                        labels.set("endpoint_hostname", &*address.hostname);

                        let is_node = address.node_name.is_empty() && &*target.kind == "Node";
                        let node = if is_node { &target.name } else { &address.node_name };
                        self.describe_node(node, &mut labels);
                        if self.describe_backend(target, port, &mut labels) {
                            labels.set("pod_container_port_protocol", &*port.protocol);
                        }
                        labels.0
                    })?;
                }
            }
        }
        self.visit_other_ports(&covered, visit)
    }

    fn visit_slice(&self, slice: &EndpointSlice, visit: &mut Visit<'_>) -> ControlFlow<()> {
        // A dual-stack service lists each pod in an IPv4 slice and an IPv6 slice. Only the slice of
        // its first address family gives targets.
        if let Some(Service { spec, .. }) = self.service()
            && spec.ip_family_policy.ends_with("DualStack")
            && spec.ip_families.first().is_some_and(|first| *first != slice.address_type)
        {
            return Continue(());
        }

        let mut covered = CoveredPorts::new();
        for endpoint in slice.endpoints.iter() {
            let target = &endpoint.target_ref;
            let pod = self.pod_of(target);
            let labels_of = |address: &str, port: &Port| {
                let mut labels = Builder::with_address(address_of(address, port.port));
                let conditions = &endpoint.conditions;
                for (name, value) in [
                    ("port", &*text_of(port.port)),
                    ("port_name", &port.name),
                    ("port_protocol", &port.protocol),
                    ("port_app_protocol", &port.app_protocol),
                    ("address_target_kind", &target.kind),
                    ("address_target_name", &target.name),
                    ("endpoint_conditions_ready", &text_of(conditions.ready)),
                    ("endpoint_conditions_serving", &text_of(conditions.serving)),
                    ("endpoint_conditions_terminating", &text_of(conditions.terminating)),
                    ("endpoint_hostname", &endpoint.hostname),
                    ("endpoint_node_name", &endpoint.node_name),
                    ("endpoint_zone", &endpoint.zone),
                ] {
                    labels.set_named("endpointslice_", name, value);
                }
                labels.set_pairs(
                    "endpointslice_endpoint_topology_",
                    "endpointslice_endpoint_topology_present_",
                    &endpoint.deprecated_topology,
                );

                let node = if &*target.kind == "Node" { &target.name } else { &endpoint.node_name };
                self.describe_node(node, &mut labels);
                self.describe_backend(target, port, &mut labels);
                labels.0
            };

            for address in endpoint.addresses.iter() {
                for port in slice.ports.iter() {
                    cover(&mut covered, pod, port);
                    visit(&|| labels_of(address, port))?;
                }
            }
        }
        self.visit_other_ports(&covered, visit)
    }

    /// Adds the labels of the pod behind an endpoint, and of the pod's container that declares the
    /// endpoint's `port`. Returns whether there is such a container.
    fn describe_backend(&self, target: &Reference, port: &Port, labels: &mut Builder) -> bool {
        let Some(pod) = self.pod_of(target) else { return false };
        self.describe_pod(pod, labels);

        // As in Prometheus, the last of several containers with the port counts.
        let declaring = containers_of(pod).filter_map(|container| {
            Some((container, container.0.ports.iter().find(|own| own.port == port.port)?))
        });
        let Some((container, own)) = declaring.last() else { return false };
        describe_container(container, Some(own), labels);
        true
    }

    /// Visits a target for each container port of `pods` that their service does not list.
    fn visit_other_ports(&self, pods: &CoveredPorts<'_>, visit: &mut Visit<'_>) -> ControlFlow<()> {
        for (pod, covered) in pods.values().filter(|(pod, _)| !pod.status.pod_ip.is_empty()) {
            for container in containers_of(pod) {
                for port in container.0.ports.iter().filter(|port| !covered.contains(&port.port)) {
                    visit(&|| {
                        let address = address_of(&pod.status.pod_ip, port.port);
                        let mut labels = Builder::with_address(address);
                        describe_container(container, Some(port), &mut labels);
                        self.describe_pod(pod, &mut labels);
                        labels.0
                    })?;
                }
            }
        }
        Continue(())
    }
}

fn visit_service(service: &Service, visit: &mut Visit<'_>) -> ControlFlow<()> {
    let Service { metadata, spec, status } = service;
    for port in spec.ports.iter() {
        visit(&|| {
            let host = format!("{}.{}.svc", metadata.name, metadata.namespace);
            let mut labels = Builder::with_address(address_of(&host, port.port));
            labels.set("service_port_name", &*port.name);
            labels.set("service_port_number", text_of(port.port));
            labels.set("service_port_protocol", &*port.protocol);
            labels.set("service_type", &*spec.r#type);

            match &*spec.r#type {
                "ExternalName" => labels.set("service_external_name", &*spec.external_name),
                _ => labels.set("service_cluster_ip", &*spec.cluster_ip),
            }
            if &*spec.r#type == "LoadBalancer" {
                let assigned = status.load_balancer.ingress.iter().map(|ingress| &*ingress.ip);
                let assigned = Vec::from_iter(assigned.filter(|ip| !ip.is_empty())).join(",");
                let ips = if assigned.is_empty() { &*spec.load_balancer_ip } else { &assigned };
                labels.set("service_loadbalancer_ip", ips);
            }
            labels.0
        })?;
    }
    Continue(())
}

fn visit_node(Node { metadata, status, .. }: &Node, visit: &mut Visit<'_>) -> ControlFlow<()> {
    let of_type = |wanted: &&str| status.addresses.iter().find(|one| *one.r#type == **wanted);
    let Some(host) = NODE_ADDRESSES.iter().find_map(of_type) else { return Continue(()) };

    visit(&|| {
        let port = status.daemon_endpoints.kubelet_endpoint.port;
        let mut labels = Builder::with_address(address_of(&host.address, Some(port)));
        labels.0.insert("instance".to_owned(), metadata.name.to_string());
        // Later values overwrite earlier ones, so the reverse order keeps the first address of each
        // type.
        for one in status.addresses.iter().rev() {
            labels.set_named("node_address_", &one.r#type, &*one.address);
        }
        labels.0
    })
}

fn visit_ingress(Ingress { spec, .. }: &Ingress, visit: &mut Visit<'_>) -> ControlFlow<()> {
    for rule in spec.rules.iter() {
        let paths = rule.http.iter().flat_map(|http| http.paths.iter().map(|one| &*one.path));
        for path in paths.chain(rule.http.is_none().then_some("")) {
            visit(&|| {
                let mut patterns = spec.tls.iter().flat_map(|tls| tls.hosts.iter());
                let has_tls = patterns.any(|pattern| matches_host(pattern, &rule.host));
                let mut labels = Builder::with_address(rule.host.to_string());
                labels.set("ingress_scheme", if has_tls { "https" } else { "http" });
                labels.set("ingress_host", &*rule.host);
                labels.set("ingress_path", if path.is_empty() { "/" } else { path });
                labels.0
            })?;
        }
    }
    Continue(())
}

/// Whether `host` equals `pattern` or matches its wildcard. `*.example.com` matches
/// `a.example.com`, but neither `example.com` nor `a.b.example.com`.
fn matches_host(pattern: &str, host: &str) -> bool {
    let domain = host.split_once('.').map(|(_, domain)| domain);
    pattern == host || domain.is_some() && pattern.strip_prefix("*.") == domain
}
