//! Files and streams of any length: VictoriaMetrics' JSON lines and native blocks, CSV and
//! OpenMetrics. `m3ring import` and the endpoints below `/api/v1/import` both read them here.
//!
//! ```text
//! bytes -> decompress -> charset -> records (jsonl, native, csv, openmetrics) -> Rows
//! ```
//!
//! The caller pushes bytes into a [`Reader`] and calls [`Reader::read`] until it needs more. Each
//! call does a bounded amount of work, apart from the one record that it may have to parse whole.
//!
//! Always holds: the samples and errors do not depend on how the bytes were cut. A record gives all
//! of its samples or none. Memory depends on the [`Limits`], not on the length of the input.

mod charset;
pub mod csv;
mod decompress;
mod jsonl;
mod kind;
pub(crate) mod native;
mod openmetrics;
mod record;
mod rows;

pub use record::{ErrorKind, State};
pub use rows::Rows;

use crate::{Encoding, zstd};
use charset::Charset;
use decompress::Decompressor;
use record::{Fault, Step};

/// Bytes of records after which [`Reader::read`] returns.
const STEP_BYTES: usize = 64 << 10;
/// The memory that a byte of a record may take while it is parsed: a number of two characters
/// takes eight bytes in the parser, and again in the rows.
const RECORD_GROWTH: usize = 8;
/// Bytes of a record that takes milliseconds to parse.
const LONG_RECORD_BYTES: usize = 256 << 10;

/// The format of an import.
#[derive(Clone, Debug)]
pub enum Layout {
    JsonLines,
    /// What VictoriaMetrics' `/api/v1/export/native` writes.
    Native,
    OpenMetrics,
    Csv(Box<csv::Options>),
}

/// The bounds of a reader's memory.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Limits {
    /// Bytes of one line, which may hold all samples of a series.
    pub line_bytes: usize,
    /// Bytes of a CSV file that are searched for its header, or for a cell that shows how an
    /// ambiguous one is meant.
    pub lookahead_bytes: usize,
    /// Bytes of the window of a zstd frame.
    pub window_bytes: u64,
}

impl Limits {
    /// For a request to a node, which has many at once.
    pub const REQUEST: Self = Self {
        line_bytes: 64 << 20,
        lookahead_bytes: 1 << 20,
        window_bytes: zstd::WINDOW_BYTES_MAX,
    };
    /// For a command, which has its process to itself. The window is that of `zstd --long`.
    pub const FILE: Self =
        Self { line_bytes: 512 << 20, lookahead_bytes: 8 << 20, window_bytes: 128 << 20 };
}

/// Why a record, or the rest of the input, gives no samples.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
#[error("{unit} {number} (offset {offset}): {why}")]
pub struct ReadError {
    pub kind: ErrorKind,
    /// What `number` counts from 1: lines, or blocks.
    pub unit: &'static str,
    pub number: u64,
    /// Where the record begins. For corrupt compression, how far the input was read.
    pub offset: u64,
    /// Whether `offset` counts the bytes after decompression or conversion to UTF-8.
    pub is_decoded: bool,
    /// Whether the record is a last line without a line end.
    pub is_unfinished: bool,
    pub why: String,
}

enum Parser {
    JsonLines(jsonl::Parser),
    Native(native::Parser),
    OpenMetrics(openmetrics::Parser),
    Csv(Box<csv::Parser>),
}

/// Reads one file or request body.
pub struct Reader {
    limits: Limits,
    decompressor: Decompressor,
    charset: Charset,
    parser: Parser,
    /// Decompressed bytes that the charset has not taken yet.
    raw: Vec<u8>,
    /// Records; those from `start` on are not parsed yet.
    text: Vec<u8>,
    start: usize,
    /// How the text begins.
    first: Vec<u8>,
    /// How many bytes to collect before the next attempt at an incomplete record. It doubles, so
    /// that a long record is not scanned again for every packet.
    wanted: usize,
    /// Whether `text` has the end of the input.
    is_complete: bool,
    is_ended: bool,
    /// The number and the offset of the record at `start`.
    number: u64,
    offset: u64,
}

impl Reader {
    /// With [`Encoding::Identity`], gzip and zstd are recognized by their first bytes.
    #[must_use]
    pub fn new(layout: Layout, encoding: Encoding, limits: Limits) -> Self {
        let (charset, parser) = match layout {
            Layout::JsonLines => (Charset::Unknown, Parser::JsonLines(Default::default())),
            Layout::Native => (Charset::Unchanged, Parser::Native(Default::default())),
            Layout::OpenMetrics => (Charset::Unknown, Parser::OpenMetrics(Default::default())),
            Layout::Csv(options) => (
                if options.is_windows_1252 { Charset::UnknownOr1252 } else { Charset::Unknown },
                Parser::Csv(Box::new(csv::Parser::new(*options, limits.lookahead_bytes))),
            ),
        };
        Self {
            limits,
            decompressor: Decompressor::new(encoding, limits.window_bytes),
            charset,
            parser,
            raw: Vec::new(),
            text: Vec::new(),
            start: 0,
            first: Vec::new(),
            wanted: 1,
            is_complete: false,
            is_ended: false,
            number: 1,
            offset: 0,
        }
    }

    pub fn push(&mut self, bytes: &[u8]) {
        self.decompressor.push(bytes);
    }

    /// Says that no more bytes will come.
    pub fn finish(&mut self) {
        self.decompressor.finish();
    }

    /// The most memory that the next [`Self::read`] takes for what has been collected.
    #[must_use]
    pub fn memory_wanted(&self) -> usize {
        (self.text.len() - self.start).saturating_mul(RECORD_GROWTH)
    }

    /// Whether the next [`Self::read`] parses a long record, which it does in one step.
    #[must_use]
    pub const fn is_at_long_record(&self) -> bool {
        let waiting = self.text.len() - self.start;
        let is_retried = self.wanted > 1 && (waiting >= self.wanted || self.is_complete);
        is_retried && waiting > LONG_RECORD_BYTES
    }

    /// Whether there has been no text so far, after decompression.
    #[must_use]
    pub const fn is_empty(&self) -> bool {
        self.first.is_empty()
    }

    /// The kind of `m3ring import` that the text looks like, if that is not the one being read.
    #[must_use]
    pub fn other_kind(&self) -> Option<&'static str> {
        let own = match self.parser {
            Parser::JsonLines(_) => kind::JSON_LINES,
            Parser::OpenMetrics(_) => kind::OPEN_METRICS,
            Parser::Csv(_) => kind::CSV,
            Parser::Native(_) => return None,
        };
        kind::guess(&self.first).filter(|guessed| *guessed != own)
    }

    /// Appends the samples of some records to `rows`, which the caller empties when it is full.
    ///
    /// # Errors
    /// A record is invalid. Unless the error is fatal, the next call goes on after it.
    pub fn read(&mut self, rows: &mut Rows) -> Result<State, ReadError> {
        let until = self.offset + STEP_BYTES as u64;
        while !self.is_ended {
            let waiting = self.text.len() - self.start;
            if waiting == 0 && self.is_complete {
                self.is_ended = true;
                if let Parser::OpenMetrics(parser) = &self.parser {
                    parser.finish().map_err(|fault| self.error(fault))?;
                }
            } else if waiting < self.wanted && !self.is_complete {
                return self.fill();
            } else {
                self.parse(rows)?;
                if rows.is_full() || self.offset >= until {
                    return Ok(State::More);
                }
            }
        }

        Ok(State::End)
    }

    /// Parses the next record, if it is complete.
    fn parse(&mut self, rows: &mut Rows) -> Result<(), ReadError> {
        let text = &self.text[self.start..];
        let is_last = self.is_complete;
        let (step, limit) = match &mut self.parser {
            Parser::JsonLines(parser) => (parser.read(text, is_last, rows), usize::MAX),
            Parser::Native(parser) => (parser.read(text, is_last, rows), usize::MAX),
            Parser::OpenMetrics(parser) => (parser.read(text, is_last, rows), usize::MAX),
            Parser::Csv(parser) => {
                (parser.read(text, is_last, self.number, rows), csv::ROW_BYTES_MAX)
            }
        };
        let limit = limit.min(self.limits.line_bytes);

        let (len, result) = match step {
            Step::Done(len, result) => (len, result),
            Step::Lookahead => {
                self.wanted = self.limits.lookahead_bytes + 1;
                return Ok(());
            }
            Step::Incomplete if text.len() <= limit => {
                self.wanted = (text.len() * 2).min(limit + 1);
                return Ok(());
            }
            Step::Incomplete => (0, Err(self.too_long(limit))),
        };

        let result = result.map_err(|fault| {
            let is_last_line = len == text.len() && !matches!(self.parser, Parser::Native(_));
            let is_unfinished = is_last_line && !matches!(text.last(), Some(b'\n' | b'\r'));
            ReadError { is_unfinished, ..self.error(fault) }
        });

        self.number += self.count(&self.text[self.start..self.start + len]);
        self.offset += len as u64;
        self.start += len;
        self.wanted = 1;
        self.is_ended = result.as_ref().is_err_and(|error| error.kind.is_fatal());
        result
    }

    fn too_long(&self, limit: usize) -> Fault {
        let hint = match self.parser {
            Parser::JsonLines(_) => ": split the series, as max_rows_per_line does in an export",
            Parser::Csv(_) => ": is a closing quote missing?",
            _ => "",
        };
        Fault::unsuitable(format!("the line is longer than the limit of {limit} bytes{hint}"))
    }

    /// The lines or blocks in `records`.
    fn count(&self, records: &[u8]) -> u64 {
        match self.parser {
            Parser::Csv(_) => csv::count_lines(records),
            Parser::Native(_) => u64::from(self.offset > 0),
            Parser::JsonLines(_) | Parser::OpenMetrics(_) => u64::from(records.ends_with(b"\n")),
        }
    }

    /// Decompresses and converts the next bytes.
    fn fill(&mut self) -> Result<State, ReadError> {
        self.text.drain(..self.start);
        self.start = 0;

        let state = self.decompressor.read(&mut self.raw).map_err(|why| {
            let offset = self.decompressor.offset();
            ReadError { offset, is_decoded: false, ..self.error_at_end(Fault::corrupt(why)) }
        })?;
        self.is_complete = state == State::End;

        let known = self.text.len();
        let converted = self.charset.convert(&mut self.raw, self.is_complete, &mut self.text);
        converted.map_err(|fault| self.error_at_end(fault))?;
        self.first.extend(self.text[known..].iter().take(kind::FIRST_BYTES - self.first.len()));
        let has_record = self.is_complete || self.text.len() >= self.wanted;
        Ok(if has_record { State::More } else { state })
    }

    /// Ends the input with an error that lies after the collected text.
    fn error_at_end(&mut self, fault: Fault) -> ReadError {
        self.is_ended = true;
        let waiting = &self.text[self.start..];
        if !matches!(self.parser, Parser::Native(_)) {
            self.number += memchr::memchr_iter(b'\n', waiting).count() as u64;
        }
        self.offset += waiting.len() as u64;
        self.error(fault)
    }

    fn error(&self, Fault { kind, why }: Fault) -> ReadError {
        let unit = if matches!(self.parser, Parser::Native(_)) { "block" } else { "line" };
        let is_decoded = self.decompressor.is_compressed() || self.charset.is_converted();
        let number = self.number;
        let offset = self.offset;
        ReadError { kind, unit, number, offset, is_decoded, is_unfinished: false, why }
    }
}

#[cfg(test)]
mod tests;
