//! Common labels and a series' own, put together as if they had been sorted at once.

use super::*;
use m3_metric::Labels;
use m3_metric::labels::is_canonical;
use m3_testing::Random;
use std::collections::BTreeMap;

#[test]
fn a_series_has_the_common_labels_and_its_own() {
    let mut random = Random::new("labels");
    let names = ["A", "__name__", "a", "job", "le", "z"];

    for _ in 0..2000 {
        let mut common = CommonLabels::default();
        let mut wanted = BTreeMap::new();
        for name in names.iter().rev().filter(|_| random.below(2) == 0) {
            common.push(name, "common");
            wanted.insert(*name, "common");
        }

        common.seal().unwrap();
        let own: Vec<_> =
            names.iter().filter(|_| random.below(3) == 0).map(|name| (*name, "own")).collect();
        wanted.extend(own.iter().copied());

        let mut block = Vec::new();
        let result = common.write(&own, &mut block);
        if wanted.is_empty() {
            assert_eq!(result, Err(LabelError::None));
            continue;
        }

        assert!(result.is_ok() && is_canonical(&block));
        assert_eq!(Labels::from_canonical(&block), Labels::from_pairs(wanted).unwrap());
    }
}

#[test]
fn rules_of_labels_hold() {
    let mut common = CommonLabels::default();
    common.push("a", "1");
    common.push("b", "");
    common.push("a", "2");

    let why = common.seal().unwrap_err().to_string();
    assert!(why.contains("duplicate") && why.contains("a: 1, a: 2"), "{why}");
    common.clear();
    (0..128).for_each(|at| common.push(&format!("l{at}"), "v"));
    common.seal().unwrap();

    let mut block = Vec::new();
    assert!(common.write(&[("l5", "w")], &mut block).is_ok(), "it replaces a label");
    let many = LabelError::TooMany { count: 129, max: 128 };
    assert_eq!(common.write(&[("m", "w")], &mut block), Err(many));

    common.clear();
    common.push("long", &"x".repeat(65_536));
    assert!(matches!(common.seal(), Err(LabelError::LiteralTooLong { .. })));
}

#[test]
fn a_batch_is_bounded_in_samples_and_in_label_bytes() {
    let mut common = CommonLabels::default();
    common.push("a", &"x".repeat(1000));
    common.seal().unwrap();

    let mut batch = WriteBatch::default();
    for (limits, wanted) in [
        (DecodeLimits { decoded_bytes: 1 << 20, samples: 3 }, "too many samples"),
        (DecodeLimits { decoded_bytes: 3100, samples: 100 }, "send fewer samples"),
    ] {
        let mut sink = Sink::new(&mut batch, limits);
        (0..3).for_each(|at| sink.add(&common, &[], Timestamp(at), 1.0).unwrap());
        let Err(Rejection::Request(why)) = sink.add(&common, &[], Timestamp(4), 1.0) else {
            panic!("the fourth is too much")
        };
        assert!(why.to_string().contains(wanted), "{why}");
        assert!(why.is_too_large());
        sink.abandon();
        assert!(batch.samples.is_empty() && batch.buffer.is_empty());
    }
}
