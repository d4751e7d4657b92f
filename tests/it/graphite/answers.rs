//! The 346 recorded responses of a real M3 (`graphite-answers` in the shared files), against a real
//! node that got the same carbon lines. Times in the recording are relative to the start of an
//! hour.

use super::{get, lines_of, now_rounded, render, send_lines, start_aggregated, values};
use crate::harness::{Client, Response};
use crate::tidy::none;
use m3_testing::outside::shared_text;
use serde_json::{Value as Json, json};

/// The hour of the recording, as the values of `identity()` show it.
const RECORDED_S: i64 = 1_795_384_800;
/// How long after that hour `timeSlice(flat, "-30min")` was asked.
const ASKED_AFTER_S: i64 = 975;
/// `summarize()` by 7 minutes has the same buckets every 7 hours.
const PERIOD_S: i64 = 7 * 3600;

/// What M3 rejects and we accept, each with another spelling that must give the same response.
const ACCEPTED: [(&str, &str); 5] = [
    ("flat|scale(2)|offset(1)", "offset(scale(flat,2),1)"),
    (r#"sumSeries(flat)|alias("piped")"#, r#"alias(sumSeries(flat),"piped")"#),
    (r#"aggregate(servers.*.cpu.user, "p95")"#, "percentileOfSeries(servers.*.cpu.user,95)"),
    ("servers.web[!1]*", "servers.web0*"),
    ("servers.web0[^1].*", "servers.web0[23].*"),
];

#[test]
#[ignore = "system"]
fn every_recorded_response_of_m3_is_equal() {
    let records = |name: &str| {
        let text = shared_text(&format!("graphite-answers/{name}.jsonl.zst"))?;
        Some(text.lines().map(|line| serde_json::from_str(line).unwrap()).collect::<Vec<Json>>())
    };
    let (Some(series), Some(recorded)) = (records("series"), records("answers")) else { return };
    assert_eq!(recorded.len(), 346);
    let hour_s = now_rounded(3600) - 3600;
    let hour_s = hour_s - (hour_s - RECORDED_S).rem_euclid(PERIOD_S);
    let node = start_aggregated();
    let point = |point: &Json| (hour_s + point[0].as_i64().unwrap(), point[1].as_f64().unwrap());
    let lines = series.iter().map(|series| {
        let points = series["points"].as_array().unwrap().iter().map(point);
        lines_of(series["path"].as_str().unwrap(), points)
    });
    send_lines(&node, &lines.collect::<String>());

    let mut client = node.client();
    let wrong = recorded.iter().filter_map(|record| {
        let difference = check(&mut client, record, hour_s).err()?;
        Some(format!("{} from {}: {difference}", texts(record).join(" & "), record["from"]))
    });
    none(&wrong.collect::<Vec<_>>());

    // M3 gives 1 also where the series has no sample.
    let powers = render(&mut client, "pow(servers.db01.load,0)", (hour_s - 60, hour_s));
    assert_eq!(values(&powers[0]), [Some(1.0); 6]);
}

/// The targets of a recorded request, or its query.
fn texts(record: &Json) -> Vec<&str> {
    let asked = record.get("target").unwrap_or(&record["query"]);
    let all = asked.as_array().map_or(std::slice::from_ref(asked), Vec::as_slice);
    all.iter().filter_map(Json::as_str).collect()
}

/// Sends the recorded request, with `texts` as its targets or its query.
fn ask(client: &mut Client, record: &Json, texts: &[&str], hour_s: i64) -> Response {
    let endpoint = record["kind"].as_str().unwrap();
    let mut numbers = vec![("now", (hour_s + ASKED_AFTER_S).to_string())];
    for (name, offset) in [("from", hour_s), ("until", hour_s), ("maxDataPoints", 0)] {
        numbers.extend(record[name].as_i64().map(|number| (name, (offset + number).to_string())));
    }
    let name = if endpoint == "render" { "target" } else { "query" };
    let numbers = numbers.iter().map(|(name, number)| (*name, number.as_str()));
    let params: Vec<_> = texts.iter().map(|text| (name, *text)).chain(numbers).collect();
    get(client, endpoint, &params)
}

fn check(client: &mut Client, record: &Json, hour_s: i64) -> Result<(), String> {
    let texts = texts(record);
    let response = ask(client, record, &texts, hour_s);
    let other_spelling =
        ACCEPTED.iter().find(|(text, _)| texts == [*text]).map(|(_, other)| *other);

    // Every 500 in the recording is a client's mistake.
    let status = if record["status"] == 200 || other_spelling.is_some() { 200 } else { 400 };
    if response.status != status {
        return Err(format!("status {}, not {status}: {}", response.status, response.text()));
    }

    let mut ours = response.json();
    if let Some(other) = other_spelling {
        let mut expected = ask(client, record, &[other], hour_s).expect(200).json();
        assert_ne!(expected, json!([]), "{other}");
        // These repeat the spelling.
        for response in [&mut ours, &mut expected] {
            remove(response, &["id", "target", "tags"]);
        }
        return compare(&ours, &expected);
    }
    if status == 400 {
        let has_text = ours["error"].as_str().is_some_and(|text| !text.is_empty());
        return if has_text && ours["status"] == "error" { Ok(()) } else { Err(ours.to_string()) };
    }

    // M3 has no tags.
    remove(&mut ours, &["tags"]);

    let has_times_as_values =
        ["identity(", "time(", "timeFunction("].iter().any(|call| texts[0].starts_with(call));
    let all_points = ours.as_array_mut().unwrap().iter_mut();
    for point in all_points.filter_map(|it| it.get_mut("datapoints")?.as_array_mut()).flatten() {
        point[1] = json!(point[1].as_i64().unwrap() - hour_s);
        if has_times_as_values {
            point[0] = json!(point[0].as_f64().unwrap() + (RECORDED_S - hour_s) as f64);
        }
    }

    compare(&ours, &record["answer"])
}

fn remove(response: &mut Json, fields: &[&str]) {
    for entry in response.as_array_mut().unwrap() {
        entry.as_object_mut().unwrap().retain(|name, _| !fields.contains(&name.as_str()));
    }
}

/// Numbers may differ by 1e-9, and nothing else. The error has the path to the first difference.
fn compare(ours: &Json, recorded: &Json) -> Result<(), String> {
    match (ours, recorded) {
        (Json::Array(ours), Json::Array(recorded)) if ours.len() == recorded.len() => {
            let mut pairs = ours.iter().zip(recorded).enumerate();
            pairs.try_for_each(|(at, (a, b))| compare(a, b).map_err(|why| format!("[{at}]{why}")))
        }
        (Json::Object(ours), Json::Object(recorded)) if ours.keys().eq(recorded.keys()) => {
            ours.iter().try_for_each(|(name, value)| {
                compare(value, &recorded[name]).map_err(|why| format!(".{name}{why}"))
            })
        }
        (Json::Number(a), Json::Number(b))
            if (a.as_f64().unwrap() - b.as_f64().unwrap()).abs() <= 1e-9 =>
        {
            Ok(())
        }
        _ if ours == recorded => Ok(()),
        _ => Err(format!(" is {:.300}, not {:.300}", ours.to_string(), recorded.to_string())),
    }
}
