//! When an alert expires in Alertmanager, and when a leader that may have been replaced extends it
//! (decision 0069). A period is the resend delay or the group's interval, whichever is longer.

/// A firing alert expires once this many sends are missing.
pub const PERIODS_TO_EXPIRY: i64 = 4;

/// Whether a leader that may have been replaced sends a firing alert that would end at `ends_ms`.
/// `listed_ends_ms` is its end in Alertmanager, which does not list resolved alerts.
///
/// An alert that was sent recently is left alone, since its sender may be about to resolve it.
#[must_use]
pub fn needs_extension(listed_ends_ms: Option<i64>, ends_ms: i64, period_ms: i64) -> bool {
    listed_ends_ms.is_some_and(|listed_ms| listed_ms <= ends_ms - period_ms * 3 / 2)
}

/// Explores all orders of events of one alert, a leader that is cut off, and its successors.
#[cfg(test)]
mod tests {
    use super::*;
    use std::collections::BTreeSet;

    const PERIOD: i64 = 4;
    const EXPIRY: i64 = PERIODS_TO_EXPIRY * PERIOD;

    #[derive(Clone, Copy, Default, PartialEq, Eq, PartialOrd, Ord)]
    struct State {
        /// Ticks until the alert ends in Alertmanager.
        left: i64,
        is_resolved: bool,
        /// Ticks since the old leader has read Alertmanager.
        old_idle: i64,
        /// Whether it has decided to send, and its request is under way.
        is_old_sending: bool,
        /// Ticks since the successor has sent the alert, if there is one.
        new_idle: Option<i64>,
    }

    fn next_states(state: State, sends: fn(Option<i64>) -> bool, has_race: bool) -> Vec<State> {
        let mut next = vec![State { new_idle: None, ..state }];
        if state.is_old_sending {
            next.push(State { left: EXPIRY, is_old_sending: false, ..state });
        } else if state.old_idle == PERIOD {
            let is_old_sending = sends((state.left > 0).then_some(state.left));
            next.push(State { old_idle: 0, is_old_sending, ..state });
        } else if state.new_idle < Some(PERIOD) {
            let left = (state.left - 1).max(0);
            let new_idle = state.new_idle.map(|ticks| ticks + 1);
            next.push(State { left, old_idle: state.old_idle + 1, new_idle, ..state });
        }

        let takes_over = state.new_idle.is_none() && (has_race || !state.is_old_sending);
        if takes_over || state.new_idle > Some(0) {
            next.push(State { left: 0, is_resolved: true, new_idle: Some(0), ..state });
            if !state.is_resolved {
                next.push(State { left: EXPIRY, new_idle: Some(0), ..state });
            }
        }
        next
    }

    /// `has_race` lets a successor's first request fall between the old leader's two requests.
    fn violations(sends: fn(Option<i64>) -> bool, has_race: bool) -> Vec<&'static str> {
        let mut open = vec![State { left: EXPIRY, ..State::default() }];
        let mut seen = BTreeSet::new();
        let mut found = BTreeSet::new();

        while let Some(state) = open.pop() {
            if state.is_resolved == (state.left > 0) {
                found.insert(if state.is_resolved { "revived" } else { "expired" });
            } else if seen.insert(state) {
                open.extend(next_states(state, sends, has_race));
            }
        }
        Vec::from_iter(found)
    }

    #[test]
    fn an_alert_is_neither_revived_nor_left_to_expire() {
        let rule = |listed| needs_extension(listed, EXPIRY, PERIOD);
        assert_eq!(violations(rule, false), [""; 0]);
        // Alertmanager has no conditional write.
        assert_eq!(violations(rule, true), ["revived"]);
    }

    #[test]
    fn simpler_rules_fail() {
        assert_eq!(violations(|_| true, false), ["revived"]);
        assert_eq!(violations(|_| false, false), ["expired"]);
        assert_eq!(violations(|listed| listed.is_some(), false), ["revived"]);
    }
}
