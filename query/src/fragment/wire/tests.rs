//! Messages round-trip, their format is stable, and corrupt ones do no harm.

use super::*;
use crate::promql::{parse, plan};
use crate::{Evaluation, FragmentEval, Plan, QueryParams, Samples, Step};
use m3_metric::{ResetHint, STALE_NAN_BITS, slices};
use m3_testing::Random;
use std::fmt::Debug;

const MEMORY_MAX: usize = 1 << 20;

/// One query for each form that a partial result can have.
const QUERIES: [&str; 14] = [
    "m_total",
    "timestamp(m_total)",
    "start_timestamp(m_total)",
    "rate(m_total[2m])",
    "quantile_over_time(0.3, m_total[3m])",
    "increase(m_total[2m] smoothed)",
    "sum by (host) (rate(m_total[2m]))",
    "avg without (host) (m_total)",
    "max(m_total)",
    "count(m_total @ 700)",
    "topk(2, m_total)",
    "bottomk by (host) (1, delta(m_total[3m]))",
    "max_over_time(m_total[3m:1m])",
    "rate(m_total[3m] anchored) / on (host, i) m_total",
];

fn planned(text: &str, instant: bool) -> Plan {
    let params = QueryParams {
        instant,
        samples_max: 100_000,
        uses_starts: true,
        ..QueryParams::range(600_000, if instant { 600_000 } else { 900_000 }, 60_000)
    };
    let mut plan = plan(parse(text).unwrap(), params).unwrap();
    plan.count_samples();
    plan
}

fn bytes_of(write: impl FnOnce(&mut Vec<u8>)) -> Vec<u8> {
    let mut bytes = Vec::new();
    write(&mut bytes);
    bytes
}

/// A random histogram with custom or exponential buckets. Its sum may be NaN, a stale marker or the
/// largest float.
fn histogram(random: &mut Random) -> Histogram {
    let count = f64::from(random.below(50));
    if random.below(3) == 0 {
        return Histogram {
            schema: m3_metric::histogram::SCHEMA_CUSTOM,
            count,
            sum: count,
            positive: vec![(random.below(3), count)],
            bounds: vec![0.1, 2.0],
            ..Histogram::default()
        };
    }

    Histogram {
        schema: random.of(&[0, 3]),
        reset_hint: random.of(&[ResetHint::Unknown, ResetHint::Gauge, ResetHint::Reset]),
        zero_threshold: 0.001,
        zero_count: 1.0,
        count: count + 2.0,
        sum: random.of(&[count, f64::NAN, f64::MAX, f64::from_bits(STALE_NAN_BITS)]),
        positive: vec![(-2, 1.0), (random.below(40), count)],
        ..Histogram::default()
    }
}

/// Evaluates `fragment`, the part of a query that one core computes, over some random series.
fn partial(fragment: &Fragment, random: &mut Random) -> Partial {
    let mut eval = FragmentEval::new(fragment);
    for i in 0..random.below(6) {
        let host = random.of(&["a", "b"]);
        let labels = [("__name__", "m_total"), ("host", host), ("i", &i.to_string())];
        let labels = Labels::from_pairs(labels).unwrap();
        let mut times = Vec::new();
        let mut values = Vec::new();
        let mut histograms = Vec::new();
        let mut starts = Vec::new();
        let has_histograms = random.below(3) == 0;

        for time_ms in (300_000..900_000).step_by(20_000) {
            if random.below(4) == 0 {
                continue;
            }

            if has_histograms && random.below(9) > 0 {
                histograms.push((time_ms, histogram(random)));
            } else {
                times.push(time_ms);
                let any = [f64::from(random.below(99)) / 7.0, f64::NAN, -0.0, f64::INFINITY];
                values.push(if random.below(4) > 0 { any[0] } else { random.of(&any) });
            }
            starts.push((time_ms, time_ms - 5_000));
        }

        let floats = Samples::of_floats(&times, &values);
        let samples = Samples { histograms: &histograms, starts: &starts, ..floats };
        eval.push(labels.as_bytes(), &samples).unwrap();
    }

    eval.finish()
}

/// Evaluates `plan` from `partials`, and formats the result so that floats can be compared exactly.
fn result(plan: &Plan, partials: Vec<Vec<Partial>>) -> String {
    let mut evaluation = Evaluation::new(plan.clone(), partials);
    loop {
        if let Step::Done(result) = evaluation.step() {
            return format!("{result:?}");
        }
    }
}

#[test]
fn partials_of_other_nodes_give_the_same_result() {
    let mut random = Random::or_seed("partials_of_other_nodes_give_the_same_result", 5);
    for round in 0..1_400 {
        let plan = planned(QUERIES[round % QUERIES.len()], random.below(4) == 0);
        let mut here = Vec::new();
        let mut sent = Vec::new();

        for fragment in plan.fragments() {
            let bytes = bytes_of(|out| fragment.encode(out));
            let there = Fragment::decode(&bytes, MEMORY_MAX).unwrap();
            assert_eq!(there, *fragment);

            let partials: Vec<Partial> = (0..3).map(|_| partial(&there, &mut random)).collect();
            let send = |partial: &Partial| {
                let bytes = bytes_of(|out| slices::complete(partial.encode(out)));
                let partial = Partial::decode(fragment, &bytes, MEMORY_MAX).unwrap();
                assert_eq!(
                    bytes_of(|out| slices::complete(partial.encode(out))),
                    bytes,
                    "it is the same again"
                );
                partial
            };
            sent.push(partials.iter().map(send).collect());
            here.push(partials);
        }

        assert_eq!(result(&plan, here), result(&plan, sent), "{}", QUERIES[round % QUERIES.len()]);
    }
}

/// A message whose bytes were changed, cut or repeated is either rejected or decoded as another
/// valid message. Nothing panics, and nothing takes more memory than allowed.
#[test]
fn corrupt_messages_do_no_harm() {
    let mut random = Random::or_seed("corrupt_messages_do_no_harm", 9);
    let mut rejected = 0;
    let mut taken = 0;

    for round in 0..20_000 {
        let plan = planned(QUERIES[round % QUERIES.len()], false);
        let fragment = &plan.fragments()[0];
        let mut bytes = if random.below(4) == 0 {
            bytes_of(|out| fragment.encode(out))
        } else {
            bytes_of(|out| slices::complete(partial(fragment, &mut random).encode(out)))
        };

        for _ in 0..=random.below(3) {
            let at = random.below(bytes.len());
            match random.below(5) {
                0 => bytes.truncate(at + 1),
                1 => drop(bytes.splice(at..at, [0xff; 9])),
                2 => bytes[at] = random.of(&[0, 1, 0x7f, 0x80, 0xff]),
                3 => bytes[at] ^= 1 << random.below(8),
                _ => bytes.extend_from_within(at..),
            }
        }

        drop(Fragment::decode(&bytes, MEMORY_MAX));
        match Partial::decode(fragment, &bytes, MEMORY_MAX) {
            Ok(partial) => {
                taken += 1;
                let mut partials = vec![vec![partial]];
                partials.resize(plan.fragments().len(), Vec::new());
                result(&plan, partials);
            }
            Err(_) => rejected += 1,
        }
    }

    assert!(rejected > 2_000 && taken > 2_000, "{rejected} rejected, {taken} taken");
}

#[test]
fn a_list_that_claims_to_be_long_takes_no_memory() {
    let mut random = Random::or_seed("a_list_that_claims_to_be_long_takes_no_memory", 1);
    let plan = planned("m_total", false);
    let fragment = &plan.fragments()[0];
    let has_rows = |part: &Partial| matches!(&part.body, Body::Rows(rows) if rows.len() > 1);
    let part = (0..100).map(|_| partial(fragment, &mut random)).find(has_rows).unwrap();
    let bytes = bytes_of(|out| slices::complete(part.encode(out)));
    assert_eq!(Partial::decode(fragment, &bytes, 100).unwrap_err(), WireError::TooLarge);
    let claim = bytes_of(|out| (1_u64, (1_u64, (0_u8, u64::MAX / 200))).write(out));
    let error = Partial::decode(fragment, &claim, usize::MAX).unwrap_err();
    assert_eq!(error, WireError::Malformed("length"));
}

/// Lists each variant of `T` with the number that encodes it, such as `0 Sum, 1 Avg`.
fn numbered<T: Wire + Debug>() -> String {
    let variant = |number: u8| T::read(&mut Reader::new(&[number], 0)).ok();
    let all = (0..=u8::MAX).filter_map(|number| Some(format!("{number} {:?}", variant(number)?)));
    all.collect::<Vec<_>>().join(", ")
}

/// Nodes of different versions exchange these numbers. Variants may be added, but never renumbered.
#[test]
fn numbers_never_change() {
    assert_eq!(
        numbered::<AggregateOp>(),
        "0 Sum, 1 Avg, 2 Count, 3 Min, 4 Max, 5 Group, 6 Stddev, 7 Stdvar, 8 Topk, 9 Bottomk, 10 Quantile, 11 CountValues, 12 Limitk, 13 LimitRatio"
    );
    assert_eq!(
        numbered::<RangeFunction>(),
        "0 Rate, 1 Increase, 2 Delta, 3 Irate, 4 Idelta, 5 Sum, 6 Avg, 7 Min, 8 Max, 9 Count, 10 First, 11 Last, 12 Present, 13 Stddev, 14 Stdvar, 15 Mad, 16 Quantile, 17 Changes, 18 Resets, 19 Deriv, 20 PredictLinear, 21 Smoothing, 22 TimeOfFirst, 23 TimeOfLast, 24 TimeOfMin, 25 TimeOfMax"
    );
    assert_eq!(numbered::<Edges>(), "0 Anchored, 1 Smoothed");
    assert_eq!(numbered::<Counting>(), "0 No, 1 BySteps, 2 AtOnce, 3 OnlyRead");
    assert_eq!(numbered::<m3_metric::MatchOp>(), "0 Equal, 1 NotEqual, 2 Regex, 3 NotRegex");
    assert_eq!(numbered::<ResetHint>(), "0 Unknown, 1 Reset, 2 NoReset, 3 Gauge");
}

/// Two messages as they are today, byte by byte.
#[test]
fn messages_never_change() {
    let plan = planned("topk by (host) (2, rate(m_total{i!=\"3\"}[5m]))", false);
    let fragment = &plan.fragments()[0];
    let hex = |bytes: &[u8]| bytes.iter().map(|byte| format!("{byte:02x}")).collect::<String>();
    assert_eq!(
        hex(&bytes_of(|out| fragment.encode(out))),
        "0200085f5f6e616d655f5f076d5f746f74616c0101690133c2cf24c0ee6d000300c0cf2400809f49c0a90706809f49c0a90706182b000108020104686f737400002d00a08d060100000100"
    );

    let plan = planned("avg by (host) (m_total)", false);
    let fragment = &plan.fragments()[0];
    let mut eval = FragmentEval::new(fragment);
    let labels = Labels::from_pairs([("__name__", "m_total"), ("host", "a")]).unwrap();
    eval.push(labels.as_bytes(), &Samples::of_floats(&[650_000], &[0.1])).unwrap();
    eval.push(labels.as_bytes(), &Samples::of_floats(&[650_000], &[0.2])).unwrap();
    assert_eq!(
        hex(&bytes_of(|out| slices::complete(eval.finish().encode(out)))),
        "020201010b0a090a04686f73741201610105343333333333d33f00000000000080bc0000000000000040343333333333d33f00000000000080bc0000000000000040343333333333d33f00000000000080bc0000000000000040343333333333d33f00000000000080bc0000000000000040343333333333d33f00000000000080bc0000000000000040000000000600000202020202020202020200"
    );
}
