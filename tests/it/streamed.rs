//! Remote read as a stream of chunks, with a decoder that knows nothing of the encoder: the node's
//! chunks hold what its samples hold, and what a real Prometheus sends for the same writes.

use crate::harness::{Client, Node, REMOTE_WRITE, Random, now_ms, peer};
use crate::prometheus::{Prometheus, free_addr};
use m3_formats::proto::{Reader, Value};
use m3_formats::remote_read::{
    Query, decode_response, encode_request, encode_streamed_request, streamed,
};
use m3_formats::remote_write::WriteRequestWriter;
use m3_metric::histogram::SCHEMA_CUSTOM;
use m3_metric::value::Series;
use m3_metric::{Histogram, Labels, MatchOp, Matcher, ResetHint, STALE_NAN_BITS};

const RESPONSE_BYTES_MAX: usize = 1 << 28;

/// Reads bits, the highest of a byte first.
struct Bits<'a>(&'a [u8], usize);

impl Bits<'_> {
    fn take(&mut self, count: u32) -> u64 {
        (0..count).fold(0, |value, _| {
            let bit = self.0[self.1 / 8] >> (7 - self.1 % 8) & 1;
            self.1 += 1;
            value << 1 | u64::from(bit)
        })
    }

    fn varint(&mut self) -> u64 {
        let mut value = 0;
        for place in 0.. {
            let byte = self.take(8);
            value |= (byte & 0x7f) << (7 * place);
            if byte < 0x80 {
                break;
            }
        }
        value
    }

    /// The number of ones before a zero, which is taken, too, unless there are `most`.
    fn ones(&mut self, most: usize) -> usize {
        (0..most).take_while(|_| self.take(1) == 1).count()
    }

    fn signed(&mut self, bits: u32) -> i64 {
        let value = self.take(bits);
        let is_negative = bits < 64 && value > 1 << (bits - 1);
        value as i64 - if is_negative { 1 << bits } else { 0 }
    }

    fn int(&mut self) -> i64 {
        match self.ones(8) {
            0 => 0,
            ones => self.signed([3, 6, 9, 12, 18, 25, 56, 64][ones - 1]),
        }
    }

    fn uint(&mut self) -> u64 {
        match self.ones(8) {
            0 => 0,
            ones => self.take([3, 6, 9, 12, 18, 25, 56, 64][ones - 1]),
        }
    }

    fn float(&mut self) -> f64 {
        f64::from_bits(self.take(64))
    }
}

/// A float of which the changed bits are sent.
#[derive(Clone, Copy)]
struct Xor(u64, u32, u32);

impl Xor {
    fn next(&mut self, bits: &mut Bits<'_>) -> f64 {
        if bits.take(1) == 1 {
            if bits.take(1) == 1 {
                let leading = bits.take(5) as u32;
                let length = bits.take(6) as u32;
                let length = if length == 0 { 64 } else { length };
                self.1 = leading;
                self.2 = 64 - leading - length;
            }
            self.0 ^= bits.take(64 - self.1 - self.2) << self.2;
        }
        f64::from_bits(self.0)
    }
}

fn floats(data: &[u8]) -> Vec<(i64, f64)> {
    let count = u16::from_be_bytes([data[0], data[1]]);
    let mut bits = Bits(&data[2..], 0);
    let time = bits.varint();
    let mut ms = (time >> 1) as i64 ^ -((time & 1) as i64);
    let mut value = Xor(bits.take(64), 0, 0);
    let mut points = vec![(ms, f64::from_bits(value.0))];
    let mut step = 0;

    for at in 1..count {
        step += match at {
            1 => bits.varint() as i64,
            _ => match bits.ones(4) {
                0 => 0,
                ones => bits.signed([14, 17, 20, 64][ones - 1]),
            },
        };
        ms += step;
        points.push((ms, value.next(&mut bits)));
    }

    points
}

/// The buckets of one side: their indexes.
fn spans(bits: &mut Bits<'_>) -> Vec<i32> {
    let mut indexes = Vec::new();
    let mut next = 0;
    for _ in 0..bits.uint() {
        let length = bits.uint() as i32;
        next += bits.int() as i32;
        indexes.extend(next..next + length);
        next += length;
    }
    indexes
}

fn histograms(data: &[u8], has_floats: bool) -> Vec<(i64, Histogram)> {
    let samples = u16::from_be_bytes([data[0], data[1]]);
    let mut bits = Bits(&data[3..], 0);
    let zero_threshold = match bits.take(8) {
        0 => 0.0,
        255 => bits.float(),
        power => 2.0_f64.powi(power as i32 - 244),
    };

    let schema = bits.int() as i8;
    let sides = [spans(&mut bits), spans(&mut bits)];
    let bound = |bits: &mut Bits<'_>| match bits.uint() {
        0 => bits.float(),
        thousandths => (thousandths - 1) as f64 / 1000.0,
    };
    let bounds = match schema {
        SCHEMA_CUSTOM => (0..bits.uint()).map(|_| bound(&mut bits)).collect(),
        _ => Vec::new(),
    };
    let buckets = sides[0].len() + sides[1].len();
    let mut ms = bits.int();

    // Count, zero count and sum, then the buckets.
    let mut raw = vec![0_i64; buckets + 2];
    let mut steps = vec![0_i64; buckets + 2];
    let mut changing = vec![Xor(0, 0, 0); buckets + 3];
    let mut step_ms = 0;
    let mut found = Vec::new();

    for sample in 0..samples {
        if sample > 0 {
            step_ms += bits.int();
            ms += step_ms;
        }

        let numbers: Vec<f64> = if has_floats {
            let next = |number: &mut Xor| match sample {
                0 => {
                    number.0 = bits.take(64);
                    f64::from_bits(number.0)
                }
                _ => number.next(&mut bits),
            };
            changing.iter_mut().map(next).collect()
        } else {
            let mut sum = 0.0;
            for at in 0..raw.len() {
                if at == 2 {
                    sum = next_sum(&mut changing[0], sample == 0, &mut bits);
                }
                match sample {
                    0 if at < 2 => raw[at] = bits.uint() as i64,
                    0 => raw[at] = bits.int(),
                    _ => {
                        steps[at] += bits.int();
                        raw[at] += steps[at];
                    }
                }
            }

            if raw.len() == 2 {
                sum = next_sum(&mut changing[0], sample == 0, &mut bits);
            }

            let mut count = 0;
            let counts = raw[2..].iter().enumerate().map(|(at, step)| {
                count = if at == sides[0].len() { *step } else { count + step };
                count as f64
            });
            [raw[0] as f64, raw[1] as f64, sum].into_iter().chain(counts).collect()
        };

        let side = |indexes: &[i32], counts: &[f64]| {
            let all = indexes.iter().copied().zip(counts.iter().copied());
            all.filter(|(_, count)| *count != 0.0).collect()
        };
        let (positive, negative) = numbers[3..].split_at(sides[0].len());

        found.push((
            ms,
            Histogram {
                schema,
                reset_hint: if data[2] == 0xc0 { ResetHint::Gauge } else { ResetHint::Unknown },
                zero_threshold,
                zero_count: numbers[1],
                count: numbers[0],
                sum: numbers[2],
                positive: side(&sides[0], positive),
                negative: side(&sides[1], negative),
                bounds: bounds.clone(),
            },
        ));
    }

    found
}

fn next_sum(sum: &mut Xor, is_first: bool, bits: &mut Bits<'_>) -> f64 {
    if is_first {
        sum.0 = bits.take(64);
        return f64::from_bits(sum.0);
    }
    sum.next(bits)
}

/// CRC-32C, bit by bit.
pub(crate) fn checksum(bytes: &[u8]) -> u32 {
    !bytes.iter().fold(!0, |sum, byte| {
        (0..8).fold(sum ^ u32::from(*byte), |sum, _| (sum >> 1) ^ ((sum & 1) * 0x82f6_3b78))
    })
}

fn fields(message: &[u8]) -> Vec<(u64, Value<'_>)> {
    let mut reader = Reader::new(message);
    let next = || reader.next().unwrap().map(|field| (field.number, field.value));
    std::iter::from_fn(next).collect()
}

/// The series of each query, put together from the frames of a stream. The decoder with which the
/// node reads other sites must find the same.
fn decode(stream: &[u8], queries: usize) -> Vec<Vec<Series>> {
    let mut of_node = vec![Vec::new(); queries];
    for (query, series) in m3_fuzz::remote_chunks::decode(stream, usize::MAX).unwrap() {
        of_node[query as usize].push(series);
    }
    let results = decode_independently(stream, queries);
    assert_same(&of_node, &results, "both decoders");
    results
}

fn decode_independently(mut stream: &[u8], queries: usize) -> Vec<Vec<Series>> {
    let mut results = vec![Vec::<Series>::new(); queries];
    while !stream.is_empty() {
        let len = m3_metric::labels::read_varint(&mut stream).unwrap() as usize;
        assert!(len <= streamed::FRAME_BYTES_MAX, "a frame of {len} bytes");
        let (sum, rest) = stream.split_first_chunk().unwrap();
        let (message, rest) = rest.split_at(len);
        stream = rest;
        assert_eq!(u32::from_be_bytes(*sum), checksum(message));

        let mut query = 0;
        let mut series = None;
        for field in fields(message) {
            match field {
                (1, Value::Bytes(bytes)) => assert!(series.replace(bytes).is_none(), "one series"),
                (2, Value::Varint(index)) => query = index as usize,
                other => panic!("{other:?}"),
            }
        }

        let mut labels = Vec::new();
        let mut found = Series::default();
        for field in fields(series.unwrap()) {
            match field {
                (1, Value::Bytes(label)) => {
                    m3_formats::proto::put_bytes(&mut labels, 1, label);
                }
                (2, Value::Bytes(chunk)) => add_chunk(&mut found, chunk),
                other => panic!("{other:?}"),
            }
        }

        found.labels = Labels::parse(&labels).unwrap();
        match results[query].last_mut() {
            Some(last) if last.labels == found.labels => {
                last.points.append(&mut found.points);
                last.histograms.append(&mut found.histograms);
            }
            last => {
                assert!(last.is_none_or(|last| last.labels < found.labels), "series are sorted");
                results[query].push(found);
            }
        }
    }

    results
}

fn add_chunk(series: &mut Series, chunk: &[u8]) {
    let mut times = [0, 0];
    let mut kind = 0;
    let mut data = &[][..];
    for field in fields(chunk) {
        match field {
            (number @ (1 | 2), Value::Varint(ms)) => times[number as usize - 1] = ms as i64,
            (3, Value::Varint(code)) => kind = code,
            (4, Value::Bytes(bytes)) => data = bytes,
            other => panic!("{other:?}"),
        }
    }

    // Prometheus cuts its chunks by time, and some have up to twice as many.
    assert!(u16::from_be_bytes([data[0], data[1]]) <= 240, "samples of a chunk");

    let held = if kind == 1 {
        let mut points = floats(data);
        let times = [points[0].0, points.last().unwrap().0];
        series.points.append(&mut points);
        times
    } else {
        let mut found = histograms(data, kind == 3);
        let times = [found[0].0, found.last().unwrap().0];
        series.histograms.append(&mut found);
        times
    };
    assert_eq!(held, times, "the times of a chunk");
}

/// The labels of a series, its floats as bits, and its histograms, with their times.
type ChunkContent = (Labels, Vec<(i64, u64)>, Vec<(i64, Histogram)>);

/// What chunks keep of a series: of reset hints only that it is a gauge.
fn kept(series: &Series) -> ChunkContent {
    let mut histograms = series.histograms.clone();
    for (_, histogram) in &mut histograms {
        if histogram.reset_hint != ResetHint::Gauge {
            histogram.reset_hint = ResetHint::Unknown;
        }
    }
    let points = series.points.iter().map(|(ms, value)| (*ms, value.to_bits()));
    (series.labels.clone(), points.collect(), histograms)
}

pub(crate) fn without_hints(mut results: Vec<Vec<Series>>) -> Vec<Vec<Series>> {
    let histograms = results.iter_mut().flatten().flat_map(|series| &mut series.histograms);
    histograms.for_each(|(_, histogram)| histogram.reset_hint = ResetHint::Unknown);
    results
}

pub(crate) fn assert_same(found: &[Vec<Series>], want: &[Vec<Series>], what: &str) {
    assert_eq!(found.len(), want.len());
    for (found, want) in found.iter().zip(want) {
        let names = |list: &[Series]| list.iter().map(|s| s.labels.clone()).collect::<Vec<_>>();
        assert_eq!(names(found), names(want), "{what}");

        for (found, want) in found.iter().zip(want) {
            let found = kept(found);
            let want = kept(want);
            assert_eq!((&found.0, &found.1), (&want.0, &want.1), "{what}");
            assert_eq!(found.2.len(), want.2.len(), "{what}: histograms of {:?}", want.0);
            for (found, want) in found.2.iter().zip(&want.2) {
                assert_eq!(found, want, "{what}");
            }
        }
    }
}

/// A series with any times and values, in which floats and histograms take turns.
fn any_series(random: &mut Random, name: &str) -> Series {
    let mut series =
        Series { labels: Labels::from_pairs([("__name__", name)]).unwrap(), ..Series::default() };
    let mut ms = random.next() as i64 >> 22;
    let mut histogram = any_histogram(random);
    let mut value = 0.0;
    let mut is_histogram = false;

    for _ in 0..random.below(700) {
        ms += 1 + match random.below(4) {
            0 => random.below(1_i64 << 40),
            1 => random.below(20_000_i64),
            _ => 14_999,
        };
        is_histogram ^= random.below(50) == 0;

        if is_histogram {
            let sides = [&mut histogram.positive, &mut histogram.negative];
            for (_, count) in sides.into_iter().flatten() {
                *count += f64::from(random.below(3));
            }
            if random.below(20) == 0 {
                histogram = any_histogram(random);
            }
            series.histograms.push((ms, histogram.clone()));
            continue;
        }

        value = match random.below(4) {
            0 => value,
            1 => f64::from_bits(random.next()),
            _ => value + 1.0,
        };
        series.points.push((ms, value));
    }

    series
}

fn any_histogram(random: &mut Random) -> Histogram {
    let part = random.of(&[0.0, 0.25]);
    let mut side = |from: i32| {
        let mut index = from;
        let count = random.below(40);
        let bucket = |_| {
            index += 1 + random.below(8) / 6 * 5;
            (index, 1.0 + part + f64::from(random.below(1 << 20)))
        };
        (0..count).map(bucket).collect::<Vec<_>>()
    };
    let positive = side(-100);
    let negative = side(3);
    let is_custom = random.below(4) == 0;
    let hints = [ResetHint::Unknown, ResetHint::Reset, ResetHint::NoReset, ResetHint::Gauge];

    let exponential = Histogram {
        schema: random.below(12_i8) - 4,
        reset_hint: random.of(&hints),
        zero_threshold: random.of(&[0.0, 2.0_f64.powi(-128), 1e-9, 1024.0]),
        zero_count: f64::from(random.below(9)),
        count: part + random.below(1_u64 << 50) as f64,
        sum: f64::from_bits(random.next() >> 2),
        positive,
        negative,
        bounds: Vec::new(),
    };

    if !is_custom {
        return exponential;
    }

    // Only these buckets are valid with custom bounds, and the node rejects others.
    let counts = exponential.positive.iter().map(|(_, count)| *count);
    Histogram {
        schema: SCHEMA_CUSTOM,
        zero_threshold: 0.0,
        zero_count: 0.0,
        positive: [0, 1, 3, 5].into_iter().zip(counts).collect(),
        negative: Vec::new(),
        bounds: vec![-1.5, 0.001, 0.1, 33.333, 1e9],
        ..exponential
    }
}

#[test]
fn what_is_encoded_can_be_decoded() {
    let mut random = Random::new("chunks");
    for _ in 0..30 {
        let mut query = |names: &[&str]| -> Vec<Series> {
            names.iter().map(|name| any_series(&mut random, name)).collect()
        };
        let mut results = vec![query(&["a", "b"]), vec![], query(&["c"])];
        let stream = streamed::encode(results.clone());

        // A series without samples is left out, as Prometheus does.
        results.iter_mut().for_each(|list| {
            list.retain(|one| !one.points.is_empty() || !one.histograms.is_empty());
        });
        assert_same(&decode(&stream, 3), &results, "any series");
    }
}

pub(crate) fn query(name: &str, now: i64) -> Query {
    let matchers = vec![Matcher::new(MatchOp::Regex, "__name__", name)];
    Query { start_ms: now - 3_600_000, end_ms: now, matchers }
}

/// The response in chunks and, from the same node, in samples.
pub(crate) fn read(client: &mut Client, queries: &[Query]) -> (Vec<Vec<Series>>, Vec<Vec<Series>>) {
    let headers = [("Content-Encoding", "snappy"), ("Content-Type", "application/x-protobuf")];
    let mut post = |body: Vec<u8>| client.send("POST", "/api/v1/read", &headers, &body).expect(200);
    let chunks = post(encode_streamed_request(queries));
    assert_eq!(chunks.header("content-type"), Some(streamed::CONTENT_TYPE));
    assert_eq!(chunks.header("content-encoding"), None);
    let samples = post(encode_request(queries));
    assert_eq!(samples.header("content-type"), Some("application/x-protobuf"));
    let samples = decode_response(&samples.body, RESPONSE_BYTES_MAX).unwrap();
    (decode(&chunks.body, queries.len()), samples)
}

/// Floats with gaps and a stale marker; histograms that grow, begin again, have floats or are
/// gauges.
pub(crate) fn body(now: i64) -> Vec<u8> {
    let mut writer = WriteRequestWriter::default();
    let begin = now - 1_800_000;
    for number in 0..20 {
        let value = |at: i64| match (number + at) % 97 {
            0 => f64::from_bits(STALE_NAN_BITS),
            1 => f64::INFINITY,
            _ if number % 2 == 0 => (at * 10 + number) as f64,
            _ => (at as f64 * 0.37).sin(),
        };
        let point = |at: i64| (begin + at * 5000 + (at * number) % 7, value(at));
        let samples: Vec<_> = (0..300).map(point).collect();
        writer.push(&[("__name__", "float"), ("n", &format!("{number:02}"))], &samples);
    }

    for (name, part, hint) in [
        ("histogram_counter", 0.0, ResetHint::Unknown),
        ("histogram_floats", 0.5, ResetHint::Unknown),
        ("histogram_gauge", 0.0, ResetHint::Gauge),
    ] {
        let grown = |at: i64| {
            let since = (at % 130) as f64 + 1.0 + part;
            let is_wide = at % 130 > 40;
            let positive = (0..if is_wide { 9 } else { 4 }).map(|index| (index * 2 - 3, since));
            let positive: Vec<_> = positive.collect();
            let count = since * positive.len() as f64 + 2.0 * since;

            let histogram = Histogram {
                schema: 2,
                reset_hint: hint,
                zero_threshold: 2.0_f64.powi(-128),
                zero_count: since,
                count,
                sum: count * 0.3,
                positive,
                negative: vec![(5, since)],
                ..Histogram::default()
            };
            (begin + at * 5000, histogram)
        };

        let histograms: Vec<_> = (0..300).map(grown).collect();
        writer.push_histograms(&[("__name__", name)], &histograms);
    }

    writer.body()
}

#[test]
fn chunks_hold_what_samples_hold() {
    let node = Node::start(&["--cores", "0,1"]);
    let mut client = node.client();
    let now = now_ms();
    client.remote_write(&body(now)).expect(200);

    let queries = ["float", "nothing", "histogram.*"].map(|name| query(name, now));
    let (chunks, samples) = read(&mut client, &queries);
    assert_eq!([chunks[0].len(), chunks[1].len(), chunks[2].len()], [20, 0, 3]);
    assert_eq!((chunks[0][0].points.len(), chunks[2][0].histograms.len()), (300, 300));
    assert_same(&chunks, &samples, "chunks and samples");

    // The JSON form has histograms, too.
    let start = (now - 3_600_000) / 1000;
    let end = now / 1000 + 1;
    let path = "/api/v1/prom/remote/read?format=json&query=histogram_gauge";
    let json = client.get(&format!("{path}&start={start}&end={end}")).expect(200).json();
    let series = &json["queries"][0]["series"][0];
    assert_eq!(series["datapoints"].as_array().unwrap().len(), 0);
    assert_eq!(series["histograms"].as_array().unwrap().len(), 300);
    assert!(series["histograms"][0][1]["buckets"].is_array());
}

/// A request may list as many types of responses as fit into it.
#[test]
fn unknown_response_types_are_rejected() {
    let mut node = Node::start(&["--cores", "0"]);
    let mut client = node.client();
    let mut post = |accepted: &[u8]| {
        let mut message = Vec::new();
        m3_formats::proto::put_bytes(&mut message, 2, accepted);
        let body = snap::raw::Encoder::new().compress_vec(&message).unwrap();
        client.send("POST", "/api/v1/read", &[], &body)
    };
    let rejected = post(&vec![7; 1 << 20]).expect(400).text();
    assert!(rejected.contains("accept SAMPLES or STREAMED_XOR_CHUNKS"), "{rejected}");

    post(&[0xff; 1000]).expect(400);
    let mut many = vec![7; 1 << 20];
    many.push(1);

    let response = post(&many).expect(200);
    assert_eq!(response.header("content-type"), Some(streamed::CONTENT_TYPE));
    assert!(response.body.is_empty(), "no query, no series");
    assert!(node.ended().is_none());
}

#[test]
fn a_real_prometheus_sends_the_same() {
    let Some(program) = peer("prometheus") else { return };
    let options = ["--web.enable-remote-write-receiver", "--enable-feature=native-histograms"];
    let mut theirs = Prometheus::run_with(&program, free_addr(), "", &options);
    let node = Node::start(&["--cores", "0"]);
    let mut ours = node.client();

    // At most times Debian's Prometheus cannot encode a histogram that began again.
    let now = 1_767_231_330_000;
    let body = body(now);
    ours.remote_write(&body).expect(200);
    theirs.client.send("POST", "/api/v1/write", &REMOTE_WRITE, &body).expect(204);

    let queries = ["float", "histogram.*"].map(|name| query(name, now));
    let (chunks, samples) = read(&mut theirs.client, &queries);
    // Debian's Prometheus leaves histograms out of its samples.
    assert_same(&chunks[..1], &samples[..1], "the decoder understands Prometheus");

    let (ours, our_samples) = read(&mut ours, &queries);
    // Debian's Prometheus forgets in the middle of a series that it is a gauge.
    let [ours, chunks] = [ours, chunks].map(without_hints);
    assert_same(&ours, &chunks, "chunks of both");
    assert_same(&our_samples[..1], &samples[..1], "samples of both");
}
