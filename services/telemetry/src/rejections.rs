//! Rejected writes: counts and recent errors by HTTP status and cause, for the node's status.

use std::cell::RefCell;
use std::cmp::Reverse;
use std::collections::BTreeMap;

/// How many errors are kept for each cause.
const RECENT_MAX: usize = 5;

#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct RejectedWrite {
    /// Milliseconds since the epoch.
    pub at_ms: i64,
    /// The error message.
    pub text: String,
    /// The client's IP address, after its user name if it has one.
    pub client: String,
}

/// The rejected writes with one cause.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct CauseStats {
    /// Requests since the start.
    pub count: u64,
    /// The last errors, newest first. The last one of each client is kept in preference to older
    /// ones of any client, so that a busy client does not hide the others.
    pub recent: Vec<RejectedWrite>,
}

/// The rejected writes with one HTTP status, by cause.
pub type RejectionsByCause = BTreeMap<&'static str, CauseStats>;

/// The rejected writes of one core, by HTTP status.
#[derive(Debug, Default)]
pub struct Rejections(RefCell<BTreeMap<u16, RejectionsByCause>>);

impl Rejections {
    pub fn record(&self, status: u16, cause: &'static str, write: RejectedWrite) {
        let mut by_status = self.0.borrow_mut();
        let stats = by_status.entry(status).or_default().entry(cause).or_default();
        stats.add(CauseStats { count: 1, recent: vec![write] });
    }

    #[must_use]
    pub fn by_status(&self) -> BTreeMap<u16, RejectionsByCause> {
        self.0.borrow().clone()
    }
}

impl CauseStats {
    /// Adds later rejections, or those of another core.
    pub fn add(&mut self, other: Self) {
        self.count += other.count;
        self.recent.splice(0..0, other.recent);
        self.recent.sort_by_key(|write| Reverse(write.at_ms));
        while self.recent.len() > RECENT_MAX {
            let all = &self.recent;
            let is_repeat = |at: &usize| all[..*at].iter().any(|one| one.client == all[*at].client);
            let dropped = (0..all.len()).rfind(is_repeat).unwrap_or(all.len() - 1);
            self.recent.remove(dropped);
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_busy_client_does_not_hide_the_errors_of_others() {
        let mut sum = CauseStats::default();
        for at_ms in [1, 9, 2, 8, 3, 7, 4, 6] {
            let client = if at_ms == 2 { "quiet" } else { "busy" }.to_owned();
            let write = RejectedWrite { at_ms, client, text: String::new() };
            sum.add(CauseStats { count: 2, recent: vec![write] });
        }
        let kept: Vec<_> = sum.recent.iter().map(|write| write.at_ms).collect();
        assert_eq!((sum.count, kept), (16, vec![9, 8, 7, 6, 2]));
    }
}
