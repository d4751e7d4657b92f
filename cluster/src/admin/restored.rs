//! Namespaces that the node restored from its block files, because the store was lost.
//!
//! Users and scripts that recreate their namespaces do not know that these exist. So each of them
//! can be replaced once by creating a namespace with its name.

use crate::Error;
use crate::documents::{Scope, unreadable};
use crate::kv::Kv;
use crate::namespace::Registry;
use m3_io::boxed;
use std::collections::BTreeSet;

/// The key of the restored names, a JSON array.
const KEY: &str = "_m3ring/restored-namespaces";

/// Stores `registry` as that of the default environment. The store must be empty.
#[boxed]
pub async fn restore_registry(kv: &dyn Kv, registry: &Registry) -> Result<(), Error> {
    let names = registry.namespaces.keys().cloned().collect();
    // Saved first, so that a restored namespace can always be replaced.
    RestoredNamespaces(names).save(kv).await?;
    let document = registry.to_json().to_string().into_bytes();
    kv.set(&Scope::default().namespaces_key(), document).await.map(|_| ())
}

/// The names of restored namespaces that have not been recreated.
pub(super) struct RestoredNamespaces(BTreeSet<String>);

impl RestoredNamespaces {
    pub(super) async fn load(kv: &dyn Kv, scope: &Scope) -> Result<Self, Error> {
        let is_own = *scope == Scope::default();
        let found = if is_own { kv.get(KEY).await? } else { None };
        let names = found.map(|found| serde_json::from_slice(&found.value)).transpose();
        Ok(Self(names.map_err(|error| unreadable(KEY, &error))?.unwrap_or_default()))
    }

    async fn save(&self, kv: &dyn Kv) -> Result<(), Error> {
        let names: Vec<_> = self.0.iter().map(String::as_str).collect();
        kv.set(KEY, serde_json::json!(names).to_string().into_bytes()).await.map(|_| ())
    }

    /// Makes room in `registry` for a namespace that is about to be created.
    pub(super) fn make_room(&self, registry: &mut Registry, name: &str) {
        if self.0.contains(name) {
            registry.namespaces.remove(name);
        }
    }

    /// Records that namespaces were created.
    pub(super) async fn forget<'a>(
        mut self,
        kv: &dyn Kv,
        created: impl Iterator<Item = &'a str>,
    ) -> Result<(), Error> {
        let before = self.0.len();
        created.for_each(|name| {
            self.0.remove(name);
        });
        if self.0.len() < before { self.save(kv).await } else { Ok(()) }
    }
}
