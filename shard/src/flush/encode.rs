//! The part of a flush that runs on the helper thread.

use crate::block::{BlockBuilder, BlockName, Content, Output, Volume};
use crate::blocks::Blocks;
use crate::codec::CorruptStream;
use crate::namespace::FrozenBatch;
use crate::owner::{ShardMap, ShardRange};
use m3_metric::NamespaceId;
use std::collections::BTreeMap;

/// Bytes of a file that are written at once.
const WRITE_BYTES: usize = 1 << 20;

/// Divides series by blocks and encodes them.
pub(super) struct Encoder {
    namespace: NamespaceId,
    blocks: Blocks,
    part: ShardRange,
    volume: Volume,
    shards: ShardMap,
    content: Content,
    /// One builder for each block, by its first instant.
    builders: BTreeMap<i64, (BlockName, BlockBuilder)>,
}

/// The result of adding a batch.
pub(super) struct Encoded {
    pub(super) encoder: Encoder,
    /// The batch, emptied.
    pub(super) batch: FrozenBatch,
    pub(super) ready: Vec<Output>,
}

impl Encoder {
    pub(super) const fn new(
        namespace: NamespaceId,
        blocks: Blocks,
        part: ShardRange,
        volume: Volume,
        shards: ShardMap,
        content: Content,
    ) -> Self {
        let builders = BTreeMap::new();
        Self { namespace, blocks, part, volume, shards, content, builders }
    }

    pub(super) fn add(mut self, mut batch: FrozenBatch) -> Result<Encoded, CorruptStream> {
        batch.decode(|labels, samples| {
            let mut times = samples.times();
            let mut values = samples.values();
            let mut histograms = samples.histograms();
            let mut details = samples.details();

            while let Some(first) = times.first() {
                let (start_ns, last_ns) = self.blocks.bounds(*first);
                let count = times.partition_point(|ts| *ts <= last_ns);
                let builder = self.builder(start_ns, last_ns);
                let of_block = histograms.partition_point(|(ts, _)| *ts <= last_ns);
                let (contents, later) = histograms.split_at(of_block);

                // There are as many as samples, or none.
                let (first_details, more) = details.split_at(count.min(details.len()));
                let first_times = &times[..count];
                let first_values = &values[..count];
                builder.push_with(labels, first_times, first_values, contents, first_details);
                times = &times[count..];
                values = &values[count..];
                histograms = later;
                details = more;
            }
        })?;

        let full = self.builders.values_mut().filter(|(_, b)| b.ready_bytes() >= WRITE_BYTES);
        let output = |(name, builder): &mut (BlockName, BlockBuilder)| Output {
            name: *name,
            bytes: builder.take(),
            is_last: false,
        };
        let ready = full.map(output).collect();
        batch.clear();
        Ok(Encoded { encoder: self, batch, ready })
    }

    fn builder(&mut self, start_ns: i64, last_ns: i64) -> &mut BlockBuilder {
        let Self { namespace, part, volume, shards, content, .. } = *self;
        let new = || {
            let name = BlockName { start_ns, last_ns, part, volume };
            (name, BlockBuilder::new(content, namespace, &name, shards))
        };
        &mut self.builders.entry(start_ns).or_insert_with(new).1
    }

    /// The rest of every file.
    pub(super) fn finish(self) -> Vec<Output> {
        let output = |(name, builder): (BlockName, BlockBuilder)| {
            let (bytes, _) = builder.finish();
            Output { name, bytes, is_last: true }
        };
        self.builders.into_values().map(output).collect()
    }
}
