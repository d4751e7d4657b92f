//! Block files round-trip bit for bit, and corruption is never returned as samples.

#![allow(clippy::disallowed_methods, reason = "tests put files into any state")]

mod corruption;
mod excerpts;
mod format;

use super::layout::{Content, FOOTER_BYTES, Footer, HEADER_BYTES, Header};
use super::pages::{PAGE_BYTES, PAYLOAD_BYTES, PageWriter};
use super::{
    BlockBuilder, BlockError, BlockFile, BlockName, BlockSummary, Digest, LabelsHash, Volume,
};
use crate::commitlog::testing::on_each;
use crate::runs::Runs;
use crate::{ShardMap, ShardRange};
use m3_index::{Matchers, table_order};
use m3_metric::{Labels, MatchOp, Matcher, NamespaceId};
use m3_testing::{Random, TempDir};
use std::path::Path;

const NAMESPACE: NamespaceId = NamespaceId(7);
/// The first instant of the block of all tests.
const START_NS: i64 = 1_700_006_400_000_000_000;
const BLOCK_NS: i64 = 7_200_000_000_000;
const SECOND_NS: i64 = 1_000_000_000;

const fn name(number: u32) -> BlockName {
    BlockName {
        start_ns: START_NS,
        last_ns: START_NS + BLOCK_NS - 1,
        part: ShardRange { number: 1, of: 2 },
        volume: Volume { epoch: 3, number, merges: 0 },
    }
}

/// A series: its labels, times and values.
#[derive(Clone, Debug)]
struct Series(Labels, Vec<i64>, Vec<f64>);

impl Series {
    /// The series' samples in a range, as comparable bits.
    fn within(&self, (from_ns, to_ns): (i64, i64)) -> Vec<(i64, u64)> {
        let bits = self.2.iter().map(|value| value.to_bits());
        let all = self.1.iter().copied().zip(bits);
        all.filter(|(ts, _)| *ts >= from_ns && *ts <= to_ns).collect()
    }
}

/// The bytes of the file `name` with these series, taken in pieces as a flush does.
fn build(namespace: NamespaceId, name: &BlockName, series: &[Series]) -> (Vec<u8>, BlockSummary) {
    let shards = ShardMap { num_shards: 64, core_count: 2, hash_seed: 42 };
    let mut builder = BlockBuilder::new(Content::Floats, namespace, name, shards);
    let mut bytes = Vec::new();
    for Series(labels, times, values) in series {
        builder.push(labels.as_bytes(), times, values);
        if builder.ready_bytes() > 2 * PAGE_BYTES {
            bytes.extend(builder.take());
        }
    }

    let (rest, summary) = builder.finish();
    bytes.extend(rest);
    (bytes, summary)
}

fn write(dir: &Path, name: &BlockName, series: &[Series]) -> BlockSummary {
    let (bytes, summary) = build(NAMESPACE, name, series);
    std::fs::write(dir.join(name.file_name()), bytes).unwrap();
    summary
}

type Samples = Vec<(i64, u64)>;

async fn read(
    file: &BlockFile,
    rows: &[u32],
    range: (i64, i64),
) -> Result<Vec<Samples>, BlockError> {
    let loaded = file.load(rows, range).await?;
    let mut runs = Runs::default();
    let mut out = Vec::new();
    for row in rows {
        runs.clear();
        loaded.read(*row, &mut runs)?;
        out.push(runs.samples().collect());
    }
    Ok(out)
}

/// Everything in a file: labels and samples of each series.
async fn read_all(
    dir: &Path,
    namespace: NamespaceId,
    name: &BlockName,
) -> Result<Vec<(Vec<u8>, Samples)>, BlockError> {
    let file = BlockFile::open(dir, namespace, name).await?;
    let rows: Vec<u32> = (0..file.summary().series).collect();
    let samples = read(&file, &rows, (i64::MIN, i64::MAX)).await?;
    let labels = rows.iter().map(|row| {
        let mut labels = Vec::new();
        file.labels().labels(*row, &mut labels).unwrap();
        labels
    });
    Ok(labels.zip(samples).collect())
}

fn all_of(series: &[Series]) -> Vec<(Vec<u8>, Samples)> {
    let all = |one: &Series| (one.0.as_bytes().to_vec(), one.within((i64::MIN, i64::MAX)));
    series.iter().map(all).collect()
}

/// Times of a target: on schedule, with gaps, or as they happen. Some targets share theirs.
fn random_times(random: &mut Random) -> Vec<i64> {
    let kind = random.below(4);
    let step = random.of(&[1, 15, 60]);
    let begin = START_NS + random.below(BLOCK_NS / 2);
    let mut ts = begin / SECOND_NS * SECOND_NS;
    let mut times = Vec::new();
    let count_max = random.of(&[1, 20, 480, 1500]);
    let count = 1 + random.below(count_max);

    while times.len() < count && ts < START_NS + BLOCK_NS {
        times.push(ts);
        ts += step * SECOND_NS;
        match kind {
            0 => ts += random.below(1_000_000) * 1000,
            1 if random.below(20) == 0 => ts += 300 * SECOND_NS,
            2 => ts += random.below(1000),
            _ => {}
        }
    }

    times
}

fn random_values(random: &mut Random, count: usize) -> Vec<f64> {
    let odd = [0x7ff0_0000_0000_0002, f64::NAN.to_bits(), 1, u64::MAX].map(f64::from_bits);
    let odd = [odd.as_slice(), &[-0.0, f64::INFINITY, f64::NEG_INFINITY, f64::MIN, 0.1]].concat();
    let kind = random.below(5);
    let odd_every = random.of(&[2, 30, 5000]);
    let mut total = 0.0;

    let value = |_| {
        total += f64::from(random.below(1000_u32));
        match kind {
            _ if random.below(odd_every) == 0 => random.of(&odd),
            0 => total,
            1 => f64::from(random.below(100_u32)) / 10.0,
            2 => f64::from_bits(random.next()),
            _ => 1.0,
        }
    };
    (0..count).map(value).collect()
}

fn random_series(random: &mut Random, count: usize) -> Vec<Series> {
    let scrapes: Vec<Vec<i64>> = (0..4).map(|_| random_times(random)).collect();
    let mut all: Vec<Series> = (0..count)
        .map(|number| {
            let metric = format!("m{}", number % 7);
            let number = format!("{number}");
            let job = random.of(&["a", "b", ""]);
            let pairs = [("__name__", metric.as_str()), ("job", job), ("n", &number)];
            let labels = Labels::from_pairs(pairs.into_iter().filter(|(_, v)| !v.is_empty()));
            let times = match random.below(6) {
                own @ 0..4 => scrapes[own].clone(),
                _ => random_times(random),
            };
            let values = random_values(random, times.len());
            Series(labels.unwrap(), times, values)
        })
        .collect();

    all.sort_by(|a, b| table_order(a.0.as_bytes(), b.0.as_bytes()));
    all
}

#[test]
fn samples_round_trip_bit_for_bit() {
    on_each(|| async {
        let dir = TempDir::new("block");
        let mut random = Random::new("samples_round_trip_bit_for_bit");
        for (number, count) in (0..).zip([1, 2, 33, 300, 1000]) {
            let name = name(number);
            let series = random_series(&mut random, count);
            let summary = write(dir.path(), &name, &series);
            assert_eq!(read_all(dir.path(), NAMESPACE, &name).await.unwrap(), all_of(&series));

            let file = BlockFile::open(dir.path(), NAMESPACE, &name).await.unwrap();
            assert_eq!(*file.summary(), summary);
            assert_eq!(summary, summary_of(&series));
            for _ in 0..20 {
                check_some(&file, &series, &mut random).await;
            }
        }
    });
}

fn summary_of(series: &[Series]) -> BlockSummary {
    let mut digest = Digest::default();
    // Not in the order of the file, since a digest does not depend on it.
    for Series(labels, times, values) in series.iter().rev() {
        digest += Digest::of_series(LabelsHash::of(labels.as_bytes()), times, values, &[]);
    }

    let times = || series.iter().flat_map(|series| &series.1).copied();
    BlockSummary {
        series: series.len() as u32,
        samples: times().count() as u64,
        first_ns: times().min().unwrap(),
        last_ns: times().max().unwrap(),
        digest,
    }
}

/// Finds series by a label, and reads them in a range.
async fn check_some(file: &BlockFile, series: &[Series], random: &mut Random) {
    let matcher = match random.below(4) {
        0 => Matcher::new(MatchOp::Equal, "job", random.of(&["a", "", "missing"])),
        1 => Matcher::new(MatchOp::NotEqual, "job", "b"),
        2 => Matcher::new(MatchOp::Regex, "n", "1.*|7"),
        _ => Matcher::new(MatchOp::Equal, "__name__", "m3"),
    };
    let matchers = Matchers::compile(&[matcher]).unwrap();
    let rows: Vec<u32> = file.labels().search(&matchers).iter().map(|row| row.0).collect();
    let matching = (0..).zip(series).filter(|(_, s)| matchers.matches(s.0.as_bytes()));
    let (wanted, series): (Vec<u32>, Vec<&Series>) = matching.unzip();
    assert_eq!(rows, wanted);

    let from_ns = START_NS + random.below(BLOCK_NS);
    let to_ns = from_ns + random.below(BLOCK_NS / 4);
    for range in [(from_ns, to_ns), (from_ns, from_ns), (to_ns, from_ns), (i64::MIN, START_NS - 1)]
    {
        let wanted: Vec<_> = series.iter().map(|series| series.within(range)).collect();
        assert_eq!(read(file, &rows, range).await.unwrap(), wanted, "{range:?}");
    }
}
