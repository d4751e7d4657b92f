//! Polls a file that the node reloads while it runs: a change takes effect within seconds.
//!
//! Callers compare contents, because Kubernetes replaces files without a newer modification time.
//! A file that is rejected gets one log line per change, and what was loaded before stays in force.

use m3_io::{Gate, race, time};
use std::path::Path;
use std::time::Duration;

const POLL_EVERY: Duration = Duration::from_secs(2);
/// A change must last this long, so that a file which is being written has no effect.
pub const SETTLED_AFTER: Duration = Duration::from_millis(200);

/// Calls `reload` until `stop` closes. `report` gets its error whenever that changes.
pub async fn poll_file(
    path: &Path,
    stop: &Gate,
    mut reload: impl AsyncFnMut() -> Result<(), String>,
    report: impl AsyncFn(Option<&str>),
) {
    let mut last_error = None;
    loop {
        race(stop.closed(), time::sleep(POLL_EVERY)).await;
        if stop.is_closed() {
            return;
        }

        let error = reload().await.err();
        if error == last_error {
            continue;
        }

        if let Some(error) = &error {
            let file = path.display();
            tracing::error!(%file, %error, "rejected the changed file: the previous configuration stays in force");
        }
        report(error.as_deref()).await;
        last_error = error;
    }
}
