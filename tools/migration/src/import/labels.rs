//! The labels that an import adds or removes, and the check that this merges no two series.

use super::Observer;
use crate::MigrationError;
use hashbrown::HashMap;
use m3_metric::Labels;
use std::hash::BuildHasher;

#[derive(Clone, Debug, Default)]
pub struct AddedLabels {
    /// Labels that the node sets on every series, replacing a series' own values (`--label`).
    pub replacing: Vec<(String, String)>,
    /// Labels that are added to the series that lack them, like Prometheus' external labels.
    pub external: Vec<(String, String)>,
    /// Labels that are removed before any are added. With a value, only that value of the label is
    /// removed.
    pub dropped: Vec<(String, Option<String>)>,
}

/// Adds and removes labels, and remembers the result for each series, to detect merges.
pub(super) struct Labeler<'a> {
    added: &'a AddedLabels,
    /// For the hash of each series as the node will store it: the first source series that maps to
    /// it.
    sources: HashMap<u64, Hashes>,
}

/// The hashes of a series' labels.
#[derive(Clone, Copy)]
struct Hashes {
    /// As the source has them.
    whole: u64,
    /// Without the dropped labels.
    own: u64,
    /// With the external labels.
    sent: u64,
}

impl<'a> Labeler<'a> {
    pub(super) fn new(added: &'a AddedLabels) -> Self {
        Self { added, sources: HashMap::new() }
    }

    /// The labels to send in place of `canonical`, or `None` if they are unchanged. Fails if the
    /// node would merge this series with an earlier one. A merge that only an external label causes
    /// is just a warning, since the same series may have been given that label at some point.
    pub(super) fn apply(
        &mut self,
        canonical: &[u8],
        observer: &mut dyn Observer,
    ) -> Result<Option<Labels>, MigrationError> {
        let AddedLabels { replacing, external, dropped } = self.added;
        if replacing.is_empty() && external.is_empty() && dropped.is_empty() {
            return Ok(None);
        }

        let whole = Labels::from_canonical(canonical);
        let is_dropped = |name: &str| {
            let has = |value: &String| whole.get(name) == Some(value);
            dropped.iter().any(|(known, value)| known == name && value.as_ref().is_none_or(has))
        };
        let own = whole.filtered(|name| !is_dropped(name));
        let mut sent = own.to_builder();
        for (name, value) in external.iter().filter(|(name, _)| own.get(name).is_none()) {
            sent.set(name, value);
        }
        let sent = sent.finish();

        let is_replaced = |name: &str| replacing.iter().any(|(known, _)| known == name);
        let stored = sent.filtered(|name| !is_replaced(name));
        let hasher = self.sources.hasher();
        let stored = hasher.hash_one(&stored);
        let hashes = Hashes {
            whole: hasher.hash_one(&whole),
            own: hasher.hash_one(&own),
            sent: hasher.hash_one(&sent),
        };
        let first = *self.sources.entry(stored).or_insert(hashes);

        if first.sent != hashes.sent {
            return Err(MigrationError::Unsuitable {
                name: own.quoted_id(),
                why: "--label would merge it with another series, which differs only in that \
                      label. Use --external-label, which keeps a series' own value"
                    .to_owned(),
            });
        }
        if first.own == hashes.own && first.whole != hashes.whole {
            return Err(MigrationError::Unsuitable {
                name: whole.quoted_id(),
                why: "--drop-label would merge it with another series, which differs only in that \
                      label. Drop only one value, with NAME=VALUE, or choose a series with --match"
                    .to_owned(),
            });
        }
        if first.own != hashes.own {
            observer.warn(&format!(
                "--external-label merges {} with a series that differs only in having that label. \
                 Of two samples at the same time, one is kept",
                own.quoted_id()
            ));
        }
        Ok((!external.is_empty() || !dropped.is_empty()).then_some(sent))
    }
}
