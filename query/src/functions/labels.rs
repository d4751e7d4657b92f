//! Functions on labels: `label_replace`, `label_join`, and the orders of `sort_by_label`.

use crate::error::QueryError;
use crate::matrix::{Data, Row, merge_equal};
use crate::work::{Context, Pieces, cells_of_matching};
use m3_metric::Labels;
use m3_metric::go_regex::{Budget, Regex};
use m3_metric::labels::METRIC_NAME;
use m3_metric::limits::LABEL_BLOCK_BYTES_MAX;
use std::cmp::Ordering;

/// A change of one label, the same for every series.
#[derive(Clone, Debug)]
pub(crate) enum LabelChange {
    /// `label_replace`
    Replace { target: String, replacement: String, source: String, pattern: Regex },
    /// `label_join`
    Join { target: String, separator: String, sources: Vec<String> },
}

impl LabelChange {
    fn target(&self) -> &str {
        let (Self::Replace { target, .. } | Self::Join { target, .. }) = self;
        target
    }

    /// The changed labels; `None` if the pattern does not match.
    fn apply(&self, labels: &Labels, budget: &Budget) -> Result<Option<Labels>, QueryError> {
        let value = match self {
            Self::Replace { replacement, source, pattern, .. } => {
                let source = labels.get(source).unwrap_or_default();
                let Some(groups) = pattern.captures(source, budget)? else { return Ok(None) };
                groups.expand(replacement, LABEL_BLOCK_BYTES_MAX)
            }
            Self::Join { separator, sources, .. } => {
                let values: Vec<&str> =
                    sources.iter().map(|s| labels.get(s).unwrap_or_default()).collect();
                let bytes: usize = values.iter().map(|value| value.len() + separator.len()).sum();
                (bytes <= LABEL_BLOCK_BYTES_MAX + separator.len()).then(|| values.join(separator))
            }
        };
        let value = value.ok_or_else(|| {
            QueryError::Execution(format!(
                "the new value of label {:?} exceeds the limit of {LABEL_BLOCK_BYTES_MAX} bytes",
                self.target()
            ))
        })?;

        let mut builder = labels.to_builder();
        builder.set(self.target(), &value);
        Ok(Some(builder.finish()))
    }
}

/// Applies a [`LabelChange`] to all rows.
pub(crate) struct LabelTask {
    pub(crate) change: LabelChange,
    pub(crate) rows: Vec<Row>,
}

impl Pieces for LabelTask {
    fn count(&self) -> usize {
        self.rows.len()
    }

    async fn piece(&mut self, index: usize, _: &mut Context) -> Result<usize, QueryError> {
        let row = &mut self.rows[index];
        let budget = Budget::default();
        if let Some(labels) = self.change.apply(&row.labels, &budget)? {
            row.labels = labels;
            // A name that is set explicitly is kept.
            row.drops_name &= self.change.target() != METRIC_NAME;
        }
        Ok(64 + row.labels.as_bytes().len() + cells_of_matching(&budget))
    }

    async fn finish(&mut self, _: &mut Context) -> Result<Data, QueryError> {
        merge_equal(std::mem::take(&mut self.rows)).await.map(Data::Matrix)
    }
}

/// Orders by the values of `names` in natural order, then by all labels.
pub(crate) fn compare_by_labels(names: &[String], a: &Labels, b: &Labels) -> Ordering {
    names
        .iter()
        .map(|name| natural(a.get(name).unwrap_or_default(), b.get(name).unwrap_or_default()))
        .find(|order| order.is_ne())
        .unwrap_or_else(|| a.cmp(b))
}

/// Splits a text into runs of digits and of other characters.
fn runs(text: &str) -> impl Iterator<Item = &str> {
    let mut rest = text;
    std::iter::from_fn(move || {
        let digit = rest.bytes().next()?.is_ascii_digit();
        let end = rest.bytes().position(|b| b.is_ascii_digit() != digit).unwrap_or(rest.len());
        let (run, tail) = rest.split_at(end);
        rest = tail;
        Some(run)
    })
}

/// An order in which runs of digits are compared as numbers. Prometheus' comparison treats some
/// different texts as equal, or each as less than the other; here their bytes decide.
pub(crate) fn natural(a: &str, b: &str) -> Ordering {
    let mut left = runs(a);
    let mut right = runs(b);

    loop {
        let order = match (left.next(), right.next()) {
            (None, None) => return a.cmp(b),
            (None, Some(_)) => return Ordering::Less,
            (Some(_), None) => return Ordering::Greater,
            (Some(x), Some(y)) => match (x.parse::<i64>(), y.parse::<i64>()) {
                (Ok(x), Ok(y)) => x.cmp(&y),
                _ => x.cmp(y),
            },
        };
        if order.is_ne() {
            return order;
        }
    }
}
