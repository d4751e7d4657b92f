//! Caches the fingerprints of series for symbol tables that recur.
//!
//! A client adds symbols to its table in the order in which its series need them. So if the table
//! is byte for byte the same as before, then most likely so are each series' label references, in
//! the same order. This is verified, not assumed: a table is compared as a whole, and a series'
//! references with those of the series at the same position last time.
//!
//! Some clients rarely repeat a table. So a table is cached only when it is seen for the second
//! time.
//!
//! Always holds: a cached fingerprint is that of the labels which the references denote.
#![warn(clippy::arithmetic_side_effects)]

use super::symbols::{SYMBOLS_MAX, Symbols};
use super::{SentSample, add_one, label_refs, push_exemplar, sample_of};
use crate::proto::{Field, Reader, Value};
use crate::remote_write::{KNOWN_CONTENT_BYTES_MAX, time_of};
use crate::{DecodeLimits, histogram};
use m3_metric::{
    Details, Fingerprint, FingerprintKey, Histogram, STALE_NAN_BITS, Sample, SeriesRef, Timestamp,
    WriteBatch,
};
use std::borrow::Cow;
use std::collections::VecDeque;

/// Bytes of all cached tables: about sixty clients with 2,000 series per request.
const TABLES_BYTES_MAX: usize = 16 << 20;
/// Tables of which only the fingerprint is kept, until they recur.
const SEEN_MAX: usize = 256;
/// Trailing bytes of a table that are used to tell it from others.
const TAIL: usize = 256;

/// The tables of earlier requests, the most recently used first.
#[derive(Debug, Default)]
pub(super) struct Tables {
    tables: VecDeque<Table>,
    bytes: usize,
    seen: VecDeque<(usize, Fingerprint)>,
}

/// A symbol table, and the series of the request that had it.
#[derive(Debug, Default)]
struct Table {
    /// The encoded symbol fields at the front of the message.
    symbols: Vec<u8>,
    /// The label references of all series, concatenated.
    refs: Vec<u8>,
    series: Vec<Series>,
}

#[derive(Clone, Copy, Debug)]
struct Series {
    /// Where the series' references end.
    refs_end: usize,
    labels_len: u32,
    fingerprint: Fingerprint,
}

impl Table {
    fn bytes(&self) -> usize {
        let series = self.series.capacity().saturating_mul(size_of::<Series>());
        self.symbols.capacity().saturating_add(self.refs.capacity()).saturating_add(series)
    }

    /// Whether `message` begins with exactly this cached symbol table, and has no further symbol
    /// after it.
    fn is_of(&self, message: &[u8]) -> bool {
        // Compare the last bytes first. Different symbol tables of one client usually begin with
        // the same symbols, so their ends show a mismatch sooner.
        let len = self.symbols.len();
        let tail = len.saturating_sub(TAIL);
        message.get(tail..len) == self.symbols.get(tail..)
            && message.get(len).is_none_or(|tag| *tag != SYMBOL_TAG)
            && message.starts_with(&self.symbols)
    }
}

/// The tag byte of a symbol field.
const SYMBOL_TAG: u8 = 4 << 3 | 2;

/// The state of reading the series of a message.
struct Pass<'a> {
    message: &'a [u8],
    /// Where the series begin.
    start: usize,
    limits: DecodeLimits,
    /// Whether the batch gets the starts of samples.
    keeps_starts: bool,
    /// Bytes that the labels of the series with samples would take in the batch.
    labels: usize,
    key: &'a FingerprintKey,
    block: &'a mut Vec<u8>,
    batch: &'a mut WriteBatch,
}

impl Tables {
    /// Reads the samples of `message` and the fingerprints of their series into `batch`. `None` if
    /// any part of it is unusual.
    pub(super) fn read(
        &mut self,
        message: &[u8],
        (limits, keeps_starts): (DecodeLimits, bool),
        key: &FingerprintKey,
        block: &mut Vec<u8>,
        batch: &mut WriteBatch,
    ) -> Option<()> {
        if let Some(at) = self.tables.iter().position(|table| table.is_of(message)) {
            let table = self.tables.remove(at)?;
            let start = table.symbols.len();
            let mut pass =
                Pass { message, start, limits, keeps_starts, labels: 0, key, block, batch };
            let read = pass.series(Some(&table), None);
            self.tables.push_front(table);
            return read;
        }

        let start = symbols_end(message)?;
        let mut pass = Pass { message, start, limits, keeps_starts, labels: 0, key, block, batch };
        if !self.was_seen(message.get(..start)?, key) {
            return pass.series(None, None);
        }

        let symbols = message.get(..start)?.to_vec();
        let mut table = Table { symbols, ..Table::default() };
        pass.series(None, Some(&mut table))?;
        self.remember(table);
        Some(())
    }

    /// Whether an earlier request probably had the symbol table `symbols`, judging by its length
    /// and a hash of its last bytes. If not, those two are remembered.
    fn was_seen(&mut self, symbols: &[u8], key: &FingerprintKey) -> bool {
        let tail = symbols.get(symbols.len().saturating_sub(TAIL)..).unwrap_or_default();
        let Some(fingerprint) = key.fingerprint(tail) else { return false };
        let this = (symbols.len(), fingerprint);
        if self.seen.contains(&this) {
            return true;
        }
        self.seen.truncate(SEEN_MAX.saturating_sub(1));
        self.seen.push_front(this);
        false
    }

    /// How many tables are remembered.
    #[cfg(test)]
    pub(super) fn count(&self) -> usize {
        self.tables.len()
    }

    fn remember(&mut self, table: Table) {
        if table.bytes() > TABLES_BYTES_MAX / 4 {
            return;
        }

        self.bytes = self.bytes.saturating_add(table.bytes());
        self.tables.push_front(table);
        while self.bytes > TABLES_BYTES_MAX
            && let Some(oldest) = self.tables.pop_back()
        {
            self.bytes = self.bytes.saturating_sub(oldest.bytes());
        }
    }
}

/// Where the symbols at the front of a message end. `None` if there are none, or too many.
fn symbols_end(message: &[u8]) -> Option<usize> {
    let mut reader = Reader::new(message);
    let mut end = 0;
    let mut count = 0_usize;
    while message.get(end) == Some(&SYMBOL_TAG) {
        reader.next().ok()??;
        end = reader.position();
        count = count.saturating_add(1);
    }
    (1..=SYMBOLS_MAX).contains(&count).then_some(end)
}

/// The symbols in the fields `symbols`, decoded on first use.
fn texts_of<'t, 'a>(
    symbols: &'a [u8],
    texts: &'t mut Option<Symbols<'a>>,
) -> Option<&'t mut Symbols<'a>> {
    if texts.is_none() {
        *texts = Some(Symbols::read(symbols).ok()?);
    }
    texts.as_mut()
}

impl<'a> Pass<'a> {
    /// Reads all series of the message into the batch; `None` if any is unusual or malformed.
    /// `known` has cached fingerprints from an earlier request with the same symbol table. If `new`
    /// is given, the fingerprints are recorded in it for later requests.
    fn series(&mut self, known: Option<&Table>, mut new: Option<&mut Table>) -> Option<()> {
        let (symbols, rest) = self.message.split_at_checked(self.start)?;
        let mut texts = None;
        let mut known = known.map(|table| (table.refs.as_slice(), 0, table.series.iter()));
        let mut reader = Reader::new(rest);

        while let Some(field) = reader.next().ok()? {
            let Field { number: 5, value: Value::Bytes(frame) } = field else { return None };
            let usual = usual(frame);
            let refs = match usual {
                Some((refs, ..)) => Cow::Borrowed(refs),
                None => label_refs(frame).ok()?,
            };
            let guess = known.as_mut().and_then(|(all, start, series)| {
                let guess = series.next()?;
                let its_refs = all.get(*start..guess.refs_end)?;
                *start = guess.refs_end;
                (its_refs == &*refs).then_some(*guess)
            });

            let series = match guess {
                Some(series) => series,
                None => {
                    texts_of(symbols, &mut texts)?.write_labels(&refs, self.block).ok()?;
                    let labels_len = u32::try_from(self.block.len()).ok()?;
                    let fingerprint = self.key.fingerprint(self.block)?;
                    Series { refs_end: 0, labels_len, fingerprint }
                }
            };

            if let Some(table) = new.as_mut() {
                table.refs.extend_from_slice(&refs);
                table.series.push(Series { refs_end: table.refs.len(), ..series });
            }
            match usual {
                Some((_, timestamp, value_bits, start_ms)) => {
                    self.claim(&series)?;
                    self.push(&series, timestamp, value_bits, start_ms)?;
                }
                None => self.samples(frame, &series, (&refs, &mut texts))?,
            }
        }

        Some(())
    }

    /// Reads the samples, histograms and exemplars of one series. `None` if anything is invalid,
    /// since only the full decoder can report that to the client. `refs` are the series' references
    /// into the symbol table, from which the labels for exemplars are built.
    fn samples(
        &mut self,
        frame: &[u8],
        series: &Series,
        (refs, texts): (&[u8], &mut Option<Symbols<'a>>),
    ) -> Option<()> {
        let (symbols, _) = self.message.split_at_checked(self.start)?;
        let before = self.labels;
        self.claim(series)?;

        let mut is_used = false;
        let mut has_labels = false;
        let mut reader = Reader::new(frame);

        while let Some(field) = reader.next().ok()? {
            match (field.number, field.value) {
                (2, Value::Bytes(sample)) => {
                    let SentSample { ms, value_bits, start_ms } = sample_of(sample).ok()?;
                    self.push(series, Timestamp::from_ms(ms)?, value_bits, start_ms)?;
                    is_used = true;
                }
                (3, Value::Bytes(message)) => {
                    let sent = histogram::decode(message).ok()?;
                    let timestamp = Timestamp::from_ms(sent.ms)?;
                    is_used = true;

                    let Some(histogram) = sent.histogram.ok()? else {
                        self.push(series, timestamp, STALE_NAN_BITS, 0)?;
                        add_one(&mut self.batch.histogram_markers);
                        continue;
                    };

                    self.histogram(series, timestamp, &histogram)?;
                    self.note_start(sent.start_ms);
                }
                (4, Value::Bytes(message)) => {
                    let texts = texts_of(symbols, texts)?;
                    if !std::mem::replace(&mut has_labels, true) {
                        texts.write_labels(refs, self.block).ok()?;
                    }
                    push_exemplar(message, texts, self.block, self.batch);
                }
                (2..=4, _) => return None,
                _ => {}
            }
        }

        if !is_used {
            self.labels = before;
        }
        Some(())
    }

    fn histogram(
        &mut self,
        series: &Series,
        timestamp: Timestamp,
        histogram: &Histogram,
    ) -> Option<()> {
        let before = self.batch.buffer.len();
        let place = SeriesRef::labels(0, series.labels_len);
        self.batch.append_histogram(place, timestamp, histogram).then_some(())?;
        self.batch.fingerprints.push(series.fingerprint);
        let content = self.batch.buffer.len().saturating_sub(before);
        self.labels = self.labels.saturating_add(content);
        let is_small = self.batch.buffer.len() <= KNOWN_CONTENT_BYTES_MAX;
        (is_small && self.labels <= self.limits.decoded_bytes && self.has_room(0)).then_some(())
    }

    /// Whether the request may have `more` samples.
    fn has_room(&self, more: usize) -> bool {
        self.batch.samples.len().saturating_add(more) <= self.limits.samples
    }

    /// Counts the label bytes of `series` toward the request's size limit, as the full decoder
    /// would, although this path stores no labels. `None` if the limit is exceeded.
    #[inline]
    fn claim(&mut self, series: &Series) -> Option<()> {
        self.labels = self.labels.saturating_add(series.labels_len as usize);
        (self.labels <= self.limits.decoded_bytes).then_some(())
    }

    #[inline]
    fn push(
        &mut self,
        series: &Series,
        timestamp: Timestamp,
        value_bits: u64,
        start_ms: i64,
    ) -> Option<()> {
        if !self.has_room(1) {
            return None;
        }
        let place = SeriesRef::labels(0, series.labels_len);
        self.batch.samples.push(Sample { series: place, timestamp, value_bits });
        self.batch.fingerprints.push(series.fingerprint);
        self.note_start(start_ms);
        Some(())
    }

    /// Records the start timestamp of the last sample, if it is known and wanted.
    #[inline]
    fn note_start(&mut self, start_ms: i64) {
        if self.keeps_starts && start_ms > 0 {
            self.batch.samples.note_details(Details::with_start(start_ms));
        }
    }
}

/// The label references, timestamp, value bits and start of a series in the usual form: the
/// references, one nonzero sample, and perhaps metadata. `None` for any other form.
#[inline]
fn usual(frame: &[u8]) -> Option<(&[u8], Timestamp, u64, i64)> {
    let [0x0a, len @ ..0x80, rest @ ..] = frame else { return None };
    let (refs, rest) = rest.split_at_checked(usize::from(*len))?;
    let (sample, mut rest) = rest.split_first_chunk::<18>()?;
    let [0x12, len @ (16 | 23), 0x09, value @ .., 0x10, _, _, _, _, _, _] = sample else {
        return None;
    };

    let mut start_ms = 0;
    if *len == 23 {
        let ([0x18, start @ ..], after) = rest.split_first_chunk::<7>()? else { return None };
        start_ms = time_of(start)?.to_ms();
        rest = after;
    }

    match rest {
        [] => {}
        [0x2a, len @ ..0x80, metadata @ ..] if metadata.len() == usize::from(*len) => {}
        _ => return None,
    }
    Some((refs, time_of(sample.last_chunk()?)?, u64::from_le_bytes(*value), start_ms))
}
