//! The encoding of whole series that are sent to another node.
//!
//! Their samples are coded as in memory ([`m3_shard::codec`]), except that the unit is a
//! millisecond, and native histograms as in block files. Labels precede them unchanged.

use m3_metric::slices::{self, Pace};
use m3_metric::value::Series;
use m3_metric::wire::{Reader, Wire, WireError};
use m3_metric::{Histogram, Labels};
use m3_shard::codec::{self, Start, Unit};
use m3_shard::column::histograms;

pub(super) async fn write(all: &[Series], out: &mut Vec<u8>) {
    all.len().write(out);
    let mut stream = Vec::new();
    let mut pace = Pace::default();

    for series @ Series { labels, points, histograms } in all {
        pace.count_series(series.weight() as usize).await;
        slices::make_room(out, 0).await;
        labels.write(out);
        points.len().write(out);

        if let Some(((time_ms, value), rest)) = points.split_first() {
            let start = start(*time_ms, value.to_bits());
            stream.clear();
            let rest = rest.iter().map(|(time_ms, value)| (*time_ms, value.to_bits()));
            codec::encode_all(start, rest, &mut stream);
            (*time_ms, *value).write(out);
            stream.len().write(out);
            out.extend_from_slice(&stream);
        }

        let pages =
            if histograms.is_empty() { Vec::new() } else { histograms::join(&[], histograms) };
        pages.len().write(out);
        out.extend_from_slice(&pages);
    }
}

/// To the codec, times are only numbers.
const fn start(time_ms: i64, bits: u64) -> Start {
    Start { ts_ns: time_ms, bits, unit: Unit::Nanosecond }
}

pub(super) fn read_one(from: &mut Reader<'_>) -> Result<Series, WireError> {
    let labels = Labels::read(from)?;
    let count = usize::read(from)?;
    // A few bytes may stand for many equal samples.
    from.reserve(count.saturating_mul(size_of::<(i64, f64)>()))?;

    let mut points = Vec::with_capacity(count);
    if count > 0 {
        let (time_ms, value): (i64, f64) = Wire::read(from)?;
        let each = |time_ms, bits| points.push((time_ms, f64::from_bits(bits)));
        codec::decode_counted(start(time_ms, value.to_bits()), from.bytes()?, count, each)
            .map_err(|_| WireError::Malformed("samples of a series"))?;
    }

    let histograms = read_histograms(from)?;
    let ascends = points.is_sorted_by(|(a, _), (b, _)| a < b)
        && histograms.is_sorted_by(|(a, _), (b, _)| a < b);
    if ascends {
        Ok(Series { labels, points, histograms })
    } else {
        Err(WireError::Malformed("times"))
    }
}

const BROKEN: WireError = WireError::Malformed("histograms of a series");

fn read_histograms(from: &mut Reader<'_>) -> Result<Vec<(i64, Histogram)>, WireError> {
    let mut all = Vec::new();
    let (_, pages) = histograms::split(from.bytes()?).map_err(|_| BROKEN)?;
    let mut result = Ok(());

    let each = |time_ms, histogram: &Histogram| {
        // The list of them grows to twice its length.
        let buckets = histogram.positive.len() + histogram.negative.len();
        let bytes = 2 * size_of::<(i64, Histogram)>() + 16 * buckets + 8 * histogram.bounds.len();
        if result.is_ok() {
            // Corrupt bytes may add up to anything.
            result = histogram.check().map_err(|_| BROKEN).and_then(|()| from.reserve(bytes));
        }
        if result.is_ok() {
            all.push((time_ms, histogram.clone()));
        }
    };
    histograms::read(pages, (i64::MIN, i64::MAX), each).map_err(|_| BROKEN)?;
    result.map(|()| all)
}
