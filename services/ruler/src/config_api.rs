//! Dispatches all API calls about rules, and implements Mimir's API for configuring rule groups.

use crate::load::{Documents, LoadedGroup, Usage};
use crate::manager::Manager;
use crate::memory::{bytes_of, owner_of};
use crate::store::{Document, FILES, StoreError, digest, named_groups};
use m3_cluster::tenants::Limit;
use m3_coordinator::tenants::reads::LimitExceeded;
use m3_http::api::ApiError;
use m3_http::api::ruler::{RulerAction, RulerCall};
use m3_http::reply::JSON;
use m3_io::budget::Share;
use m3_io::{boxed, run_blocking, time};
use m3_metric::Tenant;
use m3_ruler::file::{Group, Parsed, parse_group_within, write_namespaces};
use m3_ruler::id::GroupId;
use m3_ruler::limits::{FILE_BYTES_MAX, FILE_EXPANDED_BYTES_MAX};
use m3_state::message::ADOPTED_WITHIN;
use m3_state::ruler::{Groups, RulerReply};
use m3_state::settings::rule_files::Namespace;
use serde_json::json;
use std::collections::BTreeMap;
use std::sync::Arc;

/// This and the next two limits apply to the sum of what all users create through the API. They
/// keep room in the KV store for its other documents.
const NAMESPACES_MAX: usize = 1_000;
const GROUPS_MAX: usize = 10_000;
const YAML_BYTES_MAX: usize = FILE_BYTES_MAX;
/// The length of the name of a namespace or a group.
const NAME_BYTES_MAX: usize = 1_024;
/// An upper bound on the parsed size of YAML without aliases, per byte of its text.
const EXPANDED_PER_BYTE: usize = 64;
/// The memory for parsing and compiling a group, per byte of its parsed YAML.
const PARSING_FACTOR: usize = 4;
/// The memory for writing groups into a response or a document, for each byte of their text.
const WRITING_FACTOR: usize = 4;

/// The exact texts of Mimir's errors, because Grafana looks for them in responses.
const NO_GROUP: &str = "group does not exist";
const NO_NAMESPACE: &str = "no rule groups found";

impl From<StoreError> for ApiError {
    fn from(error: StoreError) -> Self {
        match error {
            StoreError::Kv(_) | StoreError::Conflict => Self::unavailable(error.to_string(), 1),
            StoreError::TooLarge(_) | StoreError::Rules(_) => Self::bad_data(error.to_string()),
            StoreError::Document(_) => Self::internal(error.to_string()),
        }
    }
}

fn text(status: u16, line: &str) -> RulerReply {
    RulerReply { status, content_type: "text/plain; charset=utf-8", body: format!("{line}\n") }
}

fn not_found(is_group: bool) -> RulerReply {
    text(404, if is_group { NO_GROUP } else { NO_NAMESPACE })
}

fn accepted(warnings: &[String]) -> RulerReply {
    let mut body = json!({ "status": "success", "data": null, "errorType": "", "error": "" });
    if !warnings.is_empty() {
        body["warnings"] = json!(warnings);
    }
    RulerReply { status: 202, content_type: JSON, body: body.to_string() }
}

impl Manager {
    #[boxed]
    pub async fn handle(
        &self,
        RulerCall { tenant, action }: RulerCall,
    ) -> Result<RulerReply, ApiError> {
        let loaded = self.wait_until(|| self.documents.borrow().is_some());
        let unknown = |_| ApiError::unavailable("the node has not read the rules from etcd yet", 1);
        time::timeout(ADOPTED_WITHIN, loaded).await.map_err(unknown)?;

        match action {
            RulerAction::Rules(filter) => self.list_rules(&tenant, filter).await,
            RulerAction::Alerts => self.list_alerts(&tenant).await,
            RulerAction::Alertmanagers => Ok(self.list_alertmanagers(&tenant)),
            RulerAction::Reload => {
                self.reload().await.map_err(ApiError::internal)?;
                self.publish_files().await?;
                Ok(text(200, "The rule files are reloaded. Other settings need a restart."))
            }
            RulerAction::Get { namespace, group } => self.get(tenant, namespace, group).await,
            RulerAction::Set { namespace, yaml } => self.set(tenant, namespace, yaml).await,
            RulerAction::Delete { namespace, group } => self.delete(tenant, namespace, group).await,
        }
    }

    async fn get(
        &self,
        tenant: Tenant,
        namespace: Option<String>,
        name: Option<String>,
    ) -> Result<RulerReply, ApiError> {
        let allows = |wanted: &Option<String>, name: &str| {
            wanted.as_ref().is_none_or(|wanted| wanted == name)
        };
        let mut found = BTreeMap::<String, BTreeMap<String, Arc<str>>>::new();
        for loaded in self.documents_in_force().iter().filter(|loaded| loaded.tenant == tenant) {
            for (id, LoadedGroup { text, .. }) in &loaded.groups {
                if allows(&namespace, &id.file) && allows(&name, &id.name) && !text.is_empty() {
                    found
                        .entry(id.file.clone())
                        .or_default()
                        .insert(id.name.clone(), Arc::clone(text));
                }
            }
        }

        let bytes: usize = found.values().flatten().map(|(_, text)| text.len()).sum();
        let _memory = self.pools.charge_request(&tenant, WRITING_FACTOR * bytes)?;
        let write = move || {
            let body = match found.values().flatten().next() {
                None if name.is_some() => return not_found(true),
                Some((_, text)) if name.is_some() => text.to_string(),
                _ => write_namespaces(found.iter().map(|(file, groups)| {
                    (file.as_str(), groups.values().map(ToString::to_string).collect())
                })),
            };
            RulerReply { status: 200, content_type: "application/yaml", body }
        };
        Ok(self.offload_response(write).await)
    }

    async fn set(
        &self,
        tenant: Tenant,
        file: String,
        yaml: String,
    ) -> Result<RulerReply, ApiError> {
        let _body = self.pools.charge_request(&tenant, yaml.capacity())?;
        let _permit = self.editing.acquire(1).await;
        let documents = self.documents.borrow().clone().unwrap_or_default();
        let namespace = documents.get(&digest(&(&tenant, &file)));

        let Parsed { value: group, warnings } =
            self.parse(yaml, namespace.map_or(0, |loaded| loaded.yaml_bytes)).await?;
        let id = GroupId { tenant, file, name: group.name.clone() };
        self.check_tenant_limits(&id, &group).map_err(|why| ApiError::bad_data(why.to_string()))?;

        let replaced = namespace.and_then(|loaded| loaded.groups.get(&id));
        let text = self.check_memory(&id.tenant, group, replaced, &documents).await?;
        check_limits(&id, &text, replaced, &documents)?;
        drop(documents);

        let GroupId { tenant, file, name } = id;
        let replace = move |groups: &mut Vec<(String, String)>| match groups
            .iter_mut()
            .find(|(other, _)| *other == name)
        {
            Some((_, old)) => *old = text.to_string(),
            None => groups.push((name.clone(), text.to_string())),
        };
        self.edit_namespace(tenant, file, replace).await?;
        Ok(accepted(&Vec::from_iter(warnings.iter().map(ToString::to_string))))
    }

    /// Parses a rule group that a client has posted. It first reserves memory for the parsing, and
    /// for rewriting the group's rule namespace (as in Mimir), which has `namespace_bytes` of YAML.
    /// It fails if the node has no room.
    async fn parse(&self, yaml: String, namespace_bytes: usize) -> Result<Parsed<Group>, ApiError> {
        let bytes_max = bytes_of(Share::RuleYaml, self.env.budget()).min(FILE_EXPANDED_BYTES_MAX);
        let may_have_aliases = yaml.contains('&') && yaml.contains('*');
        let expanded = if may_have_aliases {
            bytes_max
        } else {
            bytes_max.min(EXPANDED_PER_BYTE * yaml.len())
        };

        let bytes = (PARSING_FACTOR * expanded).max(WRITING_FACTOR * namespace_bytes);
        let reserved = self.env.core.shared.storage.memory.admit_document(bytes as u64);
        let _reserved = reserved.map_err(|why| ApiError::unavailable(why.text, 1))?;

        run_blocking(move || {
            let parsed = parse_group_within(&yaml, bytes_max);
            parsed.map_err(|why| ApiError::bad_data(format!("invalid rule group: {why}")))
        })
        .await
    }

    /// Compiles `group`, and returns its YAML to store. Fails if the group does not fit into the
    /// memory that `tenant` may use for rules. `replaced` is the group's previous version.
    async fn check_memory(
        &self,
        tenant: &Tenant,
        group: Group,
        replaced: Option<&LoadedGroup>,
        documents: &Documents,
    ) -> Result<Arc<str>, ApiError> {
        let Usage { own_bytes, others_bytes } = Usage::of(tenant, documents);
        let share =
            owner_of(tenant).share(bytes_of(Share::RuleGroups, self.env.budget()), others_bytes);
        // A tenant whose memory limit has shrunk can still replace a group with one that is no
        // larger.
        let bytes_max = share.saturating_sub(own_bytes) + replaced.map_or(0, |old| old.bytes);

        let loader = self.loader(tenant, share);
        run_blocking(move || {
            let text = loader.compile(&group, bytes_max).map(|loaded| loaded.text);
            text.ok_or_else(|| ApiError::bad_data(format!("with this group, {}", loader.failure())))
        })
        .await
    }

    async fn delete(
        &self,
        tenant: Tenant,
        namespace: String,
        name: Option<String>,
    ) -> Result<RulerReply, ApiError> {
        let _permit = self.editing.acquire(1).await;
        let is_group = name.is_some();
        let remove = move |groups: &mut Vec<(String, String)>| {
            groups.retain(|(other, _)| name.as_ref().is_some_and(|name| name != other));
        };

        let was_there = self.edit_namespace(tenant, namespace, remove).await?;
        Ok(if was_there { accepted(&[]) } else { not_found(is_group) })
    }

    /// Applies `edit` to the stored groups of the namespace `name`, which it gets as pairs of a
    /// group's name and YAML. Returns whether anything has changed.
    async fn edit_namespace(
        &self,
        tenant: Tenant,
        name: String,
        edit: impl Fn(&mut Vec<(String, String)>) + Clone + Send + 'static,
    ) -> Result<bool, ApiError> {
        if tenant.is_operator() && self.files_in_force().groups.keys().any(|id| id.file == name) {
            let why = format!("{name} is a rule file: edit the file, or use another namespace");
            return Err(ApiError::conflict(why));
        }

        let key = digest(&(&tenant, &name));
        let edit_document = move |document: &mut Document| {
            let stored = document.namespaces.pop().as_ref().map(named_groups).transpose()?;
            let mut groups = stored.unwrap_or_default();
            edit(&mut groups);

            if !groups.is_empty() {
                let texts = groups.into_iter().map(|(_, text)| text).collect();
                let namespace =
                    Namespace { name: name.clone(), yaml: write_namespaces([("groups", texts)]) };
                document.tenant.clone_from(&tenant);
                document.namespaces.push(namespace);
            }
            Ok(())
        };
        Ok(self.edit(&key, edit_document).await?)
    }

    fn check_tenant_limits(&self, id: &GroupId, group: &Group) -> Result<(), LimitExceeded> {
        let coordinator = &self.env.core.coordinator;
        let Some(scope) = coordinator.scope_of(&id.tenant) else { return Ok(()) };
        let limits = coordinator.limits_of(&scope.names);
        let rules = group.rules.len();
        let present = || format!("the group has {rules} rules; divide it");
        limits.check(Limit::RulesPerGroup, rules as f64, present)?;

        // The limit on the number of groups applies only to new groups, so a tenant above a lowered
        // limit can still change its existing ones.
        let all = self.groups();
        if all.contains_key(id) {
            return Ok(());
        }
        let count =
            all.keys().filter(|of| of.tenant.get(&scope.label) == scope.names.first()).count();
        let present = || format!("it has {count} rule groups; delete or merge some");
        limits.check(Limit::RuleGroups, (count + 1) as f64, present)
    }

    /// The rule groups that are currently loaded, of all tenants.
    pub fn groups(&self) -> Arc<Groups> {
        Arc::clone(&self.groups.borrow())
    }
}

fn check_limits(
    id: &GroupId,
    text: &str,
    replaced: Option<&LoadedGroup>,
    documents: &Documents,
) -> Result<(), ApiError> {
    let stored = || documents.iter().filter(|(name, _)| *name != FILES);
    let key = digest(&(&id.tenant, &id.file));

    let namespaces = stored().filter(|(name, _)| **name != key).count() + 1;
    let groups: usize = stored().map(|(_, loaded)| loaded.groups.len()).sum();
    let bytes: usize = stored().map(|(_, loaded)| loaded.yaml_bytes).sum();
    let bytes = bytes.saturating_sub(replaced.map_or(0, |old| old.text.len()));

    for (what, count, most) in [
        ("bytes in a name", id.file.len().max(id.name.len()), NAME_BYTES_MAX),
        ("namespaces", namespaces, NAMESPACES_MAX),
        ("groups", groups + usize::from(replaced.is_none()), GROUPS_MAX),
        ("bytes of rules", bytes + text.len(), YAML_BYTES_MAX),
    ] {
        if count > most {
            let why = format!("this would exceed the configuration API's limit of {most} {what}");
            return Err(ApiError::bad_data(why));
        }
    }
    Ok(())
}
