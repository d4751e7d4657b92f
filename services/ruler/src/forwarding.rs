//! Warns about recorded series that would collide with those of another site at a forwarding
//! target.
//!
//! Unlike Prometheus' remote write, forwarding adds no external labels, since a standby site needs
//! exactly the same series.

use m3_config::Config;
use m3_metric::Labels;
use m3_metric::labels::METRIC_NAME;

/// A warning if the recorded `series` is forwarded to another site (data center) although it lacks
/// one of this site's external labels. It would collide there with the same rule's results from
/// other sites.
pub(crate) fn ambiguity(config: &Config, series: &Labels) -> Option<String> {
    let name = series.get(METRIC_NAME).filter(|name| !name.starts_with("ALERTS"))?;
    let (label, value) =
        config.external_labels.iter().find(|(label, _)| series.get(label).is_none())?;

    // A forwarding target that this site's queries also read from is no problem, since both sites
    // compute the same results.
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

/// Logs a general warning if rule results are forwarded to another site (data center) and no
/// external labels are set. Without them the node cannot tell whether the receiver is a standby,
/// which is fine, or a central site where the results of several sites collide.
pub(crate) fn warn_if_unlabeled(config: &Config) {
    // Targets from a Prometheus `remote_write` section get no warning: Prometheus would send the
    // same unlabeled results to them.
    let has_site =
        config.sites.forwarding.targets.iter().any(|one| !one.connection.is_of_prometheus);
    if config.external_labels.is_empty() && has_site {
        tracing::warn!(
            "the results of rules are forwarded, and merge with those of other sites that have the \
             same rules and target: set global.external_labels, and add them to each group"
        );
    }
}
