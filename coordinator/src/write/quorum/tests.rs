//! The client's response, by the responses of three replicas.

use super::*;
use m3_cluster::placement::{Instance, Placement, PlacementKind};
use m3_cluster::topology::{Topology, WriteLevel};
use m3_io::oneshot;
use m3_metric::ShardSet;

const SAMPLES: u64 = 10;

fn stored() -> WriteOutcome {
    WriteOutcome { accepted: SAMPLES, ..WriteOutcome::default() }
}

fn rejected(
    class: fn(&mut WriteOutcome) -> &mut RejectedSamples,
    count: u64,
    why: &str,
) -> WriteOutcome {
    let mut outcome = WriteOutcome { accepted: SAMPLES - count, ..WriteOutcome::default() };
    class(&mut outcome).add(count, why);
    outcome
}

/// The client's response after those of some replicas; `None` if it still waits.
fn decide(level: WriteLevel, responses: &[(&str, WriteOutcome)]) -> Option<WriteOutcome> {
    let instance =
        |id: &str| Instance { isolation_group: id.to_owned(), ..Instance::local(id, 9000) };
    let instances = ["a", "b", "c"].map(instance).to_vec();
    let mut placement = Placement::init(PlacementKind::Sharded, instances, 12, 3).unwrap();
    ["a", "b", "c"].iter().for_each(|id| placement.mark_available(id));

    let acks = Acks::new(&Topology::new(&placement).unwrap(), level, ShardSet::all(12));
    let (reply, mut decided) = oneshot();
    let mut quorum = Quorum::new(acks, (SAMPLES, 0), reply);
    for (node, counts) in responses {
        quorum.add(node, WriteResponse { counts: counts.clone(), ..WriteResponse::default() });
    }

    decided.try_take().unwrap().map(|response| response.counts)
}

#[test]
fn a_majority_is_enough_whatever_the_third_responds() {
    let memory = rejected(|all| &mut all.unavailable, 10, "memory limit reached");
    let broken = rejected(|all| &mut all.retryable, 1, "disk full");
    let full = rejected(|all| &mut all.exhausted, 3, "too many series");
    assert_eq!(decide(WriteLevel::Majority, &[("a", stored())]), None);

    for third in [memory, broken, full] {
        let responses = [("c", third), ("a", stored()), ("b", stored())];
        assert_eq!(decide(WriteLevel::Majority, &responses[..2]), None);
        assert_eq!(decide(WriteLevel::Majority, &responses), Some(stored()));
        assert_eq!(decide(WriteLevel::One, &responses), Some(stored()));
        assert!(!decide(WriteLevel::All, &responses).unwrap().is_whole());
    }

    assert_eq!(decide(WriteLevel::None, &[]), Some(stored()));
}

#[test]
fn clients_learn_why_too_few_replicas_have_a_write() {
    let memory = rejected(|all| &mut all.unavailable, 10, "memory limit reached");
    let broken = rejected(|all| &mut all.retryable, 1, "disk full");
    let counts = decide(WriteLevel::Majority, &[("a", broken.clone()), ("b", broken.clone())]);
    let text = counts.unwrap().retryable.last.unwrap();
    assert!(text.contains("consistency level majority") && text.contains("disk full"), "{text}");
    let counts = decide(WriteLevel::Majority, &[("a", broken), ("c", memory)]).unwrap();
    assert_eq!((counts.accepted, counts.unavailable.count), (0, SAMPLES));
}

#[test]
fn a_series_limit_that_most_replicas_have_reached_is_reported_as_on_one_node() {
    let full = |count| rejected(|all| &mut all.exhausted, count, "too many series");
    let responses = [("a", full(3)), ("b", full(4)), ("c", stored())];
    assert_eq!(decide(WriteLevel::Majority, &responses[..1]), None);
    assert_eq!(decide(WriteLevel::Majority, &responses), Some(full(4)));
}
