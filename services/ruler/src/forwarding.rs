//! Reports recorded series that would merge with those of another site at a forwarding target.
//!
//! Unlike Prometheus, forwarding adds no external labels, since a standby needs the same series.

use m3_config::Config;
use m3_metric::Labels;
use m3_metric::labels::METRIC_NAME;

/// The problem if a recorded series is forwarded without the labels that tell its site.
pub(crate) fn ambiguity(config: &Config, series: &Labels) -> Option<String> {
    let name = series.get(METRIC_NAME).filter(|name| !name.starts_with("ALERTS"))?;
    let (label, value) =
        config.external_labels.iter().find(|(label, _)| series.get(label).is_none())?;

    // Sites that read each other compute the same results.
    let sites = &config.sites;
    let is_read = |name: &str| sites.remotes.iter().any(|remote| remote.name == name);
    let target =
        sites.forwarding.targets.iter().find(|one| !is_read(&one.name) && one.forwards(series))?;
    Some(format!(
        "the recorded series {name} lacks the external label {label}, so at the target {} it merges \
         with the results of other sites: add {{{label}: {value:?}}} to the labels of its group, or \
         leave it out in the target's selector",
        target.name
    ))
}

/// Without external labels, nothing tells a standby from a center that several sites forward to.
pub(crate) fn warn_if_unlabeled(config: &Config) {
    // Prometheus sends its results to a `remote_write` in the same way.
    let has_site =
        config.sites.forwarding.targets.iter().any(|one| !one.connection.is_of_prometheus);
    if config.external_labels.is_empty() && has_site {
        tracing::warn!(
            "the results of rules are forwarded, and merge with those of other sites that have the \
             same rules and target: set global.external_labels, and add them to each group"
        );
    }
}
