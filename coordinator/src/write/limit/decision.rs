//! What a node has decided about a series, in one word of the routes: its tenant, the leader's
//! verdict, and the time of that.

use crate::rpc::SeriesVerdict;
use crate::tenants::registry::{NUMBER_BITS, Registry};
use m3_io::time::Monotonic;

const VERDICT_BITS: u32 = 3;
const VERDICTS: [SeriesVerdict; 5] = [
    SeriesVerdict::Pending,
    SeriesVerdict::Admitted,
    SeriesVerdict::Unchecked,
    SeriesVerdict::BeyondTotal,
    SeriesVerdict::BeyondMetric,
];
/// After so many ticks, the next sample of an admitted series renews it at its leader.
const RENEWAL_TICKS: u32 = 3;

/// Zero is no decision.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) struct Decision(pub u64);

/// Whether a decision can be used.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Validity {
    Valid,
    /// It can, and the leader is to be told that the series still gets samples.
    Due,
    Expired,
}

impl Decision {
    /// Differs from every word of the routes.
    pub(super) const IMPOSSIBLE: Self = Self(u64::MAX);

    pub(super) fn new(tenant: u32, verdict: SeriesVerdict, at: Monotonic) -> Self {
        debug_assert!(tenant >> NUMBER_BITS == 0 && VERDICTS[verdict as usize] == verdict);
        let at_ms = at.0 / 1_000_000;
        Self((at_ms << NUMBER_BITS | u64::from(tenant)) << VERDICT_BITS | verdict as u64)
    }

    /// The number of the tenant.
    pub(super) const fn tenant(self) -> u32 {
        (self.0 >> VERDICT_BITS) as u32 % (1 << NUMBER_BITS)
    }

    pub(super) const fn verdict(self) -> SeriesVerdict {
        VERDICTS[self.0 as usize % (1 << VERDICT_BITS)]
    }

    const fn at_ns(self) -> u64 {
        (self.0 >> (VERDICT_BITS + NUMBER_BITS)) * 1_000_000
    }
}

/// The earliest times of the decisions that can be used now.
pub(super) struct Cutoffs {
    renewed_ns: u64,
    /// The leader may have given the place of an older series to another one.
    admitted_ns: u64,
    /// For all other verdicts.
    rejected_ns: u64,
}

impl Cutoffs {
    pub(super) fn new(registry: &Registry, now: Monotonic) -> Self {
        let ago = |time: std::time::Duration| now.0.saturating_sub(time.as_nanos() as u64);
        let tick = registry.tick();
        Self {
            renewed_ns: ago(tick * RENEWAL_TICKS),
            admitted_ns: ago(registry.window - tick),
            rejected_ns: ago(tick).max(registry.limits_changed().0 + 1),
        }
    }

    #[inline]
    pub(super) const fn validity(&self, decision: Decision) -> Validity {
        let at_ns = decision.at_ns();
        match decision.verdict() {
            SeriesVerdict::Admitted if at_ns >= self.renewed_ns => Validity::Valid,
            SeriesVerdict::Admitted if at_ns >= self.admitted_ns => Validity::Due,
            SeriesVerdict::Admitted | SeriesVerdict::Pending => Validity::Expired,
            _ if at_ns >= self.rejected_ns => Validity::Valid,
            _ => Validity::Expired,
        }
    }
}
