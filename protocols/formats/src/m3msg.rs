//! m3msg, the protocol in which M3's aggregators deliver aggregated metrics.
//!
//! A frame is a four-byte big-endian length and a protobuf message. The producer sends a `Message`
//! for each sample, and sends it again until the consumer names its `Metadata` in an `Ack`.
//!
//! ```text
//! Message          { 1: Metadata { 1: shard, 2: id }, 2: AggregatedMetric }
//! Ack              { 1: repeated Metadata }
//! AggregatedMetric { 1: { 1: TimedMetric, 2: StoragePolicy } }
//! TimedMetric      { 2: id, 3: time_nanos, 4: value }
//! StoragePolicy    { 1: Resolution { 1: window_size }, 2: Retention { 1: period } }
//! ```
//!
//! Other fields are skipped. A metric's id is a list of tags: [`TAGS_MAGIC`], their number, and
//! then each name and value after its length, all numbers as 16 bits, little-endian. An aggregator
//! may append the name of the aggregation, as in `.p99`.
#![warn(clippy::arithmetic_side_effects)]

use crate::Skipped;
use crate::carbon::PREFIX_BYTES;
use crate::proto::{Reader, Value, put_bytes, put_varint};
use m3_metric::labels::{is_canonical, write_label};
use m3_metric::{LabelError, Labels, StoragePolicy, Timestamp, WriteBatch};

/// Longest message in bytes, as in M3.
pub const MESSAGE_BYTES_MAX: usize = 4 << 20;
/// Most storage policies in one [`Messages`].
pub const POLICIES_MAX: usize = 16;
/// The first two bytes of a list of tags.
pub const TAGS_MAGIC: [u8; 2] = 10_101_u16.to_le_bytes();
/// M3 marks Graphite paths with this tag on their way through an aggregator. It is not stored.
const ID_SCHEME_TAG: &str = "__option_id_scheme__";
/// The label for the name of the aggregation, as in our own downsampler.
const AGGREGATION_LABEL: &str = "agg";

/// Why a message can never be stored.
#[derive(Debug, thiserror::Error)]
enum MessageError {
    #[error("not a message of m3msg: {0}")]
    Envelope(&'static str),
    #[error("not an aggregated metric ({0}); only an aggregator's output topic can be consumed")]
    Metric(&'static str),
    #[error(
        "the id is not a list of tags; set the aggregator's metricPrefix, counterPrefix, \
         timerPrefix and gaugePrefix to \"\""
    )]
    NotTags,
    #[error("the id ends within a tag")]
    TagsCut,
    #[error("the id gives invalid labels: {0}")]
    Labels(#[from] LabelError),
    #[error("too many labels at once")]
    Full,
}

/// Identifies a message in its acknowledgment.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, PartialOrd, Ord)]
pub struct MessageId {
    pub shard: u64,
    pub id: u64,
}

/// The messages of one storage policy.
#[derive(Debug)]
pub struct PolicyBatch {
    pub policy: StoragePolicy,
    /// One sample for each of `ids`.
    pub batch: WriteBatch,
    pub ids: Vec<MessageId>,
}

/// Decoded messages.
#[derive(Debug, Default)]
pub struct Messages {
    pub batches: Vec<PolicyBatch>,
    /// Messages that can never be stored.
    pub invalid: Skipped,
    /// The ids of the invalid messages that have one.
    pub invalid_ids: Vec<MessageId>,
}

impl Messages {
    /// Decodes the frames at the start of `frames` and removes them from it. It stops at an
    /// incomplete frame, and when it has seen [`POLICIES_MAX`] policies.
    pub fn read(frames: &mut &[u8]) -> Self {
        let mut out = Self::default();
        let mut labels = Vec::new();
        while out.batches.len() < POLICIES_MAX
            && let Some(frame) = next_frame(frames)
        {
            match read_envelope(frame) {
                Ok((id, metric)) => out.add(id, metric, &mut labels),
                Err(why) => out.invalid.add(frame, MessageError::Envelope(why)),
            }
        }

        out
    }

    fn add(&mut self, id: MessageId, message: &[u8], labels: &mut Vec<u8>) {
        let (shown, added) = match Metric::read(message) {
            Ok(metric) => (metric.id, self.append(id, &metric, labels)),
            Err(why) => (message, Err(MessageError::Metric(why))),
        };
        if let Err(why) = added {
            self.invalid.add(shown, why);
            self.invalid_ids.push(id);
        }
    }

    fn append(
        &mut self,
        id: MessageId,
        metric: &Metric<'_>,
        labels: &mut Vec<u8>,
    ) -> Result<(), MessageError> {
        read_id(metric.id, labels)?;
        let policy = metric.policy;
        let at = self.batches.iter().position(|known| known.policy == policy);
        let at = at.unwrap_or(self.batches.len());
        if at == self.batches.len() {
            self.batches.push(PolicyBatch {
                policy,
                batch: WriteBatch::default(),
                ids: Vec::new(),
            });
        }

        let PolicyBatch { batch, ids, .. } = &mut self.batches[at];
        let series = batch.series_of_block(labels).ok_or(MessageError::Full)?;
        batch.append(series, metric.time, metric.value);
        ids.push(id);
        Ok(())
    }
}

/// Appends a frame that acknowledges `ids`, unless there are none.
///
/// # Panics
/// If the frame would take 4 GiB, which is over a hundred million ids.
pub fn write_ack(out: &mut Vec<u8>, ids: &[MessageId]) {
    if ids.is_empty() {
        return;
    }

    let mut ack = Vec::new();
    let mut metadata = Vec::new();
    for id in ids {
        metadata.clear();
        put_varint(&mut metadata, 1, id.shard);
        put_varint(&mut metadata, 2, id.id);
        put_bytes(&mut ack, 1, &metadata);
    }

    let len = u32::try_from(ack.len()).expect("the ids are those of one read");
    out.extend_from_slice(&len.to_be_bytes());
    out.extend_from_slice(&ack);
}

fn next_frame<'a>(frames: &mut &'a [u8]) -> Option<&'a [u8]> {
    let (prefix, rest) = frames.split_first_chunk::<PREFIX_BYTES>()?;
    let (frame, rest) = rest.split_at_checked(u32::from_be_bytes(*prefix) as usize)?;
    *frames = rest;
    Some(frame)
}

fn read_envelope(frame: &[u8]) -> Result<(MessageId, &[u8]), &'static str> {
    let [metadata, metric] = fields(frame)?;
    let [shard, id] = fields(bytes(metadata)?)?;
    Ok((MessageId { shard: varint(shard)?, id: varint(id)? }, bytes(metric)?))
}

/// An `AggregatedMetric`.
struct Metric<'a> {
    id: &'a [u8],
    time: Timestamp,
    value: f64,
    policy: StoragePolicy,
}

impl<'a> Metric<'a> {
    fn read(message: &'a [u8]) -> Result<Self, &'static str> {
        let [with_policy] = fields(message)?;
        let [timed, policy] = fields(bytes(with_policy)?)?;
        let [_, id, time, value] = fields(bytes(timed)?)?;
        let [resolution, retention] = fields(bytes(policy)?)?;
        let length = |message| -> Result<i64, &'static str> {
            let [ns] = fields(bytes(message)?)?;
            let ns = varint(ns)?.cast_signed();
            if ns > 0 { Ok(ns) } else { Err("no resolution or no retention") }
        };

        let policy =
            StoragePolicy { resolution_ns: length(resolution)?, retention_ns: length(retention)? };
        let value = match value {
            None => 0.0,
            Some(Value::Fixed64(bits)) => f64::from_bits(bits),
            Some(_) => return Err(WRONG_TYPE),
        };
        Ok(Self { id: bytes(id)?, time: Timestamp(varint(time)?.cast_signed()), value, policy })
    }
}

const WRONG_TYPE: &str = "a field has the wrong wire type";

/// The fields 1 to `N` of a message. Of a repeated one the last counts.
fn fields<const N: usize>(message: &[u8]) -> Result<[Option<Value<'_>>; N], &'static str> {
    let mut found = [None; N];
    let mut reader = Reader::new(message);
    while let Some(field) = reader.next()? {
        let at = usize::try_from(field.number.saturating_sub(1)).ok();
        if let Some(slot) = at.and_then(|at| found.get_mut(at)) {
            *slot = Some(field.value);
        }
    }
    Ok(found)
}

const fn bytes(field: Option<Value<'_>>) -> Result<&[u8], &'static str> {
    match field {
        None => Ok(&[]),
        Some(Value::Bytes(bytes)) => Ok(bytes),
        Some(_) => Err(WRONG_TYPE),
    }
}

const fn varint(field: Option<Value<'_>>) -> Result<u64, &'static str> {
    match field {
        None => Ok(0),
        Some(Value::Varint(number)) => Ok(number),
        Some(_) => Err(WRONG_TYPE),
    }
}

/// Replaces the contents of `labels` with the canonical label bytes of a metric's id.
fn read_id(id: &[u8], labels: &mut Vec<u8>) -> Result<(), MessageError> {
    labels.clear();
    let mut rest = id.strip_prefix(&TAGS_MAGIC).ok_or(MessageError::NotTags)?;
    let mut has_aggregation = false;
    for _ in 0..read_u16(&mut rest)? {
        let name = read_text(&mut rest)?;
        let value = read_text(&mut rest)?;
        has_aggregation |= name == AGGREGATION_LABEL;
        if name != ID_SCHEME_TAG {
            write_label(labels, name, value);
        }
    }

    // Without this label, the statistics of a timer would overwrite each other.
    if !rest.is_empty() && !has_aggregation {
        let suffix = std::str::from_utf8(rest).map_err(|_| LabelError::NotUtf8)?;
        write_label(labels, AGGREGATION_LABEL, suffix.strip_prefix('.').unwrap_or(suffix));
    }
    if !is_canonical(labels) {
        let sorted = Labels::parse(labels)?;
        labels.clear();
        labels.extend_from_slice(sorted.as_bytes());
    }
    Ok(())
}

fn read_u16(rest: &mut &[u8]) -> Result<u16, MessageError> {
    let (number, after) = rest.split_first_chunk().ok_or(MessageError::TagsCut)?;
    *rest = after;
    Ok(u16::from_le_bytes(*number))
}

fn read_text<'a>(rest: &mut &'a [u8]) -> Result<&'a str, MessageError> {
    let len = usize::from(read_u16(rest)?);
    let (text, after) = rest.split_at_checked(len).ok_or(MessageError::TagsCut)?;
    *rest = after;
    Ok(std::str::from_utf8(text).map_err(|_| LabelError::NotUtf8)?)
}
