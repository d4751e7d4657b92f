//! Downsampling: aggregates samples into time windows, by mapping and rollup rules.
//!
//! Aggregating a series' samples as they arrive: [`kinds`] (the aggregations), [`summary`] (the
//! running aggregate of a window), [`windows`] (the windows of one resolution), [`transform`].
//!
//! Rules: [`filter`] (which series a rule matches), [`rules`] (the rules and their configuration),
//! [`rule_set`] (all rules, compiled), [`plan`] (what they store for one series).
//!
//! For values without a timestamp: [`untimed`], with [`distribution`] for quantiles.
//!
//! Always holds: no I/O, no clock. A window's value is a function of the samples that storage holds
//! for it. A summary that was updated while samples arrived is only a cache of that value: if it is
//! in doubt, the caller reads the samples again.

mod cover;
pub mod distribution;
pub mod filter;
pub mod kinds;
pub mod plan;
pub mod rule_set;
pub mod rules;
pub mod summary;
pub mod transform;
pub mod untimed;
pub mod windows;
mod wire;

pub use cover::Cover;
pub use filter::Filter;
pub use kinds::{Aggregation, MetricKind};
pub use plan::{Output, Plan, Reach, Rollup, Source, Target};
pub use rule_set::{Explanation, RuleSet};
pub use rules::document::{Rules, RulesDocument};
pub use rules::{MappingRule, RollupRule, RuleError, RuleKind};
pub use summary::Summary;
pub use transform::{Transform, TransformState};
pub use untimed::Untimed;
pub use windows::{InDoubt, Observed, Slot, Windows};
