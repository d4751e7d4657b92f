//! Lines of carbon and StatsD, from the bytes that a socket gives to samples and sums.

use crate::{case, mix, size, value};
use criterion::Criterion;
use m3_aggregator::Untimed;
use m3_formats::carbon::rules::Rules;
use m3_formats::carbon::{Carbon, Samples};
use m3_formats::statsd::mapping::Mappings;
use m3_formats::statsd::{Counts, Sink, Statsd};
use m3_metric::Timestamp;

/// Lines that are handled at once: what 64 KiB hold.
const PART: usize = 1000;
const NOW: Timestamp = Timestamp(1_800_000_000_000_000_000);

pub(crate) fn run(criterion: &mut Criterion) {
    carbon(criterion);
    statsd(criterion);
}

/// Parts of lines, one after another, as many senders give them.
fn parts(names: usize, line: impl Fn(usize) -> String) -> Vec<Vec<u8>> {
    let part = |first: usize| (first..first + PART).map(&line).collect::<String>().into_bytes();
    (0..names.div_ceil(PART)).map(|index| part(index * PART)).collect()
}

fn carbon(criterion: &mut Criterion) {
    let mut group = criterion.benchmark_group("carbon");
    for (name, paths) in [("lines of 1,000 paths", 1000), ("lines of 100,000 paths", 100_000)] {
        let parts = parts(size(paths), |index| {
            let host = mix(index as u64 / 50);
            let value = value(index, 7);
            format!("servers.web-{host:x}.cpu.{}.user.percent {value} 1800000000\n", index % 50)
        });

        let mut carbon = Carbon::new(Rules::default(), false);
        let mut samples = Samples::default();
        let mut next = parts.iter().cycle();
        case(&mut group, name, PART, || {
            samples.clear();
            carbon.read_lines(next.next().expect("there are some"), NOW, &mut samples);
            assert_eq!(samples.batches[0].samples.len(), PART);
        });
    }

    group.finish();
}

/// The metrics of a core until the next flush.
#[derive(Default)]
struct Metrics(Untimed);

impl Sink for Metrics {
    fn counter(&mut self, id: &[u8], value: f64) {
        self.0.counter(id, value).expect("it is taken");
    }

    fn counter_at(&mut self, id: &[u8], time: Timestamp, value: f64) {
        self.0.counter_at(id, time.0, value).expect("it is taken");
    }

    fn gauge_at(&mut self, id: &[u8], time: Timestamp, value: f64) {
        self.0.gauge_at(id, time.0, value).expect("it is taken");
    }

    fn gauge(&mut self, id: &[u8], value: f64, is_delta: bool) {
        self.0.gauge(id, value, is_delta).expect("it is taken");
    }

    fn timer(&mut self, id: &[u8], values: &[f64], weight: f64) {
        self.0.timer(id, values, weight as u32).expect("it is taken");
    }

    fn set(&mut self, id: &[u8], member: &[u8]) {
        self.0.set(id, member).expect("it is taken");
    }
}

fn statsd(criterion: &mut Criterion) {
    let mut group = criterion.benchmark_group("statsd");
    for (name, tags) in [("plain", ""), ("with tags", "|#env:prod,region:eu-west-1,version:1.2.3")]
    {
        let parts = parts(size(10_000), |index| {
            let kind = ["c", "c|@0.1", "ms", "g"][index % 4];
            format!("app.payments.{:x}.requests:{}|{kind}{tags}\n", mix(index as u64), index % 97)
        });
        let mut statsd = Statsd::new(Mappings::default());
        let mut metrics = Metrics::default();
        let mut next = parts.iter().cycle();
        case(&mut group, name, PART, || {
            let mut counts = Counts::default();
            statsd.read_lines(next.next().expect("there are some"), &mut metrics, &mut counts);
            assert_eq!(counts.values, PART as u64);
        });
    }

    group.finish();
}
