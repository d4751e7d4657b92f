//! The settings of repair, which compares replicas: M3's `db.repair`.

use m3_coordinator::replica::RepairOptions;
use std::time::Duration;

/// M3's types of repair. Every sweep is a full one here, the newest block first.
pub(super) const TYPES: &[&str] = &["default", "only_compare"];

#[derive(Clone, Debug, PartialEq, Eq)]
pub struct RepairConfig {
    pub is_enabled: bool,
    /// `default` or `only_compare`.
    pub kind: String,
    /// The pause between two sweeps.
    pub interval: Duration,
    /// The longest pause between two blocks.
    pub throttle: Duration,
    /// Rate limit for data from other replicas, in bytes per second; zero means no limit.
    pub rate_max: u64,
}

impl Default for RepairConfig {
    /// M3's defaults, except that M3 has repair disabled.
    fn default() -> Self {
        let interval = Duration::from_secs(60);
        let throttle = Duration::from_secs(90);
        Self {
            is_enabled: true,
            kind: TYPES[0].to_owned(),
            interval,
            throttle,
            rate_max: 200 << 20,
        }
    }
}

impl RepairConfig {
    #[must_use]
    pub fn options(&self) -> RepairOptions {
        let Self { is_enabled, interval, throttle, rate_max, .. } = *self;
        let interval = if interval.is_zero() { Self::default().interval } else { interval };
        RepairOptions {
            is_enabled,
            only_compares: self.kind == TYPES[1],
            interval,
            throttle,
            rate_max,
        }
    }
}
