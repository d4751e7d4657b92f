//! The retentions that a node had before its recent changes, for as long as those can be undone.
//!
//! Every change is noted here, whether it comes from a flag, a file, the API or another node. What
//! it hides is measured afterwards, and a change that hides nothing is forgotten.

use super::Policy;
use m3_metric::{NamespaceId, Span};
use serde::{Deserialize, Serialize};
use std::collections::BTreeMap;

/// The most changes that are remembered. Further ones are combined with the last of those.
const CHANGES_MAX: usize = 4;

/// Everything that decides for how long samples are kept.
#[derive(Clone, Debug, Default, PartialEq, Serialize, Deserialize)]
pub struct RetentionSettings {
    pub policy: Policy,
    /// The retention of each namespace in nanoseconds, by its number.
    pub namespaces: BTreeMap<u32, i64>,
}

impl RetentionSettings {
    #[must_use]
    pub fn of_namespace(&self, id: NamespaceId) -> Option<Span> {
        self.namespaces.get(&id.0).copied().map(Span)
    }
}

/// Two settings to compare.
#[derive(Clone, Debug, PartialEq)]
pub struct Change {
    pub before: RetentionSettings,
    pub after: RetentionSettings,
}

impl Change {
    /// The retentions of a namespace before and after, if both have it and they differ.
    #[must_use]
    pub fn of_namespace(&self, id: NamespaceId) -> Option<(Span, Span)> {
        let both = self.before.of_namespace(id).zip(self.after.of_namespace(id));
        both.filter(|(before, after)| before != after)
    }

    fn may_hide(&self) -> bool {
        let is_shorter = |number: &u32| {
            self.of_namespace(NamespaceId(*number)).is_some_and(|(before, after)| after < before)
        };
        self.before.policy != self.after.policy || self.before.namespaces.keys().any(is_shorter)
    }
}

#[derive(Clone, Debug, Serialize, Deserialize)]
struct Replaced {
    settings: RetentionSettings,
    /// The node's uptime when they were replaced.
    at_ms: u64,
    /// What the current settings hide of that which these showed; `None` until it is measured.
    #[serde(skip)]
    losses: Option<Vec<String>>,
}

/// The current settings, and those that they have replaced.
#[derive(Clone, Debug, Default, Serialize, Deserialize)]
pub struct History {
    current: Option<RetentionSettings>,
    /// The oldest first.
    replaced: Vec<Replaced>,
    /// By namespace number: how far a retention that was raised since may have freed samples.
    #[serde(default)]
    freed_until_ns: BTreeMap<u32, i64>,
}

impl History {
    /// Records the namespaces whose retention `after` raises. Call it before [`Self::note`].
    pub fn note_raised(&mut self, after: &RetentionSettings, clock_ns: i64) {
        for (number, before_ns) in self.current.iter().flat_map(|of| &of.namespaces) {
            // A shorter retention that can still be undone has freed nothing.
            let held = self.replaced.iter().filter_map(|one| one.settings.namespaces.get(number));
            let before_ns = held.fold(before_ns, Ord::max);
            if after.namespaces.get(number).is_some_and(|after_ns| after_ns > before_ns) {
                let until_ns = self.freed_until_ns.entry(*number).or_insert(i64::MIN);
                *until_ns = clock_ns.saturating_sub(*before_ns).max(*until_ns);
            }
        }
    }

    #[must_use]
    pub const fn freed_until_ns(&self) -> &BTreeMap<u32, i64> {
        &self.freed_until_ns
    }

    /// Records the settings in force. Returns whether they are new. Unless the node `has_samples`,
    /// the earlier ones are forgotten.
    pub fn note(
        &mut self,
        mut after: RetentionSettings,
        uptime_ms: u64,
        has_samples: bool,
    ) -> bool {
        // A deleted namespace may be created again with its samples, and with another retention.
        for (number, retention_ns) in self.current.iter().flat_map(|of| &of.namespaces) {
            after.namespaces.entry(*number).or_insert(*retention_ns);
        }
        if self.current.as_ref() == Some(&after) {
            return false;
        }

        let before = self.current.replace(after.clone()).filter(|_| has_samples);
        self.replaced.retain(|one| one.settings != after);
        self.replaced.iter_mut().for_each(|one| one.losses = None);

        if let Some(change) = before.map(|before| Change { before, after }).filter(Change::may_hide)
        {
            match self.replaced.get_mut(CHANGES_MAX - 1) {
                Some(last) => last.at_ms = uptime_ms,
                None => self.replaced.push(Replaced {
                    settings: change.before,
                    at_ms: uptime_ms,
                    losses: None,
                }),
            }
        }
        true
    }

    /// Forgets the changes that are older than `hold_ms`, or hide nothing. Returns whether there
    /// were any.
    pub fn expire(&mut self, uptime_ms: u64, hold_ms: u64) -> bool {
        let count = self.replaced.len();
        self.replaced.retain(|one| {
            let is_held = uptime_ms.saturating_sub(one.at_ms) < hold_ms;
            is_held && !one.losses.as_ref().is_some_and(Vec::is_empty)
        });
        self.replaced.len() < count
    }

    /// A change from earlier settings to the current ones that has yet to be measured.
    #[must_use]
    pub fn unmeasured(&self) -> Option<Change> {
        let replaced = self.replaced.iter().find(|one| one.losses.is_none())?;
        Some(Change { before: replaced.settings.clone(), after: self.current.clone()? })
    }

    /// Records what a change hides, unless the settings have changed again.
    pub fn set_losses(&mut self, change: &Change, losses: Vec<String>) {
        let is_current = self.current.as_ref() == Some(&change.after);
        let replaced = self.replaced.iter_mut().find(|one| one.settings == change.before);
        if let Some(replaced) = replaced.filter(|_| is_current) {
            replaced.losses = Some(losses);
        }
    }

    /// What the oldest change hides, and the uptime at which it was made.
    #[must_use]
    pub fn first_losses(&self) -> Option<(&[String], u64)> {
        let mut all =
            self.replaced.iter().filter_map(|one| Some((one.losses.as_deref()?, one.at_ms)));
        all.find(|(losses, _)| !losses.is_empty())
    }
}
