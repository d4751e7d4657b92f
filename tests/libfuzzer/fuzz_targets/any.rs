//! Every target under libFuzzer; `M3RING_FUZZ_TARGET` names the one to run. A program for each
//! would take long to link.
#![no_main]

use m3_fuzz::TARGETS;
use std::sync::LazyLock;

static RUN: LazyLock<fn(&[u8])> = LazyLock::new(|| {
    let name = std::env::var("M3RING_FUZZ_TARGET").unwrap_or_default();
    match TARGETS.iter().find(|target| target.0 == name) {
        Some(target) => target.1,
        None => panic!("M3RING_FUZZ_TARGET={name:?}: name a target of tests/fuzz/src/lib.rs"),
    }
});

libfuzzer_sys::fuzz_target!(|data: &[u8]| RUN(data));
