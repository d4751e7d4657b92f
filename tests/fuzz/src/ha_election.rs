//! The election of an HA pair and a claim to it, each a line of JSON as other nodes send them.

use m3_ha::arbiter::{Decision, Request};
use m3_ha::election::{Election, Timing};
use std::time::Duration;

/// A claim takes no time from another replica.
///
/// # Panics
/// If it does.
pub fn run(data: &[u8]) {
    let (election, request) = data.split_at(data.iter().position(|b| *b == b'\n').unwrap_or(0));
    drop(Decision::decode(request));
    let Some((before, request)) = Election::decode(election).zip(Request::decode(request)) else {
        return;
    };

    assert_eq!(Election::decode(&before.encode()).as_ref(), Some(&before));
    let timing = Timing::new(Duration::from_secs(30));
    let held = before.hold(&request.claim, timing);
    for after in before.grant(&request.claim, timing).into_iter().chain([held]) {
        assert!(after.terms.is_sorted_by(|a, b| a.until_ms < b.from_ms), "{after:?}");
        for term in &before.terms {
            for now in [term.from_ms, term.until_ms].iter().filter_map(|ms| after.term_at(*ms)) {
                assert_eq!(now.replica, term.replica);
            }
        }
    }
}
