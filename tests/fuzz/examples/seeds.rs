//! Writes corpus files that an editor cannot: `cargo run -p m3-fuzz --example seeds`.
//!
//! They replace files of the same names in `corpus/`; other files there are not touched.
#![allow(
    clippy::disallowed_methods,
    clippy::unwrap_used,
    clippy::print_stdout,
    missing_docs,
    reason = "a tool of the corpus, run by hand"
)]

use m3_formats::proto::{put_bytes, put_fixed64, put_varint};
use m3_formats::remote_write::WriteRequestWriter;
use m3_fuzz::fragment;
use m3_metric::labels::{QUOTED_ID_VERSION, write_label};
use m3_metric::{Histogram, Labels, NamespaceId, ValueKind};
use m3_peer::frame::{Kind, Message};
use m3_peer::greeting::{Hello, NodeIdentity, TargetCore, Ticket, Welcome};
use m3_peer::outgoing::Outgoing;
use m3_query::{FragmentEval, Samples};
use m3_shard::block::{BlockBuilder, BlockName, Content, Volume};
use m3_shard::column::{times, values};
use m3_shard::commitlog::entry::Payload;
use m3_shard::commitlog::frame::{
    FRAME_ALIGN, FRAME_HEADER_BYTES, FrameKind, SegmentHeader, SegmentId, encode_header,
};
use m3_shard::{SeriesSample, ShardMap, ShardRange};
use std::fs;
use std::path::Path;

#[path = "seeds/requests.rs"]
mod requests;

const TS: i64 = 1_700_000_000_123;

fn main() {
    remote_writes();
    remote_reads();
    segments();
    programs();
    blocks();
    fragments();
    greetings();
    requests::put_all();
}

/// The greetings with which two nodes open a link.
fn greetings() {
    let me = NodeIdentity { cluster: "c1".into(), node: "a".into(), incarnation: 7, cores: 2 };
    let wanted = TargetCore::Core(1);
    put("peer_frames", "ticket", &Ticket(wanted).encode());
    let hello = Hello { me: me.clone(), versions: 1..=1, wanted, response_bytes_max: 1 << 20 };
    put("peer_frames", "hello", &hello.encode());

    let welcome = Welcome {
        me,
        version: 1,
        requests_max: 10,
        window_bytes: 1 << 20,
        has_lanes: false,
        request_bytes_max: 1 << 20,
    };
    put("peer_frames", "welcome", &welcome.encode());

    let mut outgoing = Outgoing::new();
    outgoing.agree(1);
    for (number, kind) in
        [(0, Kind::PING), (1, Kind(16)), (1, Kind::RESPONSE), (2, Kind::REJECTION)]
    {
        outgoing.push(Message::about(number, kind, b"body".repeat(number as usize)));
    }

    let mut frames = Vec::new();
    outgoing.fill(&mut frames);
    put("peer_frames", "frames", &frames);
}

/// Each query's first fragment, and the response of a core with a counter and a histogram.
fn fragments() {
    for (number, query) in fragment::QUERIES.iter().enumerate() {
        let plan = fragment::plan(query);
        let requested = &plan.fragments()[0];
        let mut bytes = vec![u8::try_from(number).unwrap()];
        requested.encode(&mut bytes);
        put("fragment", &format!("request_{number}"), &bytes);

        let mut core = FragmentEval::new(requested);
        let times: Vec<i64> = (0..20).map(|n| 500_000 + n * 20_000).collect();
        let values: Vec<f64> = (0..20).map(|n| f64::from(n * 7 % 50)).collect();
        let histogram = |ms: &i64| {
            let count = 3.0;
            let positive = vec![(1, 1.0), (4, 2.0)];
            (*ms, Histogram { count, sum: 0.5, positive, ..Histogram::default() })
        };
        let histograms: Vec<_> = times.iter().map(histogram).collect();
        let native = Samples { histograms: &histograms, ..Samples::default() };
        for (job, samples) in [("a", Samples::of_floats(&times, &values)), ("b", native)] {
            core.push(&labels(&[("__name__", "c"), ("j", job)]), &samples).unwrap();
        }

        bytes.truncate(1);
        m3_metric::slices::complete(core.finish().encode(&mut bytes));
        put("fragment", &format!("response_{number}"), &bytes);
    }
}

fn put(target: &str, name: &str, bytes: &[u8]) {
    let dir = Path::new(env!("CARGO_MANIFEST_DIR")).join("corpus").join(target);
    fs::create_dir_all(&dir).unwrap();
    fs::write(dir.join(name), bytes).unwrap();
    println!("{target}/{name}: {} bytes", bytes.len());
}

fn snappy(message: &[u8]) -> Vec<u8> {
    snap::raw::Encoder::new().compress_vec(message).unwrap()
}

fn message(fields: &[(u64, &[u8])]) -> Vec<u8> {
    let mut out = Vec::new();
    fields.iter().for_each(|(number, bytes)| put_bytes(&mut out, *number, bytes));
    out
}

fn labels(pairs: &[(&str, &str)]) -> Vec<u8> {
    let mut out = Vec::new();
    pairs.iter().for_each(|(name, value)| write_label(&mut out, name, value));
    out
}

fn sample(ms: i64, value: f64) -> Vec<u8> {
    let mut out = Vec::new();
    put_fixed64(&mut out, 1, value.to_bits());
    put_varint(&mut out, 2, ms.cast_unsigned());
    out
}

fn series(labels: &[u8], rest: &[(u64, &[u8])]) -> Vec<u8> {
    let mut frame = labels.to_vec();
    frame.extend(message(rest));
    message(&[(1, &frame)])
}

fn remote_writes() {
    let put = |name: &str, bytes: &[u8]| put("remote_write", name, bytes);
    let up = labels(&[("__name__", "up"), ("job", "a")]);
    let one = sample(TS, 1.5);
    let mut writer = WriteRequestWriter::default();
    let pairs = [("__name__", "up"), ("job", "a")];
    writer.push(&pairs, &[(TS, 1.5)]).push(&pairs, &[(TS, 0.0)]).push(&pairs, &[(TS + 1, -0.0)]);
    put("typical_snappy", &writer.body());
    put("typical", writer.message());
    put("several_samples", &series(&up, &[(2, &one), (2, &sample(TS + 1, 2.0))]));
    put("sample_first", &message(&[(1, &[message(&[(2, &one)]), up.clone()].concat())]));
    put("unsorted", &series(&labels(&[("job", "a"), ("__name__", "up")]), &[(2, &one)]));
    put("label_twice", &series(&labels(&[("a", "b"), ("a", "c")]), &[(2, &one)]));
    put("label_empty", &series(&labels(&[("a", "")]), &[(2, &one)]));
    put("no_labels", &series(&[], &[(2, &one)]));
    put("no_samples", &series(&up, &[]));
    put("histogram_and_exemplar", &series(&up, &[(4, b""), (3, b"x"), (2, &one)]));
    put("metadata", &[message(&[(3, b"m")]), writer.message().to_vec()].concat());
    put("unknown_field", &series(&up, &[(101, b"m3"), (2, &one)]));

    // Label bytes whose end looks like a sample, so the fast path's assumption is wrong.
    let mut tail = b"v".to_vec();
    tail.extend(message(&[(2, &one)]));
    let mut inner = message(&[(1, b"n")]);
    put_bytes(&mut inner, 2, &tail);
    put("label_that_ends_as_a_sample", &message(&[(1, &message(&[(1, &inner)]))]));

    let both = [writer.message().to_vec(), message(&[(1, &message(&[(1, &inner)]))])].concat();
    put("true_and_false_claims", &both);
    put("label_not_a_message", &series(&[0x0a, 1, 0xff], &[(2, &one)]));
    put("label_tag_long", &series(&[0x8a, 0x00, 2, 0x0a, 0x00], &[(2, &one)]));
    put("labels_apart", &series(&up, &[(2, &one), (1, &message(&[(1, b"z"), (2, b"y")]))]));
    put("time_out_of_range", &series(&up, &[(2, &sample(i64::MAX, 1.0))]));
    put("time_far_ahead", &series(&up, &[(2, &sample(4_000_000_000_000, 1.0))]));
    put("nan_payload", &series(&up, &[(2, &sample(TS, f64::from_bits(0x7ff0_0000_0000_0002)))]));
    put("group", &[0x0b, 0x0c]);
    put("length_past_the_end", &[0x0a, 0xff, 0xff, 0xff, 0xff, 0x0f]);

    let many: Vec<u8> =
        (0..65).flat_map(|_| series(&labels(&[("a", "b")]), &[(2, &one)])).collect();
    put("too_many_samples_snappy", &snappy(&many));
    put("declares_4_gib_snappy", &[0xff, 0xff, 0xff, 0xff, 0x0f, 0x00]);
    put("declares_more_than_it_is_snappy", &[0x80, 0x80, 0x02, 0x00, 0x61]);
    put("zeros_snappy", &snappy(&[0; 60_000]));
}

fn remote_reads() {
    let put = |name: &str, bytes: &[u8]| put("remote_read", name, bytes);
    let matcher = |kind: u64, name: &str, value: &str| {
        let mut out = Vec::new();
        put_varint(&mut out, 1, kind);
        put_bytes(&mut out, 2, name.as_bytes());
        put_bytes(&mut out, 3, value.as_bytes());
        out
    };

    let mut query = Vec::new();
    put_varint(&mut query, 1, TS.cast_unsigned());
    put_varint(&mut query, 2, (TS + 1000).cast_unsigned());

    let all = [("=", 0), ("!=", 1), ("=~", 2), ("!~", 3)];
    for (name, kind) in all {
        put_bytes(&mut query, 3, &matcher(kind, name, "a|b"));
    }

    put("request_typical", &message(&[(1, &query)]));
    put("request_typical_snappy", &snappy(&message(&[(1, &query), (1, &query)])));
    put("request_empty_query", &message(&[(1, b"")]));
    put("request_for_chunks", &message(&[(1, &query), (2, &[1, 0])]));
    put("request_for_unknown", &message(&[(1, &query), (2, &[9, 0x80])]));
    put("request_unknown_type", &message(&[(1, &message(&[(3, &matcher(9, "a", "b"))]))]));

    let mut ends = Vec::new();
    put_varint(&mut ends, 1, i64::MIN.cast_unsigned());
    put_varint(&mut ends, 2, i64::MAX.cast_unsigned());
    put("request_all_time", &message(&[(1, &ends)]));
    put("request_wrong_wire_type", &message(&[(1, &message(&[(1, b"x")]))]));

    let up = labels(&[("__name__", "up"), ("job", "a")]);
    let points = [sample(TS, 1.5), sample(-1, f64::NAN)];
    let one = series(&up, &[(2, &points[0]), (2, &points[1])]);
    put("response_typical", &message(&[(1, &one), (1, b"")]));
    put("response_unsorted", &message(&[(1, &series(&labels(&[("b", "a"), ("a", "b")]), &[]))]));
    put("response_label_twice", &message(&[(1, &series(&labels(&[("b", "a"), ("b", "b")]), &[]))]));
}

/// A segment as the writer creates it: one frame after another.
struct Segment {
    id: SegmentId,
    number: u64,
    bytes: Vec<u8>,
}

impl Segment {
    fn new() -> Self {
        let id = SegmentId { epoch: 1, core: 0, seq: 0 };
        let header = SegmentHeader {
            id,
            core_count: 1,
            num_shards: 4,
            hash_seed: 0,
            first_frame: 0,
            id_version: QUOTED_ID_VERSION,
            generation: 0,
        };
        Self { id, number: 0, bytes: header.encode().to_vec() }
    }

    fn frame(&mut self, kind: FrameKind, payload: &[u8]) -> &mut Self {
        self.bytes.extend(encode_header(self.id, self.number, kind, payload));
        self.bytes.extend(payload);
        self.bytes.resize(self.bytes.len().next_multiple_of(FRAME_ALIGN), 0);
        self.number += 1;
        self
    }
}

fn payload(first: u32, times: &[i64]) -> Vec<u8> {
    let mut payload = Payload::default();
    let namespace = NamespaceId(0);
    for series in first..first + 2 {
        let name = format!("s{series}");
        let labels = Labels::from_pairs([("__name__", name.as_str())]).unwrap();
        payload.series(namespace, series, 0, ValueKind::default(), labels.as_bytes());
    }

    for (at, ms) in times.iter().enumerate() {
        let bits = [0, 1.0_f64.to_bits(), (-300.5_f64).to_bits(), f64::NAN.to_bits()][at % 4];
        payload.sample(SeriesSample {
            series: first + (at as u32 & 1),
            ts_ns: ms * 1_000_000,
            bits,
        });
    }

    payload.end_section(namespace);
    payload.take(Vec::new()).split_off(FRAME_HEADER_BYTES)
}

fn segments() {
    let put = |name: &str, bytes: &[u8]| put("commitlog", name, bytes);
    // The clock of the target, an hour ago.
    let now = 1_800_000_000_000 - 3_600_000;
    let times: Vec<i64> = (0..6).map(|k| now + k * 1000).collect();
    let mut segment = Segment::new();
    put("segment_header_only", &segment.bytes);
    segment.frame(FrameKind::Data, &payload(0, &times));
    put("segment_one_frame", &segment.bytes);
    segment.frame(FrameKind::Data, &payload(2, &times[2..]));
    put("segment_torn", &segment.bytes[..segment.bytes.len() - 9]);
    segment.frame(FrameKind::Seal, &[]);
    put("segment_sealed", &segment.bytes);

    let mut flipped = segment.bytes.clone();
    flipped[64 + FRAME_HEADER_BYTES + 3] ^= 1;
    put("segment_corrupt", &flipped);
    let mut version = segment.bytes.clone();
    version[8] = 3;
    put("segment_version_unknown", &version);

    let mut strange = Segment::new();
    strange.frame(FrameKind::Data, &[2, 0, 255, 255, 255, 255, 15, 0]);
    strange.frame(FrameKind::Data, &[1, 0, 255, 255, 255, 255, 15, 0, 0, 0]);
    put("segment_strange_payloads", &strange.bytes);
}

fn programs() {
    let put = |name: &str, steps: &[&[u8]]| put("commitlog", name, &steps.concat());
    // The instructions of src/commitlog/program.rs.
    let series: &[u8] = &[0, 0, 0, 1, 0, 2];
    let samples: &[u8] = &[2, 0, 10, 4, 2, 1, 0, 5, 2, 2, 10, 6, 2, 0, 10, 7];
    let late: &[u8] = &[2, 0, 200, 9, 2, 0, 0, 8];
    let frame: &[u8] = &[6];
    let seal: &[u8] = &[8];
    let restart: &[u8] = &[15];
    put("program_plain", &[series, samples, frame, samples, late, frame]);
    put("program_two_segments", &[series, samples, seal, samples, frame]);
    put("program_sealed", &[series, samples, seal]);

    let cut: &[u8] = &[24];
    put("program_two_generations", &[series, samples, cut, samples, late, cut, samples]);
    put("program_flip_then_cut", &[series, samples, &[10, 100, 0, 1], cut, samples, frame]);
    put("program_two_logs", &[series, samples, restart, series, samples, frame]);
    put("program_other_shards", &[&[14, 7], restart, series, samples, frame]);

    let namespace = |number: u8| [7, number];
    let all: Vec<Vec<u8>> = (0..4).map(|n| [&namespace(n)[..], series, samples].concat()).collect();
    let all: Vec<&[u8]> = all.iter().map(Vec::as_slice).collect();
    put("program_all_namespaces", &all);
    put(
        "program_flip_middle",
        &[series, samples, frame, samples, &[10, 100, 0, 1], samples, frame],
    );
    put("program_flip_last", &[series, samples, frame, samples, &[10, 170, 0, 1]]);
    put("program_flip_header", &[series, samples, frame, &[10, 9, 0, 1]]);
    put("program_copy", &[series, samples, frame, samples, &[11, 0], samples, frame]);
    put("program_truncated", &[series, samples, frame, samples, &[12, 150, 0]]);
    put("program_truncated_then_sealed", &[series, samples, &[12, 70, 0], seal, samples]);
    put("program_rubbish_behind", &[series, samples, frame, &[13, 8], b"M3RF\xff\xff\xff\xff"]);
    put("program_strange_payload", &[series, samples, &[9, 4, 2, 0, 1, 0], samples, frame]);
}

/// Labels, times and values.
type BlockSeries<'a> = (&'a [(&'a str, &'a str)], Vec<i64>, Vec<f64>);

/// The stream of a block file without the zeros before its footer, and its footer.
fn block(series: &[BlockSeries<'_>]) -> (Vec<u8>, Vec<u8>) {
    let name = BlockName {
        start_ns: 0,
        last_ns: 7_200_000_000_000 - 1,
        part: ShardRange::ALL,
        volume: Volume { epoch: 1, number: 1, merges: 0 },
    };

    let shards = ShardMap { num_shards: 64, core_count: 1, hash_seed: 0 };
    let mut builder = BlockBuilder::new(Content::Floats, NamespaceId(1), &name, shards);
    for (pairs, times_ns, values) in series {
        let labels = Labels::from_pairs(pairs.iter().copied()).unwrap();
        builder.push(labels.as_bytes(), times_ns, values);
    }

    let pages = builder.finish().0;
    let mut stream: Vec<u8> = pages.chunks(4096).flat_map(|page| &page[..4092]).copied().collect();
    let footer = stream.split_off(stream.len() - 96);
    stream.truncate(number(&footer[32..40]));
    (stream, footer)
}

fn number(bytes: &[u8]) -> usize {
    bytes.iter().rev().fold(0, |number, byte| number << 8 | usize::from(*byte))
}

/// The parts of a stream as `src/block/file.rs` puts them together.
fn parts(stream: &[u8], footer: &[u8]) -> Vec<u8> {
    let mut out = vec![1];
    out.extend_from_slice(&[footer[40], footer[41], footer[44], footer[45]]);
    let mut before = 80;
    for place in footer[..32].chunks(8) {
        out.extend_from_slice(&((number(place) - before) as u16).to_le_bytes());
        before = number(place);
    }
    out.extend_from_slice(&stream[80..]);
    out
}

fn blocks() {
    let put = |name: &str, kind: u8, bytes: &[u8]| put("block", name, &[&[kind], bytes].concat());
    let seconds = |count: i64, step: i64| (0..count).map(|k| k * step * 1_000_000_000).collect();
    let counter = |count: i32| (0..count).map(|k| f64::from(k * k % 97)).collect();
    let odd = vec![-0.0, f64::from_bits(0x7ff0_0000_0000_0002), 0.1 + 0.2, f64::INFINITY];
    let (stream, footer) = block(&[
        (&[("__name__", "up"), ("job", "a"), ("pod", "a-1")], seconds(4, 15), vec![1.0; 4]),
        (&[("__name__", "up"), ("job", "a"), ("pod", "a-2")], seconds(4, 15), odd),
        (&[("__name__", "up"), ("job", "b"), ("pod", "b-1")], seconds(40, 60), counter(40)),
        (&[("__name__", "x"), ("job", "b"), ("pod", "b-1")], seconds(600, 1), counter(600)),
    ]);
    put("file", 0, &[stream.as_slice(), &footer].concat());

    let mut later = stream.clone();
    later[8] = 2;
    put("file_of_a_later_version", 0, &[later.as_slice(), &footer].concat());
    put("file_that_was_cut", 0, &stream);
    let parts = parts(&stream, &footer);
    put("parts", 1, &parts[1..]);

    let mut many = parts.clone();
    many[1..5].fill(0xff);
    put("parts_with_more_series_than_bytes", 1, &many[1..]);
    put("labels", 2, &stream[number(&footer[8..16])..number(&footer[16..24])]);

    for (name, count) in [("few", 5), ("two_pages", 600)] {
        let mut column = (count as u16).to_le_bytes().to_vec();
        let times_ns: Vec<i64> = seconds(count, 15);
        times::encode(&times_ns, &mut column);
        put(&format!("times_{name}"), 3, &column);
        column.truncate(2);
        let all: Vec<f64> = counter(count as i32);
        let bits: Vec<u64> = all.iter().map(|value| value.to_bits()).collect();
        values::encode(&bits, &mut column);
        put(&format!("values_{name}"), 3, &column);
    }

    let numbers: Vec<u8> = [0_u64, 1 << 63, 0x7ff0_0000_0000_0002, 0x3ff0_0000_0000_0000, 7]
        .iter()
        .flat_map(|bits| bits.to_le_bytes())
        .collect();
    put("numbers_to_encode", 3, &[&[5, 0], numbers.as_slice()].concat());
}
