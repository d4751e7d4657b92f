//! Profiles as files that `go tool pprof`, Grafana and speedscope open: a protobuf message,
//! gzipped.

use flate2::Compression;
use flate2::write::GzEncoder;
use m3_io::profile::{PERIOD, Profile};
use prost::Message;
use std::collections::HashMap;
use std::io::Write;

#[derive(Clone, PartialEq, Message)]
struct File {
    #[prost(message, repeated, tag = "1")]
    sample_type: Vec<ValueType>,
    #[prost(message, repeated, tag = "2")]
    sample: Vec<Sample>,
    #[prost(message, repeated, tag = "4")]
    location: Vec<Location>,
    #[prost(message, repeated, tag = "5")]
    function: Vec<Function>,
    #[prost(string, repeated, tag = "6")]
    string_table: Vec<String>,
    #[prost(int64, tag = "9")]
    time_nanos: i64,
    #[prost(int64, tag = "10")]
    duration_nanos: i64,
    #[prost(message, optional, tag = "11")]
    period_type: Option<ValueType>,
    #[prost(int64, tag = "12")]
    period: i64,
}

/// A sample type and its unit, as indices into the string table.
#[derive(Clone, Copy, PartialEq, Message)]
struct ValueType {
    #[prost(int64, tag = "1")]
    kind: i64,
    #[prost(int64, tag = "2")]
    unit: i64,
}

#[derive(Clone, PartialEq, Message)]
struct Sample {
    #[prost(uint64, repeated, tag = "1")]
    location_id: Vec<u64>,
    #[prost(int64, repeated, tag = "2")]
    value: Vec<i64>,
}

#[derive(Clone, PartialEq, Message)]
struct Location {
    #[prost(uint64, tag = "1")]
    id: u64,
    #[prost(uint64, tag = "3")]
    address: u64,
    #[prost(message, repeated, tag = "4")]
    line: Vec<Line>,
}

#[derive(Clone, Copy, PartialEq, Message)]
struct Line {
    #[prost(uint64, tag = "1")]
    function_id: u64,
    #[prost(int64, tag = "2")]
    line: i64,
}

#[derive(Clone, Copy, PartialEq, Message)]
struct Function {
    #[prost(uint64, tag = "1")]
    id: u64,
    #[prost(int64, tag = "2")]
    name: i64,
    #[prost(int64, tag = "3")]
    system_name: i64,
    #[prost(int64, tag = "4")]
    filename: i64,
}

/// A profile under construction, with indexes of its strings and functions.
struct Writer {
    file: File,
    texts: HashMap<String, i64>,
    functions: HashMap<(i64, i64), u64>,
}

impl Writer {
    fn new() -> Self {
        let mut writer =
            Self { file: File::default(), texts: HashMap::new(), functions: HashMap::new() };
        // The string table starts with the empty string.
        writer.text("");
        writer
    }

    fn text(&mut self, text: &str) -> i64 {
        if let Some(known) = self.texts.get(text) {
            return *known;
        }
        let number = i64::try_from(self.texts.len()).unwrap_or(i64::MAX);
        self.texts.insert(text.to_owned(), number);
        self.file.string_table.push(text.to_owned());
        number
    }

    fn kind(&mut self, kind: &str, unit: &str) -> ValueType {
        ValueType { kind: self.text(kind), unit: self.text(unit) }
    }

    fn function(&mut self, name: &str, file: &str) -> u64 {
        let name = self.text(name);
        let filename = self.text(file);
        let next = self.functions.len() as u64 + 1;
        let id = *self.functions.entry((name, filename)).or_insert(next);
        if id == next {
            self.file.function.push(Function { id, name, system_name: name, filename });
        }
        id
    }

    fn finish(self) -> Vec<u8> {
        let mut gzip = GzEncoder::new(Vec::new(), Compression::fast());
        gzip.write_all(&self.file.encode_to_vec()).expect("writing to a Vec succeeds");
        gzip.finish().expect("writing to a Vec succeeds")
    }
}

#[must_use]
pub fn of_cpu(profile: &Profile) -> Vec<u8> {
    let mut writer = Writer::new();
    let count = writer.kind("samples", "count");
    let cpu = writer.kind("cpu", "nanoseconds");
    let period = i64::try_from(PERIOD.as_nanos()).unwrap_or(i64::MAX);

    for (number, place) in profile.places.iter().enumerate() {
        let line = |function: &m3_io::profile::Function| Line {
            function_id: writer.function(&function.name, &function.file),
            line: i64::from(function.line),
        };
        let line = place.functions.iter().map(line).collect();
        let id = number as u64 + 1;
        writer.file.location.push(Location { id, address: place.address, line });
    }

    let sample = |(stack, count): &(Vec<usize>, u64)| {
        let count = i64::try_from(*count).unwrap_or(i64::MAX);
        Sample {
            location_id: stack.iter().map(|place| *place as u64 + 1).collect(),
            value: vec![count, count.saturating_mul(period)],
        }
    };
    writer.file.sample = profile.stacks.iter().map(sample).collect();
    writer.file.sample_type = vec![count, cpu];
    writer.file.time_nanos = profile.begun_ns;
    writer.file.duration_nanos = i64::try_from(profile.took.as_nanos()).unwrap_or(i64::MAX);
    writer.file.period_type = Some(cpu);
    writer.file.period = period;
    writer.finish()
}

/// Encodes a profile without stacks: bytes of memory, or tasks, by owner.
#[must_use]
pub fn of_amounts((kind, unit): (&str, &str), now_ns: i64, amounts: &[(String, u64)]) -> Vec<u8> {
    let mut writer = Writer::new();
    let kind = writer.kind(kind, unit);
    for (number, (name, amount)) in amounts.iter().enumerate() {
        let id = number as u64 + 1;
        let function_id = writer.function(name, "");
        let line = vec![Line { function_id, line: 0 }];
        writer.file.location.push(Location { id, address: 0, line });
        let value = vec![i64::try_from(*amount).unwrap_or(i64::MAX)];
        writer.file.sample.push(Sample { location_id: vec![id], value });
    }

    writer.file.sample_type = vec![kind];
    writer.file.period_type = Some(kind);
    writer.file.period = 1;
    writer.file.time_nanos = now_ns;
    writer.finish()
}

#[cfg(test)]
mod tests {
    use super::*;
    use flate2::read::GzDecoder;
    use m3_io::profile::{self, CodeLocation};
    use std::io::Read;

    fn read(file: &[u8]) -> File {
        let mut bytes = Vec::new();
        GzDecoder::new(file).read_to_end(&mut bytes).unwrap();
        File::decode(bytes.as_slice()).unwrap()
    }

    #[test]
    fn texts_and_functions_are_written_once() {
        let function = |name: &str, line| profile::Function {
            name: name.to_owned(),
            file: "a.rs".to_owned(),
            line,
        };

        let place = |address, functions| CodeLocation { address, functions };
        let profile = Profile {
            places: vec![
                place(7, vec![function("inner", 1), function("outer", 2)]),
                place(9, vec![function("outer", 3)]),
            ],
            stacks: vec![(vec![0, 1], 3)],
            ..Profile::default()
        };
        let file = read(&of_cpu(&profile));
        let text = |number: i64| file.string_table[number as usize].as_str();
        assert_eq!((text(0), file.function.len()), ("", 2));

        let sample = &file.sample[0];
        assert_eq!((sample.location_id.as_slice(), sample.value[1]), (&[1, 2][..], 30_000_000));

        let called = file.location[1].line[0];
        assert_eq!(
            (called, file.location[0].line[1].function_id),
            (Line { function_id: 2, line: 3 }, 2)
        );
        assert_eq!(text(file.function[1].name), "outer");
        assert_eq!(text(file.sample_type[1].unit), "nanoseconds");
    }
}
