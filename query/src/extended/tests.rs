//! Moving windows against the plain definition, and aggregated samples.

use super::*;
use m3_testing::Random;

const LOOKBACK_MS: i64 = 50;

fn call(function: RangeFunction, edges: Edges, range_ms: i64, lookup: Grid) -> ExtendedCall {
    let wanted = WindowOutput::Result(function);
    let pos = Pos::default();
    ExtendedCall { wanted, edges, range_ms, lookback_ms: LOOKBACK_MS, lookup, pos }
}

fn run(call: &ExtendedCall, floats: Floats<'_>) -> Vec<(usize, f64)> {
    let mut out = Vec::new();
    call.walk(floats, &mut Portion::default(), |step, value| out.push((step, value)));
    out
}

/// The value of a window at an edge, from all samples visible there.
fn at_edge(seen: &[(i64, f64)], edge_ms: i64, edges: Edges, is_counter: bool) -> f64 {
    let before = seen.iter().rfind(|(time, _)| *time <= edge_ms);
    let after = seen.iter().find(|(time, _)| *time >= edge_ms);
    match (before, after) {
        (Some((_, value)), _) if edges == Edges::Anchored => *value,
        (Some((from_ms, from)), Some((to_ms, to))) if to_ms > from_ms => {
            let from = if is_counter && to < from { 0.0 } else { *from };
            from + (to - from) * (edge_ms - from_ms) as f64 / (to_ms - from_ms) as f64
        }
        (Some((_, value)), _) | (None, Some((_, value))) => *value,
        (None, None) => f64::NAN,
    }
}

/// `increase` or `delta` of one window.
fn defined(call: &ExtendedCall, samples: &[(i64, f64)], step: usize) -> Option<f64> {
    let Interval { start_ms, end_ms } = call.window(step);
    let seen = (start_ms - LOOKBACK_MS + 1)..=(end_ms + call.after_ms());
    let seen: Vec<_> = samples.iter().copied().filter(|(time, _)| seen.contains(time)).collect();
    let first = seen.first()?.0;
    let last = seen.last()?.0;
    if last <= start_ms || first > end_ms {
        return None;
    }

    let is_counter = call.wanted == WindowOutput::Result(RangeFunction::Increase);
    let inside = seen.iter().filter(|(time, _)| *time > start_ms && *time < end_ms);
    let mut values = vec![at_edge(&seen, start_ms, call.edges, is_counter)];
    values.extend(inside.map(|(_, value)| *value));
    values.push(at_edge(&seen, end_ms, call.edges, is_counter));

    let grown =
        |pair: &[f64]| if is_counter && pair[1] < pair[0] { pair[1] } else { pair[1] - pair[0] };
    Some(values.windows(2).map(grown).sum())
}

#[test]
fn a_difference_is_that_of_the_edges() {
    let mut random = Random::or_seed("a_difference_is_that_of_the_edges", 7);
    let mut found = 0;

    for _ in 0..2_000 {
        let mut times = Vec::new();
        let mut values = Vec::new();
        let mut at = 0;
        for _ in 0..random.below(40) {
            at += 1 + random.below(70);
            times.push(at);
            let is_end = random.below(9) == 0;
            let value = f64::from(random.below(100));
            values.push(if is_end { f64::from_bits(m3_metric::STALE_NAN_BITS) } else { value });
        }

        let samples: Vec<_> = times.iter().copied().zip(values.iter().copied()).collect();
        let samples: Vec<_> = samples.into_iter().filter(|(_, value)| !is_stale(*value)).collect();
        let lookup = Grid::new(-20, 1_000, 1 + random.below(90));
        let function = random.of(&[RangeFunction::Increase, RangeFunction::Delta]);
        let edges = random.of(&[Edges::Anchored, Edges::Smoothed]);
        let call = call(function, edges, 1 + random.below(200), lookup);
        let got = run(&call, Floats { times: &times, values: &values, resolutions: &[] });
        let wanted = (0..lookup.count)
            .filter_map(|step| defined(&call, &samples, step).map(|value| (step, value)));
        let wanted: Vec<_> = wanted.collect();
        let is_same =
            |(a, b): (&(usize, f64), &(usize, f64))| a.0 == b.0 && (a.1 - b.1).abs() < 1e-9;

        assert_eq!(got.len(), wanted.len(), "{call:?} of {samples:?}");
        assert!(
            got.iter().zip(&wanted).all(is_same),
            "{got:?} not {wanted:?}: {call:?} {samples:?}"
        );
        found += got.len();
    }

    assert!(found > 10_000, "{found}");
}

/// A counter that grows by one a minute does so between its hourly samples, too.
#[test]
fn downsampled_samples_cover_the_time_between_them() {
    const MINUTE_MS: i64 = 60_000;
    let times: Vec<i64> = (0..10).map(|hour| hour * 60 * MINUTE_MS).collect();
    let values: Vec<f64> = (0..10).map(|hour| f64::from(hour) * 60.0).collect();
    let resolutions = [(i64::MAX, 60 * MINUTE_MS)];
    let lookup = Grid::new(70 * MINUTE_MS, 500 * MINUTE_MS, 7 * MINUTE_MS);
    let call = call(RangeFunction::Increase, Edges::Smoothed, 5 * MINUTE_MS, lookup);
    let got = run(&call, Floats { times: &times, values: &values, resolutions: &resolutions });
    assert_eq!(got.len(), lookup.count);
    assert!(got.iter().all(|(_, value)| (value - 5.0).abs() < 1e-9), "{got:?}");

    // Raw samples do not: only windows that hold one have a result.
    assert!(
        run(&call, Floats { times: &times, values: &values, resolutions: &[] }).len()
            < lookup.count / 5
    );
}
