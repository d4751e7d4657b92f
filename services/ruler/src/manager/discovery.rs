//! Runs service discovery for Alertmanagers, with the same mechanisms as for scrape targets.
//!
//! Always holds: a discovery that fails keeps the Alertmanagers that it had.

use super::Manager;
use crate::alertmanagers::Found;
use m3_config::ruler::AlertmanagerConfig;
use m3_config::scrape::Discovery;
use m3_http::client::Url;
use m3_io::{Notify, race, run_blocking, time};
use m3_scrape::{DiscoveryPurpose, Source};
use std::rc::Rc;
use std::sync::Arc;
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
        self.sources.iter().all(|source| source.has_succeeded())
    }

    /// A description of what is wrong with the Alertmanagers that were `found` for this entry of
    /// `alerting.alertmanagers`, if anything. An empty static list is not reported, since it may be
    /// intended.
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
    /// Discovers the first Alertmanagers, and then starts a task that watches for changes in the
    /// discoveries and in the Prometheus operator's configuration.
    pub(super) async fn find_alertmanagers(self: &Rc<Self>) {
        let config = self.env.config();
        if config.ruler.alertmanagers().is_empty() && config.operator.file.is_none() {
            return;
        }

        let changed = Rc::new(Notify::new());
        let mut entries = Vec::new();
        self.follow_entries(&mut entries, &changed).await;
        self.env.core.tasks.spawn_until_stop("alertmanagers", self, async move |this| {
            loop {
                let news = race(changed.notified(), this.discoverer.operator.changed.notified());
                this.follow_entries(&mut entries, &changed).await;
                news.await;
            }
        });
    }

    /// Brings `entries` in line with the configured `alerting.alertmanagers`: starts service
    /// discovery for new entries, stops unused discoveries, and updates the Alertmanagers if
    /// anything has changed.
    async fn follow_entries(&self, entries: &mut Vec<Entry>, changed: &Rc<Notify>) {
        let mut configs = self.env.config().ruler.alertmanagers();
        configs.extend_from_slice(&self.discoverer.operator.output().alertmanagers);
        if configs.iter().eq(entries.iter().map(|entry| &entry.config)) {
            if entries.iter().flat_map(|entry| &entry.sources).any(|one| one.has_changes()) {
                self.adopt_alertmanagers(entries).await;
            }
            return;
        }

        let mut unused = Vec::from_iter(entries.iter().flat_map(|entry| entry.sources.clone()));
        let mut source_of =
            |config: &Discovery| match unused.iter().position(|source| source.config == *config) {
                Some(at) => unused.swap_remove(at),
                None => self.discoverer.start(config, DiscoveryPurpose::Alertmanagers, changed),
            };
        let start = |config: AlertmanagerConfig| Entry {
            sources: config.discoveries.iter().map(&mut source_of).collect(),
            config,
        };
        let before = std::mem::replace(entries, configs.into_iter().map(start).collect());

        let all_results = async {
            while !entries.iter().all(Entry::has_all_results) {
                changed.notified().await;
            }
        };
        // The timeout is not reported here, because a failing discovery reports its own problem.
        let _ = time::timeout(FIRST_RESULTS_WITHIN, all_results).await;

        self.adopt_alertmanagers(entries).await;
        unused.iter().for_each(|source| source.stop());
        for number in entries.len() + 1..=before.len() {
            self.set_problem(&format!("entry {number}"), None);
        }
    }

    async fn adopt_alertmanagers(&self, entries: &[Entry]) {
        let mut all = Vec::new();
        for (entry, number) in entries.iter().zip(1..) {
            let config = entry.config.clone();
            let found = Vec::from_iter(entry.sources.iter().map(|one| one.take_changes().found));
            let relabel = move || Found::new(&config, found.iter().flat_map(|of| of.values()));
            let found = run_blocking(relabel).await;

            let me = self.me();
            let text =
                |fault| format!("on node {me}, entry {number} of alerting.alertmanagers {fault}");
            self.set_problem(&format!("entry {number}"), entry.fault(&found).map(text));
            all.push(found);
        }

        self.alertmanagers.replace(all);
        self.entries.replace(Arc::from_iter(entries.iter().map(|entry| entry.config.clone())));
        self.changed.notify_waiters();
    }

    /// The URL of each discovered Alertmanager, with the index of its entry in
    /// `alerting.alertmanagers`.
    pub(super) fn active_alertmanagers(&self) -> Vec<(usize, Url)> {
        let all = self.alertmanagers.borrow();
        let entries = all.iter().enumerate();
        entries.flat_map(|(at, of)| of.active.iter().map(move |url| (at, url.clone()))).collect()
    }
}
