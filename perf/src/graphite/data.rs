//! The series for Graphite queries, and how they get into a server: as carbon lines, or as the
//! whisper files that carbon would have written.

use std::collections::BTreeMap;
use std::fs::{self, File};
use std::io::{self, BufWriter, Read, Write};
use std::net::{Shutdown, TcpStream};
use std::path::{Path, PathBuf};

pub(crate) const STEP_S: i64 = 10;
/// Whisper counts its retention from now. This many more steps keep files usable for six hours.
const SPARE_STEPS: usize = 2160;
/// The lines of so many steps of a series are sent together, which loads servers faster.
const STEPS_TOGETHER: usize = 30;
const GROUPS: [&str; 10] =
    ["cache", "cpu", "db", "disk", "gc", "http", "load", "memory", "net", "queue"];
/// Generated series with different values. It is a prime, so that no two hosts are alike.
const COLUMNS: usize = 1999;

/// Paths with a value every [`STEP_S`].
pub(crate) struct DataSet {
    /// Each path, and which of `columns` has its values.
    pub(crate) paths: Vec<(String, usize)>,
    /// The values, oldest first; NaN where there is none.
    pub(crate) columns: Vec<Vec<f64>>,
}

impl DataSet {
    /// Hosts with 100 gauges each, such as `servers.dc3.host00013.cpu.m7`. Values have two
    /// decimals, and change in every step.
    pub(crate) fn generate(series: usize, steps: usize) -> Self {
        let path = |number: usize| {
            let host = number / 100;
            let group = GROUPS[number / 10 % 10];
            let metric = number % 10;
            (format!("servers.dc{}.host{host:05}.{group}.m{metric}", host % 10), number % COLUMNS)
        };

        let value = |column: usize, step: usize| {
            let mixed = ((column * steps + step) as u64).wrapping_mul(0x9e37_79b9_7f4a_7c15);
            let noise = ((mixed ^ mixed >> 29).wrapping_mul(0xbf58_476d_1ce4_e5b9) >> 40) % 500;
            let wave = (step as f64 / 200.0 + column as f64).sin();
            ((5000.0 + 3000.0 * wave).round() + noise as f64) / 100.0
        };
        let column = |column| (0..steps).map(|step| value(column, step)).collect();
        Self { paths: (0..series).map(path).collect(), columns: (0..COLUMNS).map(column).collect() }
    }

    fn steps(&self) -> usize {
        self.columns.first().map_or(0, Vec::len)
    }

    /// The times of all steps, of which the last is one step before `end_s`.
    fn times(&self, end_s: i64) -> impl Iterator<Item = i64> {
        (1..=self.steps() as i64).rev().map(move |back| end_s - back * STEP_S)
    }

    /// Sends all lines, and returns when the server has read them.
    pub(crate) fn send(&self, address: &str, end_s: i64) -> io::Result<()> {
        let ending =
            |(value, time): (&f64, i64)| value.is_finite().then(|| format!(" {value} {time}\n"));
        let endings =
            |column: &Vec<f64>| column.iter().zip(self.times(end_s)).map(ending).collect();
        let endings: Vec<Vec<Option<String>>> = self.columns.iter().map(endings).collect();
        let mut out = BufWriter::with_capacity(1 << 16, TcpStream::connect(address)?);
        for first in (0..self.steps()).step_by(STEPS_TOGETHER) {
            for (path, column) in &self.paths {
                for ending in endings[*column][first..].iter().take(STEPS_TOGETHER).flatten() {
                    out.write_all(path.as_bytes())?;
                    out.write_all(ending.as_bytes())?;
                }
            }
        }

        let mut stream = out.into_inner()?;
        stream.shutdown(Shutdown::Write)?;
        stream.read_to_end(&mut Vec::new()).map(drop)
    }

    /// Writes a whisper file for each path below `root`. Files with one step are only there to be
    /// found, and are hard links to few, which saves gigabytes.
    pub(crate) fn write_whisper(&self, root: &Path, end_s: i64) -> io::Result<()> {
        let mut written: BTreeMap<usize, PathBuf> = BTreeMap::new();
        let mut made = PathBuf::new();

        for (path, column) in &self.paths {
            let file = root.join(path.replace('.', "/") + ".wsp");
            if let Some(directory) = file.parent().filter(|directory| *directory != made) {
                fs::create_dir_all(directory)?;
                directory.clone_into(&mut made);
            }
            if let Some(equal) = written.get(column).filter(|_| self.steps() == 1) {
                fs::hard_link(equal, file)?;
                continue;
            }

            let (bytes, length) = self.whisper(&self.columns[*column], end_s);
            let mut created = File::create(&file)?;
            created.write_all(&bytes)?;
            created.set_len(length)?;
            written.insert(*column, file);
        }

        Ok(())
    }

    /// The start of a file with one archive, and its length; the rest is zeros.
    fn whisper(&self, values: &[f64], end_s: i64) -> (Vec<u8>, u64) {
        const AVERAGE: u32 = 1;
        const HEADER_BYTES: u32 = 28;
        const POINT_BYTES: u32 = 12;

        let points = (values.len() + SPARE_STEPS) as u32;
        let step_s = STEP_S as u32;
        // Aggregation, retention, xFilesFactor, archives; the archive's offset, step and points.
        let header = [AVERAGE, points * step_s, 0, 1, HEADER_BYTES, step_s, points];
        let mut bytes: Vec<u8> = header.into_iter().flat_map(u32::to_be_bytes).collect();

        // The first point says where all others are, so it cannot be a missing one.
        let points_in_order = values.iter().zip(self.times(end_s));
        for (value, time) in points_in_order.skip_while(|(value, _)| !value.is_finite()) {
            bytes.extend(if value.is_finite() { time as u32 } else { 0 }.to_be_bytes());
            bytes.extend(value.to_be_bytes());
        }

        (bytes, u64::from(HEADER_BYTES + points * POINT_BYTES))
    }
}
