//! The stream of chunks that another site sends for a remote read. `data` is used as a stream, as
//! the message of a frame, and as a chunk whose first byte chooses the encoding.

use m3_formats::proto::{put_bytes, put_varint};
use m3_formats::remote_read::response::{
    Account, Frame, ResponseError, add_chunk, chunks_of, empty_series, normalize,
};
use m3_formats::remote_read::streamed;
use m3_metric::labels::write_varint;
use m3_metric::time::{TIME_MS_MAX, TIME_MS_MIN};
use m3_metric::value::Series;
use m3_metric::{Histogram, ResetHint};

/// Bytes that a response may take; small, so that a fuzzer reaches the bound.
const LIMIT: usize = 1 << 18;

/// The bytes that are left, and the samples that were charged.
struct Allowance(usize, usize);

impl Account for Allowance {
    type Error = ResponseError;

    fn charge(&mut self, samples: usize, bytes: usize) -> Result<(), ResponseError> {
        self.0 = self.0.checked_sub(bytes).ok_or(ResponseError::Malformed("over the limit"))?;
        self.1 += samples;
        Ok(())
    }
}

pub fn run(data: &[u8]) {
    check(data);
    check(&frame(data));

    let Some((first, rest)) = data.split_first() else { return };
    let mut chunk = Vec::new();
    let mut series = Vec::new();
    let mut message = Vec::new();
    put_varint(&mut chunk, 3, u64::from(first % 7));
    put_bytes(&mut chunk, 4, rest);
    put_bytes(&mut series, 2, &chunk);
    put_bytes(&mut message, 1, &series);
    check(&frame(&message));
}

fn frame(message: &[u8]) -> Vec<u8> {
    let mut frame = Vec::new();
    write_varint(&mut frame, message.len() as u64);
    [&frame, &crc32c::crc32c(message).to_be_bytes()[..], message].concat()
}

/// The series of a complete stream in their order, each with its query. Consecutive pieces of one
/// series are joined. Fails if they take more than `bytes_max` of memory.
pub fn decode(mut stream: &[u8], bytes_max: usize) -> Result<Vec<(u64, Series)>, ResponseError> {
    let mut all = Vec::<(u64, Series)>::new();
    let mut allowance = Allowance(bytes_max, 0);

    while let Some(frame) = Frame::take(&mut stream)? {
        for message in frame.series() {
            let message = message?;
            let next = empty_series(message, &mut allowance)?;
            let is_same = |(query, last): &mut (u64, Series)| {
                *query == frame.query && last.labels == next.labels
            };
            let (query, mut series) = all.pop_if(is_same).unwrap_or((frame.query, next));
            for chunk in chunks_of(message) {
                add_chunk(chunk?, &mut series, &mut allowance)?;
            }

            all.push((query, series));
        }
    }

    let samples = all.iter().map(|(_, series)| series.points.len() + series.histograms.len());
    assert_eq!(samples.sum::<usize>(), allowance.1, "every sample is charged");
    if stream.is_empty() { Ok(all) } else { Err(ResponseError::Malformed("an incomplete frame")) }
}

fn check(stream: &[u8]) {
    for (_, mut series) in decode(stream, LIMIT).unwrap_or_default() {
        normalize(&mut series);
        assert!(series.points.is_sorted_by(|a, b| a.0 < b.0));
        assert!(series.histograms.is_sorted_by(|a, b| a.0 < b.0));
        assert!(series.histograms.iter().all(|(_, histogram)| histogram.check().is_ok()));

        // A site only sends what it can store.
        let times = TIME_MS_MIN..=TIME_MS_MAX;
        series.points.retain(|(ms, _)| times.contains(ms));
        series.histograms.retain(|(ms, _)| times.contains(ms));

        let again = decode(&streamed::encode([vec![series.clone()]]), usize::MAX);
        let again = again.expect("what was written can be read").pop().unwrap_or_default().1;
        assert_eq!(samples_of(&again), samples_of(&series), "samples come back bit for bit");
    }
}

/// The samples as bytes. Chunks keep no reset hint but their first.
fn samples_of(series: &Series) -> Vec<(i64, Vec<u8>)> {
    let points = series.points.iter().map(|(ms, value)| (*ms, value.to_le_bytes().to_vec()));
    let histograms = series.histograms.iter().map(|(ms, histogram)| {
        let zero_threshold = histogram.zero_threshold + 0.0;
        let reset_hint = ResetHint::Unknown;
        let count = histogram.count + 0.0;
        let zero_count = histogram.zero_count + 0.0;
        let bounds = histogram.bounds.iter().map(|bound| bound + 0.0).collect();
        let plain = Histogram {
            zero_threshold,
            reset_hint,
            count,
            zero_count,
            bounds,
            ..histogram.clone()
        };
        (*ms, format!("{plain:?}").into_bytes())
    });
    points.chain(histograms).collect()
}
