//! StatsD lines: together or one after another they give the same calls, all of finite numbers.
//! So do their encoded values, whose decoder also takes any bytes.

use m3_formats::statsd::mapping::{MappingDocument, Mappings, MappingsDocument};
use m3_formats::statsd::{Counts, Sink, Statsd, Values};
use m3_metric::{Timestamp, labels};

/// Writes down every call.
#[derive(Debug, Default, PartialEq)]
struct Calls(Vec<(Vec<u8>, &'static str, f64, Vec<u8>)>);

impl Calls {
    fn add(&mut self, id: &[u8], kind: &'static str, value: f64, member: &[u8]) {
        assert!(labels::is_canonical(id) && value.is_finite(), "{kind} {value}");
        self.0.push((id.to_vec(), kind, value, member.to_vec()));
    }
}

impl Sink for Calls {
    fn counter(&mut self, id: &[u8], value: f64) {
        self.add(id, "counter", value, b"");
    }

    fn counter_at(&mut self, id: &[u8], time: Timestamp, value: f64) {
        assert!(time.0 > 0);
        self.add(id, "counter with a time", value, &time.0.to_le_bytes());
    }

    fn gauge_at(&mut self, id: &[u8], time: Timestamp, value: f64) {
        assert!(time.0 > 0);
        self.add(id, "gauge with a time", value, &time.0.to_le_bytes());
    }

    fn gauge(&mut self, id: &[u8], value: f64, is_delta: bool) {
        self.add(id, if is_delta { "change" } else { "gauge" }, value, b"");
    }

    fn timer(&mut self, id: &[u8], values: &[f64], weight: f64) {
        assert!(weight >= 1.0 && weight.is_finite() && !values.is_empty());
        values.iter().for_each(|value| self.add(id, "timer", *value, b""));
    }

    fn set(&mut self, id: &[u8], member: &[u8]) {
        assert!(!member.is_empty());
        self.add(id, "set", 0.0, member);
    }
}

fn mappings() -> Mappings {
    let mapping = MappingDocument::default;
    let mut with_labels = mapping();
    with_labels.pattern = "app.*.*".to_owned();
    with_labels.name = "app_$1".to_owned();
    with_labels.labels = [("part".to_owned(), "$2".to_owned())].into();
    with_labels.scale = Some(1000.0);

    let mut dropped = mapping();
    dropped.pattern = "noise.*".to_owned();
    dropped.action = Some("drop".to_owned());
    let document =
        MappingsDocument { mappings: vec![with_labels, dropped], ..MappingsDocument::default() };
    Mappings::new(&document).expect("they are good")
}

pub fn run(data: &[u8]) {
    let mut statsd = Statsd::new(mappings());
    let mut together = Calls::default();
    let mut counts = Counts::default();
    statsd.read_lines(data, &mut together, &mut counts);

    let mut apart = Calls::default();
    let mut sum = Counts::default();
    // The second time the names are known.
    for line in data.split_inclusive(|byte| *byte == b'\n') {
        statsd.read_lines(line, &mut apart, &mut sum);
    }

    assert_eq!((&together, &counts), (&apart, &sum));
    let mut values = Values::default();
    let mut replayed = Calls::default();
    statsd.read_lines(data, &mut values, &mut Counts::default());

    let mut encoded = values.into_bytes();
    Values::give_encoded(&encoded, &mut replayed).expect("they were encoded here");
    assert_eq!(together, replayed);

    // Behind valid labels the input reaches the operands.
    encoded.extend_from_slice(data);
    let _ = Values::give_encoded(&encoded, &mut Values::default());
    assert!(together.0.len() as u64 <= counts.values);
    let all = counts.values + counts.dropped + counts.events + counts.skipped.count;
    assert!(all <= data.len() as u64);
}
