//! The bytes of each format, also for names that try to escape from it.

use super::*;
use crate::find::Node;
use crate::testing::{Memory, NULL, run};
use crate::{Error, Range, Series};
use m3_testing::Random;
use serde_json::{Value, json};

const HOSTILE: &str = "=1+\"a\",b|c\n</script>\u{2028}\\";

fn bytes(format: &Format, list: &[Series]) -> Vec<u8> {
    run(render(&Memory::new(&[]), format, list)).unwrap()
}

fn text(format: &Format, list: &[Series]) -> String {
    String::from_utf8(bytes(format, list)).unwrap()
}

fn series(name: &str, values: &[f64]) -> Series {
    Series::new(name, 60_000, 10_000, values.to_vec())
}

fn json_format(json: Json, no_null_points: bool, as_m3: bool) -> Format {
    Format::Json { json, no_null_points, rounds: as_m3, lists_null_series: !as_m3 }
}

#[test]
fn json_as_m3_and_as_graphite_web() {
    let list = [series("a", &[1.0, NULL, -2.0 / 3.0, f64::INFINITY]), series("b", &[NULL])];
    let object = |name: &str, points: &str| {
        let head = format!(r#""target":"{name}","tags":{{"name":"{name}"}}"#);
        format!(r#"{{{head},"datapoints":[{points}],"step_size_ms":10000}}"#)
    };
    let written = |no_nulls, as_m3| text(&json_format(Json::default(), no_nulls, as_m3), &list);
    let rounded = object("a", "[1.0,60],[null,70],[-0.666667,80],[null,90]");
    assert_eq!(written(false, true), format!("[{rounded},{}]", object("b", "")));

    let exact = object("a", "[1.0,60],[null,70],[-0.6666666666666666,80],[1e9999,90]");
    assert_eq!(written(false, false), format!("[{exact},{}]", object("b", "[null,60]")));
    assert_eq!(written(true, true), format!("[{}]", object("a", "[1.0,60],[-0.666667,80]")));
}

#[test]
fn rounding_is_that_of_printf() {
    let mut random = Random::new("rounding");
    let edges = [0.0, 5e-7, 1.5e-6, 0.007_812_5, 0.023_437_5, 0.999_999_5, 1e15, 9e9, f64::MIN];
    let drawn = (0..20_000).map(|index| match index % 3 {
        0 => (random.below(1_u64 << 40) as f64 + 0.5) / 1e6,
        1 => random.below(1_u64 << 53) as f64 / -(2_f64.powi(index % 70)),
        _ => f64::from_bits(random.below(0x7ff << 52)),
    });

    for value in edges.into_iter().chain(drawn) {
        let mut rounded = Vec::new();
        let mut exact = Vec::new();
        number::push_rounded(&mut rounded, value);
        number::push_exact(&mut exact, -value);
        assert!(rounded.len().max(exact.len()) <= number::NUMBER_BYTES_MAX, "{value}");
        let read = |text: &[u8]| std::str::from_utf8(text).unwrap().parse::<f64>().unwrap();
        assert_eq!(read(&rounded), read(format!("{value:.6}").as_bytes()), "{value}");
        assert_eq!(read(&exact), -value);
    }
}

#[test]
fn names_stay_text_in_jsonp() {
    let json = Json { callback: Some(Callback::parse("app.$draw_1").unwrap()), pretty: true };
    let rendered = text(&json_format(json.clone(), false, true), &[series(HOSTILE, &[1.0])]);
    let other = String::from_utf8(json.write(&json!([{ "target": HOSTILE }]))).unwrap();
    for text in [rendered, other] {
        assert!(!text.contains(['<', '\u{2028}']) && text.contains("\n  "), "{text}");
        let inner = text.strip_prefix("app.$draw_1(").unwrap().strip_suffix(')').unwrap();
        assert_eq!(serde_json::from_str::<Value>(inner).unwrap()[0]["target"], HOSTILE);
    }

    for name in ["", "alert(1)//", "a b", "a..b", "1a", "<b>", "é", &"a".repeat(129)] {
        assert_eq!(Callback::parse(name), Err(OutputError::Callback), "{name}");
    }
}

#[test]
fn names_stay_one_field_in_csv_and_raw() {
    let list = [series("f(a,1)", &[1.5, NULL]), series(HOSTILE, &[-2.0]), series(" @a", &[0.0])];
    let csv = "\"f(a,1)\",1970-01-01 00:01:00,1.5\r\n\"f(a,1)\",1970-01-01 00:01:10,\r\n\
               \"'=1+\"\"a\"\",b|c\n</script>\u{2028}\\\",1970-01-01 00:01:00,-2.0\r\n\
               ' @a,1970-01-01 00:01:00,0.0\r\n";
    assert_eq!(text(&Format::Csv(Zone::default()), &list), csv);
    let raw = "f(a,1),60,80,10|1.5,None\n=1+\"a\",b%7Cc%0A</script>%E2%80%A8\\,60,70,10|-2.0\n \
               @a,60,70,10|0.0\n";
    assert_eq!(text(&Format::Raw, &list), raw);
}

#[test]
fn csv_follows_the_zone_through_midnight_and_a_change_of_clocks() {
    let list = [Series::new("a", 1_711_836_000_000, 3_600_000, vec![NULL; 4])];
    let csv = "a,2024-03-30 23:00:00,\r\na,2024-03-31 00:00:00,\r\na,2024-03-31 01:00:00,\r\n\
               a,2024-03-31 03:00:00,\r\n";
    assert_eq!(text(&Format::Csv(Zone::parse("Europe/Berlin").unwrap()), &list), csv);
}

#[test]
fn pickle_has_plain_values() {
    let list = [Series::new("a", (1 << 31) * 1_000 - 1_000, 1_000, vec![1.0, NULL])];
    let expected = b"\x80\x02](}(X\x04\0\0\0nameX\x01\0\0\0aX\x0e\0\0\0pathExpressionX\x01\0\0\0a\
        X\x05\0\0\0startJ\xff\xff\xff\x7fX\x03\0\0\0end\x8a\x08\x01\0\0\x80\0\0\0\0\
        X\x04\0\0\0stepJ\x01\0\0\0X\x0c\0\0\0xFilesFactorG\0\0\0\0\0\0\0\0\
        X\x06\0\0\0values](G\x3f\xf0\0\0\0\0\0\0Neue.";
    assert_eq!(bytes(&Format::Pickle, &list), expected);
}

#[test]
fn a_body_counts_against_the_memory_limit() {
    let list = [series(&"a".repeat(10_000), &[1.0; 1_000])];
    let mut storage = Memory::new(&[]);
    storage.bytes_max = 1 << 20;
    assert_eq!(run(render(&storage, &Format::Csv(Zone::default()), &list)), Err(Error::Storage));
}

#[test]
fn formats_of_find() {
    let node = |text: &str, is_branch| Node {
        id: format!("a.{text}"),
        text: text.into(),
        is_leaf: true,
        is_branch,
    };
    let nodes = [node("b", true), node("c", false)];
    let found = |format| {
        let range = Range { start_ms: 1_000, end_ms: 2_000 };
        let body = run(find(&Memory::new(&[]), &format, &nodes, range)).unwrap();
        serde_json::from_slice::<Value>(&body).unwrap()
    };

    let tree = |text: &str, leaf: i32| {
        let id = format!("a.{text}");
        let branch = 1 - leaf;
        json!({"id": id, "text": text, "leaf": leaf, "expandable": branch, "allowChildren": branch})
    };

    for pretty in [false, true] {
        let json = || Json { callback: None, pretty };
        let plain = found(FindFormat::Tree { json: json(), wildcards: false, both: false });
        assert_eq!(plain, json!([tree("b", 0), tree("c", 1)]));
        let full = found(FindFormat::Tree { json: json(), wildcards: true, both: true });
        assert_eq!(full, json!([tree("*", 0), tree("b", 1), tree("b", 0), tree("c", 1)]));

        let completer = found(FindFormat::Completer { json: json(), wildcards: true });
        assert_eq!(completer["metrics"][1], json!({"path": "a.b.", "name": "b", "is_leaf": "0"}));
        assert_eq!(completer["metrics"][3], json!({"name": "*"}));

        for (position, names) in [(0, json!(["a"])), (-1, json!(["b", "c"])), (i64::MIN, json!([]))]
        {
            assert_eq!(found(FindFormat::NodeList { json: json(), position })["nodes"], names);
        }

        let leaf = json!({"path": "a.c", "is_leaf": true, "intervals": [{"start": 1, "end": 2}]});
        assert_eq!(found(FindFormat::Json(json()))[2], leaf);
    }
}
