//! Restores a single namespace by removing the others from the KV store.
//!
//! The numbers of the removed namespaces stay assigned, so replay skips their commit log entries,
//! as it does for deleted namespaces.

use m3_cluster::admin::{AdminRequest, AdminRoute, handle};
use m3_cluster::kv::Kv;
use m3_cluster::kv::file::FileKv;
use m3_cluster::{Error, Registry};
use m3_dbnode::catalog::{IMPLICIT_NAME, NUMBERS_KEY, NamespaceNumbers};
use m3_io::driver::Driver;
use m3_io::{blocking, helper, runtime, time};
use m3_metric::NamespaceId;
use m3_shard::block;
use std::collections::BTreeSet;
use std::io;
use std::path::Path;

#[derive(Debug, thiserror::Error)]
enum ChooseError {
    #[error(transparent)]
    Kv(#[from] Error),
    #[error("the backup has no namespace {name:?}; it has {}", .known.join(", "))]
    Unknown { name: String, known: Vec<String> },
}

/// Keeps only the namespace `name` in the KV store of `dir`. Returns its block file directory.
pub(super) fn choose(dir: &Path, name: &str) -> io::Result<BTreeSet<String>> {
    // The registers list the block files of all namespaces, and a start would report the others as
    // missing.
    m3_backup::remove_registers(dir)?;

    let path = dir.join("kv").join("store.kv");
    let work = async {
        let kv = FileKv::open(path.clone()).await?;
        keep_only(&kv, name).await
    };
    let done = runtime::run_here(Driver::Epoll, work).map_err(io::Error::other)?;
    let number = done.map_err(io::Error::other)?;

    // The KV store has replaced its file, with the default mode and this process's owner.
    helper::write_file(&path, &blocking::read_file(&path, u64::MAX)?)?;
    let directory = block::directory(Path::new(""), NamespaceId(number));
    Ok(BTreeSet::from([directory.display().to_string()]))
}

/// Removes all namespaces but `name`, and returns its number.
async fn keep_only(kv: &dyn Kv, name: &str) -> Result<u32, ChooseError> {
    let numbers = kv.get(NUMBERS_KEY).await?;
    let mut numbers =
        numbers.and_then(|found| NamespaceNumbers::decode(&found.value)).unwrap_or_default();
    let implicit = numbers.implicit.filter(|_| name == IMPLICIT_NAME);
    let Some(number) = numbers.by_name.get(name).copied().or(implicit) else {
        let implicit = numbers.implicit.map(|_| IMPLICIT_NAME);
        let names = numbers.by_name.keys().map(String::as_str).chain(implicit);
        return Err(ChooseError::Unknown {
            name: name.to_owned(),
            known: names.map(str::to_owned).collect(),
        });
    };

    for other in Registry::load(kv).await?.iter().filter(|other| other.name != name) {
        let request = AdminRequest {
            id: Some(other.name.clone()),
            ..AdminRequest::new(AdminRoute::NamespaceDelete)
        };
        handle(kv, request, time::wall_ns()).await;
    }

    numbers.by_name.retain(|other, _| other == name);
    numbers.kinds.retain(|other, _| *other == number);
    numbers.implicit = implicit;
    numbers.inputs = None;
    numbers.deleted.clear();
    kv.set(NUMBERS_KEY, numbers.encode()).await?;
    Ok(number)
}
