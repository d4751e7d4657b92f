//! Extracts the labels that a query needs, series by series.
//!
//! `sum by (job)` needs two labels of a dozen. What it needs of a base is searched once for all
//! series of the target, so most series cost only the few labels that are their own.

use super::{LabelRef, LabelStore};
use m3_metric::labels::{compare_names, fields};

/// More names are found by binary search.
const SCANNED_NAMES_MAX: usize = 8;

/// Picks labels for one query. All series that it is used for have to be in memory from its first
/// use to its last: it caches ranges of a base by address.
#[derive(Debug, Default)]
pub struct LabelPicker {
    /// Sorted; `None` means all labels.
    names: Option<Vec<String>>,
    /// The cache for the shared ranges of the previous series, in order.
    found: Vec<PickedRange>,
    picked: Vec<u8>,
}

/// The labels that were picked from a range of a base.
#[derive(Debug, Default)]
struct PickedRange {
    /// The range's address and length.
    range: (usize, usize),
    labels: Vec<u8>,
    /// Whether no wanted label can follow the range.
    is_last: bool,
}

impl LabelPicker {
    /// Picks at least the labels of these names, or all.
    #[must_use]
    pub fn new(mut names: Option<Vec<String>>) -> Self {
        names.iter_mut().for_each(|names| names.sort_unstable());
        Self { names, ..Self::default() }
    }

    /// A canonical block with the wanted ones of `labels`.
    #[inline]
    pub(crate) fn pick<'a>(&'a mut self, store: &'a LabelStore, labels: LabelRef) -> &'a [u8] {
        if let Some(whole) = store.whole(labels) {
            return whole;
        }

        let Self { names, found, picked } = self;
        picked.clear();
        let Some(names) = names else {
            store.append_to(labels, picked);
            return picked;
        };

        for (at, (own, shared)) in store.ranges(labels).enumerate() {
            if !append_named(own, names, picked) {
                break;
            }

            if at == found.len() {
                found.push(PickedRange::default());
            }

            let found = found[at].within(shared, names);
            picked.extend_from_slice(&found.labels);
            if found.is_last {
                break;
            }
        }

        picked
    }
}

impl PickedRange {
    #[inline]
    fn within(&mut self, shared: &[u8], names: &[String]) -> &Self {
        let range = (shared.as_ptr().addr(), shared.len());
        if self.range != range {
            self.range = range;
            self.labels.clear();
            self.is_last = !append_named(shared, names, &mut self.labels);
        }
        self
    }
}

/// Appends the labels that have one of `names`. Returns whether more of them may follow.
#[inline(always)]
fn append_named(labels: &[u8], names: &[String], out: &mut Vec<u8>) -> bool {
    let Some((last, others)) = names.split_last() else { return false };
    for label in fields(labels) {
        let order = compare_names(label.name, last.as_bytes());
        if order.is_eq() || order.is_lt() && is_among(label.name, others) {
            out.extend_from_slice(label.bytes);
        }
        if order.is_ge() {
            return false;
        }
    }
    true
}

#[inline(always)]
fn is_among(name: &[u8], sorted: &[String]) -> bool {
    // Most names differ in their lengths, which is quicker to see than their order.
    if sorted.len() <= SCANNED_NAMES_MAX {
        return sorted.iter().any(|one| one.as_bytes() == name);
    }
    sorted.binary_search_by(|one| compare_names(one.as_bytes(), name)).is_ok()
}
