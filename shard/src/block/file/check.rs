//! Scrubs a block file, to find corruption before a query does.

use super::{BlockError, BlockFile, BlockSummary};
use crate::block::digest::{Digest, LabelsHash};
use crate::block::pages::{self, PAGE_BYTES, PAYLOAD_BYTES};
use crate::runs::Runs;
use m3_io::boxed;

/// Pages read at once: a MiB.
const PAGES_AT_ONCE: u64 = 256;
/// Series decoded at once.
const ROWS_AT_ONCE: u32 = 1024;

impl BlockFile {
    /// The bytes that [`Self::check_piece`] reads.
    pub const CHECKED_PIECE_BYTES: u64 = PAGES_AT_ONCE * PAGE_BYTES as u64;

    /// Verifies the checksums in one MiB of the file: the one that begins `piece` MiB from its
    /// start. Does nothing if the file ends before that.
    #[boxed]
    pub async fn check_piece(&self, piece: u64) -> Result<(), BlockError> {
        let first = piece.saturating_mul(PAGES_AT_ONCE);
        if first < self.page_count {
            self.check_pages(first).await?;
        }
        Ok(())
    }

    /// Verifies a batch of pages, starting at page `first`. Returns the next page, or `None` at the
    /// end. A stub (the local index of an object in the bucket) was fully verified when it was
    /// opened, so one random page of its object is checked.
    #[boxed]
    pub async fn check_pages(&self, first: u64) -> Result<Option<u64>, BlockError> {
        if self.stub.is_some() {
            return self.check_object().await.map(|()| None).map_err(|error| self.failed(error));
        }

        let next = self.page_count.min(first.saturating_add(PAGES_AT_ONCE));
        let [begin, end] = [first, next].map(|page| page * PAYLOAD_BYTES as u64);
        let read = pages::read(&*self.source, self.identity, begin..end).await;
        read.map_err(|error| self.failed(error))?;
        Ok((next < self.page_count).then_some(next))
    }

    /// Verifies a random page of this file's object in the bucket.
    async fn check_object(&self) -> Result<(), BlockError> {
        let random = m3_io::blocking::random()?;
        let random = u64::from_le_bytes(*random.first_chunk().expect("there are 32 bytes"));
        let begin = random % self.page_count * PAYLOAD_BYTES as u64;
        pages::read(&*self.source, self.identity, begin..begin + 1).await.map(drop)
    }

    /// Decodes all samples and compares them with the sample count and the digest in the file's
    /// footer.
    #[boxed]
    pub async fn check_samples(&self) -> Result<(), BlockError> {
        let mut runs = Runs::default();
        let mut labels = Vec::new();
        let mut samples = 0u64;
        let mut digest = Digest::default();

        for first in (0..self.summary.series).step_by(ROWS_AT_ONCE as usize) {
            let end = self.summary.series.min(first.saturating_add(ROWS_AT_ONCE));
            let rows: Vec<u32> = (first..end).collect();
            let loaded = self.load(&rows, (i64::MIN, i64::MAX)).await?;

            for row in rows {
                runs.clear();
                loaded.read(row, &mut runs)?;
                runs.finalize();
                self.labels_of(row, &mut labels)?;
                samples += runs.times().len() as u64;

                let times = runs.times();
                let values = runs.values();
                let hash = LabelsHash::of(&labels);
                digest += Digest::of_series(hash, times, values, runs.histograms());
                digest += Digest::of_stamps(hash, times, runs.details());
            }
        }

        let BlockSummary { samples: written, digest: written_digest, .. } = self.summary;
        if samples != written || digest != written_digest {
            return Err(BlockError::Unknown("other samples than its footer says"));
        }
        Ok(())
    }

    /// Replaces `labels` by those of the series `row`.
    pub fn labels_of(&self, row: u32, labels: &mut Vec<u8>) -> Result<(), BlockError> {
        labels.clear();
        self.labels
            .labels(row, labels)
            .map_err(|_| BlockError::Unknown("labels that cannot be decoded"))
    }
}
