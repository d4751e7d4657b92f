//! Core 0 drives the recomputation of closed windows whose samples have changed: one range of
//! windows at a time, the earliest first.

use super::core::Core;
use m3_coordinator::message::Message;
use m3_coordinator::message::windows::WindowsError;
use m3_dbnode::downsample::{RecomputeBacklog, WINDOWS_AT_ONCE};
use m3_dbnode::request::{LateRequest, LateResponse};
use m3_io::time::{self, Monotonic};
use std::time::Duration;

/// How often recomputed windows are removed from the backlog on disk while others still wait.
const FORGET_EVERY: Duration = Duration::from_secs(30);
/// A backlog is logged if it has this many windows, or has waited this long.
const LOG_WINDOWS: u64 = WINDOWS_AT_ONCE.unsigned_abs();
const LOG_AFTER_NS: i64 = 60 * 1_000_000_000;

/// Core 0's state of the windows that wait for recomputation.
#[derive(Default)]
pub(super) struct Backlog {
    /// When the backlog was logged.
    logged: Option<Monotonic>,
    /// When the first windows were recomputed that the backlog on disk still lists.
    recomputed: Option<Monotonic>,
}

impl Backlog {
    fn note(&mut self, waiting: &[RecomputeBacklog]) {
        let windows: u64 = waiting.iter().map(|core| core.windows).sum();
        let since_ns = waiting.iter().filter_map(|core| core.since_ns).min();
        let waited_ns = since_ns.map_or(0, |since_ns| time::wall_ns().saturating_sub(since_ns));

        match self.logged {
            None if windows >= LOG_WINDOWS || waited_ns >= LOG_AFTER_NS => {
                self.logged = Some(time::now());
                tracing::info!(
                    windows,
                    "closed windows are recomputed: their samples have changed"
                );
            }
            Some(begun) if windows == 0 => {
                self.logged = None;
                let took_s = time::now().since(begun).as_secs();
                tracing::info!(took_s, "all windows have the values of their samples again");
            }
            _ => {}
        }
    }
}

/// Recomputes a range of windows if one is due, and returns whether it did.
pub(super) async fn recompute_earliest(
    core: &Core,
    backlog: &mut Backlog,
) -> Result<bool, WindowsError> {
    let backlogs = request_backlog(core, LateRequest::Look).await?;
    let backlogs: Vec<_> = backlogs.into_iter().map(|response| response.waiting).collect();
    backlog.note(&backlogs);

    // After a crash, what is on disk is recomputed for all series, perhaps with other rules.
    let is_done = backlogs.iter().all(|core| core.windows == 0);
    let may_forget = |at: &mut Monotonic| is_done || time::now().since(*at) >= FORGET_EVERY;
    if backlog.recomputed.take_if(may_forget).is_some() {
        request_backlog(core, LateRequest::Forget).await?;
    }

    let may_run = core.has_windows() && !backlogs.iter().any(|core| core.is_held);
    let due = backlogs.iter().filter_map(|core| core.due).min().filter(|_| may_run);
    let Some((start_ns, resolution)) = due else { return Ok(false) };
    let computed = core.coordinator.windows.recompute_changed(start_ns, resolution).await;
    backlog.recomputed.get_or_insert_with(time::now);
    computed
}

async fn request_backlog(
    core: &Core,
    request: LateRequest,
) -> Result<Vec<LateResponse>, WindowsError> {
    Ok(core.coordinator.call_all(|back| Message::LateWindows(request, back)).await?)
}
