//! The bytes between nodes stay what `tests/fuzz/rpcs.txt` has pinned.

use m3_coordinator::rpc::{self, Rpc, Visitor};
use m3_fuzz::requests::Exchange;
use m3_peer::frame::VERSIONS;
use std::collections::BTreeSet;
use std::fs;

const LATEST: u8 = *VERSIONS.end();

fn line(exchange: &Exchange) -> String {
    let hex = |bytes: &[u8]| bytes.iter().map(|byte| format!("{byte:02x}")).collect::<String>();
    let Exchange { kind, version, request, response } = exchange;
    format!("now {kind} {version} {} {}.", hex(request), hex(response))
}

/// Whether two bodies are equal, but for the order of keys in JSON.
fn is_same(a: &[u8], b: &[u8]) -> bool {
    let json = |bytes| serde_json::from_slice::<serde_json::Value>(bytes).ok();
    a == b || json(a).is_some_and(|a| Some(a) == json(b))
}

/// Tags name the fields in version 2, so a field that version 1 reads into another one shows.
#[test]
fn pinned_messages_are_decoded_and_encoded_as_before() {
    let pinned: Vec<_> = Exchange::pinned().collect();
    let mut wrong = Vec::new();
    for group in pinned.chunk_by(|_, (by, _)| *by == "now") {
        let ((_, first), expected) = group.split_first().unwrap();
        let latest = first.convert(LATEST).unwrap();
        assert!(VERSIONS.eq(expected.iter().map(|(_, now)| now.version)), "{}", line(first));
        for (_, now) in expected {
            let found = latest.convert(now.version).unwrap();
            if !is_same(&found.request, &now.request) || !is_same(&found.response, &now.response) {
                wrong.push(line(&found));
            }
        }
    }

    assert!(wrong.is_empty(), "encoded differently:\n{}", wrong.join("\n"));
}

/// Only the results of writes and of series reads have grown, at their ends.
#[test]
fn the_released_version_gets_the_bytes_that_it_sends_itself() {
    for (_, sent) in Exchange::pinned().filter(|(by, _)| *by == "07baa8a") {
        let ours = sent.convert(LATEST).unwrap().convert(sent.version).unwrap();
        assert!(is_same(&ours.request, &sent.request), "{}", line(&ours));
        let has_grown = [17, 21].contains(&sent.kind);
        assert!(has_grown || is_same(&ours.response, &sent.response), "{}", line(&ours));
    }
}

#[test]
fn every_rpc_has_its_own_kind_and_is_pinned_and_fuzzed_in_every_version() {
    struct All(BTreeSet<[u8; 2]>);
    impl Visitor for All {
        fn visit<R: Rpc>(&mut self) {
            VERSIONS.for_each(|version| assert!(self.0.insert([R::KIND, version]), "{}", R::KIND));
        }
    }

    let mut all = All(BTreeSet::new());
    rpc::for_each(&mut all);
    assert_eq!(all.0, Exchange::pinned().map(|(_, one)| [one.kind, one.version]).collect());

    let corpus = fs::read_dir(concat!(env!("CARGO_MANIFEST_DIR"), "/tests/fuzz/corpus/requests"));
    let inputs = corpus.unwrap().map(|file| fs::read(file.unwrap().path()).unwrap());
    let fuzzed: BTreeSet<[u8; 2]> =
        inputs.filter_map(|bytes| bytes.first_chunk().copied()).collect();
    assert!(all.0.is_subset(&fuzzed), "run `cargo run -p m3-fuzz --example seeds`");
}
