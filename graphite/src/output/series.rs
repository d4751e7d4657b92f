//! The formats of render.

use super::body::Body;
use super::number::{NUMBER_BYTES_MAX, push_exact, push_integer, push_rounded};
use super::{Format, Json, pickle};
use crate::time::Zone;
use crate::{Result, Series, Storage};
use m3_metric::calendar::{DAY_SECONDS, DateTime};

/// A value, a time, and the punctuation and indentation around them.
const POINT_BYTES_MAX: usize = 2 * NUMBER_BYTES_MAX + 16;
/// A value with all of its digits, a time and their punctuation.
const USUAL_POINT_BYTES: usize = 34;
/// A name and its tags.
const USUAL_SERIES_BYTES: usize = 1024;

pub async fn render(storage: &dyn Storage, format: &Format, list: &[Series]) -> Result<Vec<u8>> {
    let mut body = Body::new(storage);
    let bytes = |series: &Series| USUAL_SERIES_BYTES + USUAL_POINT_BYTES * series.values.len();
    body.allocate(list.iter().map(bytes).sum());

    match format {
        Format::Json { json, no_null_points, rounds, lists_null_series } => {
            let style = JsonStyle { json, no_null_points: *no_null_points, rounds: *rounds };
            json.begin(body.record(0).await?, "[");
            for series in list {
                let has_points = series.values.iter().any(|value| !style.is_null(*value));
                if has_points || !no_null_points {
                    let is_listed = has_points || *lists_null_series || !series.is_all_null();
                    let values = if is_listed { &series.values[..] } else { &[] };
                    style.write(&mut body, series, values).await?;
                }
            }

            json.end(body.record(0).await?, "]");
        }
        Format::Pickle => {
            body.record(0).await?.extend_from_slice(pickle::BEGIN);
            for series in list {
                write_pickle(&mut body, series).await?;
            }
            body.record(0).await?.extend_from_slice(pickle::END);
        }
        Format::Csv(zone) => {
            let mut clock = LocalClock { zone, known: 0..0, offset_ms: 0, date: String::new() };
            for series in list {
                write_csv(&mut body, series, &mut clock).await?;
            }
        }
        Format::Raw => {
            for series in list {
                write_raw(&mut body, series).await?;
            }
        }
    }
    Ok(body.finish())
}

#[inline]
pub(super) fn seconds(ms: i64) -> i64 {
    ms.div_euclid(1_000)
}

struct JsonStyle<'a> {
    json: &'a Json,
    no_null_points: bool,
    rounds: bool,
}

impl JsonStyle<'_> {
    fn is_null(&self, value: f64) -> bool {
        if self.rounds { !value.is_finite() } else { value.is_nan() }
    }

    async fn write(&self, body: &mut Body<'_>, series: &Series, values: &[f64]) -> Result<()> {
        let json = self.json;
        let out = body.record(series.name.len()).await?;
        json.open(out, 1, b'{');
        json.text(out, 2, "target", &series.name);
        json.key(out, 2, "tags");
        out.push(b'{');
        for (tag, value) in series.tags.iter() {
            json.text(body.record(tag.len() + value.len()).await?, 3, tag, value);
        }

        let out = body.record(0).await?;
        json.close(out, 2, b'}');
        json.key(out, 2, "datapoints");
        out.push(b'[');
        let write = |out: &mut Vec<u8>, index, value| self.point(out, series.time_ms(index), value);
        body.points(values, POINT_BYTES_MAX, write).await?;

        let out = body.record(0).await?;
        json.close(out, 2, b']');
        json.integer(out, 2, "step_size_ms", series.step_ms);
        json.close(out, 1, b'}');
        Ok(())
    }

    #[inline]
    fn point(&self, out: &mut Vec<u8>, time_ms: i64, value: f64) {
        let is_null = self.is_null(value);
        if is_null && self.no_null_points {
            return;
        }

        self.json.element(out, 3);
        out.push(b'[');

        if is_null {
            out.extend_from_slice(b"null");
        } else if self.rounds {
            push_rounded(out, value);
        } else if value.is_finite() {
            push_exact(out, value);
        } else {
            // JSON has no infinity, but JavaScript and Python read this as one.
            out.extend_from_slice(if value > 0.0 { b"1e9999" } else { b"-1e9999" });
        }

        out.push(b',');
        push_integer(out, seconds(time_ms));
        out.push(b']');
    }
}

fn start_end_step(series: &Series) -> [i64; 3] {
    [series.start_ms, series.end_ms(), series.step_ms].map(seconds)
}

/// The fields are those that graphite-web expects of a server in its `CLUSTER_SERVERS`.
async fn write_pickle(body: &mut Body<'_>, series: &Series) -> Result<()> {
    let out = body.record(series.name.len() + series.path_expression.len()).await?;
    out.extend_from_slice(pickle::BEGIN_DICT);
    for text in ["name", &series.name, "pathExpression", &series.path_expression] {
        pickle::push_text(out, text);
    }

    for (key, value) in ["start", "end", "step"].into_iter().zip(start_end_step(series)) {
        pickle::push_text(out, key);
        pickle::push_integer(out, value);
    }

    pickle::push_text(out, "xFilesFactor");
    pickle::push_float(out, series.x_files_factor);
    pickle::push_text(out, "values");
    out.extend_from_slice(pickle::BEGIN_LIST);

    let write = |out: &mut Vec<u8>, _, value| pickle::push_float(out, value);
    body.points(&series.values, pickle::FLOAT_BYTES_MAX, write).await?;
    body.record(0).await?.extend([pickle::END_LIST, pickle::END_DICT].into_iter().flatten());
    Ok(())
}

/// Writes ascending times quickly, by remembering the date and the zone's offset.
struct LocalClock<'a> {
    zone: &'a Zone,
    /// The times to which the offset and the date apply.
    known: std::ops::Range<i64>,
    offset_ms: i64,
    date: String,
}

impl LocalClock<'_> {
    fn push(&mut self, out: &mut Vec<u8>, ms: i64) {
        if !self.known.contains(&ms) {
            self.offset_ms = self.zone.offset_ms(ms);
            let local = DateTime::from_seconds(seconds(ms + self.offset_ms));
            let midnight_ms = (seconds(ms) + DAY_SECONDS - local.second) * 1_000;
            self.known = ms..midnight_ms.min(self.zone.next_change_ms(ms));
            self.date = format!("{:04}-{:02}-{:02} ", local.year, local.month, local.day);
        }

        let second = seconds(ms + self.offset_ms).rem_euclid(DAY_SECONDS);
        let digits = |part: i64| [b'0' + (part / 10) as u8, b'0' + (part % 10) as u8];
        let [[h0, h1], [m0, m1], [s0, s1]] =
            [second / 3_600, second / 60 % 60, second % 60].map(digits);
        out.extend_from_slice(self.date.as_bytes());
        out.extend_from_slice(&[h0, h1, b':', m0, m1, b':', s0, s1]);
    }
}

/// Spreadsheets run a cell that starts like a formula, even in quotes; an apostrophe makes it text.
/// Some also split cells at semicolons and tabs, so those are quoted too.
fn csv_cell(name: &str) -> String {
    let is_formula = name.starts_with(char::is_control)
        || name.trim_start().starts_with(['=', '+', '-', '@', '＝', '＋', '－', '＠']);
    let apostrophe = if is_formula { "'" } else { "" };
    if name.contains([',', ';', '"']) || name.contains(char::is_control) {
        format!("\"{apostrophe}{}\"", name.replace('"', "\"\""))
    } else {
        format!("{apostrophe}{name}")
    }
}

async fn write_csv(body: &mut Body<'_>, series: &Series, clock: &mut LocalClock<'_>) -> Result<()> {
    let name = csv_cell(&series.name);
    let write = |out: &mut Vec<u8>, index, value: f64| {
        out.extend_from_slice(name.as_bytes());
        out.push(b',');
        clock.push(out, series.time_ms(index));
        out.push(b',');
        if !value.is_nan() {
            push_exact(out, value);
        }
        out.extend_from_slice(b"\r\n");
    };
    body.points(&series.values, name.len() + POINT_BYTES_MAX, write).await
}

/// A line is `name,start,end,step|value,value`. Names such as `scale(a,2)` have commas, so readers
/// take the numbers from the right. `|` and whatever may end a line are percent-encoded.
async fn write_raw(body: &mut Body<'_>, series: &Series) -> Result<()> {
    let out = body.record(series.name.len()).await?;
    for character in series.name.chars() {
        let is_safe =
            !character.is_control() && !matches!(character, '|' | '\u{2028}' | '\u{2029}');
        for byte in character.encode_utf8(&mut [0; 4]).bytes() {
            if is_safe { out.push(byte) } else { out.extend(format!("%{byte:02X}").bytes()) }
        }
    }

    for number in start_end_step(series) {
        out.push(b',');
        push_integer(out, number);
    }

    out.push(b'|');
    let write = |out: &mut Vec<u8>, index, value: f64| {
        if index > 0 {
            out.push(b',');
        }
        if value.is_nan() { out.extend_from_slice(b"None") } else { push_exact(out, value) }
    };
    body.points(&series.values, NUMBER_BYTES_MAX + 1, write).await?;
    body.record(0).await?.push(b'\n');
    Ok(())
}
