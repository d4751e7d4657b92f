//! A query of a short range reads little of an object's long columns, and finds the same samples.

use super::{BLOCK_NS, NAMESPACE, START_NS, name, random_values};
use crate::ShardMap;
use crate::block::{
    Access, BlockBuilder, BlockFile, BlockName, BucketUsage, Content, Descriptor, LabelsHash,
    ObjectId, ObjectReader, ObjectRef, PagesRead, RandomId, Stub, Volume, stub,
};
use crate::column::PAGE_LEN;
use crate::commitlog::testing::on_each;
use crate::runs::Runs;
use m3_metric::{Details, Labels, ShardSet};
use m3_testing::{Random, TempDir};
use std::ops::Range;
use std::path::Path;
use std::rc::Rc;

const SHARDS: ShardMap = ShardMap { num_shards: 64, core_count: 2, hash_seed: 42 };
const SAMPLES: usize = 100 * PAGE_LEN + 7;
const STEP_NS: i64 = BLOCK_NS / SAMPLES as i64;

/// An object in memory. Queries count the bytes that they read of it.
#[derive(Debug)]
struct InMemory(Vec<u8>);

impl ObjectReader for InMemory {
    fn read<'a>(
        &'a self,
        _: ObjectRef,
        ranges: &'a [Range<u64>],
        access: Access<'a>,
    ) -> PagesRead<'a> {
        if let Access::Query(usage) = access {
            let len: u64 = ranges.iter().map(|range| range.end - range.start).sum();
            usage.bytes.update(|bytes| bytes + len);
        }
        let each = ranges.iter().map(|of| self.0[of.start as usize..of.end as usize].to_vec());
        Box::pin(std::future::ready(Ok(each.collect())))
    }

    fn prefetch_bytes_max(&self) -> u64 {
        0
    }
}

const fn time_of(position: usize) -> i64 {
    START_NS + position as i64 * STEP_NS
}

/// Builds a block file as an object of an in-memory bucket, and opens it through its stub (its
/// local index). Each of `columns` is a series: [`SAMPLES`] values with their start and write
/// times.
async fn object_of(dir: &Path, columns: &[(Vec<f64>, Vec<Details>)]) -> BlockFile {
    let name = BlockName { volume: Volume::of_stub(1, 1), ..name(0) };
    let descriptor = Descriptor {
        id: ObjectId { store: RandomId([1; 16]), id: RandomId([2; 16]) },
        namespace: NAMESPACE,
        namespace_name: "default".to_owned(),
        range_ns: (name.start_ns, name.last_ns),
        part: name.part,
        shards: ShardSet::all(1),
        content: Content::Stamps,
        uploaded_ns: 0,
        inputs: Vec::new(),
        deletions: Vec::new(),
        deletion_stamps: Vec::new(),
    };

    let times: Vec<_> = (0..SAMPLES).map(time_of).collect();
    let mut builder = BlockBuilder::for_object(&descriptor, SHARDS);
    for (number, (values, details)) in columns.iter().enumerate() {
        let metric = format!("m{number:03}");
        let labels = Labels::from_pairs([("__name__", metric.as_str())]).unwrap();
        let labels = labels.as_bytes();
        builder.push_with((labels, LabelsHash::of(labels)), &times, values, &[], details);
    }
    let (bytes, _) = builder.finish();

    let object = ObjectRef { id: descriptor.id, bytes: bytes.len() as u64 };
    let reader: Rc<dyn ObjectReader> = Rc::new(InMemory(bytes));
    let index = stub::fetch_index(&reader, object, SHARDS).await.unwrap();
    let shards = ShardSet::all(1);
    let record = Stub { object: descriptor, object_bytes: object.bytes, shards, omitted: vec![] };
    stub::write(dir, name, &record, &index).await.unwrap();

    let path = dir.join(name.file_name());
    BlockFile::open_with(path, (NAMESPACE, &name), Some(reader), Rc::default()).await.unwrap()
}

/// Random start times and write times (stamps) for one series. No sample has a stamp, or so few
/// that the stamps fit into the head of the series' column, or so many that they do not.
fn random_details(random: &mut Random) -> Vec<Details> {
    let one_in = random.of(&[usize::MAX, 5_000, 2]);
    let start_ms = random.of(&[0, 1_700_000_000_000]);
    let details = |_| {
        let has_stamp = random.below(one_in) == 0;
        Details { start_ms, stamp_ms: if has_stamp { random.below(1_i64 << 40) } else { 0 } }
    };
    (0..SAMPLES).map(details).collect()
}

#[test]
fn any_range_has_the_same_samples_and_details() {
    on_each(|| async {
        let dir = TempDir::new("excerpts");
        let mut random = Random::new("any_range_has_the_same_samples_and_details");
        let column = |_| (random_values(&mut random, SAMPLES), random_details(&mut random));
        let columns: Vec<_> = (0..24).map(column).collect();
        let file = object_of(dir.path(), &columns).await;

        for _ in 0..100 {
            let page = random.below(SAMPLES / PAGE_LEN + 1) * PAGE_LEN;
            let first = random.of(&[0, page, page + 6, page.saturating_sub(1), SAMPLES - 1]);
            let end = SAMPLES.min(first + random.of(&[0, 1, PAGE_LEN, 3_000, SAMPLES]));
            let range_ns = (time_of(first) - 2, time_of(end) - 1);
            let rows: Vec<u32> =
                (0..columns.len() as u32).filter(|_| random.below(2) == 0).collect();

            let usage = BucketUsage::default();
            let loaded = file.load_for(Access::Query(&usage), &rows, range_ns).await.unwrap();
            for row in rows {
                let mut runs = Runs::default();
                runs.want_details(true);
                loaded.read(row, &mut runs).unwrap();
                runs.finalize();

                let (values, details) = &columns[row as usize];
                let expected = (first..end).map(|at| (time_of(at), values[at].to_bits()));
                assert!(runs.samples().eq(expected), "samples {first}..{end} of row {row}");
                let found = (0..end - first).map(|at| runs.details().get(at).copied());
                let is_equal =
                    found.map(Option::unwrap_or_default).eq(details[first..end].to_vec());
                assert!(is_equal, "details {first}..{end} of row {row}");
            }
        }
    });
}

#[test]
fn a_short_range_reads_a_small_part_of_long_columns() {
    on_each(|| async {
        let dir = TempDir::new("excerpts");
        let mut random = Random::new("a_short_range_reads_a_small_part_of_long_columns");
        let mut details = vec![Details::default(); SAMPLES];
        details[random.below(SAMPLES)].stamp_ms = 1_700_000_000_000;
        let mut values = || (0..SAMPLES).map(|_| f64::from_bits(random.next())).collect();
        let file = object_of(dir.path(), &[(values(), vec![]), (values(), details)]).await;

        let usage = BucketUsage::default();
        let first = random.below(SAMPLES);
        let range_ns = (time_of(first), time_of(first + 100));
        file.load_for(Access::Query(&usage), &[0, 1], range_ns).await.unwrap();
        assert!(usage.bytes.get() < file.file_bytes() / 10, "{usage:?} of {}", file.file_bytes());
    });
}
