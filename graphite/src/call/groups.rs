//! Series in groups, which storage aggregates if they come directly from a selection.
//!
//! Storage groups by labels, and Graphite by parts of names. So the labels of the series are listed
//! first: they show whether both ways give the same groups, and which tags a group's series share.
//! If there is any doubt, the series are fetched and grouped here.

use super::Call;
use super::bind::{Source, Value};
use crate::error::Result;
use crate::glob::node_label;
use crate::series::{EXPORTED_NAME, NodeOrTag, Series, SeriesList, is_plain, node_number};
use crate::storage::{Fetched, Operation, Output, Row};
use foldhash::HashMap;
use m3_metric::Labels;
use m3_metric::labels::{METRIC_NAME, fields};
use m3_metric::limits::LABELS_PER_SERIES_MAX;
use std::collections::BTreeMap;

/// How many rows are handled between two reports of work.
const ROWS_PER_BATCH: usize = 256;

/// Which series belong together.
pub(crate) enum Grouping {
    /// Those that agree in these nodes and tags: all series, if there are none.
    By(Vec<NodeOrTag>),
    /// Those whose names are equal without these nodes.
    Without(Vec<NodeOrTag>),
    /// Those that agree in these tags, which are sorted.
    Tags(Vec<String>),
}

/// What a function needs of each group.
#[derive(Clone, Copy)]
pub(crate) enum Need {
    Series,
    /// How many series it has.
    Size,
    Aggregate(Operation),
}

pub(crate) enum Members {
    Series(Vec<Series>),
    /// What [`Need`] asked for, with the tags that all series have.
    Combined(Series),
}

impl Grouping {
    fn key(&self, series: &Series) -> String {
        match self {
            Self::By(parts) => series.key(parts),
            Self::Without(nodes) => {
                let kept = (0..).zip(series.name.split('.'));
                let kept = kept.filter(|(node, _)| !nodes.contains(&NodeOrTag::Node(*node)));
                kept.map(|(_, text)| text).collect::<Vec<_>>().join(".")
            }
            Self::Tags(tags) => {
                let value = |tag| series.tags.get(tag).unwrap_or("");
                let has_name = tags.iter().any(|tag| tag == "name");
                let mut key = String::from(if has_name { value("name") } else { "" });
                for tag in tags.iter().filter(|tag| *tag != "name") {
                    key.extend([";", tag, "=", value(tag)]);
                }
                key
            }
        }
    }

    fn len(&self) -> usize {
        match self {
            Self::By(parts) | Self::Without(parts) => parts.len(),
            Self::Tags(tags) => tags.len(),
        }
    }

    /// Labels that determine the key of series of this shape, if there are such labels.
    fn labels(&self, shape: &Shape) -> Option<Vec<String>> {
        let path = || match shape.nodes_max {
            0 => vec![METRIC_NAME.to_owned()],
            nodes => (0..nodes).map(node_label).collect(),
        };
        let of_tag = |tag: &str| match tag {
            "name" => path(),
            EXPORTED_NAME => vec!["name".to_owned(), tag.to_owned()],
            _ => vec![tag.to_owned()],
        };

        let of_part = |part: &NodeOrTag| match *part {
            NodeOrTag::Tag(ref tag) => Some(of_tag(tag)),
            NodeOrTag::Node(_) if shape.has_odd_path => None,
            NodeOrTag::Node(_) if shape.nodes_max == 0 => Some(path()),
            NodeOrTag::Node(node @ 0..) => Some(vec![node_label(usize::try_from(node).ok()?)]),
            NodeOrTag::Node(_) if shape.nodes_min != shape.nodes_max => None,
            NodeOrTag::Node(node) => {
                let node = usize::try_from(node + shape.nodes_max as i64).ok();
                Some(node.map(node_label).into_iter().collect())
            }
        };

        let mut labels = match self {
            Self::By(parts) => parts.iter().map(of_part).collect::<Option<Vec<_>>>()?.concat(),
            Self::Tags(tags) => tags.iter().flat_map(|tag| of_tag(tag)).collect(),
            // The last node of a name includes the tags.
            Self::Without(_) if shape.has_odd_path || shape.has_tags => return None,
            Self::Without(_) if shape.nodes_max == 0 => path(),
            Self::Without(nodes) => (0..shape.nodes_max)
                .filter(|node| !nodes.contains(&NodeOrTag::Node(*node as i64)))
                .map(node_label)
                .collect(),
        };
        labels.sort_unstable();
        labels.dedup();
        Some(labels)
    }
}

/// What the names of the selected series are like.
struct Shape {
    nodes_min: usize,
    nodes_max: usize,
    has_tags: bool,
    /// A name is not simply its nodes: one has a dot, say, or looks like a function call.
    has_odd_path: bool,
}

impl Shape {
    /// Returns the number of nodes.
    fn add(&mut self, labels: &Labels) -> usize {
        let mut nodes = 0;
        let mut end = 0;
        for (label, value) in labels.iter() {
            if let Some(number) = node_number(label) {
                nodes += 1;
                end = end.max(number.saturating_add(1));
                self.has_odd_path |= !is_plain(value) || value.contains('.');
            } else if label == METRIC_NAME {
                self.has_odd_path |= !is_plain(value);
            } else {
                self.has_tags = true;
            }
        }

        self.has_odd_path |= nodes != end;
        self.nodes_min = self.nodes_min.min(nodes);
        self.nodes_max = self.nodes_max.max(nodes);
        nodes
    }
}

/// The series that agree in the labels of a grouping.
struct Part<'a> {
    first: &'a Row,
    shared: Labels,
    nodes_max: usize,
    size: usize,
}

impl Part<'_> {
    fn add(&mut self, labels: &Labels, nodes: usize) {
        let mut theirs = fields(labels.as_bytes());
        if !fields(self.shared.as_bytes()).all(|ours| theirs.any(|it| it.bytes == ours.bytes)) {
            self.shared = self.shared.filtered(|name| labels.get(name) == self.shared.get(name));
        }
        self.nodes_max = self.nodes_max.max(nodes);
        self.size += 1;
    }

    /// Leaves the first series with the tags that all have.
    fn keep_shared_tags(&self, first: &mut Series) {
        let nodes = self.shared.iter().filter(|(label, _)| node_number(label).is_some()).count();
        first.tags.retain(|tag, _| match tag {
            "name" if self.nodes_max == 0 => self.shared.get(METRIC_NAME).is_some(),
            "name" => nodes == self.nodes_max,
            EXPORTED_NAME => self.shared.get("name").or(self.shared.get(tag)).is_some(),
            _ => self.shared.get(tag).is_some(),
        });
    }
}

/// By key. No group is empty.
pub(crate) type Groups = BTreeMap<String, Members>;

impl Call<'_> {
    /// The series of the first parameter, in groups.
    pub(crate) async fn input_groups(&self, grouping: &Grouping, need: Need) -> Result<Groups> {
        let source = match self.values(self.bound.function.params[0].name) {
            [Value::Series(operand)] => operand.source().filter(|source| source.filter.is_none()),
            _ => None,
        };
        let can_push = !matches!(need, Need::Series) && grouping.len() <= LABELS_PER_SERIES_MAX;

        let list = match source.filter(|_| can_push) {
            None => self.input().await?,
            Some(source) => match self.push_down(source, grouping, need).await? {
                Ok(groups) => return Ok(groups),
                Err(Some(rows)) => self.evaluator.name_rows(source, rows).await?,
                Err(None) => self.input().await?,
            },
        };
        let groups = self.group(list, grouping).await?.into_iter();
        Ok(groups.map(|(key, series)| (key, Members::Series(series))).collect())
    }

    /// Series keep their order within a group.
    pub(crate) async fn group(
        &self,
        list: SeriesList,
        grouping: &Grouping,
    ) -> Result<BTreeMap<String, Vec<Series>>> {
        let mut groups: BTreeMap<String, Vec<Series>> = BTreeMap::new();
        for series in list.series {
            self.work((grouping.len() + 1).saturating_mul(series.name.len())).await?;
            let key = grouping.key(&series);
            self.reserve(key.len() + size_of::<Series>())?;
            groups.entry(key).or_insert_with(|| Vec::with_capacity(1)).push(series);
        }
        Ok(groups)
    }

    /// If storage does not aggregate, the inner error has the series that it returned instead.
    async fn push_down(
        &self,
        source: &Source,
        grouping: &Grouping,
        need: Need,
    ) -> Result<std::result::Result<Groups, Option<Vec<Row>>>> {
        let listed = self.evaluator.fetch(source, self.range, Output::Labels).await?.into_rows();
        let Some((by, parts)) = self.partition(&listed, grouping).await? else {
            return Ok(Err(None));
        };

        let mut keyed = BTreeMap::new();
        for (labels, part) in &parts {
            let mut series = self.evaluator.stored(source, part.first);
            let key = grouping.key(&series);
            part.keep_shared_tags(&mut series);
            self.reserve(key.len())?;
            self.work(grouping.len() * series.name.len()).await?;
            self.admit(&series).await?;

            // Different labels can give one key, as `a.b` and `c` do with `a` and `b.c`.
            if keyed.insert(key, (labels, part.size, series)).is_some() {
                return Ok(Err(None));
            }
        }

        let mut values: HashMap<Labels, Vec<f64>> = HashMap::default();
        if let (Need::Aggregate(operation), false) = (need, listed.is_empty()) {
            match self.evaluator.fetch(source, self.range, Output::Groups { operation, by }).await?
            {
                Fetched::Series(rows) => return Ok(Err(Some(rows))),
                // Retention has just moved the range into another namespace.
                Fetched::Groups(rows)
                    if rows.iter().any(|row| row.step_ms != listed[0].step_ms) =>
                {
                    return Ok(Err(None));
                }
                Fetched::Groups(rows) => {
                    values.extend(rows.into_iter().map(|it| (it.labels, it.values)))
                }
            }
        }

        let mut groups = Groups::new();
        for (key, (labels, size, mut series)) in keyed {
            series.values = match values.remove(&Labels::from_canonical(labels)) {
                Some(values) => values,
                None => self.nulls(self.evaluator.grid(self.range, series.step_ms)?.count)?,
            };
            if matches!(need, Need::Size) {
                series.values.fill(size as f64);
            }
            self.work(series.values.len()).await?;
            groups.insert(key, Members::Combined(series));
        }

        Ok(Ok(groups))
    }

    /// The labels to group by, and the series by their values of these labels.
    async fn partition<'a>(
        &self,
        rows: &'a [Row],
        grouping: &Grouping,
    ) -> Result<Option<(Vec<String>, HashMap<Vec<u8>, Part<'a>>)>> {
        let mut shape =
            Shape { nodes_min: usize::MAX, nodes_max: 0, has_tags: false, has_odd_path: false };
        let mut nodes = Vec::with_capacity(rows.len());
        for batch in rows.chunks(ROWS_PER_BATCH) {
            nodes.extend(batch.iter().map(|row| shape.add(&row.labels)));
            self.work(100 * batch.len()).await?;
        }

        // A path and a metric name can be equal, though their labels differ.
        let is_mixed = shape.nodes_min == 0 && shape.nodes_max > 0;
        let has_one_step = rows.iter().all(|row| row.step_ms == rows[0].step_ms);
        let Some(by) = grouping.labels(&shape).filter(|_| has_one_step && !is_mixed) else {
            return Ok(None);
        };

        let mut parts: HashMap<Vec<u8>, Part<'a>> = HashMap::default();
        let mut values = Vec::new();

        for (batch, nodes) in rows.chunks(ROWS_PER_BATCH).zip(nodes.chunks(ROWS_PER_BATCH)) {
            for (row, &nodes) in batch.iter().zip(nodes) {
                values.clear();
                for field in fields(row.labels.as_bytes()) {
                    if by.binary_search_by(|label| label.as_bytes().cmp(field.name)).is_ok() {
                        values.extend_from_slice(field.bytes);
                    }
                }

                if let Some(part) = parts.get_mut(&values) {
                    part.add(&row.labels, nodes);
                } else {
                    self.reserve(size_of::<Part>() + 2 * row.labels.as_bytes().len())?;
                    let shared = row.labels.clone();
                    parts.insert(
                        values.clone(),
                        Part { first: row, shared, nodes_max: nodes, size: 1 },
                    );
                }
            }
            self.work(100 * batch.len()).await?;
        }

        Ok(Some((by, parts)))
    }
}
