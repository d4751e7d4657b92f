//! The bytes between nodes stay what `tests/fuzz/rpcs.txt` has pinned.

use m3_coordinator::rpc::{self, Rpc, Visitor};
use m3_fuzz::requests::Exchange;
use std::collections::BTreeSet;
use std::fs;

fn line(exchange: &Exchange) -> String {
    let hex = |bytes: &[u8]| bytes.iter().map(|byte| format!("{byte:02x}")).collect::<String>();
    let Exchange { kind, request, response } = exchange;
    format!("now {kind} {} {}.", hex(request), hex(response))
}

#[test]
fn pinned_messages_are_decoded_and_encoded_as_before() {
    let pinned: Vec<_> = Exchange::pinned().collect();
    let mut wrong = Vec::new();
    for group in pinned.split_inclusive(|(by, _)| *by == "now") {
        let (_, expected) = group.last().unwrap();
        let encoded = group.iter().map(|(_, exchange)| exchange.encode_again().unwrap());
        wrong.extend(encoded.filter(|found| found != expected).map(|found| line(&found)));
    }

    assert!(wrong.is_empty(), "encoded differently:\n{}", wrong.join("\n"));
}

#[test]
fn every_rpc_has_its_own_kind_and_is_pinned_and_fuzzed() {
    struct All(BTreeSet<u8>);
    impl Visitor for All {
        fn visit<R: Rpc>(&mut self) {
            assert!(self.0.insert(R::KIND), "{}", R::KIND);
        }
    }

    let mut all = All(BTreeSet::new());
    rpc::for_each(&mut all);
    assert_eq!(all.0, Exchange::pinned().map(|(_, one)| one.kind).collect());

    let corpus = fs::read_dir(concat!(env!("CARGO_MANIFEST_DIR"), "/tests/fuzz/corpus/requests"));
    let inputs = corpus.unwrap().map(|file| fs::read(file.unwrap().path()).unwrap());
    let fuzzed: BTreeSet<u8> = inputs.filter_map(|bytes| bytes.first().copied()).collect();
    assert!(all.0.is_subset(&fuzzed), "run `cargo run -p m3-fuzz --example seeds`");
}
