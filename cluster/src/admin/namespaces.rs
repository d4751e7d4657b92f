//! The namespace endpoints, and `database/create`, which also creates a placement.

use serde_json::{Value, json};

use super::clustered::Assignment;
use super::first_setup::{self, NotFirstSetup};
use super::placements::absent;
use super::restored::RestoredNamespaces;
use super::store::{change_registry, load_placement};
use super::{Admin, AdminError, AdminReply, AdminRequest, AdminResult, Call, Owners, Service};
use crate::jsonpb::{self, Canonical};
use crate::limits::SHARDS_MAX;
use crate::namespace::{
    ADD_REQUEST, BadMetadata, BadNamespace, CREATE_REQUEST, CreateRequest, DatabaseType, Host,
    NamespaceMetadata, NamespaceOptions, READY_REQUEST, Registry, StagingStatus, UPDATE_REQUEST,
};
use crate::placement::{Instance, Placement, REPLICAS_DEFAULT, SHARDS_PER_HOST};

const PLACEMENT_STANDS: &str = "cannot use database create API to modify clustered placements \
    after they are instantiated. Use the placement APIs directly to make placement changes, or \
    remove the list of hosts from the request to add a namespace without modifying the placement";

const PLACEMENT_IS_OF_OTHER_TYPE: &str = "cannot replace existing local placement with a \
    clustered placement. Use the placement APIs directly to make placement changes, or remove the \
    `type` field from the  request to add a namespace without modifying the existing local \
    placement";

const SCHEMA_CAUTION: &str = "CAUTION! Reset schema will prevent proto-enabled namespace from \
    loading, proceed if you know what you are doing, please retry with force set to true";

fn registry_document(registry: &Registry) -> Value {
    json!({ "registry": registry.to_json() })
}

impl AdminRequest {
    /// The body of `database/create`.
    pub(super) fn database(&self) -> Result<CreateRequest, AdminError> {
        Ok(CreateRequest::from_canonical(&self.read_durations(&CREATE_REQUEST)?)?)
    }

    /// The body of `POST .../namespace`.
    pub(super) fn namespace(&self) -> Result<NamespaceMetadata, AdminError> {
        let canonical = self.read_durations(&ADD_REQUEST)?;
        let options = canonical
            .object("options")
            .ok_or(BadNamespace::Metadata(BadMetadata::Rule("namespace options must be set")))?;
        let options = NamespaceOptions::from_canonical(options)?;
        Ok(NamespaceMetadata { name: canonical.text("name").to_owned(), options })
    }
}

/// Tries `add` on a copy of the registry, and checks that the client may do that. In this order, a
/// script that repeats its setup gets M3's error for an existing namespace.
async fn check_addition(
    call: Call<'_>,
    add: impl FnOnce(&mut Registry) -> Result<(), AdminError>,
) -> Result<(), AdminError> {
    let (mut registry, version) = Registry::load_versioned(call.kv, call.scope).await?;
    add(&mut registry)?;
    if call.request.is_first_setup && version > 0 {
        return Err(NotFirstSetup::HasNamespace.into());
    }
    first_setup::check_new_cluster(call).await
}

impl Admin {
    /// `POST /api/v1/database/create`.
    pub(super) async fn create_database(&self, call: Call<'_>) -> AdminResult {
        let mut create = call.request.database()?;
        let existing = load_placement(call.kv, call.scope, Service::M3db).await?;
        // A deleted placement comes back with its own number of shards, whatever the default is.
        if existing.is_none() && create.shards <= 0 {
            create.shards = Owners::recorded_shards(call).await?;
        }

        let new_placement = self.placement_for(&create, existing.as_ref().map(|(old, _)| old))?;
        let restored = RestoredNamespaces::load(call.kv, call.scope).await?;
        let add = |registry: &mut Registry| add_created(registry, &create, &restored);
        // Checked before the placement is written, so that a rejected request changes nothing.
        check_addition(call, add).await?;

        let (placement, version) = match (new_placement, existing) {
            (Some(placement), _) => {
                let placement =
                    self.first_version(call, Service::M3db, placement, Assignment::Dealt).await?;
                let version =
                    self.put_placement(call.kv, call.scope, Service::M3db, 0, &placement).await?;
                (placement, version)
            }
            (None, Some(existing)) => existing,
            (None, None) => return Err(absent()),
        };

        let registry = change_registry(call.kv, call.scope, add).await?;
        restored
            .forget(call.kv, create.namespaces.iter().map(|created| created.name.as_str()))
            .await?;

        let document = json!({
            "namespace": registry_document(&registry),
            "placement": { "placement": placement.to_json(), "version": version },
        });
        Ok(AdminReply::json(&document).changed(true))
    }

    /// `POST .../namespace`.
    pub(super) async fn add_namespace(&self, call: Call<'_>) -> AdminResult {
        let NamespaceMetadata { name, options } = &call.request.namespace()?;
        let restored = RestoredNamespaces::load(call.kv, call.scope).await?;
        let add = |registry: &mut Registry| {
            restored.make_room(registry, name);
            Ok(registry.add(name, options.clone())?)
        };
        check_addition(call, add).await?;

        let registry = change_registry(call.kv, call.scope, add).await?;
        restored.forget(call.kv, [name.as_str()].into_iter()).await?;
        Ok(AdminReply::json(&registry_document(&registry)).changed(true))
    }

    /// `PUT .../namespace`.
    pub(super) async fn update_namespace(&self, call: Call<'_>) -> AdminResult {
        let canonical = call.request.read_durations(&UPDATE_REQUEST)?;
        let update = |registry: &mut Registry| match registry.update(&canonical) {
            Err(BadNamespace::Missing) => Err(AdminError::new(
                404,
                format!("namespace not found: err={}", canonical.text("name")),
            )),
            other => Ok(other?),
        };
        let registry = change_registry(call.kv, call.scope, update).await?;
        Ok(AdminReply::json(&registry_document(&registry)).changed(true))
    }

    /// The placement to create; `None` if the existing one will do.
    fn placement_for(
        &self,
        create: &CreateRequest,
        existing: Option<&Placement>,
    ) -> Result<Option<Placement>, AdminError> {
        let Some(existing) = existing else {
            return self.first_placement(create).map(Some);
        };

        let is_local = self.is_local(existing);
        if !create.is_kind_given && is_local {
            return Ok(None);
        }

        let is_cluster = create.kind == DatabaseType::Cluster;
        if is_cluster && !create.hosts.is_empty() && (is_local || !is_same(existing, create)) {
            return Err(AdminError::bad_request(PLACEMENT_STANDS));
        }
        if create.is_kind_given && is_cluster == is_local {
            return Err(AdminError::bad_request(PLACEMENT_IS_OF_OTHER_TYPE));
        }

        Ok(None)
    }

    fn is_local(&self, placement: &Placement) -> bool {
        let local = Instance::local(&self.host_id, self.port);
        let mut instances = placement.instances.values();
        let first = instances.next().filter(|first| {
            first.id == local.id
                && first.isolation_group == local.isolation_group
                && first.zone == local.zone
        });
        first.is_some() && instances.next().is_none()
    }

    fn first_placement(&self, create: &CreateRequest) -> Result<Placement, AdminError> {
        let kind = Service::M3db.kind();
        let requested = |given: i64, rule: u32| if given > 0 { given } else { i64::from(rule) };

        match create.kind {
            DatabaseType::Local => {
                let instance = Instance::local(&self.host_id, self.port);
                let shards = requested(create.shards, SHARDS_PER_HOST);
                Ok(Placement::init(kind, vec![instance], shards, 1)?)
            }
            DatabaseType::Cluster if create.hosts.is_empty() => {
                Err(AdminError::bad_request("missing required field"))
            }
            DatabaseType::Cluster => {
                let hosts = u32::try_from(create.hosts.len()).unwrap_or(u32::MAX);
                let shards = hosts.saturating_mul(SHARDS_PER_HOST).min(SHARDS_MAX);
                let shards = requested(create.shards, shards.next_power_of_two());
                let replicas = requested(create.replicas, REPLICAS_DEFAULT);
                let instances = create.hosts.iter().map(instance_of).collect();
                Ok(Placement::init(kind, instances, shards, replicas)?)
            }
        }
    }
}

fn add_created(
    registry: &mut Registry,
    create: &CreateRequest,
    restored: &RestoredNamespaces,
) -> Result<(), AdminError> {
    for namespace in &create.namespaces {
        restored.make_room(registry, &namespace.name);
        if registry.namespaces.contains_key(&namespace.name) {
            return Err(AdminError::bad_request(format!(
                "unable to create namespace: {} because it already exists",
                namespace.name
            )));
        }
        registry.add(&namespace.name, namespace.options.clone())?;
    }
    Ok(())
}

fn instance_of(host: &Host) -> Instance {
    Instance {
        id: host.id.clone(),
        isolation_group: host.isolation_group.clone(),
        zone: host.zone.clone(),
        weight: host.weight,
        endpoint: format!("{}:{}", host.address, host.port),
        hostname: host.address.clone(),
        port: host.port,
        ..Instance::default()
    }
}

/// Whether the hosts of the request are the existing instances.
fn is_same(existing: &Placement, create: &CreateRequest) -> bool {
    let agrees = |requested: i64, there: u32| requested <= 0 || requested == i64::from(there);
    agrees(create.shards, existing.shards)
        && agrees(create.replicas, existing.replicas)
        && create.hosts.len() == existing.instances.len()
        && create.hosts.iter().map(instance_of).all(|requested| {
            existing.instances.get(&requested.id).is_some_and(|there| {
                requested.isolation_group == there.isolation_group
                    && requested.endpoint == there.endpoint
                    && requested.weight == there.weight
                    && requested.zone == there.zone
            })
        })
}

/// `GET .../namespace`.
pub(super) async fn show(call: Call<'_>) -> AdminResult {
    let (registry, _) = Registry::load_versioned(call.kv, call.scope).await?;
    let document = registry_document(&registry);
    if call.request.is_set("debug") {
        return Ok(AdminReply::json(&jsonpb::nanos_to_durations(&document)));
    }
    Ok(AdminReply::json(&document))
}

/// `DELETE .../namespace/{id}`.
pub(super) async fn delete(call: Call<'_>) -> AdminResult {
    let name = call.request.id()?;
    change_registry(call.kv, call.scope, |registry| Ok(registry.remove(name)?)).await?;
    Ok(AdminReply::deleted().changed(true))
}

/// `POST .../namespace/ready`: a node that serves its shards is ready for every namespace.
pub(super) async fn ready(call: Call<'_>) -> AdminResult {
    let canonical = call.request.read(&READY_REQUEST)?;
    let name = canonical.text("name");
    let mut waiting = Vec::new();
    if !canonical.flag("force")
        && let Some((placement, _)) = load_placement(call.kv, call.scope, Service::M3db).await?
    {
        waiting.extend(placement.unavailable().into_iter().map(str::to_string));
    }

    let mut is_news = false;
    let mark = |registry: &mut Registry| {
        let options = registry
            .namespaces
            .get_mut(name)
            .ok_or_else(|| AdminError::bad_request(format!("namespace {name} not found")))?;

        if !waiting.is_empty() {
            return Err(AdminError::new(
                500,
                // M3's spelling, which scripts may search for.
                format!(
                    "namepace {name} not yet ready, err: instances do not have all shards \
                     available: [{}]",
                    waiting.join(", ")
                ),
            ));
        }

        is_news = options.staging != StagingStatus::Ready;
        options.staging = StagingStatus::Ready;
        Ok(())
    };

    change_registry(call.kv, call.scope, mark).await?;
    Ok(AdminReply::json(&json!({ "ready": true })).changed(is_news))
}

/// `POST .../schema`.
pub(super) fn add_schema() -> AdminResult {
    Err(AdminError::bad_request(
        "this node stores numbers and keeps no protobuf schemas: write samples to a namespace \
         without a schema",
    ))
}

/// `DELETE .../schema`.
pub(super) async fn delete_schema(call: Call<'_>) -> AdminResult {
    if !call.request.force {
        return Err(AdminError::bad_request(SCHEMA_CAUTION));
    }

    let document = jsonpb::parse(&call.request.body)?;
    let name = document.get("name").and_then(Value::as_str).unwrap_or("");
    let reset = |registry: &mut Registry| {
        let options = registry
            .namespaces
            .get_mut(name)
            .ok_or_else(|| AdminError::not_found("namespace is not found"))?;
        options.schema = Value::Null;
        Ok(())
    };
    change_registry(call.kv, call.scope, reset).await?;
    Ok(AdminReply::json(&json!({})))
}
