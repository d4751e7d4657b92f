//! The labels of a series while rules change them.
//!
//! Labels that rules have set come after the others, in the order in which they were first set.
//! Prometheus has the same order, which decides if `labelmap` maps two labels to one name.

use super::{RelabelError, WORKING_BYTES_MAX, raw_labels};
use m3_metric::labels::{is_canonical, write_label};
use m3_metric::{LabelError, Labels};
use std::borrow::Cow;

/// The bytes counted for each label besides its name and value. So the limit on bytes also limits
/// the number of labels.
const LABEL_BYTES: usize = 128;

#[derive(Clone)]
pub(super) struct Draft<'a> {
    labels: Vec<Label<'a>>,
    bytes: usize,
    bytes_max: usize,
}

#[derive(Clone)]
struct Label<'a> {
    name: Cow<'a, str>,
    value: Cow<'a, str>,
    is_set: bool,
}

impl Label<'_> {
    fn bytes(&self) -> usize {
        LABEL_BYTES + self.name.len() + self.value.len()
    }
}

impl<'a> Draft<'a> {
    pub(super) fn new(labels: &'a Labels) -> Self {
        let mut all = Vec::with_capacity(24);
        all.extend(labels.iter().map(|(name, value)| Label {
            name: name.into(),
            value: value.into(),
            is_set: false,
        }));

        // Allow at least twice the initial size: a scrape target's labels may exceed the usual
        // limit from the start, and `labelmap` may copy them all.
        let bytes = all.iter().map(Label::bytes).sum();
        Self { labels: all, bytes, bytes_max: WORKING_BYTES_MAX.max(2 * bytes) }
    }

    /// The value of a label; empty if there is none.
    pub(super) fn get(&self, name: &str) -> &str {
        self.labels.iter().find(|label| label.name == name).map_or("", |label| &label.value)
    }

    pub(super) fn iter(&self) -> impl Iterator<Item = (&str, &Cow<'a, str>)> {
        self.labels.iter().map(|label| (&*label.name, &label.value))
    }

    /// Sets a label; an empty value removes it.
    pub(super) fn set(
        &mut self,
        name: Cow<'a, str>,
        value: Cow<'a, str>,
    ) -> Result<(), RelabelError> {
        let mut place = self.labels.len();
        if let Some(at) = self.labels.iter().position(|label| label.name == name) {
            let old = self.labels.remove(at);
            self.bytes -= old.bytes();
            place = if old.is_set { at } else { place - 1 };
        }

        if !value.is_empty() {
            let label = Label { name, value, is_set: true };
            if self.bytes + label.bytes() > self.bytes_max {
                return Err(RelabelError::TooLarge);
            }
            self.bytes += label.bytes();
            self.labels.insert(place, label);
        }
        Ok(())
    }

    pub(super) fn retain(&mut self, is_kept: impl Fn(&str) -> bool) {
        self.labels.retain(|label| is_kept(&label.name));
        self.bytes = self.labels.iter().map(Label::bytes).sum();
    }

    /// The labels that differ from `before`, by name. A removed one has an empty value.
    pub(super) fn changes_since(&self, before: &Self) -> Vec<(String, String)> {
        let set = self.iter().filter(|(name, value)| before.get(name) != *value);
        let removed = before.iter().filter(|(name, _)| self.get(name).is_empty());
        let mut changes: Vec<_> = set
            .map(|(name, value)| (name.to_owned(), value.to_string()))
            .chain(removed.map(|(name, _)| (name.to_owned(), String::new())))
            .collect();
        changes.sort_unstable();
        changes
    }

    pub(super) fn to_raw(&self) -> Result<Labels, RelabelError> {
        raw_labels(self.iter().map(|(name, value)| (name, &**value)))
    }

    pub(super) fn finish(mut self) -> Result<Labels, LabelError> {
        self.labels.sort_unstable_by(|a, b| a.name.cmp(&b.name));
        let mut block = Vec::with_capacity(self.bytes);
        self.iter().for_each(|(name, value)| write_label(&mut block, name, value));
        match is_canonical(&block) {
            true => Ok(Labels::from_canonical(&block)),
            // This constructor is slower, but its error says what is wrong.
            false => Labels::from_pairs(self.iter().map(|(name, value)| (name, &**value))),
        }
    }
}
