//! Connects recording and alerting rules to a core.

use super::control_plane::ControlPlane;
use super::core::Core;
use super::scraper::Scraper;
use m3_api::Membership;
use m3_cluster::Kv;
use m3_cluster::kv::cache::CachedKv;
use m3_io::background::Tasks;
use m3_io::spawn;
use m3_ruler_service::{Context, Manager, Node, Scheduler};
use m3_scrape::Discoverer;
use m3_state::ruler::RulerMessage;
use m3_status::others::OtherNodes;
use m3_telemetry::{RulerStats, TenantStats};
use std::rc::Rc;
use std::sync::Arc;

/// A core's part in the evaluation of rules.
pub(super) struct Ruler {
    scheduler: Rc<Scheduler>,
    /// `None` on all cores but core 0.
    pub(super) manager: Option<Rc<Manager>>,
}

struct RulerNode {
    control_plane: Rc<ControlPlane>,
    membership: Rc<Membership>,
}

impl Node for RulerNode {
    fn own_store(&self) -> &dyn Kv {
        self.control_plane.own_store()
    }

    fn shared_store(&self) -> Option<&CachedKv> {
        self.control_plane.shared_store().map(|(store, _)| store)
    }

    fn others(&self) -> Option<Rc<OtherNodes>> {
        self.membership.others()
    }
}

impl Ruler {
    pub(super) fn new(
        core: &Core,
        control_plane: Option<Rc<ControlPlane>>,
        scraper: &Scraper,
        api_port: u16,
    ) -> Self {
        let scrapes = Rc::clone(&scraper.scheduler);
        let context = Context {
            port: Rc::clone(&core.port),
            shared: Arc::clone(&core.shared),
            node: Rc::clone(&core.node),
            coordinator: Rc::clone(&core.coordinator),
            problems: Rc::clone(&core.problems),
            stop: core.stop.clone(),
            served: core.served.clone(),
            tasks: core.tasks.clone(),
            scraping: Box::new(move || scrapes.scraping()),
            api_port,
        };
        let scheduler = Rc::new(Scheduler::new(core.port.core(), context));

        let manager = control_plane.map(|control_plane| {
            let node =
                Box::new(RulerNode { control_plane, membership: Rc::clone(&core.membership) });
            Rc::new(Manager::new(&scheduler, node, Discoverer::new(&scraper.scheduler)))
        });
        Self { scheduler, manager }
    }

    /// Begins to evaluate rules. The commit log must have been replayed.
    pub(super) fn start(&self, tasks: &Tasks) {
        tasks.spawn("rule-scheduler", &self.scheduler, async |scheduler| scheduler.run().await);
        if let Some(manager) = &self.manager {
            tasks.spawn("rule-manager", manager, async |this| this.start().await);
        }
    }

    /// Adds the number of rule groups and rules of each tenant to `stats`. `label` is the tenant
    /// label.
    pub(super) fn count_groups(&self, label: &str, stats: &mut TenantStats) {
        let Some(manager) = &self.manager else { return };
        for (id, group) in manager.groups().iter() {
            if let Some(tenant) = id.tenant.get(label) {
                stats.add_rule_group(tenant, group.rules.len() as u64);
            }
        }
    }

    pub(super) fn serve(&self, message: RulerMessage) {
        match message {
            RulerMessage::Assign(assignment) => self.scheduler.assign(assignment),
            RulerMessage::Status(wanted, reply) => {
                let scheduler = Rc::clone(&self.scheduler);
                spawn(async move { reply.send(scheduler.status(&wanted).await) });
            }
            RulerMessage::OwnLags(wanted, reply) => {
                let scheduler = Rc::clone(&self.scheduler);
                spawn(async move { reply.send(scheduler.lags(wanted).await) });
            }
            RulerMessage::Lags(wanted, reply) => {
                let manager = self.manager.clone().expect("this is sent to core 0");
                spawn(async move { reply.send(manager.lags(wanted).await) });
            }
            RulerMessage::Call(call, reply) => {
                let manager = self.manager.clone().expect("calls are sent to core 0");
                spawn(async move { reply.send(manager.handle(call).await) });
            }
        }
    }

    pub(super) fn stats(&self) -> RulerStats {
        let are_files_bad = self.manager.as_ref().is_some_and(|manager| manager.are_files_bad());
        let memory = self.manager.as_ref().map(|manager| manager.memory()).unwrap_or_default();
        RulerStats { are_files_bad, memory, ..self.scheduler.stats() }
    }
}
