//! Removes from local files the samples that objects have.
//!
//! Always holds: a sample leaves a file only after it, or one that wins over it, was read from an
//! object. So nothing depends on who has made the object, or of what.

use super::merger::{Consumer, Inputs, MergedSeries};
use crate::block::{
    BlockBuilder, BlockError, BlockName, Files, FinishedFile, LabelsHash, LoadedRows, Output,
};
use crate::owner::{ShardMap, ShardRange};
use crate::volumes::{VolumeFile, VolumeList};
use m3_io::boxed;
use m3_io::idle::Helper;
use m3_metric::NamespaceId;
use std::path::Path;
use std::rc::Rc;

/// Bytes of an output that are written at once. Each file of a period may have one.
const WRITE_BYTES: usize = 128 << 10;

/// What is left of one local file.
struct Remainder {
    builder: BlockBuilder,
    has_lost_samples: bool,
}

struct Trimmer {
    /// For each local file. The stubs follow them among the inputs.
    remainders: Vec<Remainder>,
    covering: MergedSeries,
    local: MergedSeries,
    is_replica: bool,
}

impl Consumer for Trimmer {
    type Ready = (usize, Vec<u8>);

    fn add(
        &mut self,
        labels: (&[u8], LabelsHash),
        places: &[(usize, u32)],
        loaded: &[LoadedRows],
    ) -> Result<(), BlockError> {
        let (local, stubs) =
            places.split_at(places.partition_point(|(file, _)| *file < self.remainders.len()));
        self.covering.read(stubs, loaded)?;

        for place in local {
            let remainder = &mut self.remainders[place.0];
            self.local.read(&[*place], loaded)?;
            remainder.has_lost_samples |=
                self.local.runs.subtract(&self.covering.runs, self.is_replica);
            self.local.push_to(&mut remainder.builder, labels);
        }
        Ok(())
    }

    fn take_ready(&mut self) -> Vec<Self::Ready> {
        let builders = self.remainders.iter_mut().map(|of| &mut of.builder).enumerate();
        let ready = builders.filter(|(_, builder)| builder.ready_bytes() >= WRITE_BYTES);
        ready.map(|(at, builder)| (at, builder.take())).collect()
    }
}

/// Rewrites the `local` files in `dir` without what the objects of `stubs` have, and without
/// deleted samples. On a standalone node the stubs must be later than the files. Returns the files
/// that are to be replaced, each with what is left of it.
///
/// # Errors
/// If a file or an object cannot be read, or a file cannot be written. Then nothing has changed.
#[boxed]
pub async fn trim(
    (helper, shards): (&Helper, ShardMap),
    (dir, namespace): (&Path, NamespaceId),
    list: &VolumeList,
    (local, stubs): (&[Rc<VolumeFile>], &[Rc<VolumeFile>]),
) -> Result<Vec<(BlockName, Option<FinishedFile>)>, BlockError> {
    let is_replica = list.is_replica();
    let is_before =
        |file: &Rc<VolumeFile>| stubs.iter().all(|of| file.name.volume < of.name.volume);
    assert!(is_replica || local.iter().all(is_before), "the stubs win over the files");

    let inputs = Inputs::open(list, &[local, stubs].concat(), (&[ShardRange::ALL], None)).await?;
    let names: Vec<_> = local.iter().map(|file| file.name.rewritten()).collect();
    let remainder = |(at, name)| Remainder {
        builder: BlockBuilder::new(inputs.file(at).content(), namespace, name, shards),
        has_lost_samples: false,
    };
    let trimmer = Trimmer {
        remainders: names.iter().enumerate().map(remainder).collect(),
        covering: MergedSeries::new(is_replica),
        local: MergedSeries::new(is_replica),
        is_replica,
    };

    let mut out = Files::new(dir);
    let trimmed = async {
        let append = async |(at, bytes): (usize, Vec<u8>)| {
            Ok(out.append(Output { name: names[at], bytes, is_last: false }).await?)
        };
        let all = (local.len(), (i64::MIN, i64::MAX));
        let trimmer = inputs.consume(helper, trimmer, all, append).await?;

        let mut replaced = Vec::new();
        for ((file, name), remainder) in local.iter().zip(&names).zip(trimmer.remainders) {
            let Remainder { builder, has_lost_samples } = remainder;
            let finished = helper.run(move || builder.finish()).await;
            let (bytes, summary) =
                finished.map_err(|_| BlockError::Unknown("the encoder ended"))?;
            if summary.series > 0 && !has_lost_samples {
                out.discard(name).await;
                continue;
            }

            if summary.series > 0 {
                out.append(Output { name: *name, bytes, is_last: true }).await?;
            }
            replaced.push(file.name);
        }

        let written = out.name_all().await?;
        let by = |old: &BlockName| written.iter().find(|new| new.name.is_made_of(old)).copied();
        Ok(replaced.iter().map(|old| (*old, by(old))).collect())
    };

    let trimmed: Result<_, BlockError> = trimmed.await;
    if trimmed.is_err() {
        out.remove_all().await;
    }
    trimmed
}
