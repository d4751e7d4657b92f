//! Reading less, and dividing the work among cores, change no result, annotation or error.

use crate::store::{Mode, Store, Times, same};
use m3_metric::Labels;
use m3_query::QueryError;
use m3_testing::{Random, setting};

const RANGE: Times = Times::Range { start_ms: 300_000, end_ms: 1_200_000, step_ms: 120_000 };
const PODS: [&str; 6] = ["p0", "p1", "p.2", "p(3|4)\\", "é\n", ""];

fn labels(pairs: &[(&str, &str)]) -> Labels {
    let mut builder = Labels::default().to_builder();
    pairs.iter().for_each(|(name, value)| _ = builder.set(name, value));
    builder.finish()
}

/// Series with small whole values, so that there are ties. With `has_gaps`, they begin and end at
/// any time, so that some duplicates meet and others do not.
fn store(random: &mut Random, has_gaps: bool) -> Store {
    let mut store = Store::default();
    for (at, pod) in PODS.into_iter().enumerate() {
        let app = ["x", "y", "z"][at % 3];
        let bounds = ["1", "2", "+Inf"];
        let twice = if at == 1 { &bounds[..2] } else { &bounds[..1] };
        for (metric, bounds) in
            [("a_total", &bounds[..]), ("b", &bounds), ("info", &[""]), ("twice", twice)]
        {
            for le in bounds {
                let labels =
                    labels(&[("__name__", metric), ("app", app), ("le", le), ("pod", pod)]);
                let first = random.below(20_i64);
                let is_short = has_gaps && random.below(2) == 0;
                for minute in if is_short { first..first + random.below(6_i64) } else { 0..21 } {
                    store.add(&labels, minute * 60_000, f64::from(random.below(8_u8)));
                }
            }
        }
    }
    store
}

fn selector(random: &mut Random) -> String {
    let metric = random.of(&[
        "='a_total'",
        "='a_total'",
        "='b'",
        "='info'",
        "='info'",
        "='twice'",
        "=~'a_total|b'",
    ]);
    let filter = random.of(&[
        "",
        "",
        "",
        "app='x'",
        "app='z'",
        "app!='y'",
        "app='none'",
        "pod=''",
        "pod=~'p0|p1'",
        "pod=~'p.+'",
        "le='1'",
    ]);
    format!("{{__name__{metric},{filter}}}")
}

fn label_list(random: &mut Random) -> &'static str {
    random.of(&["", "pod", "pod", "app", "le", "le", "app,pod", "le,pod", "__name__,pod"])
}

fn join(random: &mut Random, depth: u32) -> String {
    let op = random.of(&["+", "*", "-", ">", "== bool", "and", "or", "unless"]);
    let matching = format!("{} ({})", random.of(&["on", "on", "ignoring"]), label_list(random));
    let more = match op {
        "and" | "or" | "unless" => "",
        _ => random.of(&[
            "",
            "group_left ()",
            "group_left ()",
            "group_left (app)",
            "group_right ()",
            "fill (1)",
        ]),
    };
    format!("(({}) {op} {matching} {more} ({}))", vector(random, depth), vector(random, depth))
}

fn vector(random: &mut Random, depth: u32) -> String {
    let Some(depth) = depth.checked_sub(1).filter(|_| random.below(4) > 0) else {
        let form = random.of(&[
            "$",
            "$",
            "$",
            "$ @ 600",
            "ceil(increase($[5m]))",
            "max_over_time($[3m])",
            "quantile_over_time(2, $[3m])",
        ]);
        return form.replace('$', &selector(random));
    };

    let form = match random.below(3) {
        0 => return join(random, depth),
        1 => {
            let form = random.of(&[
                "sum # ($)",
                "sum # ($)",
                "max # ($)",
                "count # ($)",
                "ceil(avg # ($))",
                "quantile # (0.5, $)",
                "quantile # (2, $)",
                "topk # (2, $)",
                "limitk # (1, $)",
            ]);
            form.replace(
                '#',
                &format!("{} ({})", random.of(&["by", "by", "without"]), label_list(random)),
            )
        }
        _ => {
            let forms = [
                "abs($)",
                "(-$)",
                "($ > 2)",
                "(time() - $)",
                "($ + $)",
                "($ - on () group_left () max($))",
                "(topk(2, $) + $)",
                "clamp_max($, 3)",
                "sum_over_time(($)[4m:1m])",
                "ceil(histogram_quantile(0.5, $))",
                "label_replace($, 'pod', 'p0', 'pod', 'p1')",
                "label_join($, 'to', '-', 'app', 'le')",
                "absent($)",
                "sort($)",
                "vector(scalar($))",
            ];
            random.of(&forms).to_owned()
        }
    };
    form.replace('$', &vector(random, depth))
}

#[test]
fn generated_queries_have_the_same_result_with_each_rewrite() {
    let mut random = Random::or_seed("generated_queries_have_the_same_result_with_each_rewrite", 1);
    let count = setting("M3RING_QUERIES", 1_000);
    let mut successes = 0;
    let mut false_errors = 0;

    for _ in 0..count {
        let store = store(&mut random, true);
        let text = if random.below(2) == 0 { join(&mut random, 1) } else { vector(&mut random, 4) };
        let times = random.of(&[RANGE, RANGE, Times::Instant(600_000)]);
        let plain = Mode {
            closed_windows: random.below(2) == 0,
            delays_names: random.below(8) == 0,
            keeps_metric_names: random.below(4) == 0,
            uses_starts: false,
            ..Mode::default().without_rewrites()
        };

        for (reads_less, cores) in [(true, 1), (false, 3), (true, 32)] {
            // The order of the groups of `topk` depends on the cores in any case.
            let expected = store.attempt(&text, times, cores, plain);
            let mode = Mode { reads_less, cells_per_part: random.of(&[1, 300]), ..plain };
            let case = format!("{text} with {cores} cores, {times:?}, {mode:?}");
            match (&expected, store.attempt(&text, times, cores, mode)) {
                (Ok(expected), Ok(found)) => {
                    assert!(
                        same(&expected.value, &found.value, 1e-12),
                        "{case}\n{expected:?}\n{found:?}"
                    );
                    assert_eq!(expected.warnings, found.warnings, "{case}");
                    assert_eq!(expected.infos, found.infos, "{case}");
                    successes += 1;
                }
                // After these, a node repeats the query without rewrites.
                (Ok(_), Err(QueryError::Execution(why))) => {
                    assert!(why.starts_with("found duplicate series"), "{case}: {why}");
                    false_errors += 1;
                }
                (Err(QueryError::Execution(_)), Err(QueryError::Execution(_))) => {}
                (_, found) => assert_eq!(expected, found, "{case}"),
            }
        }
    }

    println!("{successes} results are equal, and {false_errors} need a second attempt");
    assert!(successes > count && false_errors < successes / 5);
}

#[test]
fn joins_and_repeated_selectors_read_only_the_series_that_they_need() {
    let store = store(&mut Random::or_seed("series_read", 1), false);
    for (text, series) in [
        ("rate(a_total[5m]) * on (app, pod) group_left info{app='x'}", 6 + 2),
        ("rate(a_total[5m]) * on (pod) group_left info{app='x'}", 6 + 2),
        ("info{app='y'} * on (pod) group_right b", 2 + 6),
        ("info{app='z'} and on (pod) b", 2 + 6),
        ("info{app='z'} unless on (pod) b", 2 + 6),
        ("b unless on (pod) info{app='z'}", 18 + 2),
        ("sum by (app) (b{app='x'}) / sum by (app) (a_total)", 6 + 6),
        ("b{app='x'} / a_total", 6 + 18),
        ("rate(a_total[5m]) / (1 + rate(a_total[5m]))", 18),
    ] {
        store.attempt(text, RANGE, 3, Mode { uses_starts: false, ..Mode::default() }).unwrap();
        assert_eq!(store.series_read.take(), series, "{text}");
    }
}

#[test]
fn work_is_divided_unless_it_is_small_or_its_order_matters() {
    let store = store(&mut Random::or_seed("jobs_run", 1), false);
    for (text, is_divided) in [
        ("sum by (pod) (b)", true),
        ("avg(a_total / b)", true),
        ("max_over_time(b[5m:1m])", true),
        ("quantile(0.9, b)", true),
        ("histogram_quantile(0.9, b)", true),
        ("limitk(1, a_total / b)", false),
    ] {
        store.query(text, RANGE, 3).unwrap();
        assert_eq!(store.jobs_run.take() > 0, is_divided, "{text}");

        store.query_in(text, RANGE, 3, Mode { cells_per_part: 10_000, ..Mode::default() }).unwrap();
        assert_eq!(store.jobs_run.take(), 0, "{text}");
    }
}
