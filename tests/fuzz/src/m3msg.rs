//! Frames of m3msg: every message is a sample or is counted as invalid, and none is made up.

use m3_formats::m3msg::{MessageId, Messages, POLICIES_MAX, TAGS_MAGIC, write_ack};
use m3_formats::proto::{Reader, Value, put_bytes, put_fixed64, put_varint};
use m3_metric::{StoragePolicy, labels};

/// A message as an aggregator sends it.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub struct Message {
    pub id: MessageId,
    pub policy: StoragePolicy,
    pub metric_id: Vec<u8>,
    pub time_ns: i64,
    pub value_bits: u64,
}

impl Message {
    /// The message with its length prefix.
    #[must_use]
    pub fn frame(&self) -> Vec<u8> {
        let number = |ns: i64| message(|out| put_varint(out, 1, ns.cast_unsigned()));
        let timed = message(|out| {
            put_bytes(out, 2, &self.metric_id);
            put_varint(out, 3, self.time_ns.cast_unsigned());
            put_fixed64(out, 4, self.value_bits);
        });

        let policy = pair(&number(self.policy.resolution_ns), &number(self.policy.retention_ns));
        let metric = message(|out| put_bytes(out, 1, &pair(&timed, &policy)));
        let metadata = message(|out| {
            put_varint(out, 1, self.id.shard);
            put_varint(out, 2, self.id.id);
        });
        framed(&pair(&metadata, &metric))
    }
}

fn message(write: impl FnOnce(&mut Vec<u8>)) -> Vec<u8> {
    let mut out = Vec::new();
    write(&mut out);
    out
}

fn pair(first: &[u8], second: &[u8]) -> Vec<u8> {
    message(|out| {
        put_bytes(out, 1, first);
        put_bytes(out, 2, second);
    })
}

fn framed(body: &[u8]) -> Vec<u8> {
    [&u32::try_from(body.len()).expect("a short message").to_be_bytes(), body].concat()
}

/// M3's id of the series with these tags.
#[must_use]
pub fn metric_id(tags: &[(&str, &str)]) -> Vec<u8> {
    let length = |len: usize| u16::try_from(len).expect("within M3's limits").to_le_bytes();
    let mut id = [TAGS_MAGIC, length(tags.len())].concat();
    for text in tags.iter().flat_map(|(name, value)| [name, value]) {
        id.extend(length(text.len()));
        id.extend(text.as_bytes());
    }
    id
}

/// The messages that an `Ack` without its length prefix names.
#[must_use]
pub fn read_ack(ack: &[u8]) -> Vec<MessageId> {
    let mut ids = Vec::new();
    let mut all = Reader::new(ack);

    while let Some(field) = all.next().expect("an Ack is protobuf") {
        let (1, Value::Bytes(metadata)) = (field.number, field.value) else { panic!("{field:?}") };
        let mut id = MessageId::default();
        let mut fields = Reader::new(metadata);
        while let Some(field) = fields.next().expect("a Metadata is protobuf") {
            match (field.number, field.value) {
                (1, Value::Varint(shard)) => id.shard = shard,
                (2, Value::Varint(number)) => id.id = number,
                _ => panic!("{field:?}"),
            }
        }

        ids.push(id);
    }

    ids
}

/// The valid messages of a stream, sorted, and the number of the others.
fn read(mut stream: &[u8]) -> (Vec<Message>, usize) {
    let mut valid = Vec::new();
    let mut invalid = 0;

    loop {
        let before = stream.len();
        let messages = Messages::read(&mut stream);
        if stream.len() == before {
            valid.sort();
            return (valid, invalid);
        }

        assert!(messages.batches.len() <= POLICIES_MAX);
        assert!(messages.invalid_ids.len() as u64 <= messages.invalid.count);

        invalid += usize::try_from(messages.invalid.count).expect("64 bits");
        for one in &messages.batches {
            assert_eq!(one.ids.len(), one.batch.samples.len());
            assert!(one.batch.buffer.len() <= 3 * (before - stream.len()));
            let ack = message(|out| write_ack(out, &one.ids));
            assert_eq!((&framed(&ack[4..]), &read_ack(&ack[4..])), (&ack, &one.ids));

            for (id, sample) in one.ids.iter().zip(one.batch.samples.as_slice()) {
                let block = one.batch.labels_of(sample);
                assert!(labels::is_canonical(block));
                let metric_id = metric_id(&labels::iter_canonical(block).collect::<Vec<_>>());
                let time_ns = sample.timestamp.0;
                let value_bits = sample.value_bits;
                valid.push(Message { id: *id, policy: one.policy, metric_id, time_ns, value_bits });
            }
        }
    }
}

/// Reads `data` as a stream, as one message, and as the id of a metric.
pub fn run(data: &[u8]) {
    let policy = StoragePolicy { resolution_ns: 1, retention_ns: 2 };
    let id = MessageId::default();
    let metric_id = data.to_vec();
    let with_id = Message { id, policy, metric_id, time_ns: 3, value_bits: 4 }.frame();

    for stream in [data, &framed(data), &with_id] {
        let (valid, invalid) = read(stream);
        let mut rest = stream;
        let mut one_by_one = Vec::new();
        let mut frames = 0;
        while let Some(prefix) = rest.first_chunk()
            && let Some((frame, after)) =
                rest.split_at_checked(4 + u32::from_be_bytes(*prefix) as usize)
        {
            one_by_one.extend(read(frame).0);
            rest = after;
            frames += 1;
        }

        one_by_one.sort();
        assert_eq!((&one_by_one, valid.len() + invalid), (&valid, frames));
        let written: Vec<u8> = valid.iter().flat_map(Message::frame).collect();
        assert_eq!(read(&written), (valid, 0));
    }
}
