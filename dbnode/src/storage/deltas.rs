//! Adds up the deltas that several writers have stored in one millisecond, since queries, exports
//! and other sites know no finer times (decision 0073).
//!
//! OTLP never stores a delta at a whole millisecond. A sample there is such a sum, which an import
//! or another site has delivered. It may be a copy of the others, so only the larger one counts.

use m3_metric::time::NS_PER_MS;
use m3_metric::{Histogram, Timestamp, is_stale};
use m3_query::sum_of_deltas;
use m3_shard::ReadBuffer;

/// Like [`ReadBuffer::finish`], but a series of deltas gets the sum of each millisecond. Returns
/// whether floats were added up.
#[inline]
pub(super) fn finish(buffer: &mut ReadBuffer, is_delta: impl Fn() -> bool) -> bool {
    if buffer.runs.histograms().len() > 1 && is_delta() {
        finish_histograms(buffer);
    } else {
        buffer.finish();
    }

    let has_sums = buffer.values.len() < buffer.runs.values().len() && is_delta();
    if has_sums {
        sum_floats(buffer);
    }
    has_sums
}

fn is_same_ms(a_ns: i64, b_ns: i64) -> bool {
    Timestamp(a_ns).to_ms() == Timestamp(b_ns).to_ms()
}

/// Splits the samples of one millisecond into the copy, if there is one, and the others.
fn split_copy<T>(first_ns: i64, samples: &[T]) -> (&[T], &[T]) {
    samples.split_at(usize::from(first_ns % NS_PER_MS == 0))
}

#[cold]
fn sum_floats(buffer: &mut ReadBuffer) {
    let sum = |all: &[f64]| all.iter().copied().filter(|one| !is_stale(*one)).reduce(|a, b| a + b);
    let groups = buffer.runs.times().chunk_by(|a, b| is_same_ms(*a, *b));
    let mut rest = buffer.runs.values();

    for (times, value) in groups.zip(&mut buffer.values) {
        let group = rest.split_off(..times.len()).expect("each time has a value");
        let (copy, own) = split_copy(times[0], group);
        let sums = sum(copy).into_iter().chain(sum(own));
        *value = sums.max_by(|a, b| a.abs().total_cmp(&b.abs())).unwrap_or(*value);
    }
}

#[cold]
fn finish_histograms(buffer: &mut ReadBuffer) {
    let sum = |all: &[(i64, Histogram)]| sum_of_deltas(all.iter().map(|one| &one.1));
    let of_group = |group: &[(i64, Histogram)]| {
        let (copy, own) = split_copy(group[0].0, group);
        let sums = sum(copy).into_iter().chain(sum(own));
        Some((Timestamp(group[0].0).to_ms(), sums.max_by(|a, b| a.count.total_cmp(&b.count))?))
    };
    buffer.runs.settle();
    let groups = buffer.runs.histograms().chunk_by(|a, b| is_same_ms(a.0, b.0));
    let sums: Vec<_> = groups.filter(|group| group.len() > 1).filter_map(of_group).collect();

    buffer.finish();
    for (ms, sum) in sums {
        if let Ok(at) = buffer.histograms.binary_search_by_key(&ms, |one| one.0) {
            buffer.histograms[at].1 = sum;
        }
    }
}
