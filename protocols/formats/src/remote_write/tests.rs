//! Remote write decoding: the fast path compared with the strict one, and bad bodies.

use super::*;
use crate::limits::too_many_samples;
use crate::proto::{put_bytes, put_fixed64, put_varint};
use crate::remote_write::WriteRequestWriter;
use m3_metric::labels::write_label;
use m3_metric::{Fingerprint, Histogram, Labels, STALE_NAN_BITS};
use m3_testing::Random;

const TS: i64 = 1_700_000_000_123;

fn decode(message: &[u8], mode: Mode) -> Result<(WriteBatch, Contents), FormatError> {
    let mut decoder = Decoder::new(DecodeLimits::default());
    let mut batch = WriteBatch::default();
    let body = snap::raw::Encoder::new().compress_vec(message).unwrap();
    let len = decoder.decompress(&body, &mut batch)?;
    assert_eq!(&batch.buffer[..len], message);
    let found = decoder.split(len, &mut batch, mode)?;
    Ok((batch, found))
}

/// What a batch means, wherever its labels stand.
fn meaning(batch: &WriteBatch) -> Vec<(&[u8], Value<'_>)> {
    let labels = batch.samples.as_slice().iter().map(|sample| batch.labels_of(sample));
    labels.zip(values(batch)).collect()
}

/// A sample without its series: time, bits, the bytes of a histogram, and the start.
pub(crate) type Value<'a> = (Timestamp, u64, Option<&'a [u8]>, i64);

pub(crate) fn values(batch: &WriteBatch) -> impl Iterator<Item = Value<'_>> {
    batch.samples.iter().map(|(sample, extra)| {
        let extra = extra.copied().unwrap_or_default();
        let histogram = extra.histogram.map(|histogram| histogram.bytes_in(&batch.buffer));
        (sample.timestamp, sample.value_bits, histogram, extra.details.start_ms)
    })
}

/// The fingerprints and lengths of all samples' labels.
pub(crate) fn prints(batch: &WriteBatch, key: &FingerprintKey) -> Vec<(Fingerprint, u32)> {
    let samples = batch.samples.as_slice().iter();
    if batch.fingerprints.is_empty() {
        let print = |sample| key.fingerprint(batch.labels_of(sample)).unwrap();
        return samples.map(|sample| (print(sample), sample.series.labels_len())).collect();
    }
    assert_eq!(batch.fingerprints.len(), batch.samples.len());
    let prints = batch.fingerprints.iter().copied();
    prints.zip(samples.map(|sample| sample.series.labels_len())).collect()
}

fn both(message: &[u8]) -> (WriteBatch, Contents) {
    let (fast, found) = decode(message, Mode::Fast).unwrap();
    let (strict, strict_found) = decode(message, Mode::Strict).unwrap();
    assert_eq!(meaning(&fast), meaning(&strict));
    assert_eq!(found, strict_found);
    packed(&snap::raw::Encoder::new().compress_vec(message).unwrap());
    (fast, found)
}

/// Whether a body can be read packed. If so, checks that the result equals that of the fast path.
fn packed(body: &[u8]) -> bool {
    let key = FingerprintKey::random();
    let mut decoder = Decoder::new(DecodeLimits::default());
    let mut batch = WriteBatch::default();
    batch.append(SeriesRef::labels(0, 0), Timestamp(0), 0.0);
    if !decoder.read_packed(body, &key, &mut batch) {
        assert!(batch.samples.is_empty() && batch.fingerprints.is_empty());
        assert!(batch.exemplars.as_slice().is_empty());
        return false;
    }

    let mut fast = WriteBatch::default();
    let len = decoder.decompress(body, &mut fast).expect("what is read packed is sound");
    let found = decoder.split(len, &mut fast, Mode::Fast).expect("what is read packed is sound");
    let wanted = Contents { exemplars: found.exemplars, ..Contents::default() };
    assert_eq!(found, wanted.with_counts(&batch.samples));
    assert_eq!(batch.exemplars.as_slice(), fast.exemplars.as_slice());
    assert!(values(&batch).eq(values(&fast)));
    assert_eq!(prints(&batch, &key), prints(&fast, &key));
    true
}

/// An ordinary request: `count` series with one sample each, with a hundred to thousands of label
/// bytes.
fn usual(count: usize) -> Vec<u8> {
    let mut writer = WriteRequestWriter::default();
    for n in 0..count {
        let name = format!("metric_{}", n / 7);
        let pod = format!("pod-{n:06x}");
        let path = "/x".repeat(n * 13 % if n % 50 == 0 { 1900 } else { 150 });
        let value = if n % 3 == 0 { 0.0 } else { n as f64 * 1.7 };
        let pairs = [("__name__", name.as_str()), ("path", &path), ("pod", &pod)];
        writer.push(&pairs, &[(TS + n as i64 % 5, value)]);
    }

    writer.message().to_vec()
}

#[test]
fn bodies_larger_than_the_window_are_read_packed() {
    for count in [0, 1, 100, 2000, 5000] {
        let message = usual(count);
        assert!(packed(&snap::raw::Encoder::new().compress_vec(&message).unwrap()), "{count}");
    }
}

#[test]
fn histograms_beside_floats_are_read_packed() {
    let histogram = Histogram { count: 2.0, positive: vec![(-4, 2.0)], ..Histogram::default() };
    let stale = Histogram { sum: f64::from_bits(STALE_NAN_BITS), ..Histogram::default() };
    let mut writer = WriteRequestWriter::default();
    for number in 0..3000 {
        let pod = format!("{number}");
        writer.push(&[("a", "float"), ("pod", &pod)], &[(TS, 1.5)]);
        if number % 10 == 0 {
            let histograms = [(TS, histogram.clone()), (TS + 1, stale.clone())];
            writer.push_histograms(&[("a", "native"), ("pod", &pod)], &histograms);
        }
    }

    assert!(packed(&writer.body()));
    let mut decoder = Decoder::new(DecodeLimits { samples: 3000, ..DecodeLimits::default() });
    let mut batch = WriteBatch::default();
    assert!(!decoder.read_packed(&writer.body(), &FingerprintKey::random(), &mut batch));
}

#[test]
fn what_is_not_the_usual_is_not_read_packed() {
    let up = labels(&[("__name__", "up"), ("job", "a")]);
    let frame = |parts: &[(u64, &[u8])]| {
        let mut frame = up.clone();
        parts.iter().for_each(|(number, bytes)| put_bytes(&mut frame, *number, bytes));
        frame
    };

    let one = sample(TS, 1.5);
    let usual = frame(&[(2, &one)]);
    let is_packed =
        |message: &[u8]| packed(&snap::raw::Encoder::new().compress_vec(message).unwrap());
    assert!(is_packed(&request(&[usual.clone(), usual.clone()])));

    for odd in [
        frame(&[]),
        frame(&[(2, &one), (3, b"")]),
        frame(&[(4, b"\x08\x01")]),
        frame(&[(2, &sample(-1, 1.0))]),
        [labels(&[("a", &"x".repeat(5000))]), frame(&[(2, &one)])[up.len()..].to_vec()].concat(),
        [labels(&[("a", &"x".repeat(70_000))]), frame(&[(2, &one)])[up.len()..].to_vec()].concat(),
    ] {
        assert!(!is_packed(&request(&[usual.clone(), odd, usual.clone()])));
    }

    let mut metadata = request(std::slice::from_ref(&usual));
    put_bytes(&mut metadata, 3, b"");
    assert!(!is_packed(&metadata));
    assert!(!is_packed(&request(&[usual])[..20]), "cut");
}

#[test]
fn every_kind_of_snappy_element_is_read_or_left_to_others() {
    let message = usual(2);
    let varint = |len: usize| {
        let mut out = Vec::new();
        m3_metric::labels::write_varint(&mut out, len as u64);
        out
    };

    // A body that begins with the message's first bytes and goes on with `elements`.
    let with = |len: usize, elements: &[&[u8]]| [&varint(len), &elements.concat()[..]].concat();
    let literal = |bytes: &[u8]| match bytes.len() - 1 {
        short @ ..60 => [&[(short as u8) << 2], bytes].concat(),
        long => [&[61 << 2], &(long as u16).to_le_bytes()[..], bytes].concat(),
    };
    let all = literal(&message);
    assert!(packed(&with(message.len(), &[&all])));

    // The same message again, as copies of 64 bytes and one of the rest.
    let far = (message.len() as u16).to_le_bytes();
    let copy = |len: usize| [&[(len as u8 - 1) << 2 | 2], &far[..]].concat();
    let mut copies = vec![copy(64); message.len() / 64];
    copies.push(copy(message.len() % 64));

    let copies = copies.concat();
    assert!(packed(&with(message.len() * 2, &[&all, &copies])));

    // A label value that repeats one letter is a copy that overlaps its own output.
    let mut writer = WriteRequestWriter::default();
    for near in 1..20 {
        let text: String = ('a'..='s').take(near).collect::<String>().repeat(40);
        writer.push(&[("__name__", "up"), ("x", &text)], &[(TS, 1.0)]);
    }

    assert!(packed(&snap::raw::Encoder::new().compress_vec(writer.message()).unwrap()));
    for (what, len, elements) in [
        ("a copy before the beginning", message.len() + 4, vec![&all[..], &[0xe1, 0xff]]),
        ("a copy from nowhere", message.len() + 4, vec![&all, &[0x01, 0]]),
        ("a wide copy", message.len() * 2, vec![&all, &[0xff, 1, 0, 0, 0]]),
        ("an element without its end", message.len() + 4, vec![&all, &[0x02, 1]]),
        ("a literal without its end", message.len(), vec![&all[..all.len() - 1]]),
        ("more than declared", message.len() - 1, vec![&all]),
        ("less than declared", message.len() + 1, vec![&all]),
        ("a literal of 4 GiB", message.len(), vec![&[63 << 2, 0xff, 0xff, 0xff, 0xff], &all]),
        ("nothing", 5, vec![]),
    ] {
        assert!(!packed(&with(len, &elements)), "{what}");
    }

    assert!(!packed(&[]) && !packed(&[0xff; 9]));
}

#[test]
fn corrupt_bodies_are_read_packed_only_where_they_are_sound() {
    let mut random = Random::or_seed("corrupt_bodies", 11);
    let bodies =
        [3, 40, 1500].map(|count| snap::raw::Encoder::new().compress_vec(&usual(count)).unwrap());
    let mut read = 0;

    for round in 0..3000 {
        let mut body = bodies[if round % 100 == 0 { 2 } else { round % 2 }].clone();
        for _ in 0..=random.below(3) {
            let at = random.below(body.len());
            match random.below(3) {
                0 => body[at] ^= 1 << random.below(8),
                1 => body[at] = random.next() as u8,
                _ => body.truncate(at.max(1)),
            }
        }

        read += usize::from(packed(&body));
    }

    println!("{read} of 3000 were read");
    assert!(read > 100 && read < 2900);
}

fn labels(pairs: &[(&str, &str)]) -> Vec<u8> {
    let mut out = Vec::new();
    pairs.iter().for_each(|(name, value)| write_label(&mut out, name, value));
    out
}

fn sample(ms: i64, value: f64) -> Vec<u8> {
    let mut out = Vec::new();
    put_fixed64(&mut out, 1, value.to_bits());
    put_varint(&mut out, 2, ms.cast_unsigned());
    out
}

fn request(frames: &[Vec<u8>]) -> Vec<u8> {
    let mut out = Vec::new();
    frames.iter().for_each(|frame| put_bytes(&mut out, 1, frame));
    out
}

#[test]
fn a_client_s_body_is_split_without_decoding_labels() {
    let mut writer = WriteRequestWriter::default();
    let up = [("__name__", "up"), ("job", "a")];
    writer.push(&up, &[(TS, 1.5)]).push(&up, &[(TS, 0.0)]).push(&up, &[(TS + 1, -0.0)]);
    writer.push(&up, &[(TS, f64::from_bits(STALE_NAN_BITS))]);
    let (batch, found) = both(writer.message());
    assert_eq!(found, Contents { samples: 4, ..Contents::default() });

    let bits: Vec<_> = batch.samples.as_slice().iter().map(|r| r.value_bits).collect();
    let wanted = [1.5f64.to_bits(), 0, (-0.0f64).to_bits(), STALE_NAN_BITS];
    assert_eq!(bits, wanted);
    assert_eq!(batch.buffer.len(), writer.message().len(), "nothing was copied");

    for record in batch.samples.as_slice() {
        assert_eq!(batch.labels_of(record), labels(&up));
    }

    assert_eq!(batch.samples.as_slice()[2].timestamp.0, (TS + 1) * 1_000_000);
}

#[test]
fn odd_shapes_mean_the_same() {
    let up = labels(&[("__name__", "up"), ("job", "a")]);
    let with = |parts: &[(u64, &[u8])]| {
        let mut frame = Vec::new();
        parts.iter().for_each(|(number, bytes)| put_bytes(&mut frame, *number, bytes));
        frame
    };

    let one = &up[2..usize::from(up[1]) + 2];
    let two = &up[usize::from(up[1]) + 4..];
    let s = sample(TS, 2.0);
    // Samples first, labels that are not contiguous, samples between labels.
    let split = with(&[(1, one), (2, &s), (1, two)]);
    let first = with(&[(2, &s), (1, one), (1, two)]);
    let (batch, found) = both(&request(&[split, first]));
    assert_eq!(found.samples, 2);
    assert!(batch.samples.as_slice().iter().all(|record| batch.labels_of(record) == up));

    // Several samples, exemplars, M3's own fields, an unknown one, early and negative times.
    let mut frame = up.clone();
    for ms in [1, -5, TS] {
        put_bytes(&mut frame, 2, &sample(ms, 3.0));
    }

    put_bytes(&mut frame, 3, b"\x09\x00\x00\x00\x00\x00\x00\x00\x00");
    put_varint(&mut frame, 101, 2);
    put_varint(&mut frame, 102, 1);
    put_varint(&mut frame, 1001, 3);
    put_bytes(&mut frame, 77, b"whatever");

    let mut message = request(&[frame]);
    put_bytes(&mut message, 3, b"\x12\x02up");
    let (batch, found) = both(&message);
    assert_eq!(found, Contents { samples: 3, exemplars: 1, metadata: 1, ..Contents::default() });
    let times: Vec<_> = batch.samples.as_slice().iter().map(|r| r.timestamp.to_ms()).collect();
    assert_eq!(times, [1, -5, TS]);

    // An empty sample is zero at the epoch; a series without labels is rejected by the owner.
    let (batch, _) = both(&request(&[with(&[(2, b"")])]));
    assert_eq!(meaning(&batch), [(&b""[..], (Timestamp(0), 0, None, 0))]);

    // A start timestamp (field 3 of a sample) is ignored.
    let mut started = sample(TS, 7.0);
    put_varint(&mut started, 3, 5);
    let mut frame = up.clone();
    put_bytes(&mut frame, 2, &started);
    assert_eq!(both(&request(&[frame])).0.samples.as_slice()[0].value_bits, 7f64.to_bits());
}

#[test]
fn histograms_are_samples_with_content() {
    let good =
        Histogram { count: 2.0, sum: 0.5, positive: vec![(-4, 2.0)], ..Histogram::default() };
    let bad = Histogram { count: -3.0, ..good.clone() };
    let stale = Histogram { sum: f64::from_bits(STALE_NAN_BITS), ..Histogram::default() };
    let mut writer = WriteRequestWriter::default();
    writer.push_histograms(&[("a", "b")], &[(1000, good.clone()), (2000, bad), (3000, stale)]);
    writer.push(&[("a", "c")], &[(1000, 1.0)]);

    let (batch, found) = both(writer.message());
    assert_eq!((found.histograms, found.samples), (1, 2));
    let labels = Labels::from_pairs([("a", "b")]).unwrap();
    let [(series, (time, _, Some(mut content), _)), marker, _] = meaning(&batch)[..] else {
        panic!("a histogram, a marker and a float")
    };

    assert_eq!((series, time), (labels.as_bytes(), Timestamp::from_ms(1000).unwrap()));
    assert_eq!(Histogram::decode(&mut content), Ok(good));

    // A stale marker is one, whatever it ends.
    let time = Timestamp::from_ms(3000).unwrap();
    assert_eq!(marker, (labels.as_bytes(), (time, STALE_NAN_BITS, None, 0)));
    let bad = found.outcome().bad;
    assert_eq!(bad.count, 1);
    assert!(bad.last.unwrap().contains("bucket count of -3: id={a="));
}

#[test]
fn several_samples_of_a_series_need_no_second_reading() {
    let samples = [(TS, 0.0), (TS + 1, 2.5), (TS + 2, 0.0), (TS + 3, 0.0), (TS + 4, 1.0)];
    let mut writer = WriteRequestWriter::default();
    let message = writer.push(&[("a", "b")], &samples).message().to_vec();

    let (fast, _) = decode(&message, Mode::Fast).unwrap();
    let (strict, _) = decode(&message, Mode::Strict).unwrap();
    assert_eq!(fast.samples.len(), 5);
    assert_eq!(fast.samples.as_slice(), strict.samples.as_slice());
}

#[test]
fn a_false_split_is_found_out() {
    // The value of the last label ends in bytes that look like a sample; the real sample precedes
    // it. The fast path cannot know, but its span is not label fields, which reveals it.
    let mut tail = vec![0x12, 0x10];
    tail.extend_from_slice(&sample(TS, 9.0));

    let mut frame = Vec::new();
    put_bytes(&mut frame, 1, b"\x0a\x01a\x12\x01b");
    put_bytes(&mut frame, 2, &sample(TS, 1.0));
    put_bytes(&mut frame, 77, &tail);

    let message = request(&[frame]);
    let (fast, _) = decode(&message, Mode::Fast).unwrap();
    assert_eq!(fast.samples.as_slice()[0].value_bits, 9f64.to_bits());
    assert!(!is_label_fields(fast.labels_of(&fast.samples.as_slice()[0])));

    let (strict, _) = decode(&message, Mode::Strict).unwrap();
    assert_eq!(strict.samples.as_slice()[0].value_bits, 1f64.to_bits());
    assert_eq!(strict.labels_of(&strict.samples.as_slice()[0]), labels(&[("a", "b")]));
}

#[test]
fn hostile_bodies_are_rejected_before_memory_is_accepted() {
    let mut decoder = Decoder::new(DecodeLimits { decoded_bytes: 1 << 20, samples: 100 });
    let mut batch = WriteBatch::default();
    let mut reject = |body: &[u8]| {
        let error = decoder.decompress(body, &mut batch).unwrap_err();
        assert!(batch.buffer.capacity() <= 1 << 20);
        error
    };
    assert_eq!(reject(b""), snappy::CORRUPT);
    assert_eq!(reject(b"hello world"), snappy::CORRUPT);

    // Declares 4 GiB - 1, then 1 MiB out of nothing, then more than a varint.
    let huge = FormatError::ContentTooLarge { bytes: Some(u32::MAX as usize), limit: 1 << 20 };
    assert_eq!(reject(&[0xff, 0xff, 0xff, 0xff, 0x0f, 0]), huge);
    assert_eq!(reject(&[0x80, 0x80, 0x40, 0]), snappy::CORRUPT);
    assert_eq!(reject(&[0xff; 12]), snappy::CORRUPT);

    let over = snap::raw::Encoder::new().compress_vec(&vec![0; (1 << 20) + 1]).unwrap();
    assert!(matches!(reject(&over), FormatError::ContentTooLarge { .. }));

    // The memory of many tiny samples would need more memory than the request.
    let mut frame = labels(&[("a", "b")]);
    (0..101).for_each(|_| put_bytes(&mut frame, 2, b""));

    let message = request(&[frame]);
    let body = snap::raw::Encoder::new().compress_vec(&message).unwrap();
    let len = decoder.decompress(&body, &mut batch).unwrap();
    let error = decoder.split(len, &mut batch, Mode::Fast).unwrap_err();
    assert_eq!(error, too_many_samples(100));
}

#[test]
fn malformed_messages_are_rejected() {
    for (message, what) in [
        (&b"\x0a\x05ab"[..], "length past the end"),
        (b"\x0b", "illegal wire type"),
        (b"\x00\x00", "illegal field number"),
        (b"\x08\x01", "wrong wire type"),
        (b"\x0a\x02\x08\x01", "wrong wire type"),
        (b"\x0a\x03\x0a\x01\xff", "a label is not a Label message"),
        (b"\x0a\x04\x12\x02\x08\x01", "wrong wire type in a sample"),
        (b"\xff\xff\xff\xff\xff\xff\xff\xff\xff\xff\x01", "varint over 64 bits"),
        (b"\x0a\xff", "unterminated varint"),
    ] {
        let error = decode(message, Mode::Fast).unwrap_err();
        assert!(error.to_string().contains(what), "{message:?}: {error}");
    }
}

#[test]
fn an_out_of_range_timestamp_rejects_only_its_sample() {
    for ms in [i64::MIN, -9_223_372_036_855, 9_223_372_036_855, TS * 1000, i64::MAX] {
        let series = |name: &str, times: &[i64]| {
            let mut frame = labels(&[("__name__", "up"), ("i", name)]);
            times.iter().for_each(|ms| put_bytes(&mut frame, 2, &sample(*ms, 1.0)));
            frame
        };
        let frames = [series("1", &[TS]), series("2", &[ms]), series("3", &[TS])];
        let (batch, contents) = both(&request(&frames));
        assert_eq!((batch.samples.len(), contents.rejected.count), (2, 1), "{ms}");

        let bad = contents.outcome().bad;
        let wanted = format!("id={{__name__=\"up\",i=\"2\"}}, timestamp_unix_millis={ms}");
        assert!(bad.count == 1 && bad.last.as_ref().unwrap().contains(&wanted), "{bad:?}");

        // The same among other samples of the series.
        let message = request(&[series("2", &[TS, ms, TS + 1])]);
        let (batch, contents) = decode(&message, Mode::Strict).unwrap();
        assert_eq!((batch.samples.len(), contents.rejected.count), (2, 1), "{ms}");
    }

    // The extreme times of nanoseconds become samples; the namespace decides about them.
    let mut frame = labels(&[("a", "b")]);
    for ms in [-9_223_372_036_854, 9_223_372_036_854] {
        put_bytes(&mut frame, 2, &sample(ms, 1.0));
    }

    assert_eq!(both(&request(&[frame])).0.samples.len(), 2);
}

#[test]
fn rejected_samples_count_against_the_limit_of_samples() {
    let mut frame = labels(&[("a", "b")]);
    (0..5).for_each(|_| put_bytes(&mut frame, 2, &sample(i64::MAX, 1.0)));
    let message = request(&[frame]);
    let mut decoder = Decoder::new(DecodeLimits { decoded_bytes: 1 << 20, samples: 4 });
    let mut batch = WriteBatch { buffer: message.clone(), ..WriteBatch::default() };
    let rejected = decoder.split(message.len(), &mut batch, Mode::Fast);
    assert_eq!(rejected, Err(too_many_samples(4)));
}

fn random_frame(random: &mut Random) -> Vec<u8> {
    let mut fields: Vec<(u64, Vec<u8>)> = Vec::new();
    for index in 0..random.below(5) {
        let name = format!("n{index}");
        let value = "v".repeat(random.below(30));
        let label = labels(&[(&name, &value)]);
        fields.push((1, label[2..].to_vec()));
    }

    for _ in 0..[1, 1, 1, 1, 0, 2, 3][random.below(7)] {
        let value = if random.below(4) == 0 { 0.0 } else { f64::from_bits(random.next()) };
        let mut bytes = Vec::new();
        if value.to_bits() != 0 || random.below(8) == 0 {
            put_fixed64(&mut bytes, 1, value.to_bits());
        }
        put_varint(&mut bytes, 2, TS.cast_unsigned() + random.next() % 1000);
        fields.push((2, bytes));
    }

    if random.below(6) == 0 {
        fields.push(([3, 4, 77][random.below(3)], sample(TS, 4.0)));
    }
    if random.below(5) == 0 && fields.len() > 1 {
        let a = random.below(fields.len());
        let b = random.below(fields.len());
        fields.swap(a, b);
    }

    let mut frame = Vec::new();
    fields.iter().for_each(|(number, bytes)| put_bytes(&mut frame, *number, bytes));
    frame
}

#[test]
fn fast_and_strict_agree_on_random_and_mutated_bodies() {
    let mut random = Random::or_seed("fast_and_strict_agree", 0x9e37_79b9_7f4a_7c15);
    let mut agreed = 0;
    let mut rejected = 0;
    let mut found_out = 0;

    for round in 0..20_000 {
        let frames: Vec<_> = (0..1 + random.below(4)).map(|_| random_frame(&mut random)).collect();
        let mut message = request(&frames);
        if round % 2 == 1 {
            for _ in 0..1 + random.below(3) {
                let at = random.below(message.len());
                match random.below(3) {
                    0 => message[at] ^= 1 << random.below(8),
                    1 => message.truncate(at.max(1)),
                    _ => message.insert(at, 0x12),
                }
            }
        }

        let fast = decode(&message, Mode::Fast);
        let strict = decode(&message, Mode::Strict);
        if let Ok((batch, _)) = &strict {
            for record in batch.samples.as_slice() {
                assert!(is_label_fields(batch.labels_of(record)), "{message:?}");
            }
        }

        match (fast, strict) {
            (Err(_), Err(_)) => rejected += 1,
            (Ok((fast, found)), strict) => {
                // The owner's rule: a record whose span is whole label fields is true.
                if !fast.samples.as_slice().iter().all(|r| is_label_fields(fast.labels_of(r))) {
                    found_out += 1;
                    continue;
                }
                let (strict, strict_found) = strict.unwrap_or_else(|e| panic!("{e}: {message:?}"));
                assert_eq!(meaning(&fast), meaning(&strict), "{message:?}");
                assert_eq!(found, strict_found);
                agreed += 1;
            }
            // The fast path may report malformed bytes only if the strict one does.
            (Err(error), Ok(_)) => panic!("{error}: {message:?}"),
        }
    }

    println!("agreed {agreed}, rejected {rejected}, found out {found_out}");
    assert!(agreed > 5_000 && rejected > 100 && found_out > 10);
}

#[test]
fn memory_is_reused() {
    let mut decoder = Decoder::new(DecodeLimits::default());
    let mut batch = WriteBatch::default();
    let mut writer = WriteRequestWriter::default();
    for n in 0..500 {
        writer.push(&[("__name__", "up"), ("n", &n.to_string())], &[(TS, f64::from(n))]);
    }

    let body = writer.body();
    let mut run = |batch: &mut WriteBatch| {
        let len = decoder.decompress(&body, batch).unwrap();
        assert_eq!(decoder.split(len, batch, Mode::Fast).unwrap().samples, 500);
        (batch.buffer.as_ptr(), batch.samples.as_slice().as_ptr())
    };
    let first = run(&mut batch);
    assert_eq!(run(&mut batch), first);

    let parsed = Labels::parse(batch.labels_of(&batch.samples.as_slice()[7])).unwrap();
    assert_eq!(parsed.get("n"), Some("7"));
}

#[test]
fn metadata_that_every_scrape_repeats_does_not_displace_that_of_the_last_target() {
    use crate::metadata::{FAMILIES_PER_REQUEST_MAX, Families};

    let repeated = ["a", "b"].into_iter().cycle().take(2 * FAMILIES_PER_REQUEST_MAX);
    let mut body = Vec::new();
    for family in repeated.chain(["last"]) {
        let mut entry = Vec::new();
        put_bytes(&mut entry, 2, family.as_bytes());
        put_bytes(&mut body, 3, &entry);
    }

    let families = Families::of_remote_write(&body);
    let names = Vec::from_iter(families.as_slice().iter().map(|one| one.family.as_str()));
    assert_eq!(names, ["a", "b", "last"]);
}
