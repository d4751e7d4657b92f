//! Turns the results of service discovery into Alertmanager URLs, and relabels them as Prometheus
//! does.

use m3_config::ruler::{AlertmanagerConfig, alerts_url};
use m3_coordinator::relabel::{RelabelError, Rules};
use m3_http::client::{Url, UrlError};
use m3_metric::Labels;
use m3_scrape::Group;
use std::collections::BTreeMap;
use std::ops::ControlFlow;

/// The most Alertmanagers for one entry of `alerting.alertmanagers`, since each needs a queue. It
/// also limits how many dropped ones are listed.
const PER_ENTRY_MAX: usize = 256;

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

/// The Alertmanagers of one entry of `alerting.alertmanagers`, as the URLs that alerts are posted
/// to.
#[derive(Default)]
pub(crate) struct Found {
    pub(crate) active: Vec<Url>,
    /// The Alertmanagers that relabeling drops.
    pub(crate) dropped: Vec<Url>,
    /// The address and the error of the first invalid Alertmanager.
    pub(crate) invalid: Option<String>,
}

impl Found {
    /// Relabels all discovered targets. This can be slow, so call it on a helper thread.
    pub(crate) fn new<'a>(
        config: &AlertmanagerConfig,
        groups: impl Iterator<Item = &'a Group>,
    ) -> Self {
        let rules = Rules::of_valid(&config.target_relabeling);
        let mut found = Self { active: Vec::from_iter(config.url.clone()), ..Self::default() };

        let defaults = [(SCHEME, config.scheme), (PATH, &config.path)];
        let defaults = BTreeMap::from(defaults.map(|(name, value)| (name.into(), value.into())));

        for group in groups.map(Group::expand) {
            if found.dropped.len() == PER_ENTRY_MAX && group.is_dropped_by(&rules) {
                continue;
            }

            group.for_each_target(&mut |own| {
                let own = own();
                if let Err(why) = found.add(&rules, group.labels_of(&own, &defaults)) {
                    let shown = format!("{:.100}", own[ADDRESS]);
                    found.invalid.get_or_insert_with(|| format!("{shown:?}: {why}"));
                }
                ControlFlow::Continue(())
            });
        }
        found
    }

    fn add(
        &mut self,
        rules: &Rules,
        discovered: Result<Labels, RelabelError>,
    ) -> Result<(), InvalidAlertmanager> {
        let discovered = discovered?;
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
