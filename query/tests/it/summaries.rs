//! Results, annotations, counts and errors are the same with and without summaries.

use crate::state::{Starts, State};
use crate::store::{Mode, Store, Times, same};
use m3_metric::{Labels, STALE_NAN_BITS};
use m3_testing::Random;

const HOUR_MS: i64 = 3_600_000;
const DAY_MS: i64 = 24 * HOUR_MS;
const FUNCTIONS: [&str; 17] = [
    "rate",
    "increase",
    "delta",
    "sum_over_time",
    "avg_over_time",
    "min_over_time",
    "max_over_time",
    "count_over_time",
    "first_over_time",
    "last_over_time",
    "present_over_time",
    "absent_over_time",
    "ts_of_first_over_time",
    "ts_of_last_over_time",
    "resets",
    "changes",
    "irate",
];

/// Twelve days of series whose samples are often at or beside midnight.
fn random_store(random: &mut Random) -> Store {
    let labels = |number: usize| {
        Labels::from_pairs([("__name__", "x"), ("n", number.to_string().as_str())]).unwrap()
    };
    let start_ms = |random: &mut Random| random.below(12 * DAY_MS);
    let starts = Starts::from([(labels(0), vec![(11 * DAY_MS + HOUR_MS, start_ms(random))])]);
    let mut store = Store::of(&State::new(), &starts);
    let odd = [f64::NAN, f64::INFINITY, f64::NEG_INFINITY, 1e200, -0.0, 0.0, -7.0];

    for number in 0..5 {
        let every_ms = random.of(&[HOUR_MS, 5 * HOUR_MS, DAY_MS, 3 * DAY_MS]);
        let unit = random.of(&[1.0, 0.1, 0.0]);
        let mut total = 0.0;

        for due_ms in (0..12 * DAY_MS).step_by(every_ms as usize) {
            total += unit * f64::from(random.below(50_u32));
            if random.below(if due_ms % DAY_MS == 0 { 4 } else { 40 }) == 0 {
                total = unit;
            }
            let value = match random.below(100) {
                0 => random.of(&odd),
                1..6 => f64::from_bits(STALE_NAN_BITS),
                _ => total,
            };
            store.add(&labels(number), due_ms + random.of(&[0, 0, 0, -1, 1]), value);
        }
    }
    store
}

fn random_query(random: &mut Random) -> (String, Times) {
    let function = random.of(&FUNCTIONS);
    let range = random.of(&["1d", "30h", "2d1ms", "4d", "30d"]);
    let modifier = random.of(&["", "", "", " offset 1d", " @ 777600"]);
    let call = format!("{function}(x[{range}]{modifier})");
    let text = match random.below(5) {
        0 => format!("max({call})"),
        1 => format!("max_over_time({call}[3d:2d])"),
        _ => call,
    };

    let start_ms = random.below(14_i64) * DAY_MS + random.of(&[0, -1, 1, 7 * HOUR_MS]);
    let step_ms = random.of(&[HOUR_MS, DAY_MS, 5 * DAY_MS]);
    let end_ms = start_ms + step_ms * random.below(9_i64);
    (text, random.of(&[Times::Instant(start_ms), Times::Range { start_ms, end_ms, step_ms }]))
}

#[test]
fn summaries_change_no_result() {
    let mut random = Random::new("summaries_change_no_result");
    let mut summaries = 0;

    for _ in 0..100 {
        let store = random_store(&mut random);
        for _ in 0..100 {
            let (text, times) = random_query(&mut random);
            let mode = Mode {
                closed_windows: random.below(2) == 0,
                samples_max: random.of(&[50_000_000, 50_000_000, 60]),
                counts_samples: random.below(2) == 0,
                ..Mode::default()
            };
            let summarized = Mode { summary_ms: Some(random.of(&[DAY_MS, 7 * HOUR_MS])), ..mode };
            let case = format!("{text} at {times:?} in {summarized:?}");

            match [mode, summarized].map(|mode| store.query_in(&text, times, 2, mode)) {
                [Ok(wanted), Ok(got)] => {
                    assert!(same(&got.value, &wanted.value, 1e-14), "{case}: {got:?} {wanted:?}");
                    assert_eq!(got.warnings, wanted.warnings, "{case}");
                    assert_eq!(got.infos, wanted.infos, "{case}");
                    assert_eq!(got.counts, wanted.counts, "{case}");
                }
                [wanted, got] => assert_eq!(got.err(), wanted.err(), "{case}"),
            }
        }
        summaries += store.summaries_read.get();
    }

    assert!(summaries > 10_000, "{summaries}");
}
