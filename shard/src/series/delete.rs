//! Removing samples of one series from memory.

use super::{ClosedStream, Cold, FLAG_SEEN, Hot};
use crate::cells::Cells;
use crate::codec::{self, CorruptStream};

impl Hot {
    /// Removes the samples in `range_ns`, both ends included, except those at the ascending times
    /// `spared`. `late` is the last out-of-order sample of the series that is left.
    pub fn delete(
        &mut self,
        cold: &mut Cold,
        cells: &mut Cells,
        range_ns: (i64, i64),
        spared: &[i64],
        late: Option<(i64, u64)>,
    ) -> Result<(), CorruptStream> {
        self.close(cold, cells);
        cold.delete(range_ns, spared)?;
        let is_deleted = (range_ns.0..=range_ns.1).contains(&self.last_ts_ns);
        if self.flags & FLAG_SEEN == 0 || !is_deleted {
            return Ok(());
        }

        // The deleted sample may be written again, and is no duplicate then.
        let last = cold.last_sample()?.into_iter().chain(late).max_by_key(|(ts_ns, _)| *ts_ns);
        (self.last_ts_ns, self.last_bits) = last.unwrap_or((i64::MIN, 0));
        if last.is_none() {
            self.flags &= !FLAG_SEEN;
        }
        Ok(())
    }
}

impl Cold {
    fn delete(
        &mut self,
        (from_ns, to_ns): (i64, i64),
        spared: &[i64],
    ) -> Result<(), CorruptStream> {
        let is_apart = |p: &ClosedStream| p.last_ts_ns < from_ns || p.first_ts_ns > to_ns;
        if self.parts.iter().all(is_apart) {
            return Ok(());
        }

        let flushed = self.flushed as usize;
        let frozen = self.frozen as usize;
        let mut kept = Vec::with_capacity(self.parts.len());

        for (at, part) in self.parts.iter().enumerate() {
            if is_apart(part) {
                kept.push(part.clone());
                continue;
            }

            let mut rest = Vec::new();
            if part.first_ts_ns < from_ns || part.last_ts_ns > to_ns || !spared.is_empty() {
                codec::decode(part.start(), part.bytes(), |ts_ns, bits| {
                    if ts_ns < from_ns || ts_ns > to_ns || spared.binary_search(&ts_ns).is_ok() {
                        rest.push((ts_ns, bits));
                    }
                })?;
            }

            if rest.is_empty() {
                self.flushed -= u32::from(at < flushed);
                self.frozen -= u32::from(at < frozen);
            } else {
                kept.push(ClosedStream::encode(part.block, &rest));
            }
        }

        kept.shrink_to_fit();
        self.parts = kept;
        Ok(())
    }

    /// The sample with the latest time in a closed stream.
    fn last_sample(&self) -> Result<Option<(i64, u64)>, CorruptStream> {
        // Of equal timestamps the one in the last stream wins.
        let last = self.parts.iter().max_by_key(|part| part.last_ts_ns);
        let mut found = None;
        if let Some(part) = last {
            codec::decode(part.start(), part.bytes(), |ts_ns, bits| found = Some((ts_ns, bits)))?;
        }
        Ok(found)
    }
}
