//! Since when an aggregator gets the inputs of its present rules.
//!
//! Coordinators send a tier only the series that rules aggregate. So it lacks samples from before
//! it was created and before each change of the rules, and reads those from the storage nodes. The
//! time is persisted, so that a restart causes no such reads.
//!
//! A time that is too early would hide those samples. So it is taken from the cluster's clocks, and
//! corrected if the rules were adopted before the other nodes' clocks were known.

use super::ControlPlane;
use m3_cluster::{Error, Kv};
use m3_dbnode::catalog::AggregatorInputs;
use m3_io::time::{self, Monotonic};
use m3_metric::Span;
use m3_metric::murmur3::murmur3_32;
use m3_metric::wire::Wire;

/// The key of the digest of the rules, and the time at which they were adopted.
const SINCE_KEY: &str = "_m3ring/inputs-since";
/// A time that is too early by less than this stays, since reads allow for a larger error.
const TOLERANCE: Span = Span::from_s(10);

/// When this process adopted new rules, by the last reading of the cluster's time.
#[derive(Clone, Copy, Debug)]
pub(super) struct Adoption {
    /// `None` while the rules are those from before the start.
    at: Option<Monotonic>,
    read_at: Monotonic,
    read_ns: i64,
}

impl Default for Adoption {
    fn default() -> Self {
        Self { at: None, read_at: time::now(), read_ns: time::wall_ns() }
    }
}

impl Adoption {
    /// The time of the adoption, if that is clearly after `known_ns`.
    fn later_than(self, known_ns: Option<i64>) -> Option<i64> {
        let after_reading_ns = self.at?.0.cast_signed() - self.read_at.0.cast_signed();
        let adopted_ns = self.read_ns.saturating_add(after_reading_ns);
        let is_later = |known_ns: i64| adopted_ns.saturating_sub(known_ns) > TOLERANCE.0;
        known_ns.is_none_or(is_later).then_some(adopted_ns)
    }
}

impl ControlPlane {
    /// Notes the cluster's time. Returns whether it shows that the inputs are dated too early.
    pub(super) fn read_clock(&self, now_ns: i64) -> bool {
        let adoption = Adoption { read_at: time::now(), read_ns: now_ns, ..self.adoption.get() };
        self.adoption.set(adoption);
        self.inputs.get().is_some_and(|of| adoption.later_than(Some(of.since_ns)).is_some())
    }

    /// On an aggregator, records the time if the rules, their namespaces or the tier have changed.
    pub(super) async fn date_inputs(&self) -> Result<(), Error> {
        let Some(inputs) = self.inputs.get() else { return Ok(()) };
        let policies = self.rules.borrow().policies.clone();
        let mut bytes = Vec::new();
        (policies.all, policies.automatic).write(&mut bytes);
        let prefix = format!("{:08x} ", murmur3_32(self.rules_digest(), &bytes));

        let stored = self.kv.get(SINCE_KEY).await?;
        let known_ns = stored.and_then(|stored| {
            std::str::from_utf8(&stored.value).ok()?.strip_prefix(&prefix)?.parse().ok()
        });
        if known_ns.is_none() {
            self.adoption.update(|adoption| Adoption { at: Some(time::now()), ..adoption });
        }

        let new_ns = self.adoption.get().later_than(known_ns);
        if let Some(since_ns) = new_ns {
            self.kv.set(SINCE_KEY, format!("{prefix}{since_ns}").into_bytes()).await?;
        }
        let since_ns = new_ns.or(known_ns).expect("rules that are not known are adopted now");
        self.inputs.set(Some(AggregatorInputs { since_ns, ..inputs }));
        Ok(())
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const S: i64 = 1_000_000_000;

    fn at(seconds: u64) -> Monotonic {
        Monotonic(seconds * S.unsigned_abs())
    }

    #[test]
    fn rules_are_dated_by_the_last_reading_of_the_cluster_time() {
        let adoption = Adoption { at: Some(at(101)), read_at: at(100), read_ns: 5000 * S };
        assert_eq!(adoption.later_than(None), Some(5001 * S));
    }

    #[test]
    fn a_date_from_a_clock_that_was_behind_is_corrected() {
        let adoption = Adoption { at: Some(at(1)), read_at: at(3), read_ns: 5000 * S };
        assert_eq!(adoption.later_than(Some(3596 * S)), Some(4998 * S));
        assert_eq!(adoption.later_than(Some(4995 * S)), None);
        assert_eq!(adoption.later_than(Some(9000 * S)), None);
    }

    #[test]
    fn the_date_of_rules_from_before_the_start_stays() {
        let adoption = Adoption { at: None, read_at: at(3), read_ns: 5000 * S };
        assert_eq!(adoption.later_than(Some(1000 * S)), None);
    }
}
