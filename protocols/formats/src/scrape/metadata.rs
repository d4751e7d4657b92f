//! The metadata of a response. It rarely changes, so it is only decoded on demand.

use crate::FormatError;
use crate::metadata::{FAMILIES_PER_REQUEST_MAX, FamilyMetadata, MetricType, shorten};
use crate::prometheus_text::unescape;
use std::collections::BTreeMap;
use std::hash::{Hash, Hasher};

const USUAL_LINE_BYTES: usize = 64;
const USUAL_ENTRIES_MAX: usize = 1024;

#[derive(Clone, Copy, Debug)]
pub(super) enum Attribute {
    Type,
    Unit,
    Help,
    /// With escaped backslashes and line breaks.
    TextHelp,
    /// With escaped quotes too.
    OpenMetricsHelp,
}

#[derive(Debug)]
pub struct Metadata<'a> {
    /// Each with the name of its family, and its text.
    entries: Vec<(Attribute, &'a [u8], &'a [u8])>,
}

impl Hash for Metadata<'_> {
    fn hash<H: Hasher>(&self, state: &mut H) {
        for (attribute, family, text) in &self.entries {
            (*attribute as u8, family, text).hash(state);
        }
    }
}

impl<'a> Metadata<'a> {
    pub(super) fn for_body(bytes: usize) -> Self {
        Self { entries: Vec::with_capacity((bytes / USUAL_LINE_BYTES).min(USUAL_ENTRIES_MAX)) }
    }

    #[inline]
    pub(super) fn push(&mut self, attribute: Attribute, family: &'a [u8], text: &'a [u8]) {
        if self.entries.len() < 3 * FAMILIES_PER_REQUEST_MAX {
            self.entries.push((attribute, family, text));
        }
    }

    /// The families by name.
    pub fn decode(&self) -> Result<Vec<FamilyMetadata>, FormatError> {
        let mut all = BTreeMap::<_, FamilyMetadata>::new();
        for (attribute, family, text) in &self.entries {
            let (Ok(family), Ok(text)) = (str::from_utf8(family), str::from_utf8(text)) else {
                let why = "it must be UTF-8".into();
                return Err(FormatError::Message { message: "metadata", why, at: None });
            };

            let text = shorten(text);
            let entry = all.entry(shorten(family)).or_default();
            match attribute {
                Attribute::Type => {
                    entry.metric_type = MetricType::from_name(text).unwrap_or_default()
                }
                Attribute::Unit => entry.unit = text.to_owned(),
                Attribute::Help => entry.help = text.to_owned(),
                Attribute::TextHelp => {
                    entry.help = Vec::from_iter(text.split('"').map(unescape)).join("\"")
                }
                Attribute::OpenMetricsHelp => entry.help = unescape(text).into_owned(),
            }
        }

        let named = |(name, entry): (&str, _)| FamilyMetadata { family: name.to_owned(), ..entry };
        Ok(all.into_iter().map(named).collect())
    }
}
