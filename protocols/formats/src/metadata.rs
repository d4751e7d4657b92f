//! Metric family metadata in writes: type, help, unit.
//!
//! The decoders collect it besides the samples, for `/api/v1/metadata`.

use crate::proto::{Reader, Value};
use hashbrown::HashSet;
use m3_metric::WriteBatch;
pub use m3_metric::family::{FamilyMetadata, MetricType};
use m3_metric::labels::{METRIC_NAME, read_label};

/// Families of one request whose metadata is kept; those after them are ignored.
pub const FAMILIES_PER_REQUEST_MAX: usize = 10_000;
/// Bytes of a help text that are kept.
pub const HELP_BYTES_MAX: usize = 4096;

/// The metadata of a request, bounded.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Families(Vec<FamilyMetadata>);

impl Families {
    /// The entry of `family`, which is created unless it is the last one: a family's metadata is
    /// contiguous. `None` once there are too many.
    pub(crate) fn entry(&mut self, family: &str) -> Option<&mut FamilyMetadata> {
        if self.0.last().is_none_or(|last| last.family != family) {
            if self.0.len() >= FAMILIES_PER_REQUEST_MAX {
                return None;
            }
            self.0.push(FamilyMetadata { family: family.to_owned(), ..FamilyMetadata::default() });
        }
        self.0.last_mut()
    }

    /// The metadata of a decompressed remote write 1.0, as far as it can be decoded. vmagent sends
    /// that of every scrape, so repeated entries are left out before they are decoded.
    pub fn of_remote_write(body: &[u8]) -> Self {
        let mut families = Self::default();
        let mut seen = HashSet::new();
        let mut reader = Reader::new(body);
        while seen.len() < FAMILIES_PER_REQUEST_MAX
            && let Ok(Some(field)) = reader.next()
        {
            if let (3, Value::Bytes(metadata)) = (field.number, field.value)
                && seen.insert(metadata)
            {
                families.read(metadata);
            }
        }

        families
    }

    /// Adds an encoded `MetricMetadata`.
    fn read(&mut self, metadata: &[u8]) {
        let mut kind = 0;
        let mut family = "";
        let mut help = "";
        let mut unit = "";
        let mut reader = Reader::new(metadata);
        let text = |bytes| std::str::from_utf8(bytes).unwrap_or_default();

        while let Ok(Some(field)) = reader.next() {
            match (field.number, field.value) {
                (1, Value::Varint(value)) => kind = value,
                (2, Value::Bytes(value)) => family = text(value),
                (4, Value::Bytes(value)) => help = text(value),
                (5, Value::Bytes(value)) => unit = text(value),
                _ => {}
            }
        }

        if !family.is_empty()
            && let Some(entry) = self.entry(family)
        {
            entry.metric_type = MetricType::from_number(kind);
            shorten(help).clone_into(&mut entry.help);
            shorten(unit).clone_into(&mut entry.unit);
        }
    }

    /// Sets the type of the metrics for which the request has no metadata.
    pub fn set_type(&mut self, metric_type: MetricType, batch: &WriteBatch) {
        if !self.0.is_empty() {
            return;
        }

        let mut last = None;
        let labels = batch.samples.as_slice().iter().map(|sample| batch.labels_of(sample));

        for mut rest in labels {
            if last.replace(rest.as_ptr()) == Some(rest.as_ptr()) {
                continue;
            }
            while let Ok((name, value)) = read_label(&mut rest) {
                if name == METRIC_NAME.as_bytes()
                    && let Ok(metric) = std::str::from_utf8(value)
                    && let Some(entry) = self.entry(metric)
                {
                    entry.metric_type = metric_type;
                }
            }
        }
    }

    #[must_use]
    pub const fn is_empty(&self) -> bool {
        self.0.is_empty()
    }

    /// All entries, in request order. A family can appear more than once.
    #[must_use]
    pub fn as_slice(&self) -> &[FamilyMetadata] {
        &self.0
    }
}

/// Truncates a help text at a character boundary.
#[must_use]
pub fn shorten(help: &str) -> &str {
    &help[..help.floor_char_boundary(HELP_BYTES_MAX)]
}
