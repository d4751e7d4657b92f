//! Metric metadata: the type, help and unit of each family, for `/api/v1/metadata`.
//!
//! Senders repeat metadata every minute or with every sample. So each core forwards only entries
//! that are new to it, and core 0 stores them ([`Families`]). The nodes of a cluster merge their
//! entries.

use foldhash::quality::FixedState;
use m3_metric::family::{FamilyFilter, FamilyMetadata};
use serde::{Deserialize, Serialize};
use std::cell::RefCell;
use std::collections::{BTreeMap, HashSet};
use std::hash::BuildHasher;

/// Maximum size of all entries. The encoded document must fit into the KV store.
const BYTES_MAX: usize = 2 << 20;
/// Maximum number of different entries per family and tenant, as senders of different versions
/// produce. A further one replaces the oldest.
const PER_FAMILY_MAX: usize = 4;
/// Maximum number of entries that a core remembers. It then forgets all and forwards some again.
const FORWARDED_MAX: usize = 100_000;
/// The size of an entry without its strings.
const ENTRY_BYTES: usize = 32;

/// The hashes of the entries that a core has forwarded.
#[derive(Default)]
pub struct ForwardedMetadata(RefCell<HashSet<u64>>);

impl ForwardedMetadata {
    /// The entries that this core has not forwarded yet. `labels` is the sender's tenant
    /// restriction.
    pub fn filter(
        &self,
        families: &[FamilyMetadata],
        labels: &[(String, String)],
    ) -> Vec<FamilyMetadata> {
        let mut forwarded = self.0.borrow_mut();
        let is_new = |family: &&FamilyMetadata| {
            let FamilyMetadata { family, metric_type, help, unit, .. } = family;
            let key = (family, metric_type.name(), help, unit, labels);
            let hash = FixedState::default().hash_one(key);
            if forwarded.len() >= FORWARDED_MAX {
                forwarded.clear();
            }
            forwarded.insert(hash)
        };
        let new = families.iter().filter(is_new).cloned();
        new.map(|family| FamilyMetadata { labels: labels.to_vec(), ..family }).collect()
    }
}

/// A metadata entry as it is stored.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
struct Entry {
    r#type: String,
    help: String,
    unit: String,
    /// The sender's tenant restriction.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    labels: Vec<(String, String)>,
    /// Set if the entry replaced another one, and higher than that of all earlier entries, so that
    /// nodes agree on which entries stay.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    turn: Option<u32>,
}

/// A metadata entry as the API returns it.
#[derive(PartialEq, Serialize)]
struct ApiEntry<'a> {
    r#type: &'a str,
    help: &'a str,
    unit: &'a str,
}

impl Entry {
    fn bytes(&self) -> usize {
        let labels = self.labels.iter().map(|(name, value)| name.len() + value.len());
        let texts = self.r#type.len() + self.help.len() + self.unit.len();
        texts + labels.sum::<usize>() + ENTRY_BYTES
    }

    fn is_same(&self, other: &Self) -> bool {
        self.shown() == other.shown() && self.labels == other.labels
    }

    /// The order in which a merge evicts entries, the same on all nodes.
    fn rank(&self) -> impl Ord + '_ {
        (self.turn, &self.help, &self.r#type, &self.unit)
    }

    fn shown(&self) -> ApiEntry<'_> {
        ApiEntry { r#type: &self.r#type, help: &self.help, unit: &self.unit }
    }
}

/// All families that the node knows.
#[derive(Debug, Default)]
pub struct Families {
    by_name: BTreeMap<String, Vec<Entry>>,
    bytes: usize,
    changes: u64,
}

impl Families {
    /// Adds entries and returns whether any is new. Entries beyond the size limit are ignored.
    pub fn add(&mut self, families: Vec<FamilyMetadata>) -> bool {
        let mut is_changed = false;
        for FamilyMetadata { family, metric_type, help, unit, labels } in families {
            let entry =
                Entry { r#type: metric_type.name().to_owned(), help, unit, labels, turn: None };
            is_changed |= self.add_one(family, entry);
        }
        is_changed
    }

    fn add_one(&mut self, family: String, mut entry: Entry) -> bool {
        let known = self.by_name.get(&family).map_or(&[][..], Vec::as_slice);
        let name = if known.is_empty() { family.len() } else { 0 };
        let bytes = self.bytes + name + entry.bytes();
        if known.iter().any(|one| one.is_same(&entry)) || bytes > BYTES_MAX {
            return false;
        }

        self.bytes = bytes;
        let known = self.by_name.entry(family).or_default();

        // An entry never replaces one of another tenant.
        let mut of_tenant = known.iter().enumerate().filter(|(_, one)| one.labels == entry.labels);
        if let (Some((oldest, _)), true) =
            (of_tenant.next(), of_tenant.count() + 1 == PER_FAMILY_MAX)
        {
            let last = known.iter().filter_map(|one| one.turn).max();
            entry.turn = Some(last.unwrap_or_default().saturating_add(1));
            self.bytes -= known.remove(oldest).bytes();
        }

        known.push(entry);
        self.changes += 1;
        true
    }

    /// A number that grows with every change.
    #[must_use]
    pub const fn changes(&self) -> u64 {
        self.changes
    }

    /// Merges another node's entries and returns whether any is new. Ranks only rise, so repeated
    /// merges converge.
    pub fn merge(&mut self, other: Self) -> bool {
        let before = self.changes;
        for (family, entries) in other.by_name {
            entries.into_iter().for_each(|entry| self.merge_one(&family, entry));
        }
        self.changes != before
    }

    fn merge_one(&mut self, family: &str, entry: Entry) {
        let known = self.by_name.get_mut(family).into_iter().flatten();
        let of_tenant: Vec<_> = known.filter(|one| one.labels == entry.labels).collect();
        let rival = if of_tenant.iter().any(|one| one.is_same(&entry)) {
            of_tenant.into_iter().find(|one| one.is_same(&entry))
        } else if of_tenant.len() >= PER_FAMILY_MAX {
            of_tenant.into_iter().min_by(|one, other| one.rank().cmp(&other.rank()))
        } else {
            None
        };

        let Some(rival) = rival else {
            self.add_one(family.to_owned(), entry);
            return;
        };

        let bytes = self.bytes - rival.bytes() + entry.bytes();
        if rival.rank() < entry.rank() && bytes <= BYTES_MAX {
            *rival = entry;
            self.bytes = bytes;
            self.changes += 1;
        }
    }

    /// The requested families, in Prometheus' JSON format.
    #[must_use]
    pub fn find(&self, call: &FamilyFilter) -> String {
        let most = call.limit_per_metric.unwrap_or(usize::MAX);
        let seen = call.seen.as_ref();
        let all = call.metrics.is_empty().then_some(&self.by_name);
        let named = call.metrics.iter().filter_map(|name| self.by_name.get_key_value(name));
        let found = all.into_iter().flatten().chain(named);
        let found = found.filter(|(name, _)| seen.is_none_or(|seen| seen.has(name)));

        let found = found.filter_map(|(name, all)| {
            let mut shown: Vec<ApiEntry<'_>> = Vec::new();
            for one in all.iter().filter(|one| seen.is_none_or(|seen| seen.include(&one.labels))) {
                if shown.len() < most && !shown.contains(&one.shown()) {
                    shown.push(one.shown());
                }
            }
            (!shown.is_empty()).then_some((name, shown))
        });
        let found = found.take(call.limit.unwrap_or(usize::MAX));
        serde_json::to_string(&found.collect::<BTreeMap<_, _>>()).expect("texts are valid JSON")
    }

    /// The document for the KV.
    #[must_use]
    pub fn encode(&self) -> Vec<u8> {
        serde_json::to_vec(&self.by_name).expect("texts are valid JSON")
    }

    /// Reads what [`Self::encode`] wrote.
    #[must_use]
    pub fn decode(document: &[u8]) -> Option<Self> {
        let by_name: BTreeMap<String, Vec<Entry>> = serde_json::from_slice(document).ok()?;
        let mut families = Self::default();
        for (name, entries) in by_name {
            for entry in entries {
                families.add_one(name.clone(), entry);
            }
        }
        Some(families)
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use m3_metric::family::MetricType;

    fn metadata(family: &str, help: &str) -> FamilyMetadata {
        FamilyMetadata {
            family: family.to_owned(),
            metric_type: MetricType::Counter,
            help: help.to_owned(),
            ..FamilyMetadata::default()
        }
    }

    #[test]
    fn each_entry_is_stored_once() {
        let mut families = Families::default();
        assert!(families.add(vec![
            metadata("b", "two"),
            metadata("a", "one"),
            metadata("a", "one")
        ]));
        assert!(!families.add(vec![metadata("a", "one")]));

        let one = r#"{"a":[{"type":"counter","help":"one","unit":""}]}"#;
        let filter = |metric: Option<&str>, limit| FamilyFilter {
            metrics: metric.map(str::to_owned).into_iter().collect(),
            limit,
            limit_per_metric: Some(1),
            seen: None,
        };
        assert!(families.add(vec![metadata("a", "newer")]));

        for call in [filter(Some("a"), None), filter(None, Some(1))] {
            assert_eq!(families.find(&call), one);
        }

        assert_eq!(families.find(&filter(Some("c"), None)), "{}");
        let read = Families::decode(&families.encode()).unwrap();
        assert_eq!((read.by_name, read.bytes), (families.by_name, families.bytes));
    }

    #[test]
    fn nodes_agree_on_the_newest_entries() {
        let mut one = Families::default();
        let mut other = Families::default();
        let copy = |of: &Families| Families::decode(&of.encode()).unwrap();
        let helps = |of: &Families| -> HashSet<String> {
            of.by_name["a"].iter().map(|entry| entry.help.clone()).collect()
        };

        for number in (0..10).rev() {
            let help = number.to_string();
            (if number % 3 == 0 { &mut one } else { &mut other }).add(vec![metadata("a", &help)]);
            one.merge(copy(&other));
            other.merge(copy(&one));
            assert!(!one.merge(copy(&other)) && !other.merge(copy(&one)), "they are at rest");
            assert_eq!(helps(&one), helps(&other));
            assert!(helps(&one).contains(&help) && helps(&one).len() <= PER_FAMILY_MAX);
            assert_eq!(one.bytes, copy(&one).bytes);
        }
    }

    #[test]
    fn memory_is_bounded() {
        let mut families = Families::default();
        for number in 0..10 {
            families.add(vec![metadata("a", &number.to_string())]);
        }

        assert_eq!(families.by_name["a"].len(), PER_FAMILY_MAX);
        assert_eq!(families.by_name["a"].last().unwrap().help, "9");
        for number in 0..2000 {
            families.add(vec![metadata(&number.to_string(), &"x".repeat(4096))]);
        }
        assert!(families.by_name.len() < 600 && families.bytes <= BYTES_MAX);
    }
}
