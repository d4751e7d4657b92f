//! The kinds of objects that discovery reads, and where the API has them.

use m3_config::scrape::kubernetes::{KubernetesConfig, Role, Selector};

#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub enum Kind {
    Pod,
    Service,
    Endpoints,
    EndpointSlice,
    Node,
    Ingress,
    Namespace,
    ReplicaSet,
    Job,
}

impl Kind {
    /// The kind of object that a role discovers. Each such object gives one group of targets.
    #[must_use]
    pub const fn of_role(role: Role) -> Self {
        match role {
            Role::Pod => Self::Pod,
            Role::Service => Self::Service,
            Role::Endpoints => Self::Endpoints,
            Role::EndpointSlice => Self::EndpointSlice,
            Role::Node => Self::Node,
            Role::Ingress => Self::Ingress,
        }
    }

    /// All kinds that a discovery needs, with their selectors.
    #[must_use]
    pub fn needed_by(config: &KubernetesConfig) -> Vec<(Self, Selector)> {
        let has_endpoints = matches!(config.role, Role::Endpoints | Role::EndpointSlice);
        let kinds = [
            (Self::of_role(config.role), true),
            (Self::Service, has_endpoints),
            (Self::Pod, has_endpoints),
            (Self::Node, config.attached.node),
            (Self::Namespace, config.attached.namespace),
            (Self::ReplicaSet, config.attached.deployment),
            (Self::Job, config.attached.cronjob),
        ];

        let with_selector = |kind| {
            let found = config.selectors.iter().find(|(role, _)| Self::of_role(**role) == kind);
            (kind, found.map(|(_, selector)| selector.clone()).unwrap_or_default())
        };
        let needed = kinds.into_iter().filter(|(_, is_needed)| *is_needed);
        needed.map(|(kind, _)| with_selector(kind)).collect()
    }

    /// The kind's API group, which is empty for the core group, and its resource name as used in
    /// URL paths and RBAC rules.
    #[must_use]
    pub const fn resource(self) -> (&'static str, &'static str) {
        match self {
            Self::Pod => ("", "pods"),
            Self::Service => ("", "services"),
            Self::Endpoints => ("", "endpoints"),
            Self::EndpointSlice => ("discovery.k8s.io", "endpointslices"),
            Self::Node => ("", "nodes"),
            Self::Ingress => ("networking.k8s.io", "ingresses"),
            Self::Namespace => ("", "namespaces"),
            Self::ReplicaSet => ("apps", "replicasets"),
            Self::Job => ("batch", "jobs"),
        }
    }

    #[must_use]
    pub const fn is_namespaced(self) -> bool {
        !matches!(self, Self::Node | Self::Namespace)
    }
}
