//! The debug endpoints: CPU profiles, the dump archive and replica digests.

use super::StatusHandler;
use m3_cluster::admin::{AdminRequest, AdminRoute, Service};
use m3_http::api::{ApiError, Reply};
use m3_http::reply::{admin_json, pprof, zip};
use m3_io::profile::{self, ProfileError};
use m3_io::{process, time};
use m3_state::message::NodeMessage;
use m3_telemetry::CoreStats;
use serde_json::{Map, Value, json};
use std::collections::BTreeMap;
use std::time::Duration;

/// The duration of a dump's CPU profile, as in M3.
const DUMP_PROFILE_SPAN: Duration = Duration::from_secs(5);

impl StatusHandler {
    pub(super) async fn profile(&self, span: Duration) -> Result<Reply, ApiError> {
        let profile = profile::take(span).await.map_err(rejected)?;
        Ok(Reply::File { name: "cpu.prof", bytes: pprof::of_cpu(&profile) })
    }

    /// A zip archive with the files of M3's debug dump, and a few more.
    pub(super) async fn dump(&self) -> Result<Reply, ApiError> {
        let watched = profile::take(DUMP_PROFILE_SPAN).await.map_err(rejected)?;
        let stats = self.core.core_stats().await?;
        let mut host = String::new();
        self.runtime(&mut host).await?;

        let now_ns = time::wall_ns();
        let mut files = vec![
            ("cpu.prof", pprof::of_cpu(&watched)),
            (
                "heap.prof",
                pprof::of_amounts(("inuse_space", "bytes"), now_ns, &self.memory(&stats)),
            ),
            ("goroutine.prof", pprof::of_amounts(("tasks", "count"), now_ns, &tasks(&stats))),
            ("host.json", host.into_bytes()),
            ("m3ring.yml", self.core.shared.settings.config.text().into_bytes()),
        ];

        for (name, route) in [
            ("namespace.json", AdminRoute::NamespaceGet),
            ("placement-m3db.json", AdminRoute::PlacementGet(Service::M3db)),
        ] {
            let message = |back| NodeMessage::Admin(AdminRequest::new(route), back);
            let reply = self.core.call_first_core(message).await?;
            files.push((name, reply.body.into_bytes()));
        }

        if let Reply::Metrics(text) = self.metrics().await? {
            files.push(("metrics.txt", text));
        }
        if let Reply::Admin { body, .. } = self.active_queries(None).await? {
            files.push(("queries.json", body));
        }
        Ok(Reply::File { name: "dump.zip", bytes: zip::archive(&files) })
    }

    /// The digests of this replica's own samples; empty on a standalone node.
    pub(super) async fn digests(&self) -> Result<Reply, ApiError> {
        let mut all = Map::new();
        if let Some(replica) = self.core.coordinator.replica() {
            for namespace in &self.core.coordinator.catalog().namespaces {
                let sums = replica.checksums(namespace.id).await;
                let sums = sums.map_err(|error| ApiError::internal(error.to_string()))?;
                let shards = sums.into_iter().map(|(shard, sum)| {
                    let digest = format!("{:032x}", sum.digest.0);
                    (shard.to_string(), json!({ "digest": digest, "samples": sum.samples }))
                });
                all.insert(namespace.name.clone(), shards.collect());
            }
        }
        Ok(admin_json(200, Value::Object(all).to_string().into_bytes()))
    }

    /// Memory usage by owner, as far as it is known.
    fn memory(&self, stats: &[CoreStats]) -> Vec<(String, u64)> {
        let catalog = self.core.coordinator.catalog();
        let mut held: BTreeMap<String, u64> = BTreeMap::new();
        for of_core in stats.iter().flat_map(|core| &core.namespaces) {
            let named = catalog.namespaces.iter().find(|namespace| namespace.id == of_core.id);
            let name = named.map_or("(inputs of rules)", |namespace| namespace.name.as_str());
            *held.entry(format!("namespace {name}")).or_default() += of_core.memory_bytes;
        }

        held.insert(
            "results of queries".to_owned(),
            self.core.shared.storage.queries_memory.bytes(),
        );
        let others = process::resident_bytes().saturating_sub(held.values().sum());
        held.insert("everything else".to_owned(), others);
        held.into_iter().collect()
    }
}

fn tasks(stats: &[CoreStats]) -> Vec<(String, u64)> {
    stats.iter().enumerate().map(|(at, core)| (format!("core {at}"), core.tasks)).collect()
}

fn rejected(error: ProfileError) -> ApiError {
    match error {
        ProfileError::Busy => ApiError::exhausted(error.to_string()),
        _ => ApiError::internal(error.to_string()),
    }
}
