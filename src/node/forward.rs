//! Core 0's tasks for write forwarding. One task closes the windows of samples as the clock
//! advances. Each target has a task of its own, so that no target waits for another: it sends the
//! closed windows if this node is the leader, and records the progress. Further tasks send the
//! backlogs of the tenants that a target has throttled.

use super::control_plane::ControlPlane;
use super::control_plane::forwarded::{begin_forwarding, record_forwarded};
use super::core::Core;
use super::windows::{CHECK_EVERY, CLOSED_WITHIN, last_end};
use m3_coordinator::forward::{BACKLOGS_AT_ONCE, Encoding, Target};
use m3_formats::remote_write::forward::{
    append_deltas, append_floats, append_histograms, append_with_start, compress, split,
    without_histograms,
};
use m3_io::background::FailureLog;
use m3_io::{Either, Notify, race, spawn, time};
use m3_metric::{Span, Timestamp};
use m3_remotes::{forward_clients, forward_settings};
use m3_state::message::DeletionRequest;
use std::rc::Rc;
use std::time::Duration;

const REMOTE_WRITE: Encoding = Encoding {
    append_floats,
    append_histograms,
    append_with_start,
    append_deltas,
    without_histograms,
    compress,
    split,
};
/// How long a stopping node waits for a forwarding job in progress. An unfinished job has to be
/// sent again.
const FINISH_WITHIN: Duration = Duration::from_secs(1);

/// Gives this core's forwarder the configured targets. Every core calls this.
pub(super) async fn set_targets(core: &Core) {
    let config = &core.shared.settings.config;
    let mut clients = forward_clients(&config.sites.forwarding, core.membership.site());
    // An aggregator does not forward, since it has only the samples that downsampling rules need.
    // The storage nodes forward.
    if config.role.is_aggregator() {
        clients.clear();
    }

    let forwarder = &core.coordinator.forwarder;
    forwarder.set_targets(&forward_settings(&config.sites.forwarding), clients, REMOTE_WRITE).await;
}

/// The state of core 0's tasks.
pub(super) struct Forwarding {
    pub core: Rc<Core>,
    pub control_plane: Rc<ControlPlane>,
    pub has_closed: Notify,
}

impl Forwarding {
    pub(super) async fn start(self: &Rc<Self>) {
        let tasks = &self.core.tasks;
        let targets = self.core.coordinator.forwarder.targets();
        let now_ns = Span::from_ms(Timestamp(self.core.node.now_ns()).to_ms()).0;
        let all =
            begin_forwarding(self.control_plane.own_store(), targets, now_ns, &self.core.problems)
                .await;

        for (target, recorded) in targets.iter().cloned().zip(all) {
            target.start_from(recorded);
            for target in std::iter::repeat_n(Rc::clone(&target), BACKLOGS_AT_ONCE) {
                tasks.spawn_until_stop("forward-backlog", self, async move |this| {
                    this.forward_backlogs(&target).await
                });
            }
            tasks.spawn("forward", self, async move |this| this.forward_ended(&target).await);
        }

        if !targets.is_empty() {
            tasks.spawn("forward-clock", self, async |this| this.close_for_targets().await);
        }
    }

    pub(super) fn serve_deletions(&self, request: DeletionRequest) {
        let plane = Rc::clone(&self.control_plane);
        let has_targets = !self.core.shared.settings.config.sites.forwarding.targets.is_empty();

        spawn(async move {
            match request {
                DeletionRequest::Record(deletion, back) => {
                    plane.deletion_log().record_deletion(deletion, has_targets).await;
                    back.send(());
                }
                DeletionRequest::List(from_ms, back) => {
                    let (deletions, is_receiving) =
                        plane.deletion_log().deletions_since(from_ms).await;
                    back.send(deletions);
                    if !is_receiving {
                        plane.deletion_log().record_receiving().await;
                    }
                }
            }
        });
    }

    async fn close_for_targets(&self) {
        let forwarder = &self.core.coordinator.forwarder;
        let mut closed = (i64::MIN, i64::MIN);
        let interval = forwarder.interval();
        let pause = CHECK_EVERY.min(Duration::from_nanos(interval.0.unsigned_abs() / 8));

        while !self.core.stop.is_closed() {
            let late_ns = self.core.node.now_ns().saturating_sub(interval.0);
            let others_ns = self.core.coordinator.cluster().map_or(0, |_| CLOSED_WITHIN.0);
            let ends = (last_end(interval, late_ns), last_end(interval, late_ns - others_ns));
            if ends.0 != closed.0 && forwarder.close(ends.0).await.is_err() {
                return;
            }

            forwarder.set_closed(ends.0, ends.1);
            if std::mem::replace(&mut closed, ends).1 != ends.1 {
                self.has_closed.notify_waiters();
            }
            time::sleep(pause).await;
        }
    }

    async fn forward_backlogs(&self, target: &Target) {
        let mut failures = FailureLog::default();
        let failed =
            format!("forwarding a backlog to {} failed and will be retried", target.name());

        loop {
            target.has_backlog().await;
            let forwarded = self.core.coordinator.forwarder.forward_backlog(target).await;
            if !failures.note(forwarded, &failed) {
                time::sleep(2 * CHECK_EVERY).await;
            }
        }
    }

    async fn forward_ended(&self, target: &Target) {
        let forwarder = &self.core.coordinator.forwarder;
        let mut failures = FailureLog::default();
        let failed = format!("forwarding to {} failed and will be retried", target.name());
        let mut recorded = None;
        if !self.core.lifecycle.replayed().await {
            return;
        }

        while let Some(pass) = self.core.served.enter() {
            let stopped = async {
                self.core.stop.closed().await;
                time::sleep(FINISH_WITHIN).await;
            };
            let job = Box::pin(forwarder.forward_next(target, self.core.has_windows()));
            let Either::Left(forwarded) = race(job, stopped).await else { return };
            let has_worked = failures.note(forwarded, &failed);
            if let Some(progress) = forwarder.progress(target).filter(|now| Some(*now) != recorded)
            {
                recorded = Some(progress);
                record_forwarded(self.control_plane.own_store(), target.id, progress).await;
            }

            drop(pass);
            if !has_worked {
                race(self.has_closed.notified(), time::sleep(2 * CHECK_EVERY)).await;
            }
        }
    }
}
