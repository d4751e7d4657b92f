//! `/api/v1/status/import`: which times each namespace accepts, for `m3ring import`.

use crate::StatusHandler;
use m3_http::reply::json::{Object, push_list};
use m3_io::{helper, time};
use m3_metric::StoragePolicy;
use m3_metric::time::NS_PER_MS;
use std::os::unix::fs::MetadataExt as _;
use std::path::Path;

impl StatusHandler {
    pub(super) async fn import_status(&self, json: &mut String) {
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
            let accepted = options.accepted(now_ns);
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
            object.plain("oldestAccepted", accepted.start.to_ms());
            object.plain("newestAccepted", accepted.end.to_ms()).end();
        });
        object.end();
    }
}

/// A text that changes when `dir` is removed and created again. An import must not resume on a
/// node that has started over on an empty disk.
fn identity(dir: &Path) -> String {
    let Ok(found) = helper::metadata(dir) else { return String::new() };
    let created = found.created().ok().and_then(|at| at.duration_since(std::time::UNIX_EPOCH).ok());
    format!("{:x}-{:x}", found.ino(), created.unwrap_or_default().as_nanos())
}
