//! The entry for all calls about rules, and Mimir's configuration API.

use crate::manager::Manager;
use crate::store::{Document, FILES, StoreError, digest};
use m3_cluster::tenants::Limit;
use m3_coordinator::tenants::reads::LimitExceeded;
use m3_http::api::ApiError;
use m3_http::api::ruler::{RulerAction, RulerCall};
use m3_http::reply::JSON;
use m3_io::{run_blocking, time};
use m3_ruler::file::{Group, parse_group, write_file, write_group, write_namespaces};
use m3_ruler::limits::FILE_BYTES_MAX;
use m3_state::message::ADOPTED_WITHIN;
use m3_state::ruler::{GroupId, Groups, Namespace, RulerReply, Tenant};
use serde_json::json;
use std::collections::BTreeMap;
use std::sync::Arc;

/// Limits on what all users together create. The KV store must keep room for its other documents.
const NAMESPACES_MAX: usize = 1_000;
const GROUPS_MAX: usize = 10_000;
const YAML_BYTES_MAX: usize = FILE_BYTES_MAX;
/// The length of the name of a namespace or a group.
const NAME_BYTES_MAX: usize = 1_024;

/// Mimir's errors. Grafana searches for them.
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
    pub async fn handle(
        &self,
        RulerCall { tenant, action }: RulerCall,
    ) -> Result<RulerReply, ApiError> {
        let loaded = self.wait_until(|| self.documents.borrow().is_some());
        let unknown = |_| ApiError::unavailable("the node has not read the rules from etcd yet", 1);
        time::timeout(ADOPTED_WITHIN, loaded).await.map_err(unknown)?;

        let tenant: Tenant =
            tenant.iter().map(|(name, value)| (name.into(), value.into())).collect();
        match action {
            RulerAction::Rules(filter) => self.list_rules(&tenant, &filter).await,
            RulerAction::Alerts => self.list_alerts(&tenant).await,
            RulerAction::Alertmanagers => Ok(self.list_alertmanagers(&tenant).await),
            RulerAction::Reload => {
                self.reload().await.map_err(ApiError::internal)?;
                self.publish_files().await?;
                Ok(text(200, "The rule files are reloaded. Other settings need a restart."))
            }
            RulerAction::Get { namespace, group } => Ok(self.get(tenant, namespace, group).await),
            RulerAction::Set { namespace, yaml } => self.set(tenant, namespace, yaml).await,
            RulerAction::Delete { namespace, group } => self.delete(tenant, namespace, group).await,
        }
    }

    async fn get(
        &self,
        tenant: Tenant,
        namespace: Option<String>,
        name: Option<String>,
    ) -> RulerReply {
        let all = self.groups();
        let write = move || {
            let allows =
                |wanted: &Option<String>, name| wanted.is_none() || wanted.as_ref() == Some(name);
            let mut found = BTreeMap::<&str, Vec<Group>>::new();
            for (id, group) in all.iter() {
                if id.tenant == tenant && allows(&namespace, &id.file) && allows(&name, &id.name) {
                    found.entry(&id.file).or_default().push(Group::clone(group));
                }
            }

            let body = match found.values().flatten().next() {
                None if name.is_some() => return not_found(true),
                Some(group) if name.is_some() => write_group(group),
                _ => write_namespaces(found.iter().map(|(file, groups)| (*file, &groups[..]))),
            };
            RulerReply { status: 200, content_type: "application/yaml", body }
        };
        run_blocking(write).await
    }

    async fn set(
        &self,
        tenant: Tenant,
        file: String,
        yaml: String,
    ) -> Result<RulerReply, ApiError> {
        let _turn = self.editing.acquire(1).await;
        let parsed = run_blocking(move || parse_group(&yaml)).await;
        let parsed =
            parsed.map_err(|why| ApiError::bad_data(format!("invalid rule group: {why}")))?;
        let group = parsed.value;
        let id = GroupId { tenant, file, name: group.name.clone() };
        self.check_limits(&id, &group)?;
        self.check_tenant_limits(&id, &group).map_err(|why| ApiError::bad_data(why.to_string()))?;

        let replace = move |groups: &mut Vec<Group>| match groups
            .iter_mut()
            .find(|other| other.name == group.name)
        {
            Some(old) => old.clone_from(&group),
            None => groups.push(group.clone()),
        };
        self.edit_namespace(id.tenant, id.file, replace).await?;
        Ok(accepted(&Vec::from_iter(parsed.warnings.iter().map(ToString::to_string))))
    }

    async fn delete(
        &self,
        tenant: Tenant,
        namespace: String,
        name: Option<String>,
    ) -> Result<RulerReply, ApiError> {
        let _turn = self.editing.acquire(1).await;
        let is_group = name.is_some();
        let remove = move |groups: &mut Vec<Group>| {
            groups.retain(|group| name.as_ref().is_some_and(|name| *name != group.name));
        };

        let was_there = self.edit_namespace(tenant, namespace, remove).await?;
        Ok(if was_there { accepted(&[]) } else { not_found(is_group) })
    }

    /// Returns whether `edit` has changed the groups.
    async fn edit_namespace(
        &self,
        tenant: Tenant,
        name: String,
        edit: impl Fn(&mut Vec<Group>) + Clone + Send + 'static,
    ) -> Result<bool, ApiError> {
        if tenant.is_empty() && self.with_file_groups(|all| all.keys().any(|id| id.file == name)) {
            let why = format!("{name} is a rule file: edit the file, or use another namespace");
            return Err(ApiError::conflict(why));
        }

        let key = digest(&(&tenant, &name));
        let edit_document = move |document: &mut Document| {
            let stored =
                document.namespaces.pop().map(|namespace| namespace.parse()).transpose()?;
            let mut groups = stored.map(|parsed| parsed.value).unwrap_or_default();
            edit(&mut groups);

            if !groups.is_empty() {
                let namespace = Namespace { name: name.clone(), yaml: write_file(&groups) };
                // Every node must be able to read the namespace within the limits of a file.
                namespace.parse()?;
                document.tenant.clone_from(&tenant);
                document.namespaces.push(namespace);
            }
            Ok(())
        };
        Ok(self.edit(&key, edit_document).await?)
    }

    fn check_tenant_limits(&self, id: &GroupId, group: &Group) -> Result<(), LimitExceeded> {
        let coordinator = &self.env.core.coordinator;
        let Some(scope) = coordinator.tenant_in(&id.tenant) else { return Ok(()) };
        let limits = coordinator.limits_of(&scope.names);
        let rules = group.rules.len();
        let present = || format!("the group has {rules} rules; divide it");
        limits.check(Limit::RulesPerGroup, rules as f64, present)?;

        // A tenant above a lowered limit can still change its groups.
        let all = self.groups();
        if all.contains_key(id) {
            return Ok(());
        }
        let count =
            all.keys().filter(|of| of.tenant.get(&scope.label) == scope.names.first()).count();
        let present = || format!("it has {count} rule groups; delete or merge some");
        limits.check(Limit::RuleGroups, (count + 1) as f64, present)
    }

    /// The groups in force.
    pub fn groups(&self) -> Arc<Groups> {
        Arc::clone(&self.groups.borrow())
    }

    fn check_limits(&self, id: &GroupId, group: &Group) -> Result<(), ApiError> {
        let documents = self.documents.borrow();
        let stored = || documents.iter().flatten().filter(|(name, _)| *name != FILES);
        let key = digest(&(&id.tenant, &id.file));
        let replaced = stored().find_map(|(_, loaded)| loaded.groups.get(id));

        let namespaces = stored().filter(|(name, _)| **name != key).count() + 1;
        let groups: usize = stored().map(|(_, loaded)| loaded.groups.len()).sum();
        let bytes: usize = stored().map(|(_, loaded)| loaded.yaml_bytes).sum();
        let bytes = bytes.saturating_sub(replaced.map_or(0, |old| write_group(old).len()));

        for (what, count, most) in [
            ("bytes in a name", id.file.len().max(id.name.len()), NAME_BYTES_MAX),
            ("namespaces", namespaces, NAMESPACES_MAX),
            ("groups", groups + usize::from(replaced.is_none()), GROUPS_MAX),
            ("bytes of rules", bytes + write_group(group).len(), YAML_BYTES_MAX),
        ] {
            if count > most {
                let why =
                    format!("this would exceed the configuration API's limit of {most} {what}");
                return Err(ApiError::bad_data(why));
            }
        }
        Ok(())
    }
}
