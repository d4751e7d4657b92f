//! The alerts that wait for one Alertmanager, in a queue for each tenant.
//!
//! A request takes the oldest alert of each tenant in rotation. When there is no room, the tenant
//! that has the most loses its oldest.
//!
//! Always holds: an alert is there once, in its newest state, and stays until it is delivered,
//! rejected, expired, displaced or withdrawn. It is not dropped because another tenant's alert was
//! rejected.

use m3_io::time::Monotonic;
use m3_metric::Labels;
use m3_telemetry::QueueStats;
use std::collections::{BTreeMap, BTreeSet, VecDeque};
use std::ops::Bound::{Excluded, Included, Unbounded};

/// The capacity of a queue.
pub(super) const ALERTS_MAX: usize = 10_000;
/// A request ends with the alert that reaches one of these.
const BATCH_ALERTS: usize = 256;
const BATCH_BYTES: usize = 512 << 10;
/// An alert's entries in the two maps of its tenant.
const ENTRIES_BYTES: usize = 272;

#[derive(Default)]
pub(super) struct Queue {
    /// None of them is empty.
    tenants: BTreeMap<Labels, TenantQueue>,
    /// The next request begins after this tenant.
    served_last: Labels,
    next_number: u64,
    len: usize,
    bytes: usize,
    stats: QueueStats,
}

#[derive(Default)]
struct TenantQueue {
    /// By their numbers, which ascend.
    alerts: BTreeMap<u64, Alert>,
    numbers: BTreeMap<Labels, u64>,
    bytes: usize,
    /// The alerts with lower numbers have been in a request.
    unsent_from: u64,
    /// Whether a rejected request had some of its alerts, and none was delivered since.
    was_rejected: bool,
}

pub(super) struct Alert {
    pub(super) labels: Labels,
    pub(super) json: Box<str>,
    pub(super) expires: Monotonic,
    /// The hash of its group, unless it is resolved.
    pub(super) firing_in: Option<u64>,
    /// The first turn that could contradict it, in the time of [`crate::outages`].
    pub(super) next_turn_ms: i64,
    pub(super) ends_at_ms: i64,
    pub(super) period_ms: i64,
}

impl Alert {
    fn bytes(&self) -> usize {
        ENTRIES_BYTES + 2 * self.labels.as_bytes().len() + self.json.len()
    }

    /// Whether it could make a request too large or too slow.
    fn is_large(&self) -> bool {
        self.json.len() >= BATCH_BYTES
    }
}

impl TenantQueue {
    fn needs_own_request(&self) -> bool {
        self.was_rejected || self.alerts.values().next().is_some_and(Alert::is_large)
    }
}

#[derive(Default)]
pub(super) struct Batch {
    pub(super) body: String,
    /// The tenant and the number of each alert.
    alerts: Vec<(Labels, u64)>,
}

impl Queue {
    pub(super) const fn bytes(&self) -> usize {
        self.bytes
    }

    /// Returns a tenant whose alerts were dropped to make room.
    pub(super) fn push(
        &mut self,
        tenant: &Labels,
        alert: Alert,
        bytes_max: usize,
    ) -> Option<Labels> {
        if alert.bytes() > bytes_max {
            self.stats.dropped += 1;
            return Some(tenant.clone());
        }
        self.insert(tenant, alert);

        let mut loser = None;
        while self.len > ALERTS_MAX || self.bytes > bytes_max {
            let size =
                |of: &TenantQueue| if self.len > ALERTS_MAX { of.alerts.len() } else { of.bytes };
            let largest = self.tenants.iter().max_by_key(|(_, queue)| size(queue));
            let (tenant, queue) = largest.expect("a full queue has alerts");

            let oldest = *queue.alerts.keys().next().expect("no tenant's queue is empty");
            let tenant = loser.insert(tenant.clone());
            self.remove(tenant, oldest);
            self.stats.dropped += 1;
        }
        loser
    }

    fn insert(&mut self, tenant: &Labels, alert: Alert) {
        let queue = self.tenants.entry(tenant.clone()).or_default();
        let previous = queue.numbers.get(&alert.labels).copied();
        let outdated = previous.and_then(|number| queue.alerts.remove(&number));

        // An alert that is repeated before it was sent keeps its place, or it might never be sent.
        let number =
            previous.filter(|number| *number >= queue.unsent_from).unwrap_or(self.next_number);
        self.next_number += 1;
        self.len += usize::from(outdated.is_none());
        for bytes in [&mut self.bytes, &mut queue.bytes] {
            *bytes = *bytes + alert.bytes() - outdated.as_ref().map_or(0, Alert::bytes);
        }

        queue.numbers.insert(alert.labels.clone(), number);
        queue.alerts.insert(number, alert);
    }

    /// The next alerts that have not expired. They stay in the queue.
    pub(super) fn batch(&mut self, now: Monotonic) -> Option<Batch> {
        self.stats.dropped += self.remove_if(|alert| alert.expires <= now);
        let later = self.tenants.range((Excluded(&self.served_last), Unbounded));
        let mut tenants = later.chain(self.tenants.range((Unbounded, Included(&self.served_last))));
        let first = tenants.next()?;
        let others =
            tenants.take_while(|(_, of)| !first.1.needs_own_request() && !of.needs_own_request());
        let sharing = [first].into_iter().chain(others).take(BATCH_ALERTS);
        let mut rotation: VecDeque<_> =
            sharing.map(|(tenant, of)| (tenant, of.alerts.iter())).collect();
        let first_round = rotation.len();

        let mut batch = Batch::default();
        while batch.alerts.len() < BATCH_ALERTS
            && batch.body.len() < BATCH_BYTES
            && let Some((tenant, mut alerts)) = rotation.pop_front()
        {
            let next =
                alerts.next().filter(|(_, alert)| batch.alerts.is_empty() || !alert.is_large());
            let Some((number, alert)) = next else { continue };
            batch.body.reserve(alert.json.len() + 2);
            batch.body.push(if batch.alerts.is_empty() { '[' } else { ',' });
            batch.body.push_str(&alert.json);
            batch.alerts.push((tenant.clone(), *number));
            rotation.push_back((tenant, alerts));
        }
        batch.body.push(']');

        self.served_last = batch.alerts[first_round.min(batch.alerts.len()) - 1].0.clone();
        self.for_each_of(&batch, |queue, number| {
            queue.unsent_from = queue.unsent_from.max(number + 1)
        });
        self.stats.sent += batch.alerts.len() as u64;
        Some(batch)
    }

    /// `None` if the alert was replaced or removed since its batch was made.
    fn get(&self, entry: &(Labels, u64)) -> Option<&Alert> {
        self.tenants.get(&entry.0)?.alerts.get(&entry.1)
    }

    pub(super) fn labels_of(
        &self,
        batch: &Batch,
        is_wanted: impl Fn(&Alert) -> bool,
    ) -> BTreeSet<Labels> {
        let alerts = batch.alerts.iter().filter_map(|entry| self.get(entry));
        alerts.filter(|alert| is_wanted(alert)).map(|alert| alert.labels.clone()).collect()
    }

    /// Withdraws the other alerts of a batch, from it and from the queue.
    pub(super) fn retain(&mut self, batch: &mut Batch, is_kept: impl Fn(&Alert) -> bool) {
        let others = batch.alerts.extract_if(.., |entry| !self.get(entry).is_some_and(&is_kept));
        let others = Vec::from_iter(others);
        self.remove_all(&others);

        let kept = batch.alerts.iter().filter_map(|entry| Some(&*self.get(entry)?.json));
        batch.body = format!("[{}]", Vec::from_iter(kept).join(","));
    }

    pub(super) fn withdraw(&mut self, groups: &BTreeSet<u64>) {
        self.remove_if(|alert| alert.firing_in.is_some_and(|group| groups.contains(&group)));
    }

    /// Returns how many alerts it has removed.
    fn remove_if(&mut self, is_removed: impl Fn(&Alert) -> bool) -> u64 {
        let mut removed = Vec::new();
        for (tenant, queue) in &self.tenants {
            let own = queue.alerts.iter().filter(|(_, alert)| is_removed(alert));
            removed.extend(own.map(|(number, _)| (tenant.clone(), *number)));
        }

        self.remove_all(&removed);
        removed.len() as u64
    }

    pub(super) fn delivered(&mut self, batch: &Batch) {
        self.for_each_of(batch, |queue, _| queue.was_rejected = false);
        self.remove_all(&batch.alerts);
    }

    pub(super) fn failed(&mut self, batch: &Batch) {
        self.stats.errors += batch.alerts.len() as u64;
    }

    /// Drops the alerts if they are of one tenant. Otherwise each tenant's are sent again alone.
    pub(super) fn rejected(&mut self, batch: &Batch) {
        self.failed(batch);
        self.for_each_of(batch, |queue, _| queue.was_rejected = true);

        if batch.alerts.iter().all(|(tenant, _)| *tenant == batch.alerts[0].0) {
            self.stats.dropped += batch.alerts.len() as u64;
            self.remove_all(&batch.alerts);
        }
    }

    pub(super) fn stats(&self) -> QueueStats {
        QueueStats { length: self.len as u64, ..self.stats }
    }

    fn for_each_of(&mut self, batch: &Batch, change: impl Fn(&mut TenantQueue, u64)) {
        for (tenant, number) in &batch.alerts {
            if let Some(queue) = self.tenants.get_mut(tenant) {
                change(queue, *number);
            }
        }
    }

    fn remove_all(&mut self, alerts: &[(Labels, u64)]) {
        alerts.iter().for_each(|(tenant, number)| self.remove(tenant, *number));
    }

    fn remove(&mut self, tenant: &Labels, number: u64) {
        let Some(queue) = self.tenants.get_mut(tenant) else { return };
        let Some(alert) = queue.alerts.remove(&number) else { return };
        queue.numbers.remove(&alert.labels);
        queue.bytes -= alert.bytes();
        self.bytes -= alert.bytes();
        self.len -= 1;

        debug_assert_eq!(queue.alerts.len(), queue.numbers.len(), "each alert has one number");
        if queue.alerts.is_empty() {
            self.tenants.remove(tenant);
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use m3_io::time;
    use std::time::Duration;

    const BYTES_MAX: usize = 4 << 20;

    fn alert(name: &str, json: &str, expires: Monotonic) -> Alert {
        Alert {
            labels: Labels::from_pairs([("alertname", name)]).unwrap(),
            json: json.into(),
            expires,
            firing_in: None,
            next_turn_ms: 0,
            ends_at_ms: 0,
            period_ms: 0,
        }
    }

    /// Queues `count` alerts whose JSON is the tenant's name, their number, and `padding` spaces.
    fn fire(queue: &mut Queue, tenant: &str, count: usize, padding: usize) {
        let labels = Labels::from_pairs([("team", tenant)]).unwrap();
        let expires = time::now().plus(Duration::from_secs(86_400));
        for number in 0..count {
            let name = format!("{tenant}{number}");
            queue.push(
                &labels,
                alert(&name, &(name.clone() + &" ".repeat(padding)), expires),
                BYTES_MAX,
            );
        }
    }

    fn deliver(queue: &mut Queue) -> String {
        let batch = queue.batch(time::now()).unwrap();
        queue.delivered(&batch);
        batch.body
    }

    fn push(queue: &mut Queue, name: &str, state: &str, expires: Monotonic) -> bool {
        queue.push(&Labels::default(), alert(name, state, expires), BYTES_MAX).is_none()
    }

    #[test]
    fn only_the_firing_alerts_of_a_moved_group_are_withdrawn() {
        let expires = time::now().plus(Duration::from_secs(86_400));
        let mut queue = Queue::default();
        for (name, firing_in) in [("moved", Some(1)), ("resolved", None), ("other", Some(2))] {
            let alert = Alert { firing_in, ..alert(name, name, expires) };
            queue.push(&Labels::default(), alert, BYTES_MAX);
        }

        queue.withdraw(&BTreeSet::from([1]));
        assert_eq!(deliver(&mut queue), "[resolved,other]");
        assert_eq!(queue.stats().dropped, 0);
    }

    #[test]
    fn a_retry_has_the_newest_state_and_nothing_that_has_expired() {
        let now = time::now();
        let [soon, late] = [1, 9].map(|seconds| now.plus(Duration::from_secs(seconds)));
        let mut queue = Queue::default();
        push(&mut queue, "a", "a fires", late);
        push(&mut queue, "b", "b fires", soon);
        assert_eq!(queue.batch(now).unwrap().body, "[a fires,b fires]");

        let retry = queue.batch(soon).unwrap();
        assert_eq!(retry.body, "[a fires]");
        push(&mut queue, "a", "a is resolved", late);
        queue.delivered(&retry);
        assert_eq!(queue.batch(soon).unwrap().body, "[a is resolved]");
        assert_eq!(queue.stats().dropped, 1);
    }

    #[test]
    fn a_full_queue_drops_the_oldest_alert_and_says_so() {
        let now = time::now();
        let mut queue = Queue::default();
        for number in 0..=ALERTS_MAX {
            let name = number.to_string();
            let has_room = push(&mut queue, &name, &name, now.plus(Duration::from_secs(1)));
            assert_eq!(has_room, number < ALERTS_MAX);
        }

        let body = queue.batch(now).unwrap().body;
        assert!(body.starts_with("[1,2,") && body.ends_with(",256]"), "{body}");
    }

    #[test]
    fn a_storm_neither_displaces_nor_delays_the_alerts_of_other_tenants() {
        for (count, padding) in
            [(2 * ALERTS_MAX, 0), (1_000, 10_000), (20, BATCH_BYTES), (1, BYTES_MAX)]
        {
            let heap = m3_testing::heap::Measurement::start();
            let mut queue = Queue::default();
            fire(&mut queue, "quiet", 1, 0);
            fire(&mut queue, "noisy", count, padding);
            fire(&mut queue, "tardy", 1, 0);
            assert!(heap.usage().retained_bytes <= BYTES_MAX as u64, "{:?}", heap.usage());

            if padding == BATCH_BYTES {
                assert!(!deliver(&mut queue).contains(','), "a large alert has its own request");
            }
            assert!(deliver(&mut queue).contains("quiet0,tardy0"), "{count} of {padding} bytes");
        }
    }

    #[test]
    fn every_alert_is_sent_although_all_are_repeated_faster_than_that() {
        for (tenants, count) in [(1, 2 * BATCH_ALERTS), (2 * BATCH_ALERTS, 1)] {
            let mut queue = Queue::default();
            let mut sent = BTreeSet::new();
            for _ in 0..2 {
                (0..tenants).for_each(|tenant| fire(&mut queue, &format!("{tenant}-"), count, 0));
                sent.extend(
                    deliver(&mut queue).trim_matches(['[', ']']).split(',').map(str::to_owned),
                );
            }
            assert_eq!(sent.len(), tenants * count);
        }
    }

    #[test]
    fn a_rejection_drops_only_the_alerts_of_the_tenant_that_caused_it() {
        let mut queue = Queue::default();
        fire(&mut queue, "bad", 1, 0);
        fire(&mut queue, "good", 2, 0);
        for expected in ["[bad0,good0,good1]", "[bad0]"] {
            let batch = queue.batch(time::now()).unwrap();
            assert_eq!(batch.body, expected);
            queue.rejected(&batch);
        }

        assert_eq!(deliver(&mut queue), "[good0,good1]");
        assert_eq!((queue.stats().dropped, queue.stats().length, queue.bytes()), (1, 0, 0));
    }
}
