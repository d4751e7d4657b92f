//! `/api/v1/status/import`: which times each namespace accepts and what room it has, for
//! `m3ring import`.

use crate::StatusHandler;
use m3_http::api::ApiError;
use m3_http::reply::json::{Object, push_list};
use m3_io::{helper, time};
use m3_metric::StoragePolicy;
use m3_metric::time::NS_PER_MS;
use std::os::unix::fs::MetadataExt as _;
use std::path::Path;

impl StatusHandler {
    pub(super) async fn import_status(&self, json: &mut String) -> Result<(), ApiError> {
        let size = self.core.size_report().await?;
        let dir = self.core.shared.settings.config.data_dir.join("commitlog");
        let directory = match helper::run("import-status", move || identity(&dir)) {
            Ok(reply) => reply.await.unwrap_or_default(),
            Err(_) => String::new(),
        };
        let catalog = self.core.coordinator.catalog();
        let now_ns = time::wall_ns();
        let mut object = Object::begin(json);
        object.plain("now", now_ns / NS_PER_MS).text("directory", &directory);

        let carbon_step_ms = self.core.shared.settings.config.graphite.step.as_millis() as i64;
        push_list(object.key("namespaces"), &catalog.namespaces, |out, namespace| {
            let options = catalog.write_options(namespace);
            let mut object = Object::begin(out);
            let accepted = self.core.accepted_ms(namespace);
            let retention_ns = options.retention.0;
            object.text("name", &namespace.name).plain("id", namespace.id.0);
            object.plain("implicit", !namespace.registered);
            if let Some(resolution) = namespace.resolution {
                let policy = StoragePolicy { resolution_ns: resolution.0, retention_ns };
                object.text("storagePolicy", &policy.to_string());
            }

            let step_ms = namespace.resolution.map_or(carbon_step_ms, |span| span.0 / NS_PER_MS);
            object.plain("graphiteStepMs", step_ms);
            object.plain("retentionMs", retention_ns / NS_PER_MS);
            object.plain("coldWrites", options.window.is_none_or(|window| window.cold_writes));

            let cutoff_ns = catalog.extents.get(&namespace.id).map_or(i64::MIN, |of| of.cutoff());
            if cutoff_ns > i64::MIN {
                object.plain("deletedBefore", cutoff_ns / NS_PER_MS);
            }
            if let Some(room) = size.as_ref().map(|size| self.core.room_in(namespace, size)) {
                let mut inner = Object::begin(object.key("room"));
                inner.plain("limitBytes", room.limit_bytes).plain("freeBytes", room.free_bytes);
                inner.plain("deletedFirstBefore", room.deleted_first_before_ms);
                inner.plain("compactedFrom", room.compacted_from_ms);
                inner.plain("resolutionsMs", format_args!("{:?}", room.resolutions_ms));
                inner.plain("workers", room.workers);
                inner.plain("blockMs", room.block_ms).end();
            }

            object.plain("oldestAccepted", accepted.start());
            object.plain("newestAccepted", accepted.end()).end();
        });
        object.end();
        Ok(())
    }
}

/// A text that changes when `dir` is removed and created again. An import must not resume on a
/// node that has started over on an empty disk.
fn identity(dir: &Path) -> String {
    let Ok(found) = helper::metadata(dir) else { return String::new() };
    let created = found.created().ok().and_then(|at| at.duration_since(std::time::UNIX_EPOCH).ok());
    format!("{:x}-{:x}", found.ino(), created.unwrap_or_default().as_nanos())
}
