//! `m3ring import m3`, with files that a real M3DB wrote. Unit tests compare each sample.

use super::run;
use crate::graphite::{render, start, values};
use crate::harness::assert_contains;

const FIXTURE: &str =
    concat!(env!("CARGO_MANIFEST_DIR"), "/tools/migration/src/m3db/tests/fixture");
const BLOCK_S: i64 = 1_798_398_000;

#[test]
fn the_file_sets_of_m3db_are_queried_with_promql_and_graphite() {
    let node = start();
    let (code, text) = run(&node, &["import", "m3", FIXTURE, "--source-namespace", "default"]);
    assert_eq!(code, Some(1), "{text}");
    assert_contains(&text, &["it has no namespace \"default\", but these: fixture"]);
    let (_, text) = run(&node, &["import", "m3", FIXTURE, "--prefix", "servers"]);
    assert_contains(&text, &["--prefix is only for m3ring import whisper"]);

    for _ in 0..2 {
        let (code, text) = run(&node, &["import", "m3", FIXTURE]);
        assert_eq!(code, Some(0), "{text}");
        assert_contains(&text, &["57 samples read, 57 stored", "only in the commit log"]);
        let mut client = node.client();
        assert_eq!(client.number("integers{job='a'}", (BLOCK_S + 10) * 1000), 42.0);
        assert_eq!(client.number("count_over_time(floats[1h])", (BLOCK_S + 1800) * 1000), 16.0);
        let load = values(&render(&mut client, "servers.*.load", (BLOCK_S, BLOCK_S + 180))[0]);
        assert_eq!(Vec::from_iter(load.into_iter().flatten()), [0.0, 0.25, 0.5]);
    }
}
