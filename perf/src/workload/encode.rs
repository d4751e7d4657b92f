//! Encodes a model as requests. Labels are encoded once for a run of series and reused, so each
//! round encodes only values.

use super::model::{Labels, Model, SERIES_PER_TARGET};
use super::{Bodies, Body, Facts, check_memory};
use crate::client::Target;
use crate::options::Options;
use m3_metric::labels::{write_label, write_varint};

/// A series while its rounds are being encoded.
struct Series {
    fields: Vec<u8>,
    labels: u64,
    generation: u32,
    value: Option<f64>,
}

/// All requests of the model. Run `c` of `--batch` series uses connection `c` modulo the number of
/// connections.
pub(crate) fn all(model: &Model, options: &Options, target: &Target) -> Result<Bodies, String> {
    let rounds = options.warm + options.rounds;
    let chunks = model.series.div_ceil(options.batch);
    let chunk = |chunk: usize| {
        let first = chunk * options.batch;
        encode_chunk(model, first..model.series.min(first + options.batch), rounds, target)
    };
    let begun = chunk(0);
    let bytes: usize = begun.0.iter().map(|body| body.request.len()).sum();
    check_memory(bytes, options.batch.min(model.series) as f64 / model.series as f64, options)?;
    let mut encoded = vec![begun];
    encoded.extend(in_parallel(1..chunks, &chunk));

    let mut facts = Facts::default();
    let mut lanes: Vec<Vec<Body>> = (0..options.connections).map(|_| Vec::new()).collect();
    for (at, (bodies, of_chunk)) in encoded.into_iter().enumerate() {
        facts.add(&of_chunk);
        lanes[at % options.connections].extend(bodies);
    }
    // A stable sort: within a round, runs stay in order.
    lanes.iter_mut().for_each(|lane| lane.sort_by_key(|body| body.round));
    Ok(Bodies {
        lanes,
        series: model.series,
        identities: model.identities(rounds),
        round_ms: model.round_ms,
        start_ms: model.start_ms,
        end_ms: model.start_ms + model.round_ms * rounds as i64,
        selectors: model.selectors(),
        names: model.names(),
        facts,
    })
}

/// Calls `work` for every number in `range` on all cpus; results are in order.
fn in_parallel<T: Send>(
    range: std::ops::Range<usize>,
    work: &(impl Fn(usize) -> T + Sync),
) -> Vec<T> {
    let threads = std::thread::available_parallelism().map_or(1, usize::from);
    let mut parts: Vec<std::vec::IntoIter<T>> = std::thread::scope(|scope| {
        let spawn = |thread: usize| {
            let mine = range.clone().skip(thread).step_by(threads);
            scope.spawn(move || mine.map(work).collect::<Vec<T>>())
        };
        let handles: Vec<_> = (0..threads).map(spawn).collect();
        let joined = handles.into_iter().map(|handle| handle.join().expect("encoding panicked"));
        joined.map(Vec::into_iter).collect()
    });
    range.zip((0..threads).cycle()).filter_map(|(_, thread)| parts[thread].next()).collect()
}

fn encode_chunk(
    model: &Model,
    indices: std::ops::Range<usize>,
    rounds: usize,
    target: &Target,
) -> (Vec<Body>, Facts) {
    let mut chunk = Chunk::new(model, indices);
    let mut message = Vec::new();
    let bodies = (0..rounds).map(|round| chunk.encode(model, round, &mut message, target));
    (bodies.collect(), chunk.facts)
}

/// The series of one request, which are encoded round after round.
pub(crate) struct Chunk {
    first: usize,
    series: Vec<Series>,
    facts: Facts,
}

impl Chunk {
    pub(crate) fn new(model: &Model, indices: std::ops::Range<usize>) -> Self {
        let first = indices.start;
        let facts = Facts::default();
        Self { first, series: indices.map(|index| fresh(model, index, 0)).collect(), facts }
    }

    /// The request of the next round. `message` is a buffer.
    pub(crate) fn encode(
        &mut self,
        model: &Model,
        round: usize,
        message: &mut Vec<u8>,
        target: &Target,
    ) -> Body {
        let Self { first, series, facts } = self;
        message.clear();

        let mut generation = 0;
        for (index, one) in (*first..).zip(series.iter_mut()) {
            if index == *first || index.is_multiple_of(SERIES_PER_TARGET) {
                generation = model.generation(index, round);
            }
            if generation != one.generation {
                *one = fresh(model, index, generation);
            }

            let value = model.value(index, round, one.value);
            facts.samples += 1;
            facts.labels += one.labels;
            facts.label_bytes += one.fields.len() as u64;
            facts.unchanged += u64::from(one.value.map(f64::to_bits) == Some(value.to_bits()));
            facts.histogram += u64::from(model.is_histogram(index));
            facts.late += u64::from(model.is_late(index, round));
            one.value = Some(value);
            push(message, &[&one.fields], model.time_ms(index, round), value);
        }

        let body = finish(message, series.len(), round, target);
        facts.message_bytes += body.message().len() as u64;
        body
    }
}

fn fresh(model: &Model, index: usize, generation: u32) -> Series {
    let labels = model.labels(index, generation);
    let fields = fields(&labels);
    Series { fields, labels: labels.len() as u64, generation, value: None }
}

/// Encodes labels as in a request.
pub(crate) fn fields(labels: &Labels) -> Vec<u8> {
    let mut fields = Vec::new();
    for (name, value) in labels {
        write_label(&mut fields, name, value);
    }
    fields
}

/// Appends a series with one sample, as Prometheus encodes it: labels first, zeros omitted.
pub(crate) fn push(message: &mut Vec<u8>, fields: &[&[u8]], time_ms: i64, value: f64) {
    let mut sample = Vec::with_capacity(20);
    if value.to_bits() != 0 {
        sample.push(0x09);
        sample.extend_from_slice(&value.to_le_bytes());
    }
    if time_ms != 0 {
        sample.push(0x10);
        write_varint(&mut sample, time_ms.cast_unsigned());
    }

    let labels: usize = fields.iter().map(|part| part.len()).sum();
    message.push(0x0a);
    write_varint(message, (labels + 2 + sample.len()) as u64);
    for part in fields {
        message.extend_from_slice(part);
    }

    // A sample is shorter than 128 bytes, so its length takes one byte.
    message.extend_from_slice(&[0x12, sample.len() as u8]);
    message.extend_from_slice(&sample);
}

pub(crate) fn finish(message: &[u8], samples: usize, round: usize, target: &Target) -> Body {
    let packed =
        snap::raw::Encoder::new().compress_vec(message).expect("messages stay below 4 GiB");
    let head = target.write_head(packed.len());
    let request = [head.as_bytes(), &packed].concat();
    Body { request, head: head.len(), samples: samples as u32, round: round as u32, before: 0 }
}
