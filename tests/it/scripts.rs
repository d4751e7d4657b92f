//! Prometheus' own PromQL scripts, played to a node over HTTP.
//!
//! The samples arrive by remote write; every evaluation is run from memory, and again from block
//! files after `kill -9`. `query/tests/it/scripts.rs` runs the same scripts on the engine alone.
//!
//! Scripts clear their storage and go on many times. Each state that they query has its samples
//! under a label of its own here, which M3's header `M3-Restrict-By-Tags-JSON` selects and strips:
//! so one node holds all of them.

use crate::blocks::{flushing, write_until_flushed};
use crate::harness::{Client, Node, encode_form};
use crate::limits::start_with;
use crate::script::{Command, EPSILON, Eval, Sample, close, read, scripts_in};
use crate::state::{Starts, State, load, load_starts};
use m3_formats::remote_write::WriteRequestWriter;
use m3_formats::remote_write2::Request2Writer;
use m3_metric::{Labels, LabelsBuilder};
use serde_json::Value as Json;

/// The label that names the state to which a series belongs.
const STATE: &str = "state_of_script";
/// Series of one request.
const SERIES_PER_BODY: usize = 100;

/// An evaluation, with its file and the state that it queries.
struct Evaluation {
    file: String,
    eval: Box<Eval>,
    state: usize,
}

/// A sample as a response has it.
#[derive(Debug)]
enum ResultSample {
    Float(f64),
    /// Count and sum; kind of bounds, bounds and count of each bucket.
    Histogram([f64; 2], Vec<[f64; 4]>),
}

/// One series of a response.
type Row = (Labels, Vec<(i64, ResultSample)>);

#[test]
#[ignore = "system"]
fn prometheus_scripts_through_storage() {
    let Some(folder) = m3_testing::shared("promqltest") else { return };
    let (states, evaluations) = read_all(&folder);
    let config = |delays: bool| {
        let options = format!("delayedNameRemoval: {delays}, startTimestamps: true");
        format!("coordinator: {{ query: {{ prometheus: {{ {options} }} }} }}\n")
    };
    let mut node = start_with(&config(false), &flushing("0,1"));
    write(&mut node.client(), &states);
    play(&node, &evaluations, false, "from memory");
    check_cached_results(&node, &evaluations);
    write_until_flushed(&node, &[0], 2.0);

    let file = node.dir().path().join("m3ring.yml");
    std::fs::write(&file, config(true)).unwrap();
    node.restart(&["-f", file.to_str().unwrap(), "--cores", "0"]);
    play(&node, &evaluations, true, "from block files");
}

fn read_all(folder: &std::path::Path) -> (Vec<(State, Starts)>, Vec<Evaluation>) {
    let mut states = Vec::new();
    let mut evaluations = Vec::new();

    for path in scripts_in(folder) {
        let file = path.file_name().unwrap().to_string_lossy().into_owned();
        states.push(<(State, Starts)>::default());

        for command in read(&std::fs::read_to_string(&path).unwrap()) {
            match command {
                Command::Clear => states.push(Default::default()),
                Command::Load { step_ms, series, with_native, starts } => {
                    let mut state = states.last().unwrap().clone();
                    load(&mut state.0, step_ms, &series, with_native);
                    load_starts(&mut state.1, step_ms, &starts);
                    states.push(state);
                }
                Command::Eval(eval) => {
                    let file = file.clone();
                    let state = states.len() - 1;
                    evaluations.push(Evaluation { file, eval, state });
                }
            }
        }
    }

    (states, evaluations)
}

fn write(client: &mut Client, states: &[(State, Starts)]) {
    let all = states.iter().enumerate().flat_map(|(at, (state, starts))| {
        state.iter().map(move |(labels, samples)| {
            let starts = starts.get(labels).map(Vec::as_slice).unwrap_or_default();
            let mut labels = labels.to_builder();
            labels.set(STATE, &at.to_string());
            (labels.finish(), samples, starts)
        })
    });
    for chunk in all.collect::<Vec<_>>().chunks(SERIES_PER_BODY) {
        let mut writer = WriteRequestWriter::default();
        let mut with_starts = Request2Writer::default();

        for (labels, samples, starts) in chunk {
            let labels: Vec<_> = labels.iter().collect();
            let mut floats = Vec::new();
            let mut histograms = Vec::new();
            for (ms, sample) in *samples {
                match sample {
                    Sample::Float(value) => floats.push((*ms, *value)),
                    Sample::Histogram(histogram, _) => {
                        histograms.push((*ms, (**histogram).clone()))
                    }
                }
            }

            if !starts.is_empty() {
                let start =
                    |ms| starts.iter().find(|(of, _)| *of == ms).map_or(0, |(_, start)| *start);
                with_starts.push_started(&labels, &floats, &histograms, start);
                continue;
            }

            writer.push(&labels, &floats);
            if !histograms.is_empty() {
                writer.push_histograms(&labels, &histograms);
            }
        }

        client.remote_write(&writer.body()).expect(200);
        client.remote_write2(&with_starts.body()).expect(204);
    }
}

fn play(node: &Node, evaluations: &[Evaluation], delays_names: bool, how: &str) {
    let mut client = node.client();
    let mut passed = 0;
    let mut failures = Vec::new();
    for evaluation in evaluations {
        let Evaluation { file, eval, state } = evaluation;
        if eval.needs_delayed_names(file) && !delays_names {
            continue;
        }
        match check(eval, &evaluate(&mut client, eval, *state, false), delays_names) {
            Ok(()) => passed += 1,
            Err(why) => failures.push(format!("{file}:{}: {}\n    {why}", eval.line, eval.query)),
        }
    }

    println!("{how}: {passed} as expected");
    assert!(failures.is_empty(), "{how}: {} fail:\n{}", failures.len(), failures.join("\n"));
    assert!(passed > 2000, "{how}: only {passed} evaluations");
}

/// Repeats each range query as a refreshing dashboard does, with and without the query cache.
fn check_cached_results(node: &Node, evaluations: &[Evaluation]) {
    let mut client = node.client();
    let mut compared = 0;
    let mut failures = Vec::new();

    for Evaluation { file, eval, state, .. } in evaluations {
        let Some(step_ms) = eval.step_ms else { continue };
        let middle_ms = eval.start_ms + (eval.end_ms - eval.start_ms) / step_ms / 2 * step_ms;

        for (start_ms, end_ms) in [
            (eval.start_ms, middle_ms),
            (eval.start_ms, eval.end_ms),
            (eval.start_ms + step_ms, eval.end_ms + step_ms),
            (eval.start_ms, middle_ms),
        ] {
            let query = eval.query.clone();
            let step_ms = eval.step_ms;
            let range = Eval { query, start_ms, end_ms, step_ms, ..Eval::default() };
            let [kept, new] = [false, true].map(|is_new| {
                let mut response = evaluate(&mut client, &range, *state, is_new);
                if let Some(rows) = response["data"]["result"].as_array_mut() {
                    rows.sort_by_cached_key(|row| row["metric"].to_string());
                }
                response
            });

            compared += 1;
            if kept != new {
                let place = format!("{file}:{}, {start_ms} to {end_ms}", eval.line);
                failures.push(format!("{place}: {}\n    {kept}\n    {new}", eval.query));
            }
        }
    }

    assert!(compared > 1000, "only {compared} ranges");
    assert!(failures.is_empty(), "{} of {compared}:\n{}", failures.len(), failures.join("\n"));
}

/// Sends the query of an evaluation; `is_new` bypasses the query cache.
fn evaluate(client: &mut Client, eval: &Eval, state: usize, is_new: bool) -> Json {
    let seconds = |ms: i64| (ms as f64 / 1e3).to_string();
    let mut form = vec![("query", eval.query.clone())];
    let path = match eval.step_ms {
        None => {
            form.push(("time", seconds(eval.start_ms)));
            "/api/v1/query"
        }
        Some(step_ms) => {
            let times = [("start", eval.start_ms), ("end", eval.end_ms), ("step", step_ms)];
            form.extend(times.map(|(name, ms)| (name, seconds(ms))));
            "/api/v1/query_range"
        }
    };

    if is_new {
        form.push(("nocache", "1".to_owned()));
    }

    let restriction = format!(
        "{{\"match\":[{{\"name\":\"{STATE}\",\"type\":\"EQUAL\",\"value\":\"{state}\"}}]}}"
    );
    let headers = [
        ("Content-Type", "application/x-www-form-urlencoded"),
        ("M3-Restrict-By-Tags-JSON", restriction.as_str()),
    ];
    let form: Vec<_> = form.iter().map(|(name, value)| (*name, value.as_str())).collect();
    client.send("POST", path, &headers, encode_form(&form).as_bytes()).json()
}

fn check(eval: &Eval, response: &Json, delays_names: bool) -> Result<(), String> {
    let failed = response["error"].as_str();
    match (&eval.fail, failed) {
        (Some(message), Some(text)) if message.fits(text, delays_names) => return Ok(()),
        (Some(message), _) => return Err(format!("{response} is not {message:?}")),
        (None, Some(text)) => return Err(format!("fails: {text}")),
        (None, None) => {}
    }

    let notes = |name: &str| -> Vec<String> {
        let texts = response[name].as_array().into_iter().flatten();
        texts.map(|text| text.as_str().unwrap().to_owned()).collect()
    };
    eval.check_notes(&notes("warnings"), &notes("infos"), delays_names)?;

    let kind = &response["data"]["resultType"];
    let result = &response["data"]["result"];
    let is_right = match kind.as_str().unwrap() {
        "string" => result[1].as_str() == eval.text.as_deref(),
        "scalar" => eval.number.is_some_and(|number| close(number, float(&result[1]), EPSILON)),
        kind => eval.number.is_none() && same_rows(eval, kind == "vector", rows(result)),
    };
    if is_right { Ok(()) } else { Err(format!("gives {result}, not {:?}", eval.series)) }
}

fn same_rows(eval: &Eval, is_vector: bool, mut found: Vec<Row>) -> bool {
    let (start_ms, step_ms) = match (eval.points, eval.step_ms) {
        (Some(points), _) => points,
        (None, step_ms) => (eval.start_ms, step_ms.unwrap_or(1)),
    };
    let mut expected: Vec<Row> = (eval.series.iter())
        .map(|(labels, items)| {
            let times = (0..).map(|at| start_ms + at * step_ms);
            let items = times.zip(items).take(if is_vector { 1 } else { usize::MAX });
            let samples = items.filter_map(|(ms, item)| Some((ms, shown(item.as_ref()?))));
            (labels.clone(), samples.collect())
        })
        .collect();

    if !eval.ordered {
        expected.sort_by(|a, b| a.0.cmp(&b.0));
        found.sort_by(|a, b| a.0.cmp(&b.0));
    }

    let same = |a: &Row, b: &Row| {
        let samples = |a: &(i64, ResultSample), b: &(i64, ResultSample)| {
            a.0 == b.0 && same_sample(&a.1, &b.1)
        };
        a.0 == b.0 && a.1.len() == b.1.len() && a.1.iter().zip(&b.1).all(|(a, b)| samples(a, b))
    };
    expected.len() == found.len() && expected.iter().zip(&found).all(|(a, b)| same(a, b))
}

fn same_sample(a: &ResultSample, b: &ResultSample) -> bool {
    let all = |a: &[f64], b: &[f64]| a.iter().zip(b).all(|(a, b)| close(*a, *b, EPSILON));
    match (a, b) {
        (ResultSample::Float(a), ResultSample::Float(b)) => close(*a, *b, EPSILON),
        (ResultSample::Histogram(a, buckets), ResultSample::Histogram(b, others)) => {
            all(a, b)
                && buckets.len() == others.len()
                && buckets.iter().zip(others).all(|(a, b)| all(a, b))
        }
        _ => false,
    }
}

/// What a response should have for `sample`.
fn shown(sample: &Sample) -> ResultSample {
    let histogram = match sample {
        Sample::Float(value) => return ResultSample::Float(*value),
        Sample::Histogram(histogram, _) => histogram,
    };
    let buckets = histogram.buckets().filter(|bucket| bucket.count != 0.0).map(|bucket| {
        let kind = match (bucket.has_lower, bucket.has_upper) {
            (false, true) => 0.0,
            (true, false) => 1.0,
            (false, false) => 2.0,
            (true, true) => 3.0,
        };
        [kind, bucket.lower, bucket.upper, bucket.count]
    });
    ResultSample::Histogram([histogram.count, histogram.sum], buckets.collect())
}

/// The series of a vector or a matrix; the samples of each by time.
fn rows(result: &Json) -> Vec<Row> {
    let row = |one: &Json| {
        let mut labels = LabelsBuilder::default();
        for (name, value) in one["metric"].as_object().unwrap() {
            labels.set(name, value.as_str().unwrap());
        }

        let list = |one_name: &str, all_name: &str| {
            let all = one[all_name].as_array().into_iter().flatten();
            one.get(one_name).into_iter().chain(all).cloned().collect::<Vec<_>>()
        };
        let floats = list("value", "values").into_iter();
        let floats = floats.map(|sample| (ms(&sample[0]), ResultSample::Float(float(&sample[1]))));
        let histograms = list("histogram", "histograms").into_iter();
        let histograms = histograms.map(|sample| (ms(&sample[0]), histogram(&sample[1])));
        let mut samples: Vec<_> = floats.chain(histograms).collect();
        samples.sort_by_key(|(ms, _)| *ms);
        (labels.finish(), samples)
    };
    result.as_array().unwrap().iter().map(row).collect()
}

fn histogram(shown: &Json) -> ResultSample {
    let buckets = shown["buckets"].as_array().into_iter().flatten();
    let bucket = |bucket: &Json| {
        [bucket[0].as_f64().unwrap(), float(&bucket[1]), float(&bucket[2]), float(&bucket[3])]
    };
    ResultSample::Histogram(
        [float(&shown["count"]), float(&shown["sum"])],
        buckets.map(bucket).collect(),
    )
}

fn ms(seconds: &Json) -> i64 {
    (seconds.as_f64().unwrap() * 1e3).round() as i64
}

fn float(text: &Json) -> f64 {
    text.as_str().unwrap().parse().unwrap()
}
