//! Decides whether the samples that another site forwards are passed on to this site's targets.
//!
//! They are, unless they would come back to their sender. Each target says which sites it reaches,
//! as routers do. A core asks only while it receives forwarded samples. Where samples are not
//! passed on although a target lacks them, that is a problem.

use super::SiteId;
use super::target::HttpTarget;
use m3_config::ForwardingConfig;
use m3_io::time::{self, Monotonic};
use m3_io::{Gate, boxed, join_all, spawn};
use m3_status::problems::{Problems, Topic};
use serde::{Deserialize, Serialize};
use std::cell::{Cell, RefCell};
use std::collections::{BTreeMap, BTreeSet};
use std::rc::Rc;
use std::time::Duration;

/// The targets are asked again after so many intervals of forwarding.
const ASKED_EVERY_INTERVALS: u32 = 3;
/// How long a write waits for them. A target that does not respond gets the samples.
const WAIT_MAX: Duration = Duration::from_secs(2);
/// Sites that are further away are left out, so that one which is gone does not stay in a ring.
const HOPS_MAX: u8 = 8;
/// The sites in a header, and the senders that a core remembers.
const SITES_MAX: usize = 64;

/// The value of the header `M3-Forwards-To`.
#[derive(Clone, Debug, Default, Serialize, Deserialize)]
#[serde(default)]
struct Reach {
    /// The sites that samples reach from this one, with the number of hops. It has 0 itself.
    sites: BTreeMap<u64, u8>,
    /// How many of its targets get all series.
    targets: usize,
}

/// One core's knowledge of where its targets lead.
pub struct Relay {
    site: Rc<Cell<SiteId>>,
    problems: Rc<Problems>,
    targets: Vec<Downstream>,
    /// How many of them get all series.
    unselective: usize,
    asked_every: Duration,
    /// When the targets were last asked, and a gate that closes when they have responded.
    asked: RefCell<Option<(Monotonic, Gate)>>,
    /// The senders for which they were asked. A standalone site has a new id after a restart.
    senders: RefCell<BTreeSet<SiteId>>,
}

struct Downstream {
    name: String,
    client: HttpTarget,
    reach: RefCell<Reach>,
}

impl Relay {
    #[must_use]
    pub fn new(config: &ForwardingConfig, site: &Rc<Cell<SiteId>>, problems: Rc<Problems>) -> Self {
        let targets = config.targets.iter().map(|target| Downstream {
            name: target.name.clone(),
            client: HttpTarget::new(target, config.timeout, site),
            reach: RefCell::default(),
        });

        let unselective = config.targets.iter().filter(|of| of.matchers.is_empty());
        Self {
            site: Rc::clone(site),
            problems,
            targets: targets.collect(),
            unselective: unselective.filter(|of| of.shadow.is_none()).count(),
            asked_every: config.interval * ASKED_EVERY_INTERVALS,
            asked: RefCell::default(),
            senders: RefCell::default(),
        }
    }

    /// This site's header `M3-Forwards-To`.
    #[must_use]
    pub fn header(&self) -> String {
        let mut sites = BTreeMap::from([(self.site.get().0, 0)]);
        for target in &self.targets {
            for (site, hops) in target.reach.borrow().sites.iter().filter(|of| *of.1 < HOPS_MAX) {
                if sites.len() < SITES_MAX {
                    let known = sites.entry(*site).or_insert(hops + 1);
                    *known = (*known).min(hops + 1);
                }
            }
        }

        let reach = Reach { sites, targets: self.unselective };
        serde_json::to_string(&reach).expect("numbers are JSON")
    }

    /// Whether the samples that `sender` forwards are passed on. An earlier release names no
    /// sender, and may be a target too.
    #[boxed]
    pub async fn passes_on(self: &Rc<Self>, sender: Option<SiteId>) -> bool {
        let Some(sender) = sender.filter(|_| !self.targets.is_empty()) else { return false };
        if sender == self.site.get() {
            let text = "a forwarding target is this site itself: correct its url".to_owned();
            self.problems.note(Topic::Sites, "own target", text);
            return false;
        }
        let (asked, responded) = self.ask_if_due(sender);
        let left = asked.plus(WAIT_MAX).since(time::now());
        let _ = time::timeout(left, responded.closed()).await;

        let hops = |target: &Downstream| target.reach.borrow().sites.get(&sender.0).copied();
        let ways_back = self.targets.iter().filter_map(|target| Some((hops(target)?, target)));
        let Some((hops, target)) = ways_back.min_by_key(|(hops, _)| *hops) else { return true };

        let name = &target.name;
        let text = if hops > 0 {
            format!(
                "forwarding forms a ring through the target {name}, in which sites pass no samples \
                 on: let each site list all others as targets"
            )
        } else if target.reach.borrow().targets < self.unselective && self.targets.len() > 1 {
            format!(
                "the target {name} forwards to this site too, so its samples are not passed on to \
                 the other targets: add those to its own targets"
            )
        } else {
            return false;
        };
        self.problems.note(Topic::Sites, &format!("ring {name}"), text);
        false
    }

    /// Returns when the targets were asked, and a gate that is closed once they have responded.
    fn ask_if_due(self: &Rc<Self>, sender: SiteId) -> (Monotonic, Gate) {
        let mut senders = self.senders.borrow_mut();
        let is_new = senders.len() < SITES_MAX && senders.insert(sender);
        let now = time::now();
        let mut asked = self.asked.borrow_mut();
        let is_fresh = |(at, _): &&(Monotonic, Gate)| now.since(*at) < self.asked_every;
        if let Some(asked) = asked.as_ref().filter(is_fresh).filter(|_| !is_new) {
            return asked.clone();
        }
        if senders.len() == SITES_MAX && !is_new {
            senders.clear();
        }

        let responded = Gate::new();
        *asked = Some((now, responded.clone()));
        spawn(Rc::clone(self).ask_all(responded.clone()));
        (now, responded)
    }

    async fn ask_all(self: Rc<Self>, responded: Gate) {
        let asked = self.targets.iter().map(|target| async {
            if let Some(header) = target.client.forwards_to().await {
                target.reach.replace(serde_json::from_str(&header).unwrap_or_default());
            }
        });
        join_all(asked).await;
        responded.close();
    }
}
