//! How an aggregator tier and the storage nodes divide the windows, and so the samples
//! (decision 0043).
//!
//! A window belongs to the side that is in charge at its start. The side that takes over gets all
//! samples at once, so that its first rates have a previous value. The former side gets those of
//! its own windows.

use super::Catalog;
use m3_cluster::admin::TierSwitch;
use m3_metric::Span;
use m3_shard::StoreOptions;

/// Which samples each side needs for its windows, while there is a tier.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct TierRouting {
    /// The storage nodes aggregate the samples before this time.
    pub storage_until_ns: i64,
    /// The tier aggregates the samples before this time.
    pub tier_until_ns: i64,
}

impl TierRouting {
    /// Whether the tier is deleted, and only finishes its windows.
    #[must_use]
    pub const fn is_deleted(self) -> bool {
        self.tier_until_ns != i64::MAX
    }
}

/// The end of the last window that begins before `at_ns`.
#[must_use]
pub const fn last_window_end(resolution: Span, at_ns: i64) -> i64 {
    at_ns.saturating_add((resolution.0 - at_ns.rem_euclid(resolution.0)) % resolution.0)
}

impl Catalog {
    /// Gives this node its side of a switch. `input_retention` is set on an aggregator.
    #[must_use]
    pub fn with_tier(mut self, switch: Option<&TierSwitch>, input_retention: Option<Span>) -> Self {
        self.input_retention = input_retention;
        let (Some(switch), config) = (switch, &self.downsampling) else { return self };
        let ends = config.resolutions().into_iter().map(|one| last_window_end(one, switch.at_ns));
        let until_ns = ends.max().unwrap_or(switch.at_ns).min(i64::MAX - 1);
        self.tier = if switch.to_tier {
            Some(TierRouting { storage_until_ns: until_ns, tier_until_ns: i64::MAX })
        } else {
            let routing = TierRouting { storage_until_ns: i64::MAX, tier_until_ns: until_ns };
            switch.former.as_ref().map(|_| routing)
        };
        self
    }

    /// The store options of the inputs namespace.
    pub(super) fn input_options(&self) -> StoreOptions {
        self.downsampling.input_options(self.input_retention)
    }
}
