//! Compiles the rule groups of a stored document within a memory limit, on a helper thread.
//!
//! The groups of the configuration API are parsed one at a time, and only if they have changed.
//!
//! Always holds: a group that does not fit is replaced by a placeholder that fails with the reason,
//! and never displaces an unchanged group. So any stored namespace can be listed, read, edited and
//! deleted.

use crate::memory::{bytes_of, owner_of};
use crate::store::{Document, FILES, StoreError, digest_of_texts, named_groups};
use m3_io::budget::{Budget, Share};
use m3_metric::Tenant;
use m3_ruler::compiled::{Accounts, CompiledGroup};
use m3_ruler::file::{Group, parse_group_within, write_group};
use m3_ruler::id::GroupId;
use m3_ruler::memory::NoMemory;
use m3_state::settings::rule_files::{RuleFilesError, nonempty_paths};
use std::collections::BTreeMap;
use std::path::PathBuf;
use std::sync::Arc;

/// How many copies of a group's YAML exist at most: the one that is kept, and those made while its
/// namespace is edited.
const TEXT_COPIES: usize = 3;

/// The documents of the KV store by their names.
pub(crate) type Documents = BTreeMap<String, Arc<Loaded>>;

/// The groups of a document.
#[derive(Debug, Default)]
pub(crate) struct Loaded {
    pub(crate) tenant: Tenant,
    pub(crate) groups: BTreeMap<GroupId, LoadedGroup>,
    /// See [`digest_of_texts`].
    pub(crate) digest: String,
    /// The keys of [`Document::nodes`].
    pub(crate) nodes: Vec<String>,
    /// For the rule files: the paths of those that are not empty.
    pub(crate) paths: Vec<PathBuf>,
    pub(crate) yaml_bytes: usize,
    /// Warnings about keys in the rule files that have no effect.
    pub(crate) warnings: Vec<String>,
    /// The memory that the groups take. `bytes_max` is the limit under which they were loaded.
    pub(crate) bytes: usize,
    pub(crate) bytes_max: usize,
}

#[derive(Clone, Debug)]
pub(crate) struct LoadedGroup {
    pub(crate) compiled: Arc<CompiledGroup>,
    /// The group's YAML, as the configuration API returns it. Empty for a group from a rule file
    /// that does not fit into memory.
    pub(crate) text: Arc<str>,
    /// The memory of the group. Zero for a group that does not fit.
    pub(crate) bytes: usize,
}

impl Loaded {
    fn new(document: &Document, bytes_max: usize) -> Self {
        Self {
            tenant: document.tenant.clone(),
            digest: digest_of_texts(&document.namespaces),
            nodes: document.nodes.keys().cloned().collect(),
            paths: nonempty_paths(&document.namespaces),
            yaml_bytes: document.namespaces.iter().map(|one| one.yaml.len()).sum(),
            bytes_max,
            ..Self::default()
        }
    }

    fn bytes_left(&self) -> usize {
        self.bytes_max.saturating_sub(self.bytes)
    }

    fn insert(&mut self, id: GroupId, group: LoadedGroup) {
        self.bytes += group.bytes;
        self.groups.insert(id, group);
    }

    pub(crate) fn has_failures(&self) -> bool {
        self.groups.values().any(|group| group.compiled.failure.is_some())
    }
}

/// The memory of the groups in the configuration API: those of one tenant, and those of all others.
#[derive(Default)]
pub(crate) struct Usage {
    pub(crate) own_bytes: usize,
    pub(crate) others_bytes: usize,
}

impl Usage {
    pub(crate) fn of(tenant: &Tenant, documents: &Documents) -> Self {
        let mut usage = Self::default();
        for (_, loaded) in documents.iter().filter(|(name, _)| *name != FILES) {
            let is_own = loaded.tenant == *tenant;
            *(if is_own { &mut usage.own_bytes } else { &mut usage.others_bytes }) += loaded.bytes;
        }
        usage
    }
}

/// The memory limit for loading the stored rules `name`: either all rule files, or one rule
/// namespace of `tenant`. It is more generous than the limit for accepting a new group. A group
/// that was accepted must load again after a restart, even if other tenants have added groups since
/// and those are loaded first.
pub(crate) fn room_for(
    name: &str,
    tenant: &Tenant,
    documents: &Documents,
    budget: &Budget,
) -> usize {
    if name == FILES {
        return bytes_of(Share::RuleFiles, budget);
    }

    let pool_bytes = bytes_of(Share::RuleGroups, budget);
    let Usage { own_bytes, others_bytes } = Usage::of(tenant, documents);
    let share = owner_of(tenant).share(pool_bytes, 0).min(pool_bytes.saturating_sub(others_bytes));
    (share + documents.get(name).map_or(0, |replaced| replaced.bytes)).saturating_sub(own_bytes)
}

/// Compiles the groups of one tenant.
pub(crate) struct Loader {
    pub(crate) tenant: Tenant,
    pub(crate) accounts: Accounts,
    /// The memory limit for all groups of one document together.
    pub(crate) bytes_max: usize,
    /// The memory limit for one group's parsed YAML, with its aliases expanded.
    pub(crate) yaml_bytes_max: usize,
}

impl Loader {
    pub(crate) fn load_files(&self, document: &Document) -> Result<Loaded, StoreError> {
        let mut loaded = Loaded::new(document, self.bytes_max);
        // Small files are loaded first, so that the largest fail if not all fit. The Prometheus
        // operator's files come from many teams, and one huge file must not displace the others.
        let mut files = Vec::from_iter(&document.namespaces);
        files.sort_by_key(|file| file.yaml.len());

        for file in files {
            let parsed = file.parse()?;
            loaded
                .warnings
                .extend(parsed.warnings.iter().map(|one| format!("{}: {one}", file.name)));

            for group in parsed.value {
                let compiled = self.compile(&group, loaded.bytes_left());
                let compiled = compiled.unwrap_or_else(|| self.failed(&group.name, ""));
                loaded.insert(self.id(&file.name, group.name), compiled);
            }
        }
        Ok(loaded)
    }

    /// Compiles the rule groups of one stored namespace of the Mimir-style configuration API.
    /// Unchanged groups are reused from `before`, the namespace's previous version.
    pub(crate) fn load_namespace(
        &self,
        document: Document,
        before: &Loaded,
    ) -> Result<Loaded, StoreError> {
        let mut loaded = Loaded::new(&document, self.bytes_max);
        let mut changed = Vec::new();
        for namespace in document.namespaces {
            for (name, text) in named_groups(&namespace)? {
                let id = self.id(&namespace.name, name);
                match before.groups.get(&id) {
                    Some(old) if old.compiled.failure.is_none() && *old.text == *text => {
                        loaded.insert(id, old.clone())
                    }
                    _ => changed.push((id, text)),
                }
            }
        }

        // Small groups are loaded first, so that the largest fail if not all fit.
        changed.sort_by_key(|(_, text)| text.len());
        for (id, text) in changed {
            let compiled = match parse_group_within(&text, self.yaml_bytes_max) {
                Ok(parsed) => self.compile(&parsed.value, loaded.bytes_left()),
                Err(error) if error.is_limit() => None,
                Err(error) => return Err(RuleFilesError::Invalid { file: id.file, error }.into()),
            };
            let compiled = compiled.unwrap_or_else(|| self.failed(&id.name, &text));
            loaded.insert(id, compiled);
        }
        Ok(loaded)
    }

    /// Compiles a rule group. `None` if it needs more memory than `bytes_max`.
    pub(crate) fn compile(&self, group: &Group, bytes_max: usize) -> Option<LoadedGroup> {
        let compiled =
            CompiledGroup::new(group, &self.tenant.to_labels(), &self.accounts, bytes_max)?;
        let text = write_group(group);
        let bytes = compiled.bytes + TEXT_COPIES * text.len();
        (bytes <= bytes_max).then(|| LoadedGroup {
            compiled: Arc::new(compiled),
            text: text.into(),
            bytes,
        })
    }

    pub(crate) const fn failure(&self) -> NoMemory {
        NoMemory::Share { what: "rule groups", bytes_max: self.bytes_max }
    }

    fn failed(&self, name: &str, text: &str) -> LoadedGroup {
        let compiled =
            CompiledGroup::failed(name, &self.tenant.to_labels(), &self.accounts, self.failure());
        LoadedGroup { compiled: Arc::new(compiled), text: text.into(), bytes: 0 }
    }

    fn id(&self, file: &str, name: String) -> GroupId {
        GroupId { tenant: self.tenant.clone(), file: file.to_owned(), name }
    }
}
