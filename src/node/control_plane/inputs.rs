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
use m3_io::time;
use m3_metric::Span;
use m3_metric::murmur3::murmur3_32;
use m3_metric::wire::Wire;

/// The key of the digest of the rules, and the time at which they were adopted.
const SINCE_KEY: &str = "_m3ring/inputs-since";
/// A time that is too early by less than this stays, since reads allow for a larger error.
const TOLERANCE: Span = Span::from_s(10);

/// When this process adopted new rules, if it has and no time is known or that is clearly earlier.
fn if_later(adopted_ns: Option<i64>, known_ns: Option<i64>) -> Option<i64> {
    let adopted_ns = adopted_ns?;
    let is_later = |known_ns: i64| adopted_ns.saturating_sub(known_ns) > TOLERANCE.0;
    known_ns.is_none_or(is_later).then_some(adopted_ns)
}

impl ControlPlane {
    /// The time at which this process adopted new rules, if that should replace `known_ns`.
    fn new_date(&self, known_ns: Option<i64>) -> Option<i64> {
        let ago_ns = self.rules_adopted_at.get().map(|at| time::now().since(at).as_nanos() as i64);
        if_later(ago_ns.map(|ago_ns| self.time().latest_ns().saturating_sub(ago_ns)), known_ns)
    }

    /// Whether the cluster's time shows that the rules were adopted later than is recorded.
    pub(super) fn are_inputs_dated_too_early(&self) -> bool {
        self.inputs.get().is_some_and(|inputs| self.new_date(Some(inputs.since_ns)).is_some())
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
            self.rules_adopted_at.set(Some(time::now()));
        }

        let new_ns = self.new_date(known_ns);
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

    #[test]
    fn a_date_is_only_corrected_to_a_clearly_later_one() {
        assert_eq!(if_later(Some(4998 * S), None), Some(4998 * S));
        assert_eq!(if_later(Some(4998 * S), Some(3596 * S)), Some(4998 * S));
        assert_eq!(if_later(Some(4998 * S), Some(4995 * S)), None);
        assert_eq!(if_later(Some(4998 * S), Some(9000 * S)), None);
        assert_eq!(if_later(None, Some(3596 * S)), None, "rules from before a start keep theirs");
    }
}
