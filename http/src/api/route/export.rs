//! The parameters of VictoriaMetrics' export endpoints.

use super::table::ExportKind;
use super::{Api, calls};
use crate::api::options::{self, LimitParam};
use crate::api::{ApiError, Call, ExportCall, ExportFormat, duration, narrowing, time};
use crate::message::Request;
use crate::reply::export::LINE_SAMPLES_MAX;
use m3_formats::export::csv::CsvWriter;
use m3_metric::Timestamp;
use m3_metric::quote::quote;
use m3_metric::time::{NS_PER_MS, TIME_MS_MAX, TIME_MS_MIN};

/// What completes a date or a time that lacks its last parts.
const FIRST_TIME: &str = "0000-01-01T00:00:00";

impl Api {
    pub(super) fn export(
        &self,
        kind: ExportKind,
        request: &mut Request,
        now: Timestamp,
    ) -> Result<Call, ApiError> {
        // A proxy may restrict a client by parameters in the URL, which a form must not widen.
        let of_url = request.query.take(&narrowing::FILTERS);
        self.read_form(request)?;
        let of_form = request.query.take(&narrowing::FILTERS);
        let filters = if of_url.is_empty() { of_form } else { of_url };
        let checked =
            |(name, text): (String, String)| calls::check_length(&name, &text).map(|()| text);
        let filters = filters.into_iter().map(checked).collect::<Result<Vec<_>, _>>()?;

        let options = self.fetch_options(request, None, LimitParam::Fetch)?;
        let selectors = texts(request, &["match[]", "match"])?;
        if selectors.is_empty() {
            return Err(ApiError::bad_data("no match[] parameter provided"));
        }
        if selectors.len().saturating_mul(filters.len().max(1)) > calls::SELECTORS_MAX {
            let why = format!("at most {} selectors times filters", calls::SELECTORS_MAX);
            return Err(ApiError::bad_parameter("match[]", &why));
        }

        let start_ms = time_param(request, "start", now)?.unwrap_or(TIME_MS_MIN);
        let end_ms = time_param(request, "end", now)?.unwrap_or(now.to_ms().max(start_ms));
        if end_ms < start_ms {
            let why = "end timestamp must not be before start time";
            return Err(ApiError::bad_parameter("end", why));
        }

        Ok(Call::Export(Box::new(ExportCall {
            selectors,
            filters,
            start_ms,
            end_ms,
            namespace: request.query.filled("namespace").map(str::to_owned),
            format: format(request, kind)?,
            line_samples_max: line_samples_max(request)?,
            skips_histograms: options::is_set(request, "skip_histograms")?,
            options,
        })))
    }
}

/// The values of a parameter that has several names.
fn texts(request: &Request, names: &[&str]) -> Result<Vec<String>, ApiError> {
    let given = request.query.iter().filter(|(name, _)| names.contains(name));
    given.map(|(name, text)| calls::check_length(name, text).map(|()| text.to_owned())).collect()
}

fn format(request: &Request, kind: ExportKind) -> Result<ExportFormat, ApiError> {
    let reject = |why: &str| ApiError::bad_parameter("format", why);
    match (request.query.filled("format"), kind) {
        (_, ExportKind::Native) => Ok(ExportFormat::Native),
        (None, ExportKind::Csv) => {
            Err(reject("name the columns, as in __name__,job,__value__,__timestamp__"))
        }
        (Some(columns), ExportKind::Csv) => match CsvWriter::of_format(columns) {
            Ok(writer) => Ok(ExportFormat::Csv(writer)),
            Err(error) => Err(reject(&error.to_string())),
        },
        (None | Some("json" | "jsonl"), _) => Ok(ExportFormat::JsonLines),
        (Some("promapi"), _) => Ok(ExportFormat::Matrix),
        (Some("prometheus"), _) => Ok(ExportFormat::Text),
        (Some("chunks"), _) => Ok(ExportFormat::Chunks),
        (Some(other), _) => {
            Err(reject(&format!("{} is not jsonl, prometheus, promapi or chunks", quote(other))))
        }
    }
}

fn line_samples_max(request: &Request) -> Result<usize, ApiError> {
    let text = request.query.filled("max_rows_per_line").unwrap_or("0");
    match text.parse::<i64>() {
        Ok(..=0) => Ok(LINE_SAMPLES_MAX),
        Ok(count) => Ok(LINE_SAMPLES_MAX.min(count as usize)),
        Err(_) => {
            let why = format!("{} is not a whole number", quote(text));
            Err(ApiError::bad_parameter("max_rows_per_line", &why))
        }
    }
}

fn time_param(request: &Request, name: &str, now: Timestamp) -> Result<Option<i64>, ApiError> {
    let Some(text) = request.query.filled(name) else { return Ok(None) };
    let ms = parse_time(text, now).ok_or_else(|| {
        let why = format!(
            "cannot parse {} to a valid timestamp: use RFC 3339, a date, Unix time, or as in -2h",
            quote(text)
        );
        ApiError::bad_parameter(name, &why)
    })?;
    Ok(Some(ms.clamp(TIME_MS_MIN, TIME_MS_MAX)))
}

/// Parses a time as VictoriaMetrics does. Besides Prometheus' forms it has Unix time in smaller
/// units, the beginning of RFC 3339, and a duration before now. Its local time is UTC here.
fn parse_time(text: &str, now: Timestamp) -> Option<i64> {
    let dated = text.strip_suffix('Z').unwrap_or(text);
    let zone_at = dated
        .len()
        .checked_sub(6)
        .filter(|at| matches!(dated.as_bytes()[*at..], [b'+' | b'-', _, _, b':', _, _]));
    let (dated, zone) = zone_at.map_or((dated, "Z"), |at| dated.split_at(at));
    let is_cut_at_a_mark = matches!(dated.len(), 4 | 7 | 10 | 13 | 16 | 19);
    if let Some(rest) = FIRST_TIME.get(dated.len()..).filter(|_| is_cut_at_a_mark)
        && let Some(ms) = time::parse_ms(&format!("{dated}{rest}{zone}"), now)
    {
        return Some(ms);
    }

    match text.parse::<i64>() {
        Ok(number @ 100_000_000_000_000_000..) => return Some(number / NS_PER_MS),
        Ok(number @ 100_000_000_000_000..) => return Some(number / 1000),
        Ok(number @ 100_000_000_000..) => return Some(number),
        _ => {}
    }

    time::parse_ms(text, now).or_else(|| {
        let ago = text.strip_prefix("now").unwrap_or(text);
        let ns = duration::parse_any(ago.strip_prefix('-').unwrap_or(ago)).ok()?;
        Some(now.to_ms() - ns / NS_PER_MS)
    })
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn times_have_the_forms_of_victoria_metrics() {
        const YEAR: i64 = 1_704_067_200_000;
        let parse = |text| parse_time(text, Timestamp(YEAR * NS_PER_MS));
        let same = "2024 2024-01 2024-01-01 2024-01-01T00 2024-01-01T00:00Z 2024-01-01T00:00:00 \
                    2024-01-01T02+02:00 2023-12-31T23:00:00.000-01:00 now 1704067200 1704067200.0 \
                    1704067200000 1704067200000000 1704067200000000000";
        same.split(' ').for_each(|text| assert_eq!(parse(text), Some(YEAR), "{text}"));
        for text in ["-1h", "1h", "now-60m"] {
            assert_eq!(parse(text), Some(YEAR - 3_600_000), "{text}");
        }

        assert_eq!((parse("0"), parse("-1")), (Some(0), Some(-1000)));
        for text in ["today", "2024-13", "01.02.2024", "é+01:00", "now-"] {
            assert_eq!(parse(text), None, "{text}");
        }
    }
}
