//! Labels that are set on every series of a write: those of the header `M3-Map-Tags-JSON`, of whose
//! operations only `write` exists, as in M3, and of VictoriaMetrics' parameter `extra_label`.

use crate::api::{ApiError, ErrorKind};
use crate::message::{Headers, Params};
use m3_metric::labels::read_label;
use m3_metric::{LabelError, Labels, Relabeled, SeriesExemplar, SeriesRef, User, WriteBatch};
use serde_json::Value as Json;
use std::collections::BTreeMap;

/// Labels that one header may set.
const MAPPERS_MAX: usize = 64;
/// The prefix of a label that makes way for another, as in Prometheus.
const EXPORTED: &str = "exported_";

/// M3's operations. Those with a name are not implemented in M3 either.
const OPERATIONS: [(&str, Option<&str>); 4] = [
    ("write", None),
    ("drop", Some("Drop")),
    ("dropWithValue", Some("DropWithValue")),
    ("replace", Some("Replace")),
];

/// Labels to set on every series of a write.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct TagMap {
    pairs: Vec<(String, String)>,
    /// A label whose value in a series is not lost, but moves to `exported_NAME`.
    exported: Option<String>,
}

impl TagMap {
    /// Reads the header and the parameters `extra_label=name=value`, if there are any.
    pub fn of(headers: &Headers, params: &Params) -> Result<Option<Self>, ApiError> {
        let mut map = Self::from_headers(headers)?;
        for text in params.all("extra_label").filter(|text| !text.is_empty()) {
            let pair = text.split_once('=').filter(|(name, _)| !name.is_empty());
            let Some((name, value)) = pair else {
                let why = format!("{text:?} is not of the form name=value");
                return Err(ApiError::bad_parameter("extra_label", &why));
            };

            let pairs = &mut map.get_or_insert_default().pairs;
            if pairs.len() >= MAPPERS_MAX {
                let why = format!("more than {MAPPERS_MAX} labels for every series");
                return Err(ApiError::bad_parameter("extra_label", &why));
            }
            pairs.push((name.to_owned(), value.to_owned()));
        }

        Ok(map)
    }

    /// Reads the header, if there is one.
    pub fn from_headers(headers: &Headers) -> Result<Option<Self>, ApiError> {
        let Some(text) = headers.filled("m3-map-tags-json") else { return Ok(None) };
        let bad = |why: &str| {
            ApiError::bad_data(format!(
                "invalid M3-Map-Tags-JSON header: {why}; expected \
                 {{\"tagMappers\":[{{\"write\":{{\"tag\":\"t\",\"value\":\"v\"}}}}]}}"
            ))
        };
        let json: Json = serde_json::from_str(text).map_err(|e| bad(&e.to_string()))?;

        let mappers = match json.get("tagMappers") {
            None | Some(Json::Null) if json.is_object() => return Ok(None),
            Some(Json::Array(mappers)) if mappers.len() <= MAPPERS_MAX => mappers,
            Some(Json::Array(_)) => return Err(bad("more than 64 tag mappers")),
            _ => return Err(bad("tagMappers is not a list")),
        };
        let mut pairs = Vec::with_capacity(mappers.len());

        for mapper in mappers {
            let fields = mapper.as_object().ok_or_else(|| bad("a tag mapper is not an object"))?;
            let mut operations = OPERATIONS.iter().filter_map(|(name, words)| {
                fields.get(*name).filter(|body| !body.is_null()).map(|body| (words, body))
            });

            let (Some((words, body)), None) = (operations.next(), operations.next()) else {
                let count =
                    OPERATIONS.iter().filter(|(name, _)| fields.contains_key(*name)).count();
                return Err(ApiError::bad_data(format!(
                    "must specify one operation per tag mapper (got {count})"
                )));
            };
            if let Some(name) = words {
                let words = format!("{name} operation is not yet supported");
                return Err(ApiError::bad_data(words));
            }

            let field = |name: &str| body.get(name).and_then(Json::as_str).unwrap_or_default();
            if field("tag").is_empty() || field("value").is_empty() {
                return Err(bad("tag and value of write must not be empty"));
            }
            pairs.push((field("tag").to_owned(), field("value").to_owned()));
        }

        Ok((!pairs.is_empty()).then_some(Self { pairs, exported: None }))
    }

    /// Appends the tenant labels of `user` to `map`, so that they override any in the request.
    #[must_use]
    pub fn with_tenant_labels(map: Option<Self>, user: &User) -> Option<Self> {
        if !user.is_tenant_restricted() {
            return map;
        }
        let mut map = map.unwrap_or_default();
        map.pairs.extend_from_slice(user.tenant.pairs());
        Some(map)
    }

    #[must_use]
    pub fn sets(&self, name: &str) -> bool {
        self.pairs.iter().any(|(own, _)| own == name)
    }

    /// Sets a label before all others. A series that has it keeps its own value as `exported_NAME`.
    pub fn prepend_exporting(&mut self, name: &str, value: &str) {
        self.pairs.insert(0, (name.to_owned(), value.to_owned()));
        self.exported = Some(name.to_owned());
    }

    /// Whether the map sets only the tenant labels of `user`.
    #[must_use]
    pub fn is_of(&self, user: &User) -> bool {
        self.pairs == user.tenant.pairs()
    }

    /// The map as a validated label set.
    pub fn labels(&self) -> Result<Labels, LabelError> {
        Labels::from_pairs(self.pairs.iter().map(|(name, value)| (name.as_str(), value.as_str())))
    }

    /// The most bytes that [`TagMap::apply`] adds to `batch`.
    #[must_use]
    pub fn bytes_for(&self, batch: &WriteBatch) -> u64 {
        let own: usize = self.pairs.iter().map(|(name, value)| name.len() + value.len() + 12).sum();
        let own = own + self.exported.as_ref().map_or(0, |_| EXPORTED.len());
        let all = batch.samples.as_slice().iter();
        all.map(|sample| u64::from(sample.series.labels_len()) + own as u64).sum()
    }

    /// Sets the labels on every sample of `batch`. Samples with invalid labels are left unchanged
    /// and rejected later. With `prints`, the batch gets the fingerprints of the series as they
    /// were sent, for lookup on the next write. Returns a series into which the labels have merged
    /// several, if there is one.
    ///
    /// # Errors
    /// The batch would need more than twice `bytes_max`.
    pub fn apply(
        &self,
        batch: &mut WriteBatch,
        bytes_max: usize,
        prints: Option<Relabeled<'_>>,
    ) -> Result<Option<Labels>, ApiError> {
        let merged = self.find_merge(batch);
        batch.fingerprints.clear();

        // The samples of one series are adjacent, so it is enough to remember the last span.
        let mut last: Option<(SeriesRef, SeriesRef)> = None;
        let mut print = None;

        for at in 0..batch.samples.len() {
            let series = batch.samples.as_slice()[at].series;
            let mapped = match last {
                Some((from, to)) if from == series => to,
                _ => self.mapped(batch, series, bytes_max)?,
            };
            if last.is_none_or(|(from, _)| from != series) {
                let sent = series.labels_in(&batch.buffer);
                print = prints.and_then(|prints| prints.fingerprint(sent));
            }

            // Fingerprints are usable only if every sample has one.
            batch.fingerprints.extend(print);
            last = Some((series, mapped));
            batch.samples.as_mut_slice()[at].series = mapped;
        }

        self.apply_to_exemplars(batch);
        Ok(merged)
    }

    /// The labels that the map gives to more than one series of `batch`.
    fn find_merge(&self, batch: &WriteBatch) -> Option<Labels> {
        let runs = batch.samples.as_slice().chunk_by(|a, b| a.series == b.series);
        let sent = runs.map(|run| batch.labels_of(&run[0]));

        // Series merge only if one has a label that is replaced, which nearly no batch has.
        let is_replaced = |mut bytes: &[u8]| {
            let mut names = std::iter::from_fn(|| Some(read_label(&mut bytes).ok()?.0));
            names.any(|own| self.pairs.iter().any(|(name, _)| name.as_bytes() == own))
        };
        if !sent.clone().any(is_replaced) {
            return None;
        }

        let mut sources = BTreeMap::new();
        sent.filter_map(|bytes| Labels::parse(bytes).ok()).find_map(|labels| {
            let stored = self.set_on(&labels);
            let first = sources.entry(stored.clone()).or_insert_with(|| labels.clone());
            (*first != labels).then_some(stored)
        })
    }

    /// How often [`Self::apply`] sets a label.
    pub(super) fn work_for(&self, batch: &WriteBatch) -> usize {
        let series = batch.samples.as_slice().chunk_by(|a, b| a.series == b.series).count();
        (series + batch.exemplars.as_slice().len()) * self.pairs.len()
    }

    /// Sets the labels on the exemplars of `batch`.
    pub fn apply_to_exemplars(&self, batch: &mut WriteBatch) {
        for SeriesExemplar { series, exemplar } in batch.exemplars.take() {
            batch.exemplars.push(self.set_on(&series), exemplar);
        }
    }

    fn set_on(&self, labels: &Labels) -> Labels {
        let mut builder = labels.to_builder();
        if let Some(name) = &self.exported
            && let Some(value) = labels.get(name)
        {
            let mut free_name = name.clone();
            while labels.get(&free_name).is_some() {
                free_name.insert_str(0, EXPORTED);
            }
            builder.set(&free_name, value);
        }
        for (name, value) in &self.pairs {
            builder.set(name, value);
        }
        builder.finish()
    }

    fn mapped(
        &self,
        batch: &mut WriteBatch,
        series: SeriesRef,
        bytes_max: usize,
    ) -> Result<SeriesRef, ApiError> {
        let Ok(labels) = Labels::parse(series.labels_in(&batch.buffer)) else { return Ok(series) };
        let labels = self.set_on(&labels);
        let bytes = labels.as_bytes();
        let too_large = || {
            ApiError::new(
                ErrorKind::TooLarge,
                "the labels that every series gets make the request too large: send fewer series at \
                 once",
            )
        };

        if batch.buffer.len() + bytes.len() > bytes_max.saturating_mul(2) {
            return Err(too_large());
        }

        batch.series_of_block(bytes).ok_or_else(too_large)
    }
}

#[cfg(test)]
mod tests;
