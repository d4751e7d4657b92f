//! The encoding of data requests and of their results, for other nodes.
//!
//! A request is a [`mod@message`] with tagged fields. Results use our own codecs: [`store`] for
//! samples, [`series`] for whole series, and [`m3_metric::wire`] for the rest.
//!
//! Invariants: decoding takes no more memory than allowed, whatever the bytes say. A decoded result
//! has the same effect on the caller as the result of one of its own cores.

use crate::catalog::Source;
use crate::error::FetchError;
use crate::forward::BacklogRequest;
use crate::memory::NoMemory;
use crate::read_range::ReadRange;
use crate::replica_merge::{RawSeries, RawSource};
use crate::request::{
    EvaluateFragment, FindExemplars, ForwardSamples, FragmentResponse, LateSamplesRequest,
    MetadataQuery, MetadataResponse, NotForwarded, QueryRead, ReadDetails, ReadRaw, ReadSeries,
    Request, SearchLabels, SearchLimit, SeriesDetails, SeriesRead, StoreExemplars, SumWindows,
};
use crate::trace::FragmentSteps;
use m3_io::panics::Panicked;
use m3_metric::slices;
use m3_metric::wire::{Reader, Wire, record, write_inner_in_slices, write_list};
use m3_query::{Partial, QueryError};

#[macro_use]
pub mod message;
mod series;
mod store;

pub use m3_metric::wire::WireError;
pub use store::StoreSamples;

/// A data request that can be sent to another node. Its results may be large, so they are encoded,
/// decoded and freed in [`slices`].
#[expect(async_fn_in_trait, reason = "the futures stay on their core")]
pub trait DataRequest: Request + Wire {
    /// Appends the encoding of one core's result.
    async fn write_result(result: &Self::Response, out: &mut Vec<u8>);

    /// Reads what [`Self::write_result`] wrote in response to this request.
    ///
    /// # Errors
    /// The bytes are no result of this request, or it would take too much memory.
    async fn read_result(&self, from: &mut Reader<'_>) -> Result<Self::Response, WireError>;

    async fn free_result(result: Self::Response) {
        drop(result);
    }
}

/// Appends the results of all cores of a node.
pub async fn write_results<R: DataRequest>(results: &[R::Response], out: &mut Vec<u8>) {
    results.len().write(out);
    for result in results {
        write_inner_in_slices(out, async |out| R::write_result(result, out).await).await;
        slices::pause().await;
    }
}

/// Reads what [`write_results`] wrote in response to `request`.
///
/// # Errors
/// As [`DataRequest::read_result`].
pub async fn read_results<R: DataRequest>(
    request: &R,
    from: &mut Reader<'_>,
) -> Result<Vec<R::Response>, WireError> {
    let len = from.len(size_of::<R::Response>())?;
    let mut results = Vec::with_capacity(len);
    for _ in 0..len {
        results.push(from.inner_in_slices(async |from| request.read_result(from).await).await?);
        slices::pause().await;
    }
    Ok(results)
}

/// Reads an optional field at the end of a result. Older releases do not write it, and then it gets
/// its default value.
fn read_appended<T: Wire + Default>(from: &mut Reader<'_>) -> Result<T, WireError> {
    if from.is_empty() { Ok(T::default()) } else { T::read(from) }
}

/// Implements [`DataRequest`] for requests whose results can be decoded without the request.
macro_rules! self_contained {
    ($($request:ident),+) => {$(
        impl DataRequest for $request {
            async fn write_result(result: &Self::Response, out: &mut Vec<u8>) {
                result.write(out);
            }

            async fn read_result(
                &self,
                from: &mut Reader<'_>,
            ) -> Result<Self::Response, WireError> {
                Wire::read(from)
            }
        }
    )+};
}

self_contained!(FindExemplars, StoreExemplars, StoreSamples);
self_contained!(ReadRaw, SumWindows, ForwardSamples);

message!(EvaluateFragment {
    sources = 1, fragment = 2, series_max = 3, cut = 4, is_traced = 5, shards = 6,
    checks_floats = 7, is_serial = 8,
});
message!(ReadSeries {
    sources = 1, matchers = 2, start_ms = 3, end_ms = 4, series_max = 5, cut = 6, samples_max = 7,
    is_counted = 8, shards = 9, for_query = 10,
});
message!(ReadRaw { sources = 1, matchers = 2, reach = 3, has_details = 4, shards = 5 });
message!(SearchLabels {
    namespace = 1, selectors = 2, start_ms = 3, end_ms = 4, want = 5, limit = 6,
});
message!(FindExemplars { namespace = 1, selectors = 2, start_ms = 3, end_ms = 4 });
message!(StoreExemplars { namespace = 1, late = 2, exemplars = 3, epoch = 4 });
message!(SumWindows { window_job = 1, look = 2, read = 3, rules = 4, stamp_ms = 5 });
message!(ForwardSamples {
    target = 1, read = 2, samples = 3, not_before_ns = 4, omits_late = 5, deferred = 6,
    is_backlog = 7,
});
message!(LateSamplesRequest { target = 1, job = 2, end_ns = 3, are_sent = 4 });
message!(BacklogRequest { target = 1, added = 2, sending = 3, is_sent = 4, job = 5 });

impl Wire for NotForwarded {
    fn write(&self, out: &mut Vec<u8>) {
        self.omissions.write(out);
        if !self.deferred.is_empty() {
            self.deferred.write(out);
        }
    }

    fn read(from: &mut Reader<'_>) -> Result<Self, WireError> {
        Ok(Self { omissions: Wire::read(from)?, deferred: read_appended(from)? })
    }
}

record!(ReadRange { range_ns, resolutions_before, resolutions_after });
record!(QueryRead { reach, uses_starts });
record!(SearchLimit { count, strip });
record!(SeriesDetails { starts, resolutions } not sent: points_ns);
record!(RawSeries { sources, warnings, deletions });
record!(RawSource { namespace, from_ms, series });
record!(Source { namespace, resolution_ms, holds_all, from_ms });
record!(
    FragmentSteps { waited, searched, read, evaluated, series, samples, files, disk_bytes }
    not sent: bucket_requests, bucket_bytes
);

impl DataRequest for EvaluateFragment {
    async fn write_result(result: &FragmentResponse, out: &mut Vec<u8>) {
        let FragmentResponse {
            matched,
            docs,
            with_samples,
            aggregated,
            resolutions_ms,
            bytes,
            metrics,
            warnings,
            trace,
            change,
            held_bytes,
            has_only_floats,
            reads_all_raw,
            partial,
        } = result;

        for number in [matched, docs, with_samples, aggregated, bytes, change, held_bytes] {
            number.write(out);
        }

        resolutions_ms.write(out);
        metrics.write(out);
        warnings.write(out);
        trace.write(out);
        partial.is_ok().write(out);
        match partial {
            Ok(partial) => write_inner_in_slices(out, async |out| partial.encode(out).await).await,
            Err(error) => error.write(out),
        }

        if let Some(steps) = trace {
            (steps.bucket_requests, steps.bucket_bytes).write(out);
        }
        has_only_floats.write(out);
        reads_all_raw.write(out);
    }

    async fn read_result(&self, from: &mut Reader<'_>) -> Result<FragmentResponse, WireError> {
        // The fields are read in the order in which they are listed here, which must be the order
        // in which `write_result` writes them.
        let mut result = FragmentResponse {
            matched: Wire::read(from)?,
            docs: Wire::read(from)?,
            with_samples: Wire::read(from)?,
            aggregated: Wire::read(from)?,
            bytes: Wire::read(from)?,
            change: Wire::read(from)?,
            held_bytes: Wire::read(from)?,
            resolutions_ms: Wire::read(from)?,
            metrics: Wire::read(from)?,
            warnings: Wire::read(from)?,
            trace: Wire::read(from)?,
            has_only_floats: false,
            reads_all_raw: false,
            partial: if bool::read(from)? {
                Ok(from
                    .inner_in_slices(async |from| Partial::read(&self.fragment, from).await)
                    .await?)
            } else {
                Err(Wire::read(from)?)
            },
        };

        if let Some(steps) = &mut result.trace {
            (steps.bucket_requests, steps.bucket_bytes) = read_appended(from)?;
        }
        result.has_only_floats = read_appended(from)? && self.checks_floats;
        result.reads_all_raw = read_appended(from)?;
        Ok(result)
    }

    async fn free_result(result: FragmentResponse) {
        if let Ok(partial) = result.partial {
            partial.free().await;
        }
    }
}

/// Writes whether `result` is `Ok`, and the error if it is not. Returns the value of an `Ok`, which
/// the caller must write.
fn write_outcome<'a, T>(result: &'a Result<T, FetchError>, out: &mut Vec<u8>) -> Option<&'a T> {
    result.is_ok().write(out);
    result.as_ref().inspect_err(|error| error.write(out)).ok()
}

impl DataRequest for ReadSeries {
    async fn write_result(result: &Self::Response, out: &mut Vec<u8>) {
        let Some(SeriesRead { series, warnings, details }) = write_outcome(result, out) else {
            return;
        };
        series::write(series, out).await;
        warnings.write(out);

        details.is_some().write(out);
        if let Some(ReadDetails { matched, docs, series }) = details {
            (*matched, *docs).write(out);
            write_list(series, out, SeriesDetails::write).await;

            let has_points = series.iter().any(|one| !one.points_ns.is_empty());
            let with_points = if has_points { &series[..] } else { &[] };
            write_list(with_points, out, |one, out| one.points_ns.write(out)).await;
        }
    }

    async fn read_result(&self, from: &mut Reader<'_>) -> Result<Self::Response, WireError> {
        if !bool::read(from)? {
            return FetchError::read(from).map(Err);
        }
        let series = from.list(series::read_one).await?;
        let warnings = read_appended(from)?;

        let mut details = None;
        if read_appended::<bool>(from)? {
            let (matched, docs) = Wire::read(from)?;
            let mut series: Vec<SeriesDetails> = from.list(Wire::read).await?;
            if !from.is_empty() {
                let points = from.list(Wire::read).await?;
                series.iter_mut().zip(points).for_each(|(one, points)| one.points_ns = points);
            }
            details = Some(ReadDetails { matched, docs, series });
        }
        Ok(Ok(SeriesRead { series, warnings, details }))
    }

    async fn free_result(result: Self::Response) {
        if let Ok(read) = result {
            slices::drop_all(read.series).await;
        }
    }
}

impl Wire for MetadataQuery {
    fn write(&self, out: &mut Vec<u8>) {
        match self {
            Self::Names => 0_u8.write(out),
            Self::Values(name) => {
                1_u8.write(out);
                name.write(out);
            }
            Self::Series(most) => (2_u8, *most).write(out),
            Self::Tags { names, names_only } => {
                (3_u8, *names_only).write(out);
                names.write(out);
            }
        }
    }

    fn read(from: &mut Reader<'_>) -> Result<Self, WireError> {
        Ok(match u8::read(from)? {
            0 => Self::Names,
            1 => Self::Values(Wire::read(from)?),
            2 => Self::Series(Wire::read(from)?),
            3 => Self::Tags { names_only: Wire::read(from)?, names: Wire::read(from)? },
            _ => return Err(WireError::Malformed("what is searched")),
        })
    }
}

impl DataRequest for SearchLabels {
    async fn write_result(result: &Self::Response, out: &mut Vec<u8>) {
        let Some((response, warnings)) = write_outcome(result, out) else { return };
        match response {
            MetadataResponse::Names(names) => {
                0_u8.write(out);
                write_list(names, out, Wire::write).await;
            }
            MetadataResponse::Series(series) => {
                1_u8.write(out);
                write_list(series, out, Wire::write).await;
            }
            MetadataResponse::Tags(tags) => {
                (2_u8, tags.len()).write(out);
                for (name, values) in tags {
                    name.write(out);
                    write_list(values, out, Wire::write).await;
                    slices::pause().await;
                }
            }
        }
        warnings.write(out);
    }

    async fn read_result(&self, from: &mut Reader<'_>) -> Result<Self::Response, WireError> {
        if !bool::read(from)? {
            return FetchError::read(from).map(Err);
        }

        let response = match u8::read(from)? {
            0 => MetadataResponse::Names(from.list(Wire::read).await?),
            1 => MetadataResponse::Series(from.list(Wire::read).await?),
            2 => {
                let len = from.len(size_of::<(String, Vec<String>)>())?;
                let mut tags = Vec::with_capacity(len);
                for _ in 0..len {
                    tags.push((String::read(from)?, from.list(Wire::read).await?));
                    slices::pause().await;
                }
                MetadataResponse::Tags(tags)
            }
            _ => return Err(WireError::Malformed("what was found")),
        };
        Ok(Ok((response, Wire::read(from)?)))
    }

    async fn free_result(result: Self::Response) {
        let Ok((response, _)) = result else { return };
        match response {
            MetadataResponse::Names(names) => slices::drop_all(names).await,
            MetadataResponse::Series(series) => slices::drop_all(series).await,
            MetadataResponse::Tags(tags) => {
                slices::drop_all(tags.into_iter().flat_map(|(_, values)| values)).await;
            }
        }
    }
}

/// A number for the variant, followed by its text, which may be empty.
impl Wire for FetchError {
    fn write(&self, out: &mut Vec<u8>) {
        let (kind, text) = match self {
            Self::TooManySeries => (0_u8, ""),
            Self::Query(QueryError::Parse(text)) => (1, text.as_str()),
            Self::Query(QueryError::BadData(text)) => (2, text.as_str()),
            Self::Query(QueryError::Execution(text)) => (3, text.as_str()),
            Self::Query(QueryError::TooManySamples) => (4, ""),
            Self::Matcher(text) => (5, text.as_str()),
            Self::Timeout => (6, ""),
            Self::Canceled => (7, ""),
            Self::Memory(NoMemory { text }) => (8, text.as_str()),
            Self::Limit(text) => (9, text.as_str()),
            Self::Panicked(Panicked { text }) => (10, text.as_str()),
            Self::Exiting => (11, ""),
            Self::Undecodable => (12, ""),
            Self::FileGone(text) => (13, text.as_str()),
            Self::Block(text) => (14, text.as_str()),
            Self::Bucket(text) => (15, text.as_str()),
        };

        kind.write(out);
        text.len().write(out);
        out.extend_from_slice(text.as_bytes());
    }

    fn read(from: &mut Reader<'_>) -> Result<Self, WireError> {
        let (kind, text): (u8, String) = Wire::read(from)?;
        Ok(match kind {
            0 => Self::TooManySeries,
            1 => Self::Query(QueryError::Parse(text)),
            2 => Self::Query(QueryError::BadData(text)),
            3 => Self::Query(QueryError::Execution(text)),
            4 => Self::Query(QueryError::TooManySamples),
            5 => Self::Matcher(text),
            6 => Self::Timeout,
            7 => Self::Canceled,
            8 => Self::Memory(NoMemory { text }),
            9 => Self::Limit(text),
            10 => Self::Panicked(Panicked { text }),
            11 => Self::Exiting,
            12 => Self::Undecodable,
            13 => Self::FileGone(text),
            14 => Self::Block(text),
            15 => Self::Bucket(text),
            _ => return Err(WireError::Malformed("error")),
        })
    }
}

#[cfg(test)]
mod tests;
