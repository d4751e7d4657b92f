//! `/api/v1/status/node`: namespaces, disk and memory use, pending work and rejected writes.

use super::rejections::push_rejections;
use crate::{StatusHandler, check_sees_all};
use m3_dbnode::catalog::IMPLICIT_RETENTION;
use m3_dbnode::namespace::Namespace;
use m3_http::api::ApiError;
use m3_http::reply::json::{Object, push_list, push_string};
use m3_io::{file, process, time};
use m3_metric::time::{NS_PER_MS, NS_PER_S};
use m3_metric::{Caller, NamespaceId};
use m3_shard::block::{BlockFile, directory};
use m3_shard::volumes::BLOCKS_DIR;
use m3_state::message::{DeletedNamespace, NodeMessage};
use m3_state::scrape::ScrapeMessage;
use m3_telemetry::{CoreStats, NamespaceStats, problems_of};
use serde_json::json;
use std::path::Path;

impl StatusHandler {
    pub(super) async fn overview(
        &self,
        caller: &Caller,
        json: &mut String,
    ) -> Result<(), ApiError> {
        check_sees_all(caller)?;
        let cores = self.core.core_stats().await?;
        let deleted = self.core.call_first_core(NodeMessage::Deleted).await?;
        let operator = self.core.call_first_core(|to| ScrapeMessage::Operator(to).into()).await?;
        let space = self.core.coordinator.disk_space().await;
        let catalog = self.core.coordinator.catalog();
        let data_dir = &self.core.shared.settings.config.data_dir;
        let mut namespaces = Vec::new();
        for namespace in &catalog.namespaces {
            namespaces.push((namespace, oldest_sample_ns(data_dir, namespace.id, &cores).await));
        }

        let commit_log = file::list_dir(data_dir.join("commitlog")).await;
        let now_ms = time::wall_ns() / NS_PER_MS;
        let mut object = Object::begin(json);
        object.plain("now", now_ms).text("version", env!("CARGO_PKG_VERSION"));
        object.plain("uptimeSeconds", time::now().since(self.core.shared.started).as_secs());
        object.plain("cores", cores.len());
        let config = &self.core.shared.settings.config;
        let id = if config.discovery.is_cluster() {
            &config.host.id
        } else {
            &self.core.shared.hostname
        };
        object.text("id", id);
        push_list(object.key("namespaces"), &namespaces, |out, (namespace, oldest_ns)| {
            push_namespace(out, namespace, *oldest_ns, &cores);
        });
        object.plain("retentionRules", json!(catalog.retention_policy().rules));
        object.plain("retentionSize", json!(config.retention_size.map(|size| size.to_string())));
        if config.operator.file.is_some() {
            let summary =
                json!({ "jobs": operator.jobs.len(), "ignoredKeys": operator.ignored_keys });
            object.plain("operator", summary);
        }

        let data: u64 = cores.iter().flat_map(|core| &core.namespaces).map(|n| n.file_bytes).sum();
        let mut disk = Object::begin(object.key("disk"));
        disk.text("dir", &data_dir.display().to_string());
        if let Ok(files) = commit_log {
            disk.plain("commitLog", files.iter().map(|file| file.len).sum::<u64>());
        }
        if let Some(space) = space {
            disk.plain("total", space.total).plain("free", space.available);
        }

        disk.plain("data", data).end();
        let resident = process::usage().resident_bytes;
        let used = self.core.shared.storage.memory.budget().used();
        let mut memory = Object::begin(object.key("memory"));
        memory.plain("limit", self.core.shared.storage.memory.limit()).plain("resident", resident);
        memory.plain("promised", used.saturating_sub(resident)).end();
        push_pending(object.key("waiting"), &cores, &deleted, now_ms);
        push_rejections(object.key("refusals"), &cores);
        push_list(object.key("problems"), &problems_of(&cores), |out, problem| {
            push_string(out, &problem.text);
        });
        object.end();
        Ok(())
    }
}

/// Sums a statistic of a namespace over all cores.
fn sum(cores: &[CoreStats], id: NamespaceId, of: fn(&NamespaceStats) -> u64) -> u64 {
    let all = cores.iter().flat_map(|core| &core.namespaces);
    all.filter(|stats| stats.id == id).map(of).sum()
}

/// The timestamp of a namespace's oldest sample, in memory or in block files.
async fn oldest_sample_ns(data_dir: &Path, id: NamespaceId, cores: &[CoreStats]) -> Option<i64> {
    let dir = directory(&data_dir.join(BLOCKS_DIR), id);
    let mut candidates = Vec::new();
    for stats in cores.iter().flat_map(|core| &core.namespaces).filter(|stats| stats.id == id) {
        candidates.extend(stats.oldest_in_memory_ns);
        for name in &stats.oldest_files {
            // If a compaction has removed the file meanwhile, use the start time in its name. The
            // file's oldest samples may have expired, so report nothing before `stats.first_ns`.
            let first_ns = BlockFile::read_first_ns(&dir, id, name).await;
            candidates.extend(Some(first_ns.unwrap_or(name.start_ns)).max(stats.first_ns));
        }
    }

    candidates.into_iter().min()
}

fn push_namespace(
    out: &mut String,
    namespace: &Namespace,
    oldest_ns: Option<i64>,
    cores: &[CoreStats],
) {
    let seconds = |ns: i64| ns / NS_PER_S;
    let mut object = Object::begin(out);
    object.text("name", &namespace.name);
    object.plain("resolution", namespace.resolution.map_or(0, |span| seconds(span.0)));

    // The default namespace, which exists without being created, keeps everything until a retention
    // is set. Report `null` for that case.
    let retention = namespace.options.retention;
    let is_limited = namespace.registered || retention != IMPLICIT_RETENTION;
    let retention = is_limited.then(|| seconds(retention.0));
    push_or_null(&mut object, "retention", retention);
    object.plain("blockSize", seconds(namespace.options.block.0));
    object.plain("series", sum(cores, namespace.id, |n| n.series));
    object.plain("bytes", sum(cores, namespace.id, |n| n.file_bytes));
    push_or_null(&mut object, "oldestSample", oldest_ns.map(|ns| ns / NS_PER_MS));
    object.plain("aggregated", namespace.resolution.is_some()).end();
}

fn push_or_null(object: &mut Object<'_>, name: &str, value: Option<i64>) {
    match value {
        Some(value) => object.plain(name, value),
        None => object.plain(name, "null"),
    };
}

fn push_pending(out: &mut String, cores: &[CoreStats], deleted: &[DeletedNamespace], now_ms: i64) {
    let mut object = Object::begin(out);
    object.plain("flushBytes", cores.iter().map(|core| core.unflushed_bytes).sum::<u64>());

    let windows = cores.iter().map(|core| core.downsampled.waiting_windows).sum::<u64>();
    let behind = cores.iter().map(|core| core.downsampled.waiting_s).max().unwrap_or_default();
    object.plain("windows", windows).plain("windowsBehindSeconds", behind);

    push_list(object.key("deleted"), deleted, |out, namespace| {
        let left_ms = i64::try_from(namespace.left_ms).unwrap_or(i64::MAX);
        let mut object = Object::begin(out);
        object.text("what", &format!("namespace {}", namespace.name));
        object.plain("bytes", sum(cores, namespace.id, |n| n.file_bytes));
        object.plain("freedAt", now_ms.saturating_add(left_ms)).end();
    });
    object.end();
}
