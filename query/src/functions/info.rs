//! `info(v, {...})`: adds labels of info series, such as `target_info`, to the series they
//! describe. They belong together if `instance` and `job` are equal.

use crate::error::QueryError;
use crate::matrix::{Data, Row, is_absent, is_histogram, merge_equal};
use crate::text::label_set;
use crate::work::{Context, Pieces, ROW_CELLS, cells_of_matching};
use m3_metric::go_regex::{Budget, Regex};
use m3_metric::labels::METRIC_NAME;
use m3_metric::slices::{self, Pace};
use m3_metric::{Labels, MatchOp, Matcher};
use std::collections::{BTreeMap, HashMap, HashSet};

/// The labels by which Prometheus identifies targets.
const IDENTIFYING: [&str; 2] = ["instance", "job"];

#[derive(Clone, Debug)]
pub(crate) struct InfoCall {
    /// The matchers for the names of info series, with their compiled patterns.
    pub(crate) names: Vec<(Matcher, Option<Regex>)>,
    /// The labels to add; all if empty.
    pub(crate) wanted: Vec<String>,
    /// Whether a series without an info series is kept.
    pub(crate) keeps_unmatched: bool,
}

impl InfoCall {
    /// Whether a series is itself an info series and therefore unchanged.
    fn is_info(&self, labels: &Labels, budget: &Budget) -> Result<bool, QueryError> {
        let name = labels.get(METRIC_NAME).unwrap_or_default();
        for (matcher, regex) in &self.names {
            let found = match regex {
                Some(regex) => regex.is_match(name, budget)?,
                None => matcher.value == name,
            };
            if found != matches!(matcher.op, MatchOp::Equal | MatchOp::Regex) {
                return Ok(false);
            }
        }

        Ok(true)
    }
}

fn identity(labels: &Labels) -> Labels {
    labels.filtered(|name| IDENTIFYING.contains(&name))
}

/// Adds labels to one series after another.
pub(crate) struct InfoTask {
    call: InfoCall,
    rows: Vec<Row>,
    /// Info series; their values are the times of their samples, in seconds.
    infos: Vec<Row>,
    /// The info series by identity and name.
    by_identity: HashMap<Labels, BTreeMap<String, Vec<usize>>>,
    out: Vec<Row>,
}

impl InfoTask {
    pub(crate) async fn new(call: InfoCall, rows: Vec<Row>, infos: Vec<Row>) -> Self {
        let mut identities = HashSet::new();
        slices::for_each(&rows, |row| _ = identities.insert(identity(&row.labels))).await;

        let mut pace = Pace::default();
        let mut by_identity: HashMap<Labels, BTreeMap<String, Vec<usize>>> = HashMap::new();
        for (i, info) in infos.iter().enumerate() {
            pace.count(1).await;
            let identity = identity(&info.labels);
            if !identity.is_empty() && identities.contains(&identity) {
                let name = info.labels.get(METRIC_NAME).unwrap_or_default().to_owned();
                by_identity.entry(identity).or_default().entry(name).or_default().push(i);
            }
        }

        Self { call, rows, infos, by_identity, out: Vec::new() }
    }

    /// The newest info series of one name at a step.
    fn newest(&self, candidates: &[usize], step: usize) -> Result<Option<usize>, QueryError> {
        let mut best: Option<(f64, usize)> = None;
        for &info in candidates {
            let time = self.infos[info].at(step);
            if is_absent(time) {
                continue;
            }
            if is_histogram(time) {
                return Err(QueryError::Execution("info sample should be float".to_owned()));
            }

            match best {
                Some((newest, other)) if newest.to_bits() == time.to_bits() => {
                    return Err(QueryError::Execution(format!(
                        "found duplicate series for info metric: existing {} @ {ms:.0}, new {} @ \
                         {ms:.0}",
                        label_set(&self.infos[other].labels),
                        label_set(&self.infos[info].labels),
                        ms = time * 1000.0,
                    )));
                }
                Some((newest, _)) if newest > time => {}
                _ => best = Some((time, info)),
            }
        }

        Ok(best.map(|(_, info)| info))
    }

    /// The labels of a series plus those from its info series.
    fn joined(&self, base: &Labels, infos: &[usize]) -> Result<Labels, QueryError> {
        let mut added: BTreeMap<&str, &str> = BTreeMap::new();
        for &info in infos {
            for (name, value) in self.infos[info].labels.iter() {
                let wanted =
                    self.call.wanted.is_empty() || self.call.wanted.iter().any(|w| w == name);
                if name == METRIC_NAME || !wanted {
                    continue;
                }
                if added.get(name).is_some_and(|v| *v != value) {
                    return Err(QueryError::Execution(format!("conflicting label: {name}")));
                }

                if base.get(name).is_none() {
                    added.insert(name, value);
                }
            }
        }

        let mut builder = base.to_builder();
        for (name, value) in added {
            builder.set(name, value);
        }
        Ok(builder.finish())
    }
}

impl Pieces for InfoTask {
    fn count(&self) -> usize {
        self.rows.len()
    }

    async fn piece(&mut self, index: usize, _: &mut Context) -> Result<usize, QueryError> {
        let row = std::mem::take(&mut self.rows[index]);
        let budget = Budget::default();
        let is_info = self.call.is_info(&row.labels, &budget)?;
        let cost = row.values.len() * 4 + cells_of_matching(&budget);
        if is_info {
            self.out.push(row);
            return Ok(cost);
        }

        let none = BTreeMap::new();
        let names = self.by_identity.get(&identity(&row.labels)).unwrap_or(&none);
        let mut found: Vec<usize> = Vec::new();
        let mut current: Option<Vec<usize>> = None;
        let mut parts: Vec<Row> = Vec::new();

        for (step, value) in row.samples() {
            found.clear();
            for candidates in names.values() {
                found.extend(self.newest(candidates, step)?);
            }

            if found.is_empty() && !self.call.keeps_unmatched {
                continue;
            }

            if current.as_ref() != Some(&found) {
                let labels = self.joined(&row.labels, &found)?;
                parts.push(Row { drops_name: row.drops_name, ..Row::new(labels) });
                current = Some(found.clone());
            }
            parts.last_mut().expect("just pushed").push_from(&row, step, value);
        }

        self.out.extend(parts);
        Ok(cost + 4 * ROW_CELLS)
    }

    async fn finish(&mut self, _: &mut Context) -> Result<Data, QueryError> {
        slices::drop_all(self.rows.drain(..).chain(self.infos.drain(..))).await;
        slices::drop_all(self.by_identity.drain()).await;
        merge_equal(std::mem::take(&mut self.out)).await.map(Data::Matrix)
    }
}
