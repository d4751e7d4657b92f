//! Gives a scraped series the labels of its target, relabels it, and checks the job's limits.

use crate::environment::LocalPool;
use crate::error::ScrapeError;
use m3_config::scrape::is_legacy_name;
use m3_coordinator::relabel::raw_labels;
use m3_formats::scrape::Key;
use m3_metric::Labels;
use m3_metric::labels::METRIC_NAME;
use std::rc::Rc;
use std::sync::Arc;

/// Computing the labels of one series counts as this many items of work for a `Pace`, which decides
/// when to yield.
pub(crate) const LABELING_ITEMS: usize = 16;

/// Computes the final labels of a scraped series from its key, which is the series as the target
/// has exposed it. The same key always gives the same labels.
pub(crate) struct Labeler {
    pub target: Arc<Labels>,
    /// `None` for `up` and the `scrape_*` series, to which neither metric relabeling nor limits
    /// apply.
    pub pool: Option<Rc<LocalPool>>,
}

impl Labeler {
    /// The final labels of the series that the target has exposed as `key`: adds the target's
    /// labels, applies metric relabeling, and checks the job's limits. `None` if relabeling drops
    /// the series.
    pub(crate) fn labels(&self, key: Key<'_>) -> Result<Option<Labels>, ScrapeError> {
        let mut exposed = key.labels()?;
        if !self.pool.as_ref().is_some_and(|pool| pool.shared.job.honors_labels) {
            self.rename_conflicts(&mut exposed);
        }

        let own = exposed.iter().map(|(name, value)| (name.as_str(), value.as_str()));
        let added =
            self.target.iter().filter(|(name, _)| exposed.iter().all(|(own, _)| own != name));
        let pairs = own.filter(|(_, value)| !value.is_empty()).chain(added);
        let Some(pool) = &self.pool else { return Ok(Some(Labels::from_pairs(pairs)?)) };

        let relabeled = match &pool.metric_rules {
            rules if rules.is_empty() => Some(Labels::from_pairs(pairs)?),
            rules => rules.apply(&raw_labels(pairs)?, &Labels::default())?,
        };
        relabeled.iter().try_for_each(|labels| check(labels, pool))?;
        Ok(relabeled)
    }

    /// Adds the prefix `exported_` to each exposed label that collides with a target label,
    /// repeatedly if necessary. As in Prometheus, shorter names are renamed first.
    fn rename_conflicts(&self, exposed: &mut Vec<(String, String)>) {
        exposed.retain(|(_, value)| !value.is_empty());
        let mut conflicts =
            Vec::from_iter(exposed.extract_if(.., |(name, _)| self.target.get(name).is_some()));
        conflicts.sort_by_key(|(name, _)| name.len());

        for (mut name, value) in conflicts {
            while self.target.get(&name).is_some()
                || exposed.iter().any(|(other, _)| *other == name)
            {
                name.insert_str(0, "exported_");
            }
            exposed.push((name, value));
        }
    }
}

fn check(labels: &Labels, pool: &LocalPool) -> Result<(), ScrapeError> {
    let job = &pool.shared.job;
    let metric = labels.get(METRIC_NAME).unwrap_or_default();
    let is_legacy =
        || is_legacy_name(metric, ":") && labels.iter().all(|(name, _)| is_legacy_name(name, ""));
    if metric.is_empty() || job.needs_legacy_names && !is_legacy() {
        return Err(ScrapeError::Name(labels.quoted_id()));
    }

    let check = |key, limit: Option<usize>, measure: &dyn Fn() -> Option<usize>| match limit
        .and_then(|limit| Some((measure()?, limit)))
    {
        Some((found, limit)) if found > limit => {
            Err(ScrapeError::LabelLimit { key, metric: metric.to_owned(), found, limit })
        }
        _ => Ok(()),
    };
    let limits = &job.limits;
    check("label_limit", limits.labels, &|| Some(labels.iter().count()))?;
    check("label_name_length_limit", limits.label_name_bytes, &|| {
        labels.iter().map(|(name, _)| name.len()).max()
    })?;
    check("label_value_length_limit", limits.label_value_bytes, &|| {
        labels.iter().map(|(_, value)| value.len()).max()
    })
}
