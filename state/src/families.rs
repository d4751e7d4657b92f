//! Metric metadata: the type, help and unit of each family, for `/api/v1/metadata`.
//!
//! Senders repeat metadata every minute or with every sample. So each core forwards only entries
//! that are new to it, and core 0 stores them ([`Families`]). The nodes of a cluster merge their
//! entries.
//!
//! When the space is used up, the sender that has most of it gives way to the others.

use foldhash::quality::FixedState;
use m3_io::time::Monotonic;
use m3_metric::caller::ANONYMOUS;
use m3_metric::family::{FamilyFilter, FamilyMetadata};
use serde::{Deserialize, Serialize};
use std::cell::RefCell;
use std::collections::{BTreeMap, BTreeSet, HashSet};
use std::hash::BuildHasher;

/// Maximum size of all entries. The encoded document must fit into the KV store.
pub const BYTES_MAX: usize = 2 << 20;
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
    /// The entries that this core has not forwarded since `limits_changed`. `labels` is the
    /// sender's tenant restriction.
    pub fn filter(
        &self,
        families: &[FamilyMetadata],
        labels: &[(String, String)],
        limits_changed: Monotonic,
    ) -> Vec<FamilyMetadata> {
        let mut forwarded = self.0.borrow_mut();
        let is_new = |family: &&FamilyMetadata| {
            let FamilyMetadata { family, metric_type, help, unit, .. } = family;
            let key = (family, metric_type.name(), help, unit, labels, limits_changed.0);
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

/// The entries of the senders with one tenant restriction.
#[derive(Debug, Default)]
struct Sender {
    families: BTreeSet<String>,
    /// Of the entries and of those names.
    bytes: usize,
}

/// The tenant of a sender with these labels.
#[must_use]
pub fn tenant_of<'a>(labels: &'a [(String, String)], label: &str) -> &'a str {
    labels.iter().find(|(name, _)| name == label).map_or(ANONYMOUS, |(_, value)| value)
}

/// All families that the node knows.
#[derive(Debug, Default)]
pub struct Families {
    by_name: BTreeMap<String, Vec<Entry>>,
    senders: BTreeMap<Vec<(String, String)>, Sender>,
    bytes: usize,
    changes: u64,
    /// The entries of clients that were dropped or evicted for lack of space.
    dropped: u64,
}

impl Families {
    /// Adds entries and returns whether any is new. Those without space are dropped.
    pub fn add(&mut self, families: Vec<FamilyMetadata>) -> bool {
        let mut is_changed = false;
        for FamilyMetadata { family, metric_type, help, unit, labels } in families {
            let entry =
                Entry { r#type: metric_type.name().to_owned(), help, unit, labels, turn: None };
            let is_added = self.add_one(family, entry);
            self.dropped += u64::from(is_added.is_none());
            is_changed |= is_added == Some(true);
        }
        is_changed
    }

    /// Returns whether the entry is new; `None` if there is no space for it.
    fn add_one(&mut self, family: String, mut entry: Entry) -> Option<bool> {
        if self.by_name.get(&family).into_iter().flatten().any(|one| one.is_same(&entry)) {
            return Some(false);
        }

        let added = |all: &Self| {
            entry.bytes() + if all.by_name.contains_key(&family) { 0 } else { family.len() }
        };
        let own_bytes = self.senders.get(&entry.labels).map_or(0, |sender| sender.bytes);
        while self.bytes + added(self) > BYTES_MAX {
            self.evict(own_bytes + family.len() + entry.bytes())?;
        }

        self.bytes += added(self);
        let sender = self.senders.entry(entry.labels.clone()).or_default();
        sender.bytes += entry.bytes();
        if sender.families.insert(family.clone()) {
            sender.bytes += family.len();
        }
        let known = self.by_name.entry(family).or_default();

        // An entry never replaces one of another tenant.
        let mut of_tenant = known.iter().enumerate().filter(|(_, one)| one.labels == entry.labels);
        if let (Some((oldest, _)), true) =
            (of_tenant.next(), of_tenant.count() + 1 == PER_FAMILY_MAX)
        {
            let last = known.iter().filter_map(|one| one.turn).max();
            entry.turn = Some(last.unwrap_or_default().saturating_add(1));
            let freed = known.remove(oldest).bytes();
            self.bytes -= freed;
            sender.bytes -= freed;
        }

        known.push(entry);
        self.changes += 1;
        Some(true)
    }

    /// Evicts a family of the largest sender, if that keeps more than `bytes_min`. So nodes that
    /// merge their entries never evict in turns.
    fn evict(&mut self, bytes_min: usize) -> Option<()> {
        let (labels, largest) = self.senders.iter_mut().max_by_key(|(_, sender)| sender.bytes)?;
        let family = largest.families.last()?.clone();
        let entries = self.by_name.get_mut(&family).expect("a sender's families have entries");
        let freed: usize =
            entries.iter().filter(|one| one.labels == *labels).map(Entry::bytes).sum();
        if largest.bytes - freed - family.len() < bytes_min {
            return None;
        }

        self.dropped += entries.extract_if(.., |one| one.labels == *labels).count() as u64;
        largest.families.pop_last();
        largest.bytes -= freed + family.len();
        self.bytes -= freed;
        if entries.is_empty() {
            self.by_name.remove(&family);
            self.bytes -= family.len();
        }
        self.changes += 1;
        Some(())
    }

    /// How many entries were dropped for lack of space.
    #[must_use]
    pub const fn dropped(&self) -> u64 {
        self.dropped
    }

    /// For each sender: its tenant by `label`, and the number of its families.
    pub fn counts(&self, label: &str) -> impl Iterator<Item = (&str, u64)> {
        self.senders
            .iter()
            .map(move |(of, sender)| (tenant_of(of, label), sender.families.len() as u64))
    }

    /// Removes and returns those `new` entries of one sender with which its tenant would have more
    /// than `most` families.
    pub fn take_excess(
        &self,
        new: &mut Vec<FamilyMetadata>,
        label: &str,
        most: u64,
    ) -> Vec<FamilyMetadata> {
        let Some(labels) = new.first().map(|first| &first.labels) else { return Vec::new() };
        let own = self.counts(label).filter(|(tenant, _)| *tenant == tenant_of(labels, label));
        let room = most.saturating_sub(own.map(|(_, count)| count).sum());
        let sender = self.senders.get(labels);

        let mut added = BTreeSet::new();
        let mut fits = |family: &String| {
            sender.is_some_and(|sender| sender.families.contains(family))
                || added.contains(family)
                || (added.len() as u64) < room && added.insert(family.clone())
        };
        new.extract_if(.., |entry| !fits(&entry.family)).collect()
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
            let sender = self.senders.get_mut(&entry.labels).expect("the rival has this sender");
            sender.bytes = sender.bytes - rival.bytes() + entry.bytes();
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
    fn a_sender_that_fills_the_space_gives_way_to_others_on_all_nodes() {
        let of = |team: &str, count: usize| {
            let labels = vec![("team".to_owned(), team.to_owned())];
            let one =
                |number| metadata(&format!("{team}{number}"), &"h".repeat(900 + number % 200));
            Vec::from_iter(
                (0..count).map(|at| FamilyMetadata { labels: labels.clone(), ..one(at) }),
            )
        };
        let copy = |of: &Families| Families::decode(&of.encode()).unwrap();
        let [mut one, mut other] = [(); 2].map(|()| Families::default());
        one.add(of("a", 3000));
        other.add(of("b", 3000));
        one.add(of("c", 10));
        assert!(one.dropped() > 1000);

        let is_at_rest = (0..5).any(|_| !(one.merge(copy(&other)) | other.merge(copy(&one))));
        assert!(is_at_rest);
        for node in [one, other] {
            let counts = BTreeMap::from_iter(node.counts("team"));
            assert!(counts["a"] > 900 && counts["b"] > 900 && counts["c"] == 10, "{counts:?}");
            assert_eq!(node.bytes, copy(&node).bytes);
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
