//! What core 0 does for the whole node: the list of its background tasks, and of its messages.

use super::backups::Backups;
use super::control_plane::ControlPlane;
use super::core::{Core, respond};
use super::election::Election;
use super::forward::Forwarding;
use super::freeing::Freeing;
use super::ha::HaElections;
use super::heartbeats::Heartbeats;
use super::metadata::Metadata;
use super::moves::Moves;
use super::old_logs::OldLogs;
use super::retention::Retention;
use super::retention_size::SizeRetention;
use super::snapshot::Snapshots;
use super::windows::Downsampling;
use super::{admin, bootstrap, bucket, grace_period, host, import, tier, usage};
use m3_access::{Access, Rules};
use m3_config::relabel_file::RelabelingChange;
use m3_io::{Notify, Semaphore};
use m3_state::message::{NodeMessage, NotInForce};
use m3_status::problems::Topic;
use m3_telemetry::CoreStats;
use std::cell::Cell;
use std::rc::Rc;
use std::sync::Arc;

pub(super) struct FirstCore {
    core: Rc<Core>,
    pub control_plane: Rc<ControlPlane>,
    pub forwarding: Rc<Forwarding>,
    pub ha: Rc<HaElections>,
    pub heartbeats: Rc<Heartbeats>,
    backups: Rc<Backups>,
    election: Rc<Election>,
    freeing: Rc<Freeing>,
    metadata: Rc<Metadata>,
    old_logs: Rc<OldLogs>,
    retention: Rc<Retention>,
    size: Rc<SizeRetention>,
    snapshots: Rc<Snapshots>,
    /// The number of files that were missing from the data directory at the start.
    missing: u64,
}

impl FirstCore {
    pub(super) fn new(core: &Rc<Core>, control_plane: &Rc<ControlPlane>, missing: u64) -> Self {
        let core = || Rc::clone(core);
        let plane = || Rc::clone(control_plane);
        let metadata = Rc::new(Metadata { core: core(), control_plane: plane() });
        let snapshots = Rc::new(Snapshots {
            core: core(),
            control_plane: plane(),
            turn: Semaphore::new(1),
            usage: Cell::default(),
        });
        let backups =
            Backups { core: core(), snapshots: snapshots.clone(), stats: Cell::default() };
        let is_change_refused = Cell::new(false);
        let retention =
            Rc::new(Retention { core: core(), control_plane: plane(), is_change_refused });
        let forwarding =
            Forwarding { core: core(), control_plane: plane(), has_closed: Notify::new() };

        Self {
            core: core(),
            control_plane: plane(),
            forwarding: Rc::new(forwarding),
            ha: Rc::new(HaElections { core: core(), control_plane: plane() }),
            heartbeats: Rc::new(Heartbeats::new(core(), plane(), metadata.clone())),
            backups: Rc::new(backups),
            election: Rc::new(Election::new(core(), plane())),
            freeing: Rc::new(Freeing::new(core(), plane())),
            old_logs: Rc::new(OldLogs::new(core())),
            size: Rc::new(SizeRetention::new(retention.clone())),
            retention,
            metadata,
            snapshots,
            missing,
        }
    }

    /// Starts the tasks that run once for each node. The commit log must have been replayed.
    pub(super) fn start(self: &Rc<Self>) {
        let Core { tasks, coordinator, shared, .. } = &*self.core;
        let every = shared.settings.tick_every;
        if shared.settings.config.discovery.is_cluster() {
            self.start_in_cluster();
        }

        self.report_ignored_settings();
        tasks.repeat("host", host::CHECKED, &self.core, host::check);
        tasks.spawn("result-cache", coordinator, async move |of| of.free_results(every).await);
        tasks.spawn("tenants", &coordinator.tenants, async |tenants| tenants.run().await);
        tasks.spawn("usage", self, async |this| {
            usage::run_usage_saver(&this.core, &this.control_plane).await
        });
        tasks.spawn("grace-periods", self, async |this| {
            grace_period::run_grace_periods(&this.core, &this.control_plane).await
        });
        self.retention.start();
        self.size.start();
        tasks.spawn("tenants-file", self, async |this| {
            let Core { port, problems, stop, .. } = &*this.core;
            this.control_plane.watch_overrides(port, problems, stop).await;
        });

        if shared.settings.config.import_prometheus.is_some() {
            tasks.spawn_until_stop("import", self, async |this| {
                import::run(&this.core, &this.control_plane).await
            });
        }
        self.snapshots.start();
        tasks.spawn("ha-pairs", &self.ha, async |ha| ha.run_arbiter().await);
        tasks.spawn("tombstones", coordinator, async |of| of.deleter.clean_always().await);
        let control_plane = Rc::clone(&self.control_plane);
        Rc::new(Downsampling { core: self.core.clone(), control_plane, has_closed: Notify::new() })
            .start();
        tasks.spawn("backups", &self.backups, async |backups| backups.run_backups().await);
        tasks.spawn("bucket", self, async |this| {
            bucket::run_bucket(&this.core, &this.control_plane, &this.snapshots).await
        });
    }

    fn report_ignored_settings(&self) {
        let config = &self.core.shared.settings.config;
        let node = &config.host.id;
        for ignored in &config.prometheus.problems {
            let text = format!("node {node} ignores {ignored}");
            self.core.problems.set(Topic::Config, &format!("{ignored} of {node}"), Some(text));
        }
    }

    fn start_in_cluster(self: &Rc<Self>) {
        let Self { core, control_plane, freeing, .. } = &**self;
        let tasks = &core.tasks;
        tasks.spawn("etcd", self, async |this| {
            this.control_plane.follow_cluster(&this.core.port).await
        });

        if core.shared.settings.config.role.has_shards() {
            let moves = Rc::new(Moves {
                core: core.clone(),
                control_plane: control_plane.clone(),
                freeing: freeing.clone(),
            });
            tasks.spawn_until_stop("moves", &moves, async |moves| moves.run_moves().await);
            tasks.repeat("retire-tier", tier::CHECKED, self, async |this| {
                tier::retire_if_ended(&this.core, &this.control_plane).await
            });
        }

        tasks.spawn("free-shards", freeing, async |freeing| freeing.run_freeing().await);
        tasks.spawn("election", &self.election, async |election| election.run_election().await);
        tasks.spawn("publish", control_plane, async |plane| plane.run_publisher().await);
        tasks.spawn("checkpoints", self, async |this| {
            let lacks_replica = || bootstrap::lacks_replica(&this.core);
            this.control_plane.run_checkpoints(&this.core.port, lacks_replica).await;
        });
        tasks.spawn("bootstrap", self, async |this| {
            bootstrap::run_bootstrap(&this.core, &this.control_plane).await
        });
        tasks.spawn("share-rules", control_plane, async |plane| plane.share_configured().await);
    }

    pub(super) fn handle(self: &Rc<Self>, message: NodeMessage) {
        let Self { control_plane, election, snapshots, .. } = &**self;
        match message {
            NodeMessage::Barrier(back) => self.old_logs.reach_barrier(back),
            NodeMessage::Flushed(corrupt) => self.old_logs.flushed(corrupt),
            NodeMessage::Families(families) => self.metadata.add_sent_families(families),
            NodeMessage::FindFamilies(call, back) => {
                back.send(control_plane.families.borrow().find(&call))
            }
            NodeMessage::Ha(request) => self.ha.serve_ha(*request),
            NodeMessage::Deletions(request) => self.forwarding.serve_deletions(*request),
            NodeMessage::Deleted(back) => back.send(control_plane.deleted()),
            NodeMessage::Usage(back) => respond(back, self, async |this| {
                usage::collect_uses(&this.core, &this.control_plane).await;
                this.control_plane.usage()
            }),
            NodeMessage::ResetUsage(back) => respond(back, self, async |this| {
                usage::collect_uses(&this.core, &this.control_plane).await;
                this.control_plane.reset_usage().await;
            }),
            NodeMessage::Snapshot(skips_head, back) => {
                respond(back, snapshots, async move |all| all.create_snapshot(skips_head).await)
            }
            NodeMessage::RemoveSnapshot(name, back) => {
                respond(back, snapshots, async move |all| all.remove_snapshot(&name).await)
            }
            NodeMessage::Admin(request, back) => respond(back, self, async move |this| {
                admin::handle(&this.core, &this.control_plane, request).await
            }),
            NodeMessage::AcceptLoss(back) => respond(back, self, async |this| {
                bootstrap::accept_loss(&this.core, &this.control_plane).await
            }),
            NodeMessage::ForceRetention(back) => respond(back, self, async |this| {
                // One request of the operator confirms only one change: a pending retention policy,
                // or if there is none, a new `retentionSize`. The latter deletes permanently, so it
                // must not be confirmed as a side effect.
                match this.retention.change_retention(true).await {
                    Err(NotInForce::Unchanged) => this.size.check(true).await,
                    outcome => outcome,
                }
            }),
            // The result is dropped, since the periodic check reports failures.
            NodeMessage::CheckSize(back) => {
                respond(back, &self.size, async |size| drop(size.check(false).await))
            }
            NodeMessage::TrySize(limit, keep, back) => {
                respond(back, &self.size, async move |size| size.try_out(limit, keep).await)
            }
            NodeMessage::Resign(back) => respond(back, election, async |of| of.resign(false).await),
            NodeMessage::Withdraw(back) => {
                respond(back, election, async |of| of.resign(true).await)
            }
            NodeMessage::CatchUp(revision, back) => {
                respond(back, control_plane, async move |plane| plane.catch_up_to(revision).await)
            }
            other => log_unexpected(&other),
        }
    }

    pub(super) fn add_stats(&self, stats: &mut CoreStats) {
        stats.missing = self.missing;
        stats
            .problems
            .extend(m3_telemetry::log::problem(&self.core.shared.settings.config.host.id));
        stats.size = self.size.report.get();
        stats.to_free.0 = self.freeing.waiting().into();
        stats.election = self.election.stats.get();
        stats.tenants = self.metadata.tenant_stats();
        stats.snapshots = self.snapshots.usage.get();
        stats.backups = self.backups.stats.get();
        stats.heartbeats = self.heartbeats.stats();
        self.ha.add_stats(&mut stats.ha);

        let is_full_member = self.core.membership.membership_problem().is_none();
        stats.cluster = self.control_plane.cluster_state(is_full_member);
    }
}

pub(super) fn log_unexpected(message: &NodeMessage) {
    tracing::error!(name = message.name(), "a serving core received an unexpected message");
}

/// Watches the web configuration and the file of relabeling rules, and sends their changes to all
/// cores. Errors of sending are ignored, since they occur only while the node stops.
pub(super) fn watch_files(core: &Rc<Core>, access: Option<Rc<Access>>) {
    core.tasks.spawn("web-file", core, async move |core| {
        let Some((web, access)) = core.shared.settings.web.clone().zip(access) else { return };
        let send_to_all = async |rules: Arc<Rules>| {
            for peer in core.port.peers() {
                let _ = core.port.send(peer, NodeMessage::Access(Arc::clone(&rules))).await;
            }
        };
        web.watch(&access, &core.stop, send_to_all).await;
    });

    core.tasks.spawn("relabel-file", core, async |core| {
        let settings = &core.shared.settings;
        let Some(path) = &settings.config.relabel_config_file else { return };
        let send_to_all = async |change: RelabelingChange| {
            let _ = core.port.call_all(|back| NodeMessage::Relabeling(change.clone(), back)).await;
        };
        Arc::clone(&settings.relabeling).watch(path, &core.stop, send_to_all).await;
    });
}
