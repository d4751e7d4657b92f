//! Finds the Alertmanagers by the discoveries of scraping, and relabels them as Prometheus does.
//!
//! Always holds: a discovery that fails keeps the Alertmanagers that it had.

use crate::manager::Manager;
use m3_config::ruler::{AlertmanagerConfig, alerts_url};
use m3_config::scrape::{Discovery, TargetGroup};
use m3_coordinator::relabel::{RelabelError, Rules, raw_labels};
use m3_http::client::{Url, UrlError};
use m3_io::{Notify, run_blocking, time};
use m3_metric::Labels;
use m3_scrape::{Discoverer, Sought, Source};
use std::collections::BTreeMap;
use std::rc::Rc;
use std::time::Duration;

/// The Alertmanagers of one entry, and its dropped ones that are listed. Each has a queue.
const PER_ENTRY_MAX: usize = 256;
/// How long the first evaluations wait for the discoveries. An alert that finds no Alertmanager is
/// not sent again before `ruler.resendDelay`.
const FIRST_RESULTS_WITHIN: Duration = Duration::from_secs(2);

const ADDRESS: &str = "__address__";
const SCHEME: &str = "__scheme__";
const PATH: &str = "__alerts_path__";

#[derive(Debug, thiserror::Error)]
enum InvalidAlertmanager {
    #[error("relabel_configs: {0}")]
    Relabel(#[from] RelabelError),
    #[error("its URL is invalid: {0}")]
    Url(#[from] UrlError),
    #[error("an entry can have {PER_ENTRY_MAX}")]
    TooMany,
}

/// The Alertmanagers of one entry of the configuration, by their endpoints for alerts.
#[derive(Default)]
pub(crate) struct Found {
    pub(crate) active: Vec<Url>,
    /// Those that relabeling drops.
    pub(crate) dropped: Vec<Url>,
    /// Describes the first one that is invalid.
    invalid: Option<String>,
}

impl Found {
    /// Takes long.
    fn new<'a>(config: &AlertmanagerConfig, groups: impl Iterator<Item = &'a TargetGroup>) -> Self {
        let rules = Rules::of_valid(&config.target_relabeling);
        let mut found = Self { active: Vec::from_iter(config.url.clone()), ..Self::default() };

        for group in groups {
            for address in &group.addresses {
                let mut labels = BTreeMap::from([(SCHEME, config.scheme), (PATH, &config.path)]);
                labels.extend(group.labels.iter().map(|(name, value)| (&**name, &**value)));
                labels.insert(ADDRESS, address);

                if let Err(why) = found.add(&rules, labels) {
                    let shown = format!("{address:.100}");
                    found.invalid.get_or_insert_with(|| format!("{shown:?}: {why}"));
                }
            }
        }
        found
    }

    fn add(
        &mut self,
        rules: &Rules,
        labels: BTreeMap<&str, &str>,
    ) -> Result<(), InvalidAlertmanager> {
        let discovered = raw_labels(labels)?;
        let Some(relabeled) = rules.apply_to_target(&discovered)? else {
            let has_room = self.dropped.len() < PER_ENTRY_MAX;
            self.dropped.extend(url_of(&discovered).ok().filter(|_| has_room));
            return Ok(());
        };

        let url = url_of(&relabeled)?;
        if self.active.contains(&url) {
            return Ok(());
        }
        if self.active.len() == PER_ENTRY_MAX {
            return Err(InvalidAlertmanager::TooMany);
        }
        self.active.push(url);
        Ok(())
    }
}

fn url_of(labels: &Labels) -> Result<Url, UrlError> {
    let value = |name| labels.get(name).unwrap_or_default();
    alerts_url(value(SCHEME), value(ADDRESS), value(PATH))
}

/// An entry of the configuration with its running discoveries.
struct Entry {
    config: AlertmanagerConfig,
    sources: Vec<Rc<Source>>,
}

impl Entry {
    fn has_all_results(&self) -> bool {
        self.sources.iter().all(|source| source.version.get() > 0)
    }

    /// What is wrong with its Alertmanagers. A static list may be empty on purpose.
    fn fault(&self, found: &Found) -> Option<String> {
        if let Some(invalid) = &found.invalid {
            return Some(format!("leaves out the Alertmanager {invalid}"));
        }

        let is_static =
            self.config.discoveries.iter().all(|one| matches!(one, Discovery::Static(_)));
        let is_empty = found.active.is_empty() && self.has_all_results();
        (is_empty && !(is_static && found.dropped.is_empty())).then(|| {
            "has no Alertmanager: check its discoveries and its relabel_configs".to_owned()
        })
    }
}

impl Manager {
    /// Starts the discoveries, and waits a moment for their first results.
    pub(crate) async fn find_alertmanagers(self: &Rc<Self>, discoverer: &Discoverer) {
        let changed = Rc::new(Notify::new());
        let start = |config: AlertmanagerConfig| {
            let start = |one| discoverer.start(one, Sought::Alertmanagers, &changed);
            Entry { sources: config.discoveries.iter().map(start).collect(), config }
        };
        let entries =
            Vec::from_iter(self.env.config().ruler.alertmanagers().into_iter().map(start));
        if entries.is_empty() {
            return;
        }

        let all_results = async {
            while !entries.iter().all(Entry::has_all_results) {
                changed.notified().await;
            }
        };
        // A discovery that fails reports that itself.
        let _ = time::timeout(FIRST_RESULTS_WITHIN, all_results).await;

        let mut adopted = self.adopt_alertmanagers(&entries).await;
        self.env.core.tasks.spawn_until_stop("alertmanagers", self, async move |this| {
            loop {
                while version_of(&entries) == adopted {
                    changed.notified().await;
                }
                adopted = this.adopt_alertmanagers(&entries).await;
            }
        });
    }

    /// Returns the version of the results that it has used.
    async fn adopt_alertmanagers(&self, entries: &[Entry]) -> u64 {
        let version = version_of(entries);
        let mut all = Vec::new();

        for (entry, number) in entries.iter().zip(1..) {
            let config = entry.config.clone();
            let lists = Vec::from_iter(entry.sources.iter().flat_map(|source| source.lists()));
            let relabel = move || Found::new(&config, lists.iter().flat_map(|list| list.iter()));
            let found = run_blocking(relabel).await;

            let me = self.me();
            let text =
                |fault| format!("on node {me}, entry {number} of alerting.alertmanagers {fault}");
            self.set_problem(&format!("entry {number}"), entry.fault(&found).map(text));
            all.push(found);
        }

        self.alertmanagers.replace(all);
        self.changed.notify_waiters();
        version
    }

    /// See [`m3_state::ruler::Assignment::alertmanagers`].
    pub(crate) fn active_alertmanagers(&self) -> Vec<(usize, Url)> {
        let all = self.alertmanagers.borrow();
        let entries = all.iter().enumerate();
        entries.flat_map(|(at, of)| of.active.iter().map(move |url| (at, url.clone()))).collect()
    }
}

/// Grows whenever a discovery has news.
fn version_of(entries: &[Entry]) -> u64 {
    entries.iter().flat_map(|entry| &entry.sources).map(|source| source.version.get()).sum()
}
