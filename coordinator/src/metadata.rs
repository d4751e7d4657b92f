//! Metric metadata: the type, help and unit of each family, for `/api/v1/metadata`.
//!
//! Senders repeat metadata every minute or with every sample. So each core forwards only entries
//! that it has not forwarded lately, and core 0 stores them ([`Families`]). The nodes of a cluster
//! merge their entries.
//!
//! A family expires when its sender has not repeated it for `tenants.activeWindow`. It then counts
//! for no limit, and is served until its space is needed, since its samples may still be queried.
//! When the space is used up, the sender that has most of it gives way to the others.

use foldhash::quality::FixedState;
use m3_io::time::Monotonic;
use m3_metric::caller::ANONYMOUS;
use m3_metric::family::{FamilyFilter, FamilyMetadata};
use serde::{Deserialize, Serialize};
use std::cell::{Cell, RefCell};
use std::collections::{BTreeMap, BTreeSet, HashSet};
use std::hash::BuildHasher;
use std::time::Duration;

/// Maximum size of all entries. The encoded document must fit into the KV store.
pub const BYTES_MAX: usize = 2 << 20;
/// Maximum number of different entries per family and tenant, as senders of different versions
/// produce. A further one replaces the oldest.
const PER_FAMILY_MAX: usize = 4;
/// Maximum number of entries that a core remembers. It then forgets all and forwards some again.
const FORWARDED_MAX: usize = 100_000;
/// The size of an entry without its strings.
const ENTRY_BYTES: usize = 32;
/// How often an entry that is still sent is renewed within the active window.
const RENEWALS_PER_WINDOW: u32 = 4;
/// A family that was last sent so long before another one gives way to it, whoever has sent them.
const ABANDONED_AFTER_S: u64 = 36 * 3600;
/// One in so many requests of remote write 2.0 is decoded in full, to renew its metadata. A prime,
/// so that it does not meet the same request of each scrape.
const REQUESTS_PER_RENEWAL: u32 = 251;

/// What a core has forwarded to core 0.
#[derive(Default)]
pub struct ForwardedMetadata {
    hashes: RefCell<HashSet<u64>>,
    cleared_ns: Cell<u64>,
    requests: Cell<u32>,
}

impl ForwardedMetadata {
    /// Counts a request whose metadata is skipped if its series are known, and returns whether it
    /// is to be read all the same.
    pub fn wants_renewal(&self) -> bool {
        self.requests.set((self.requests.get() + 1) % REQUESTS_PER_RENEWAL);
        self.requests.get() == 0
    }

    /// Forgets what was forwarded if that is due to be renewed.
    pub fn expire(&self, now: Monotonic, active_window: Duration) {
        if now.since(Monotonic(self.cleared_ns.get())) >= active_window / RENEWALS_PER_WINDOW {
            self.cleared_ns.set(now.0);
            self.hashes.borrow_mut().clear();
        }
    }

    /// The entries that this core has not forwarded since `limits_changed`. `labels` is the
    /// sender's tenant restriction.
    pub fn filter(
        &self,
        families: &[FamilyMetadata],
        labels: &[(String, String)],
        limits_changed: Monotonic,
    ) -> Vec<FamilyMetadata> {
        let mut forwarded = self.hashes.borrow_mut();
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
    /// When it was last sent, in seconds since the epoch; zero from a release that did not say.
    #[serde(default, rename = "sent")]
    sent_s: u64,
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
    /// When each family was last sent.
    families: BTreeMap<String, u64>,
    /// The same, the oldest first.
    by_age: BTreeSet<(u64, String)>,
    /// Of the entries and of those names.
    bytes: usize,
}

impl Sender {
    /// Notes that a family was sent. An earlier note that is ahead of `now_s` does not count.
    fn renew(&mut self, family: &str, mut sent_s: u64, now_s: u64) {
        match self.families.remove_entry(family) {
            Some((family, before_s)) => {
                self.by_age.remove(&(before_s, family));
                sent_s = sent_s.max(before_s.min(now_s));
            }
            None => self.bytes += family.len(),
        }
        self.families.insert(family.to_owned(), sent_s);
        self.by_age.insert((sent_s, family.to_owned()));
    }

    fn oldest(&self) -> &(u64, String) {
        self.by_age.first().expect("a sender without families is removed")
    }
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
    now_s: u64,
    active_window_s: u64,
    /// When a renewal last counted as a change.
    renewed_s: u64,
}

impl Families {
    /// Sets the time for the calls that follow.
    pub const fn set_time(&mut self, now_s: u64, active_window: Duration) {
        self.now_s = now_s;
        self.active_window_s = active_window.as_secs();
    }

    const fn is_active(&self, sent_s: u64) -> bool {
        self.now_s.abs_diff(sent_s) <= self.active_window_s
    }

    /// Adds or renews entries, and returns whether to save them. Those without space are dropped.
    pub fn add(&mut self, families: Vec<FamilyMetadata>) -> bool {
        let before = self.changes;
        for FamilyMetadata { family, metric_type, help, unit, labels } in families {
            let r#type = metric_type.name().to_owned();
            let entry = Entry { r#type, help, unit, labels, turn: None, sent_s: self.now_s };
            let is_dropped = self.add_one(family, entry).is_none();
            self.dropped += u64::from(is_dropped);
        }
        self.changes != before
    }

    /// Renews the stored entry that is the same as `entry`, and returns whether there is one.
    fn renew(&mut self, family: &str, entry: &Entry) -> bool {
        let mut all = self.by_name.get_mut(family).into_iter().flatten();
        let Some(known) = all.find(|one| one.is_same(entry)) else { return false };
        if (entry.sent_s..=self.now_s).contains(&known.sent_s) {
            return true;
        }

        known.sent_s = entry.sent_s;
        let sender = self.senders.get_mut(&entry.labels).expect("an entry has a sender");
        sender.renew(family, entry.sent_s, self.now_s);

        // A change makes the node save all entries and send them to all others.
        let period_s = self.active_window_s / u64::from(RENEWALS_PER_WINDOW);
        if self.now_s.abs_diff(self.renewed_s) >= period_s {
            self.renewed_s = self.now_s;
            self.changes += 1;
        }
        true
    }

    /// `None` if there is no space for the entry.
    fn add_one(&mut self, family: String, mut entry: Entry) -> Option<()> {
        if self.renew(&family, &entry) {
            return Some(());
        }

        let added = |all: &Self| {
            entry.bytes() + if all.by_name.contains_key(&family) { 0 } else { family.len() }
        };
        let own_bytes = self.senders.get(&entry.labels).map_or(0, |sender| sender.bytes);
        while self.bytes + added(self) > BYTES_MAX {
            let sender = self.giving_way_to(&entry, own_bytes + family.len() + entry.bytes())?;
            self.evict_oldest(&sender);
        }

        self.bytes += added(self);
        let sender = self.senders.entry(entry.labels.clone()).or_default();
        sender.bytes += entry.bytes();
        sender.renew(&family, entry.sent_s, self.now_s);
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
        Some(())
    }

    /// The sender whose oldest family makes room for `new`. That family is abandoned; or else its
    /// sender is the largest and keeps `bytes_min`; or else it is an expired one of the same
    /// sender. None of these holds both ways, so nodes that merge never evict in turns.
    fn giving_way_to(&self, new: &Entry, bytes_min: usize) -> Option<Vec<(String, String)>> {
        let older_by_s = |sender: &Sender| new.sent_s.saturating_sub(sender.oldest().0);
        let mut senders = self.senders.iter();
        if let Some((labels, _)) = senders.find(|(_, of)| older_by_s(of) > ABANDONED_AFTER_S) {
            return Some(labels.clone());
        }

        let (labels, largest) = self.senders.iter().max_by_key(|(_, sender)| sender.bytes)?;
        let (_, family) = largest.oldest();
        let entries = self.by_name[family].iter().filter(|one| one.labels == *labels);
        let left = largest.bytes - family.len() - entries.map(Entry::bytes).sum::<usize>();
        if left >= bytes_min && self.is_active(new.sent_s) {
            return Some(labels.clone());
        }

        let own = self.senders.get(&new.labels)?;
        (older_by_s(own) > self.active_window_s).then(|| new.labels.clone())
    }

    fn evict_oldest(&mut self, labels: &[(String, String)]) {
        let sender = self.senders.get_mut(labels).expect("the sender was just chosen");
        let (sent_s, family) = sender.by_age.pop_first().expect("a sender has families");
        let entries = self.by_name.get_mut(&family).expect("a sender's families have entries");
        let evicted = Vec::from_iter(entries.extract_if(.., |one| one.labels == labels));
        let freed: usize = evicted.iter().map(Entry::bytes).sum();

        sender.families.remove(&family);
        sender.bytes -= freed + family.len();
        if sender.families.is_empty() {
            self.senders.remove(labels);
        }

        self.bytes -= freed;
        if entries.is_empty() {
            self.by_name.remove(&family);
            self.bytes -= family.len();
        }

        if self.is_active(sent_s) {
            self.dropped += evicted.len() as u64;
        }
        self.changes += 1;
    }

    fn count_active(&self, sender: &Sender) -> u64 {
        sender.families.values().filter(|sent_s| self.is_active(**sent_s)).count() as u64
    }

    /// How many entries were dropped for lack of space.
    #[must_use]
    pub const fn dropped(&self) -> u64 {
        self.dropped
    }

    /// For each sender: its tenant by `label`, and the number of its families that have not
    /// expired.
    pub fn counts(&self, label: &str) -> impl Iterator<Item = (&str, u64)> {
        self.senders
            .iter()
            .map(move |(of, sender)| (tenant_of(of, label), self.count_active(sender)))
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
        let tenant = tenant_of(labels, label);
        let own = self.senders.iter().filter(|(of, _)| tenant_of(of, label) == tenant);
        let room = most.saturating_sub(own.map(|(_, sender)| self.count_active(sender)).sum());
        let sender = self.senders.get(labels);

        let mut added = BTreeSet::new();
        let mut fits = |family: &String| {
            sender.and_then(|of| of.families.get(family)).is_some_and(|at| self.is_active(*at))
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

    fn merge_one(&mut self, family: &str, mut entry: Entry) {
        entry.sent_s = entry.sent_s.min(self.now_s);
        self.renew(family, &entry);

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
            entry.sent_s = entry.sent_s.max(rival.sent_s);
            sender.renew(family, entry.sent_s, self.now_s);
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
        let sent = by_name.values().flatten().map(|entry| entry.sent_s);
        let mut families = Self { now_s: sent.max().unwrap_or(0), ..Self::default() };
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

    fn of_team(team: &str, prefix: &str, count: usize) -> Vec<FamilyMetadata> {
        let one = |at| FamilyMetadata {
            labels: vec![("team".to_owned(), team.to_owned())],
            ..metadata(&format!("{prefix}{at}"), &"h".repeat(4000))
        };
        (0..count).map(one).collect()
    }

    #[test]
    fn families_that_are_no_longer_sent_make_room_on_all_nodes() {
        let copy = |of: &Families| Families::decode(&of.encode()).unwrap();
        let [mut one, mut other] = [(); 2].map(|()| Families::default());
        let mut send = |now_s, new| {
            one.set_time(now_s, Duration::from_secs(100));
            other.set_time(now_s, Duration::from_secs(100));
            assert!(one.add(new));
            assert!((0..5).any(|_| !(one.merge(copy(&other)) | other.merge(copy(&one)))));
            assert_eq!((&one.by_name, one.bytes), (&other.by_name, copy(&other).bytes));

            let excess = other.take_excess(&mut of_team("a", "next", 500), "team", 500).len();
            (excess, other.by_name.contains_key("daily0"), other.dropped())
        };

        assert_eq!(send(1000, of_team("b", "daily", 1)), (0, true, 0));
        assert_eq!(send(1000, of_team("a", "old", 500)), (500, true, 0));
        assert_eq!(send(1080, of_team("a", "old", 10)), (500, true, 0));
        assert_eq!(send(1160, of_team("a", "new", 300)), (310, true, 0));
        assert_eq!(send(1_000_000, of_team("c", "other", 500)), (0, true, 0));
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
