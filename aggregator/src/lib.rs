//! What aggregated namespaces hold: the values of windows of time, by mapping and rollup rules.
//!
//! A series' samples, sorted into windows as they arrive:
//! [`kinds`] (which aggregations there are), [`summary`] (what a window's value is computed from),
//! [`windows`] (the open windows of one resolution), [`transform`].
//!
//! What is made of them: [`filter`] (which series a rule concerns), [`rules`] (the rules and their
//! document), [`rule_set`] (all rules together), [`plan`] (what they say about one series).
//!
//! For values without a time: [`untimed`], with [`distribution`] for quantiles.
//!
//! Always holds: no I/O, no clock. A window's value is a function of the samples that storage holds
//! for it. A summary that was kept while samples arrived is only the cheap way to that value: where
//! it is in doubt, the caller reads the samples again and replaces it.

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
pub use rules::{MappingRule, RollupRule, RuleError};
pub use summary::Summary;
pub use transform::{Transform, TransformState};
pub use untimed::Untimed;
pub use windows::{ClosedWindow, Observed, Slot, Windows};
