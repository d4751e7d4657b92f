//! Runs the discoveries of Alertmanagers, which are those of scraping.
//!
//! Always holds: a discovery that fails keeps the Alertmanagers that it had.

use super::Manager;
use crate::alertmanagers::Found;
use m3_config::ruler::AlertmanagerConfig;
use m3_config::scrape::Discovery;
use m3_http::client::Url;
use m3_io::{Notify, run_blocking, time};
use m3_scrape::{Discoverer, Sought, Source};
use std::rc::Rc;
use std::time::Duration;

/// How long the first evaluations wait for the discoveries. An alert that finds no Alertmanager is
/// not sent again before `ruler.resendDelay`.
const FIRST_RESULTS_WITHIN: Duration = Duration::from_secs(2);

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
    pub(super) async fn find_alertmanagers(self: &Rc<Self>, discoverer: &Discoverer) {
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
    pub(super) fn active_alertmanagers(&self) -> Vec<(usize, Url)> {
        let all = self.alertmanagers.borrow();
        let entries = all.iter().enumerate();
        entries.flat_map(|(at, of)| of.active.iter().map(move |url| (at, url.clone()))).collect()
    }
}

/// Grows whenever a discovery has news.
fn version_of(entries: &[Entry]) -> u64 {
    entries.iter().flat_map(|entry| &entry.sources).map(|source| source.version.get()).sum()
}
