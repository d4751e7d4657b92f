//! Version 1 of the protocol, for nodes of release 07baa8a (decision 0039).
//!
//! A message is its fields in a fixed order, sometimes behind a length of four bytes, or JSON.
//! Fields that were added since are not sent, and have their default when they are read.
//!
//! To drop that release, delete this module with its uses in [`super::Body`] and its lines in
//! `tests/fuzz/rpcs.txt`, and raise the start of `m3_peer::frame::VERSIONS`.

use super::RpcError;
use super::messages::*;
use super::statsd::*;
use super::tenants::*;
use m3_dbnode::forward::BacklogRequest;
use m3_dbnode::replica::BlockList;
use m3_dbnode::replica::files::FileOffer;
use m3_dbnode::request::{
    EvaluateFragment, FindExemplars, ForwardSamples, LateSamplesRequest, ReadRaw, ReadSeries,
    SearchLabels, StoreExemplars, SumWindows,
};
use m3_dbnode::wire::StoreSamples;
use m3_metric::wire::{Reader, Wire, WireError, write_inner};
use m3_shard::PackedSeries;
use serde::de::DeserializeOwned;
use serde_json::{Value, json};

pub(super) const VERSION: u8 = 1;

/// The encoding of a message in version 1.
pub trait V1: Sized {
    fn write_v1(&self, out: &mut Vec<u8>);
    fn read_v1(from: &mut Reader<'_>) -> Result<Self, RpcError>;
}

/// Implements [`V1`] by two expressions.
macro_rules! v1 {
    ($type:ty, |$this:pat_param, $out:ident| $write:expr, |$from:ident| $read:expr) => {
        impl V1 for $type {
            fn write_v1(&self, $out: &mut Vec<u8>) {
                let $this = self;
                $write;
            }

            fn read_v1($from: &mut Reader<'_>) -> Result<Self, RpcError> {
                Ok($read)
            }
        }
    };
}

/// Implements [`V1`] by fields in this order, which `$write` and `$read` enclose. Those behind the
/// semicolon are not in version 1.
macro_rules! fields {
    ($write:ident, $read:ident: $($type:ty { $($field:ident),* $(; $($added:ident),+)? })+) => {$(
        v1!(
            $type,
            |Self { $($field,)* $($($added: _),+)? }, out| {
                $write(out, |_out| { $($field.write(_out);)* })
            },
            |from| $read(from, |_from| Ok(Self {
                $($field: Wire::read(_from)?,)*
                $($($added: Default::default()),+)?
            }))?
        );
    )+};
}

fn write_plain(out: &mut Vec<u8>, write: impl FnOnce(&mut Vec<u8>)) {
    write(out);
}

fn read_plain<T>(
    from: &mut Reader<'_>,
    read: impl FnOnce(&mut Reader<'_>) -> Result<T, RpcError>,
) -> Result<T, RpcError> {
    read(from)
}

fn write_sized(out: &mut Vec<u8>, write: impl FnOnce(&mut Vec<u8>)) {
    let begin = out.len() + 4;
    out.extend([0; 4]);
    write(out);
    let len = u32::try_from(out.len() - begin).expect("a control message is short");
    out[begin - 4..begin].copy_from_slice(&len.to_le_bytes());
}

fn read_sized<T>(
    from: &mut Reader<'_>,
    read: impl FnOnce(&mut Reader<'_>) -> Result<T, RpcError>,
) -> Result<T, RpcError> {
    let len = u32::from_le_bytes(read_array(from)?);
    read(&mut Reader::new(from.take(len as usize)?, super::DECODED_BYTES_MAX))
}

fn read_array<const N: usize>(from: &mut Reader<'_>) -> Result<[u8; N], WireError> {
    Ok(from.take(N)?.try_into().expect("so many bytes were taken"))
}

fn read_rest(from: &mut Reader<'_>) -> Vec<u8> {
    std::iter::from_fn(|| u8::read(from).ok()).collect()
}

fields! { write_plain, read_plain:
    ReadSeries {
        sources, matchers, start_ms, end_ms, series_max, cut, samples_max, is_counted, shards;
        for_query
    }
    ReadRaw { sources, matchers, reach, has_details, shards }
    SearchLabels { namespace, selectors, start_ms, end_ms, want; limit }
    FindExemplars { namespace, selectors, start_ms, end_ms }
    StoreExemplars { namespace, late, exemplars; epoch }
    ExemplarsStored { count }
    ForgetOrdinals { core, namespace, round }
    ReadJournal { position, reader; lists_all }
    JournalPage { position, entries, is_catching_up }
    BlockList { held, corrupt }
    GetChecksums { range; with_hidden }
    Checksums { by_shard }
    PullSeries { range, digests; with_hidden }
    JournalDigest { batches, changes, deletions }
    WindowStatus { closed_ns, due_ns, progress, rules, rank, is_busy, best }
    Empty {} GetChanges { ; tenant } CleanTombstones {} GetEtcdCopy {}
    MeasureRetention { policy, is_estimate }
    ListBlocks { ; with_hidden }
    GetLateWindows {} LateWindows { records }
}

fields! { write_sized, read_sized:
    ReadHeader { second, series_max, owners; settings, epoch, tenant, is_internal }
    WriteHeader { round, batch, owners; settings, epoch, is_forwarded, is_only_copy }
    CoreHeader { core; settings, epoch, is_move, has_bucket }
    LastChanges { changes }
    DeleteSeries { namespaces, selectors, start_ms, end_ms, stamp_ms; settings, epoch }
    ReadDigest { owners, periods, cursors; settings, epoch, tenant }
    ListDeletions { digest }
    DeletionList { deletions }
    GetWindowStatus { resolution }
    Recompute { job }
}

// Never sent in version 1, whose nodes do not know these requests.
fields! { write_plain, read_plain:
    AdmitSeries { namespace, series; core }
    SeriesAdmitted { admissions }
    NodeWrite { shares }
    NodeWriteAcks { acks }
    GetJournalState {}
    JournalState { incarnation, entries, epoch, settings }
    ListFiles { ; objects_unless }
    FileList { groups; objects }
    OfferFiles { block, part, shards }
    FileOffer { id, files, signature, digests }
    ReadPiece { offer, file, offset, len }
    AggregateStatsd { sender, stream, interval, idle, chunks; core }
    StatsdRejections { by_chunk }
    GetStatsdStatus { stream, end_ns, partitions; down, core }
    StatsdStatus { is_behind, partitions; reached }
    ForwardSamples { target, read, samples, not_before_ns, omits_late; deferred, is_backlog }
    GetTargetStatus { target }
    ProbeTarget { target }
    LateSamplesRequest { target, job, end_ns, are_sent }
    LateSampleSets { sets }
    BacklogRequest { target, added, sending, is_sent, job }
    TenantBacklogs { cores }
    ReportTenants { reports }
    TenantsReported { responses }
    GetTenantUsage { names, metrics_max }
    TenantUsageList { led, stored }
}
v1!(PutEtcdCopy, |Self { bytes }, out| out.extend(bytes), |from| Self { bytes: read_rest(from) });
v1!(CallRuler, |Self { bytes }, out| out.extend(bytes), |from| Self { bytes: read_rest(from) });
v1!(ClaimHaTerm, |Self { bytes }, out| out.extend(bytes), |from| Self { bytes: read_rest(from) });
v1!(FilePiece, |piece, out| piece.write(out), |from| Self::read(from)?);

impl<A: V1, B: V1> V1 for (A, B) {
    fn write_v1(&self, out: &mut Vec<u8>) {
        self.0.write_v1(out);
        self.1.write_v1(out);
    }

    fn read_v1(from: &mut Reader<'_>) -> Result<Self, RpcError> {
        Ok((A::read_v1(from)?, B::read_v1(from)?))
    }
}

impl<T: V1> V1 for Option<T> {
    fn write_v1(&self, out: &mut Vec<u8>) {
        write_sized(out, |out| {
            self.is_some().write(out);
            self.iter().for_each(|value| value.write_v1(out));
        });
    }

    fn read_v1(from: &mut Reader<'_>) -> Result<Self, RpcError> {
        read_sized(from, |from| bool::read(from)?.then(|| T::read_v1(from)).transpose())
    }
}

v1!(StoreSamples, |samples, out| samples.write(out), |from| Self::read(from)?);
v1!(PackedSeries, |series, out| series.write(out), |from| Self::read(from)?);
v1!(Document, |Self { bytes }, out| out.extend(bytes), |from| Self { bytes: read_rest(from) });
v1!(AwaitRevision, |Self { revision }, out| out.extend(revision.to_le_bytes()), |from| Self {
    revision: u64::from_le_bytes(read_array(from)?)
});

v1!(
    EvaluateFragment,
    |request, out| {
        request.sources.write(out);
        write_inner(out, |out| request.fragment.write(out));
        (request.series_max, (request.cut, request.is_traced)).write(out);
        request.shards.write(out);
    },
    |from| {
        let sources = Wire::read(from)?;
        let fragment = from.inner(Wire::read)?;
        let ((series_max, (cut, is_traced)), shards) = Wire::read(from)?;
        Self { sources, fragment, series_max, cut, is_traced, shards }
    }
);

v1!(
    SumWindows,
    |request, out| {
        request.window_job.write(out);
        request.look.write(out);
        request.read.write_v1(out);
        (request.rules, request.stamp_ms).write(out);
    },
    |from| {
        let (window_job, look) = Wire::read(from)?;
        let read = V1::read_v1(from)?;
        Self { window_job, look, read, rules: Wire::read(from)?, stamp_ms: Wire::read(from)? }
    }
);

// A zero and the changes, or the error, which never begins with a zero.
v1!(
    ReadStatus,
    |Self { changes, error, .. }, out| write_sized(out, |out| match error {
        None => (0_u8, changes.clone()).write(out),
        Some(error) => error.write(out),
    }),
    |from| read_sized(from, |from| {
        Ok(match read_rest(from).as_slice() {
            [0, changes @ ..] => Self::new(from.detached(changes)?, None),
            error => Self::new(Vec::new(), Some(from.detached(error)?)),
        })
    })?
);

v1!(
    WriteAck,
    |Self { round, result, .. }, out| {
        write_sized(out, |out| (result.is_some(), *round).write(out));
        result.iter().for_each(|result| result.write(out));
    },
    |from| {
        let (has_result, round): (bool, u64) = read_sized(from, |from| Ok(Wire::read(from)?))?;
        let result = has_result.then(|| Wire::read(from)).transpose()?;
        Self { round, result, cause: super::Cause::Unstated }
    }
);

// A result with the text of an error. An error of this release is a rejection instead.
v1!(
    Recomputed,
    |done, out| write_sized(out, |out| (true, (done.until_ns, done.computed_ns)).write(out)),
    |from| {
        let result: Result<_, _> = read_sized(from, |from| Ok(Wire::read(from)?))?;
        let (until_ns, computed_ns) = result.map_err(RpcError::Remote)?;
        Self { until_ns, computed_ns }
    }
);

/// Implements [`V1`] by conversions to and from JSON.
macro_rules! as_json {
    ($type:ty, |$this:pat_param| $write:expr, |$value:pat_param| $read:expr) => {
        v1!($type, |$this, out| out.extend($write.to_string().into_bytes()), |from| {
            let $value: Value = serde_json::from_slice(&read_rest(from)).map_err(|_| BAD_JSON)?;
            $read
        });
    };
}

const BAD_JSON: WireError = WireError::Malformed("JSON");

fn parse<T: DeserializeOwned>(value: &Value) -> Result<T, WireError> {
    T::deserialize(value).map_err(|_| BAD_JSON)
}

fn version_json(version: MetadataVersion) -> Value {
    json!({ "life": version.incarnation, "changes": version.changes })
}

fn parse_version(value: &Value) -> Result<MetadataVersion, WireError> {
    Ok(MetadataVersion { incarnation: parse(&value["life"])?, changes: parse(&value["changes"])? })
}

fn query_json(query: &ActiveQuery) -> Value {
    json!({ "duration": query.duration, "json": query.json })
}

fn parse_query(value: &Value) -> Result<ActiveQuery, WireError> {
    Ok(ActiveQuery { duration: parse(&value["duration"])?, json: parse(&value["json"])? })
}

as_json!(GetReport, |_| Value::Null, |_| Self {});
as_json!(ListQueries, |_| Value::Null, |_| Self {});
as_json!(CancelQuery, |this| json!(this.id), |value| Self { id: parse(&value)? });
as_json!(QueryCanceled, |this| json!(this.was_running), |value| Self {
    was_running: parse(&value)?
});
as_json!(QueryList, |this| this.queries.iter().map(query_json).collect::<Value>(), |value| Self {
    queries: value.as_array().ok_or(BAD_JSON)?.iter().map(parse_query).collect::<Result<_, _>>()?
});
as_json!(
    HeartbeatRequest,
    |this| json!({ "has": this.has.map(version_json), "families": this.families }),
    |value| Self {
        has: (!value["has"].is_null()).then(|| parse_version(&value["has"])).transpose()?,
        families: parse(&value["families"])?,
        ..Self::default()
    }
);
as_json!(
    HeartbeatResponse,
    |Self { clock_ns, version, families, .. }| {
        json!({ "clock_ns": clock_ns, "edition": version_json(*version), "families": families })
    },
    |value| Self {
        clock_ns: parse(&value["clock_ns"])?,
        version: parse_version(&value["edition"])?,
        families: parse(&value["families"])?,
        ..Self::default()
    }
);
