//! Connects scraping to a core.

mod losses;

use super::control_plane::ControlPlane;
use super::core::{Core, respond};
use losses::Losses;
use m3_api::CallHandler;
use m3_coordinator::rpc::{CallScraper, Dispatcher, FetchTarget};
use m3_ha::Deduplicator;
use m3_io::CoreId;
use m3_io::background::Tasks;
use m3_scrape::{Context, Manager, Scheduler};
use m3_state::scrape::ScrapeMessage;
use m3_telemetry::ScrapingStats;
use std::cell::Cell;
use std::rc::Rc;
use std::sync::Arc;

/// A core's part in scraping.
pub(super) struct Scraper {
    pub(super) scheduler: Rc<Scheduler>,
    /// `manager` and `losses` are `None` on all cores but core 0.
    manager: Option<Rc<Manager>>,
    losses: Option<Rc<Losses>>,
}

impl Scraper {
    pub(super) fn new(
        core: &Core,
        control_plane: Option<Rc<ControlPlane>>,
        calls: &Rc<CallHandler>,
    ) -> Self {
        let has_pairs = core.shared.settings.config.ha.is_enabled;
        let membership = Rc::clone(&core.membership);
        let scheduler = Rc::new(Scheduler::new(Context {
            shared: Arc::clone(&core.shared),
            node: Rc::clone(&core.node),
            coordinator: Rc::clone(&core.coordinator),
            problems: Rc::clone(&core.problems),
            port: Rc::clone(&core.port),
            others: Box::new(move || membership.others()),
            pairs: has_pairs.then(|| Rc::clone(calls) as Rc<dyn Deduplicator>),
            stop: core.stop.clone(),
            served: core.served.clone(),
            tasks: core.tasks.clone(),
        }));
        let manager =
            (core.port.core() == CoreId::FIRST).then(|| Rc::new(Manager::new(&scheduler)));
        let losses = control_plane.map(|control_plane| {
            let problems = Rc::clone(&core.problems);
            let node = core.shared.settings.config.host.id.clone();
            Rc::new(Losses { control_plane, problems, node, count: Cell::new(0) })
        });
        Self { scheduler, manager, losses }
    }

    pub(super) fn start(&self, tasks: &Tasks) {
        tasks.spawn("scrape-losses", &self.scheduler, async |of| of.report_losses().await);
        if let Some(losses) = &self.losses {
            tasks.spawn_until_stop("earlier-losses", losses, async |of| of.report().await);
        }
        if let Some(manager) = &self.manager {
            tasks.spawn_until_stop("scrape-manager", manager, async |manager| manager.run().await);
        }
    }

    pub(super) fn serve(&self, message: ScrapeMessage) {
        let manager = || self.manager.as_ref().expect("this is sent to core 0");
        match message {
            ScrapeMessage::Assign(assignment) => self.scheduler.assign(assignment),
            ScrapeMessage::Status(back) => back.send(self.scheduler.status()),
            ScrapeMessage::Jobs(back) => back.send(manager().jobs()),
            ScrapeMessage::Operator(back) => back.send(manager().operator.output()),
            ScrapeMessage::Reload(back) => respond(back, manager(), async |of| of.reload().await),
            ScrapeMessage::Lost(count, back) => {
                let losses = self.losses.as_ref().expect("this is sent to core 0");
                respond(back, losses, async move |of| of.record(count).await)
            }
            ScrapeMessage::Call(call, back) => {
                respond(back, manager(), async |of| of.handle(call).await)
            }
        }
    }

    pub(super) fn serve_peers(&self, rpcs: &mut Dispatcher) {
        rpcs.on(&self.scheduler, async |of, request: FetchTarget, _| {
            of.fetch_for_peer(request).await
        });
        if let Some(manager) = &self.manager {
            rpcs.on(manager, async |of, request: CallScraper, _| of.serve_peer(request).await);
        }
    }

    pub(super) fn stats(&self) -> ScrapingStats {
        let is_file_bad = self.manager.as_ref().is_some_and(|manager| manager.is_file_bad());
        let jobs_loaded = self.manager.as_ref().and_then(|manager| manager.jobs_loaded());
        ScrapingStats { is_file_bad, jobs_loaded, ..self.scheduler.stats() }
    }
}
