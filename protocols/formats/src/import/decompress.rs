//! Decompresses a stream as it arrives: gzip, zlib and zstd, with their checksums.
//!
//! Always holds: one call yields at most [`STEP_BYTES`], however well the input is compressed.

use super::record::State;
use crate::{Encoding, zstd};
use flate2::bufread::{MultiGzDecoder, ZlibDecoder};
use std::io::{self, BufRead, Read};
use zstd_safe::zstd_sys::ZSTD_ErrorCode::ZSTD_error_frameParameter_windowTooLarge;
use zstd_safe::{DCtx, ErrorCode, InBuffer, OutBuffer};

const STEP_BYTES: usize = 64 << 10;
/// Bytes that tell the compression.
const MAGIC_BYTES: usize = 4;

/// Bytes that have arrived. Reading beyond them fails with `WouldBlock`, after which the decoders
/// of flate2 can go on.
#[derive(Default)]
struct Input {
    bytes: Vec<u8>,
    start: usize,
    /// How many bytes of the stream were consumed.
    offset: u64,
    is_complete: bool,
}

impl Input {
    fn waiting(&self) -> &[u8] {
        &self.bytes[self.start..]
    }
}

impl BufRead for Input {
    fn fill_buf(&mut self) -> io::Result<&[u8]> {
        if self.waiting().is_empty() && !self.is_complete {
            return Err(io::ErrorKind::WouldBlock.into());
        }
        Ok(self.waiting())
    }

    fn consume(&mut self, len: usize) {
        self.start += len;
        self.offset += len as u64;
    }
}

impl Read for Input {
    fn read(&mut self, into: &mut [u8]) -> io::Result<usize> {
        let len = self.fill_buf()?.read(into)?;
        self.consume(len);
        Ok(len)
    }
}

enum Stream {
    /// The first bytes have not arrived.
    Unknown(Input),
    Plain(Input),
    Gzip(Box<MultiGzDecoder<Input>>),
    Zlib(Box<ZlibDecoder<Input>>),
    Zstd(Box<Zstd>),
}

pub(super) struct Decompressor {
    stream: Stream,
    declared: Encoding,
    window_bytes_max: u64,
    /// Where the decoders write. It is kept, because a new one would have to be zeroed.
    scratch: Vec<u8>,
}

impl Decompressor {
    pub(super) fn new(declared: Encoding, window_bytes_max: u64) -> Self {
        let stream = Stream::Unknown(Input::default());
        Self { stream, declared, window_bytes_max, scratch: Vec::new() }
    }

    fn input(&mut self) -> &mut Input {
        match &mut self.stream {
            Stream::Unknown(input) | Stream::Plain(input) => input,
            Stream::Gzip(decoder) => decoder.get_mut(),
            Stream::Zlib(decoder) => decoder.get_mut(),
            Stream::Zstd(decoder) => &mut decoder.input,
        }
    }

    pub(super) fn push(&mut self, bytes: &[u8]) {
        let input = self.input();
        input.bytes.drain(..input.start);
        input.start = 0;
        input.bytes.extend_from_slice(bytes);
    }

    pub(super) fn finish(&mut self) {
        self.input().is_complete = true;
    }

    /// How many compressed bytes have been read.
    pub(super) fn offset(&mut self) -> u64 {
        self.input().offset
    }

    pub(super) const fn is_compressed(&self) -> bool {
        !matches!(self.stream, Stream::Unknown(_) | Stream::Plain(_))
    }

    /// Appends the next bytes to `out`.
    pub(super) fn read(&mut self, out: &mut Vec<u8>) -> Result<State, String> {
        let (name, read) = match &mut self.stream {
            Stream::Unknown(_) => return self.recognize(),
            Stream::Plain(input) => {
                let len = input.waiting().len().min(STEP_BYTES);
                out.extend_from_slice(&input.waiting()[..len]);
                input.consume(len);
                return Ok(match len {
                    0 if input.is_complete => State::End,
                    0 => State::NeedsInput,
                    _ => State::More,
                });
            }
            Stream::Gzip(decoder) => ("gzip", decoder.read(&mut self.scratch).map(filled)),
            Stream::Zlib(decoder) => ("deflate", decoder.read(&mut self.scratch).map(filled)),
            Stream::Zstd(decoder) => ("zstd", decoder.read(&mut self.scratch)),
        };
        match read {
            Ok(Some(len)) => {
                out.extend_from_slice(&self.scratch[..len]);
                Ok(State::More)
            }
            Ok(None) if self.input().waiting().is_empty() => {
                Ok(if self.input().is_complete { State::End } else { State::NeedsInput })
            }
            Ok(None) => Err(format!("other bytes follow the {name} stream")),
            Err(error) => match error.kind() {
                io::ErrorKind::WouldBlock => Ok(State::NeedsInput),
                io::ErrorKind::UnexpectedEof => Err(format!("the {name} stream ends early")),
                _ => Err(format!("cannot decompress the {name} stream: {error}")),
            },
        }
    }

    fn recognize(&mut self) -> Result<State, String> {
        let input = self.input();
        if input.waiting().len() < MAGIC_BYTES && !input.is_complete {
            return Ok(State::NeedsInput);
        }

        let input = std::mem::take(input);
        let first = input.waiting();
        let encoding = match self.declared {
            _ if first.is_empty() => Encoding::Identity,
            Encoding::Identity if first.starts_with(&[0x1f, 0x8b]) => Encoding::Gzip,
            Encoding::Identity if zstd::is_frame(first) || is_skippable(first) => Encoding::Zstd,
            declared => declared,
        };

        self.stream = match encoding {
            Encoding::Identity => Stream::Plain(input),
            Encoding::Gzip => Stream::Gzip(Box::new(MultiGzDecoder::new(input))),
            Encoding::Deflate => Stream::Zlib(Box::new(ZlibDecoder::new(input))),
            Encoding::Zstd => Stream::Zstd(Box::new(Zstd::new(input, self.window_bytes_max))),
            Encoding::Snappy => return Err("snappy is not supported: use gzip or zstd".to_owned()),
        };

        if self.is_compressed() {
            self.scratch = vec![0; STEP_BYTES];
        }
        Ok(State::More)
    }
}

/// `None` at the end of the stream.
fn filled(len: usize) -> Option<usize> {
    (len > 0).then_some(len)
}

/// Whether a zstd frame without content begins here, as `pzstd` writes them.
fn is_skippable(bytes: &[u8]) -> bool {
    matches!(bytes, [0x50..=0x5f, 0x2a, 0x4d, 0x18, ..])
}

struct Zstd {
    input: Input,
    decoder: DCtx<'static>,
    window_bytes_max: u64,
    is_in_frame: bool,
}

impl Zstd {
    fn new(input: Input, window_bytes_max: u64) -> Self {
        let decoder = zstd::decoder(window_bytes_max);
        Self { input, decoder, window_bytes_max, is_in_frame: false }
    }

    fn error(&self, code: ErrorCode) -> io::Error {
        if !zstd_safe::is_error_kind(code, ZSTD_error_frameParameter_windowTooLarge) {
            return io::Error::other(zstd_safe::get_error_name(code));
        }
        let limit_mib = self.window_bytes_max >> 20;
        io::Error::other(format!(
            "its window exceeds {limit_mib} MiB: compress it without --long and --ultra"
        ))
    }

    /// Does one step, which may yield no bytes. `None` at the end of the stream.
    fn read(&mut self, into: &mut [u8]) -> io::Result<Option<usize>> {
        if !self.is_in_frame && self.input.fill_buf()?.is_empty() {
            return Ok(None);
        }

        let mut input = InBuffer::around(self.input.waiting());
        let mut output = OutBuffer::around(into);
        let wanted = self.decoder.decompress_stream(&mut output, &mut input);
        let wanted = wanted.map_err(|code| self.error(code))?;
        self.input.consume(input.pos());
        self.is_in_frame = wanted > 0;

        let is_starved = self.is_in_frame && output.pos() == 0 && self.input.fill_buf()?.is_empty();
        if is_starved { Err(io::ErrorKind::UnexpectedEof.into()) } else { Ok(Some(output.pos())) }
    }
}
