//! Connects recording and alerting rules to a core.

use super::control_plane::ControlPlane;
use super::core::Core;
use m3_api::CallHandler;
use m3_cluster::Kv;
use m3_cluster::kv::cache::CachedKv;
use m3_io::spawn;
use m3_ruler_service::{Context, Manager, Node, Scheduler};
use m3_state::ruler::RulerMessage;
use m3_status::others::OtherNodes;
use m3_telemetry::RulerStats;
use std::rc::Rc;
use std::sync::Arc;

/// A core's part in the evaluation of rules.
pub(super) struct Ruler {
    scheduler: Rc<Scheduler>,
    /// On core 0.
    pub(super) manager: Option<Rc<Manager>>,
}

struct FirstCore {
    control_plane: Rc<ControlPlane>,
    calls: Rc<CallHandler>,
}

impl Node for FirstCore {
    fn own_store(&self) -> &dyn Kv {
        self.control_plane.own_store()
    }

    fn shared_store(&self) -> Option<&CachedKv> {
        self.control_plane.shared_store().map(|(store, _)| store)
    }

    fn others(&self) -> Option<Rc<OtherNodes>> {
        self.calls.membership.others()
    }
}

impl Ruler {
    pub(super) fn new(core: &Core, api_port: u16) -> Self {
        let context = Context {
            shared: Arc::clone(&core.shared),
            node: Rc::clone(&core.node),
            coordinator: Rc::clone(&core.coordinator),
            problems: Rc::clone(core.calls.noted_problems()),
            stop: core.stop.clone(),
            served: core.served.clone(),
            api_port,
        };
        let scheduler = Rc::new(Scheduler::new(core.port.core(), context));

        let manager = core.control_plane.clone().map(|control_plane| {
            let node = Box::new(FirstCore { control_plane, calls: Rc::clone(&core.calls) });
            Rc::new(Manager::new(&scheduler, node, Rc::clone(&core.port)))
        });
        Self { scheduler, manager }
    }

    /// Begins to evaluate rules. All samples must be in memory.
    pub(super) fn start(&self) {
        spawn(Rc::clone(&self.scheduler).run());
        if let Some(manager) = self.manager.clone() {
            spawn(manager.start());
        }
    }

    pub(super) fn serve(&self, message: RulerMessage) {
        match message {
            RulerMessage::Assign(assignment) => self.scheduler.assign(assignment),
            RulerMessage::Status(wanted, reply) => {
                let scheduler = Rc::clone(&self.scheduler);
                spawn(async move { reply.send(scheduler.status(&wanted).await) });
            }
            RulerMessage::Call(call, reply) => {
                let manager = self.manager.clone().expect("calls are sent to core 0");
                spawn(async move { reply.send(manager.handle(call).await) });
            }
        }
    }

    pub(super) fn stats(&self) -> RulerStats {
        let are_files_bad = self.manager.as_ref().is_some_and(|manager| manager.are_files_bad());
        RulerStats { are_files_bad, ..self.scheduler.stats() }
    }
}

impl Core {
    pub(super) fn ruler(&self) -> &Ruler {
        self.ruler.get().expect("it is created with the core")
    }
}
