//! The rules in the KV store: one document that lists the namespaces, and one for the rules of
//! each.
//!
//! Invariant: the list decides which rules are in force. The rules are written before the list when
//! a namespace is created, and after it when one is deleted, so a crash between the two leaves
//! rules without a namespace, which have no effect. Creating the namespace again replaces them.

use serde::{Deserialize, Serialize};

use super::AdminError;
use super::document::Document;
use super::view::Namespace;
use crate::Error;
use crate::documents::{Scope, unreadable};
use crate::kv::Kv;
use crate::limits::{RULE_NAMESPACES_MAX, SCOPE_NAME_BYTES_MAX};

#[derive(Clone, Debug, Default, Serialize, Deserialize)]
pub(crate) struct Namespaces {
    /// Includes deleted namespaces, since their version continues when they are recreated.
    pub(crate) namespaces: Vec<Namespace>,
}

/// The rules of one scope.
pub(crate) struct RuleStore<'a> {
    pub(crate) kv: &'a dyn Kv,
    pub(crate) scope: &'a Scope,
}

impl RuleStore<'_> {
    fn list_key(&self) -> String {
        self.scope.setting_key("namespaces")
    }

    fn rules_key(&self, namespace: &str) -> String {
        self.scope.setting_key(&format!("ruleset/{namespace}"))
    }

    /// The namespaces, deleted ones too, and the list's version.
    pub(crate) async fn namespaces(&self) -> Result<(Namespaces, u64), Error> {
        let key = self.list_key();
        match self.kv.get(&key).await? {
            Some(found) => Ok((decode(&key, &found.value)?, found.version)),
            None => Ok((Namespaces::default(), 0)),
        }
    }

    /// The rules of a namespace, also of a deleted one, with their version.
    pub(crate) async fn find(&self, name: &str) -> Result<Option<(Document, u64)>, Error> {
        let key = self.rules_key(name);
        match self.kv.get(&key).await? {
            Some(found) => Ok(Some((decode(&key, &found.value)?, found.version))),
            None => Ok(None),
        }
    }

    /// The rules of a namespace and their version.
    pub(crate) async fn load(&self, name: &str) -> Result<(Document, u64), AdminError> {
        self.find(name).await?.ok_or_else(|| {
            AdminError::not_found(format!("not found: key not found: there is no namespace {name}"))
        })
    }

    /// Stores rules if the current version is `version`; returns the new version.
    pub(crate) async fn save(
        &self,
        document: &mut Document,
        version: u64,
    ) -> Result<u64, AdminError> {
        let bytes = document.encode()?;
        let key = self.rules_key(&document.namespace);
        self.kv.compare_and_set(&key, version, bytes).await.map_err(write_error)
    }

    async fn save_namespaces(&self, list: &Namespaces, version: u64) -> Result<(), AdminError> {
        let bytes = serde_json::to_vec(list).expect("all keys are strings");
        self.kv.compare_and_set(&self.list_key(), version, bytes).await.map_err(write_error)?;
        Ok(())
    }

    /// Creates a namespace, or brings a deleted one back without its rules.
    pub(crate) async fn create(&self, name: &str, now_ms: i64) -> Result<Namespace, AdminError> {
        check_name(name)?;
        let (mut list, list_version) = self.namespaces().await?;
        let at = list.namespaces.iter().position(|namespace| namespace.id == name);
        if at.is_some_and(|at| !list.namespaces[at].tombstoned) {
            return Err(AdminError::conflict(format!(
                "namespace is not tombstoned: namespace {name} already exists"
            )));
        }

        if at.is_none() && list.namespaces.len() >= RULE_NAMESPACES_MAX {
            // The one that was deleted first makes room.
            let deleted = list.namespaces.iter().enumerate().filter(|(_, n)| n.tombstoned);
            let oldest = deleted.min_by_key(|(_, n)| n.last_updated_at_millis).map(|(at, _)| at);
            oldest.map(|at| list.namespaces.remove(at));
        }

        if at.is_none() && list.namespaces.len() >= RULE_NAMESPACES_MAX {
            return Err(AdminError::bad_request(format!(
                "there are {RULE_NAMESPACES_MAX} namespaces of rules, the most there may be"
            )));
        }

        let (mut document, version) = match self.find(name).await? {
            Some((mut document, version)) => {
                document.tombstone(now_ms);
                (document, version)
            }
            None => (Document { namespace: name.to_string(), ..Document::default() }, 0),
        };
        document.tombstoned = false;
        document.updated_at_millis = now_ms;

        let version = self.save(&mut document, version).await?;
        let created = Namespace {
            id: name.to_string(),
            for_rule_set_version: version,
            last_updated_at_millis: now_ms,
            ..Namespace::default()
        };

        match at {
            Some(at) => list.namespaces[at] = created.clone(),
            None => list.namespaces.push(created.clone()),
        }

        self.save_namespaces(&list, list_version).await?;
        Ok(created)
    }

    /// Deletes a namespace and all of its rules; their history stays.
    pub(crate) async fn delete(&self, name: &str, now_ms: i64) -> Result<(), AdminError> {
        let (mut document, version) = self.load(name).await?;
        let (mut list, list_version) = self.namespaces().await?;
        let found = list.namespaces.iter_mut().find(|namespace| namespace.id == name);
        let Some(namespace) = found.filter(|namespace| !namespace.tombstoned) else {
            return Err(AdminError::conflict("namespace is already tombstoned"));
        };

        *namespace = Namespace {
            id: name.to_string(),
            for_rule_set_version: version.saturating_add(1),
            tombstoned: true,
            last_updated_at_millis: now_ms,
            ..Namespace::default()
        };

        self.save_namespaces(&list, list_version).await?;
        document.tombstone(now_ms);
        self.save(&mut document, version).await?;
        Ok(())
    }
}

/// R2 reports a lost compare-and-set in its own words.
fn write_error(error: Error) -> AdminError {
    match error {
        Error::Conflict { .. } => AdminError::conflict(format!("stale write request: {error}")),
        _ => error.into(),
    }
}

/// A name that can be part of a key and of a path.
fn check_name(name: &str) -> Result<(), AdminError> {
    let is_plain = !name.is_empty()
        && name.len() <= SCOPE_NAME_BYTES_MAX
        && !name.contains('/')
        && !name.chars().any(char::is_control);
    if is_plain {
        return Ok(());
    }

    Err(AdminError::bad_request(format!(
        "the namespace is {name:?}, expected 1 to {SCOPE_NAME_BYTES_MAX} bytes without slashes and \
         control characters"
    )))
}

fn decode<T: serde::de::DeserializeOwned>(key: &str, bytes: &[u8]) -> Result<T, Error> {
    serde_json::from_slice(bytes).map_err(|error| unreadable(key, &error))
}
