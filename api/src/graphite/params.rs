//! The parameters of Graphite's endpoints: M3's, with its error texts, and graphite-web's.
//!
//! Parameters for images and for graphite-web's cache and cluster are ignored.

use m3_config::GraphiteConfig;
use m3_graphite::output::{Callback, FindFormat, Format, Json};
use m3_graphite::time::{Zone, parse_interval, parse_time};
use m3_graphite::{Glob, Range, Request};
use m3_http::api::options::parse_bool;
use m3_http::api::{ApiError, GraphiteCall, duration};
use m3_metric::time::{TIME_MS_MAX, TIME_MS_MIN};
use std::fmt::Display;

const MINUTE_MS: i64 = 60_000;
/// The default length of a render's range in M3, and in graphite-web.
const LENGTHS_MS: [i64; 2] = [30 * MINUTE_MS, 24 * 60 * MINUTE_MS];
/// M3 moves a range this far ahead if it ends within the last minute or later and is longer than
/// [`SHIFTED_ABOVE_MS`]. A range as long as a namespace's retention then still fits into it.
const REAL_TIME_SHIFT_MS: i64 = 15_000;
const SHIFTED_ABOVE_MS: i64 = 55 * MINUTE_MS;
/// The range of `storage_step`, which is that of `coordinator.carbon.step`.
const STEPS_MS: std::ops::RangeInclusive<i64> = 1_000..=24 * 60 * MINUTE_MS;
/// How much of an invalid value an error repeats.
const QUOTED_BYTES_MAX: usize = 200;

/// Reads the parameters of a call.
#[derive(Clone, Copy)]
pub(super) struct Params<'a>(pub(super) &'a GraphiteCall);

impl<'a> Params<'a> {
    /// The value of `name`; empty if there is none.
    pub(super) fn text(self, name: &str) -> &'a str {
        self.0.params.get(name).unwrap_or_default()
    }

    /// The values of `name` that are not blank. Some clients call a repeated parameter `name[]`.
    pub(super) fn list(self, name: &str) -> Vec<String> {
        let is_meant = |given: &str| given.strip_suffix("[]").unwrap_or(given) == name;
        let values = self.0.params.iter().filter(|(given, _)| is_meant(given));
        values
            .filter(|(_, value)| !value.trim().is_empty())
            .map(|(_, value)| value.into())
            .collect()
    }

    /// A [`Self::list`] with at least one value.
    pub(super) fn required(self, name: &str) -> Result<Vec<String>, ApiError> {
        let values = self.list(name);
        if !values.is_empty() {
            return Ok(values);
        }

        let mut message = match name {
            "query" => "no query found".to_owned(),
            _ => format!("no '{name}' specified"),
        };
        if let Some(unread) = &self.0.unread_body {
            message = format!("{message}; {unread}");
        }
        Err(ApiError::bad_data(message))
    }

    fn invalid(self, name: &str, why: impl Display) -> ApiError {
        let text = self.text(name);
        let shown = &text[..text.floor_char_boundary(QUOTED_BYTES_MAX)];
        ApiError::bad_data(format!("invalid '{name}': {shown}: {why}"))
    }

    /// Parses the value of `name`, unless it is absent or empty.
    fn parse<T, E: Display>(
        self,
        name: &str,
        parse: impl FnOnce(&str) -> Result<T, E>,
    ) -> Result<Option<T>, ApiError> {
        let parsed = self.0.params.filled(name).map(parse).transpose();
        parsed.map_err(|why| self.invalid(name, why))
    }

    /// A flag is also set by its name alone, as in `&noNullPoints`.
    pub(super) fn flag(self, name: &str) -> Result<bool, ApiError> {
        let value = self.parse(name, |text| parse_bool(text).or(Err("write 1, 0, true or false")));
        Ok(value?.unwrap_or_else(|| self.0.params.get(name).is_some()))
    }

    pub(super) fn json(self) -> Result<Json, ApiError> {
        Ok(Json { callback: self.parse("jsonp", Callback::parse)?, pretty: self.flag("pretty")? })
    }

    /// The time zone, and the time that relative times refer to.
    fn clock(self) -> Result<(Zone, i64), ApiError> {
        let zone = self.parse("tz", Zone::parse)?.unwrap_or_default();
        let now_ms = self.parse("now", |text| parse_time(text, self.0.now_ms, &zone))?;
        Ok((zone, now_ms.unwrap_or(self.0.now_ms)))
    }

    /// The range of a search, whose default is all time.
    pub(super) fn search_range(self) -> Result<Range, ApiError> {
        let (zone, now_ms) = self.clock()?;
        let bound = |name, open_ms| {
            // graphite-web writes an open end as -1.
            let parse = |text: &str| match text {
                "-1" => Ok(open_ms),
                _ => parse_time(text, now_ms, &zone),
            };
            self.parse(name, parse).map(|ms| ms.unwrap_or(open_ms))
        };
        let start_ms = bound("from", TIME_MS_MIN)?;
        let end_ms = bound("until", TIME_MS_MAX)?;
        if start_ms > end_ms {
            return Err(reversed_range());
        }

        Ok(Range { start_ms, end_ms })
    }

    fn render_range(self, zone: &Zone, now_ms: i64) -> Result<Range, ApiError> {
        let time = |name| self.parse(name, |text| parse_time(text, now_ms, zone));
        let start_ms = time("from")?.unwrap_or(now_ms - LENGTHS_MS[usize::from(self.0.is_at_root)]);
        let end_ms = time("until")?.unwrap_or(now_ms);
        if start_ms >= end_ms {
            return Err(reversed_range());
        }

        let is_shifted = now_ms - end_ms < MINUTE_MS && end_ms - start_ms > SHIFTED_ABOVE_MS;
        let shift_ms = if is_shifted { REAL_TIME_SHIFT_MS } else { 0 };
        let offset_ms = self.parse("offset", parse_interval)?.unwrap_or(0);
        let range = Range { start_ms, end_ms }.shifted(shift_ms + offset_ms);
        // M3 validates this parameter, and does nothing else with it.
        let compared_ms = self.parse("compare", |text| parse_time(text, range.start_ms, zone))?;
        if compared_ms.is_some_and(|ms| ms > range.start_ms) {
            return Err(ApiError::bad_data("'compare' must be in the past"));
        }

        Ok(range)
    }

    pub(super) fn render(self) -> Result<Request, ApiError> {
        // A blank target has no series, as in M3.
        let has_target = self.0.params.get("target").is_some();
        let targets = if has_target { self.list("target") } else { self.required("target")? };
        let (zone, now_ms) = self.clock()?;
        let max_data_points = self.parse("maxDataPoints", |text| {
            text.parse().ok().filter(|count| *count > 0).ok_or("write a whole number above 0")
        })?;
        let x_files_factor = self.parse("xFilesFactor", |text| {
            let share = text.parse().ok().filter(|share| (0.0..=1.0).contains(share));
            share.ok_or("write a number from 0 to 1")
        })?;
        let template = self.0.params.iter().filter_map(|(name, value)| {
            Some((name.strip_prefix("template[")?.strip_suffix(']')?.into(), value.into()))
        });

        Ok(Request {
            targets,
            range: self.render_range(&zone, now_ms)?,
            now_ms,
            zone,
            max_data_points,
            averages_points: self.0.is_at_root,
            x_files_factor: x_files_factor.unwrap_or(0.0),
            template: template.collect(),
            seed: self.0.now_ms.unsigned_abs(),
        })
    }

    /// The step of unaggregated data, if the request names one.
    pub(super) fn storage_step_ms(self) -> Result<Option<i64>, ApiError> {
        self.parse("storage_step", |text| {
            let ns = duration::parse_any(text).ok().filter(|ns| ns % 1_000_000_000 == 0);
            let ms = ns.map(|ns| ns / 1_000_000).filter(|ms| STEPS_MS.contains(ms));
            ms.ok_or("write whole seconds from 1s to 24h, as in 60 or 1m")
        })
    }

    pub(super) fn render_format(
        self,
        zone: &Zone,
        config: &GraphiteConfig,
    ) -> Result<Format, ApiError> {
        let name = match self.text("format") {
            // The parameters that graphite-web had before `format`.
            "" if self.flag("rawData")? => "raw",
            "" if self.flag("pickle")? => "pickle",
            name => name,
        };

        let unsupported = |why| {
            Err(self.invalid("format", format_args!("{why}; write json, pickle, csv or raw")))
        };

        match name {
            "pickle" => Ok(Format::Pickle),
            "csv" => Ok(Format::Csv(zone.clone())),
            "raw" => Ok(Format::Raw),
            "png" | "svg" | "pdf" => unsupported("the node draws no images"),
            "msgpack" | "dygraph" | "rickshaw" => unsupported("the format is not supported"),
            // As in M3, any other name means JSON.
            _ => Ok(Format::Json {
                json: self.json()?,
                no_null_points: self.flag("noNullPoints")?,
                rounds: !self.0.is_at_root,
                lists_null_series: config.renders_all_nulls || self.0.is_at_root,
            }),
        }
    }

    /// The glob of a find, and the format of its response.
    pub(super) fn find(self, config: &GraphiteConfig) -> Result<(Glob, FindFormat), ApiError> {
        let mut query = self.required("query")?.swap_remove(0);
        let json = self.json()?;
        let wildcards = self.flag("wildcards")?;
        let position =
            self.parse("position", |text| text.parse().or(Err("write a whole number")))?;
        let has_variants = self.flag("automatic_variants")?;

        let format = match self.text("format") {
            "" | "treejson" => FindFormat::Tree { json, wildcards, both: config.finds_both },
            "completer" => {
                query = completed(&query, has_variants);
                FindFormat::Completer { json, wildcards }
            }
            "nodelist" => FindFormat::NodeList { json, position: position.unwrap_or(-1) },
            "json" => FindFormat::Json(json),
            "pickle" => FindFormat::Pickle,
            _ => {
                let known = "write treejson, completer, nodelist, json or pickle";
                return Err(self.invalid("format", known));
            }
        };
        Ok((glob(&query)?, format))
    }
}

fn reversed_range() -> ApiError {
    ApiError::bad_data("'from' must come before 'until'")
}

pub(super) fn glob(query: &str) -> Result<Glob, ApiError> {
    Glob::parse(query).map_err(|why| ApiError::bad_data(format!("invalid 'query': {why}")))
}

/// The glob for a path that is still being typed: its last node and any node before two dots are
/// prefixes. With `has_variants`, a node with commas lists alternatives.
fn completed(typed: &str, has_variants: bool) -> String {
    let mut query = typed.replace("..", "*.");
    if !query.ends_with('*') {
        query.push('*');
    }
    let nodes = query.split('.').map(|node| {
        let is_list = has_variants && node.contains(',') && !node.contains('{');
        if is_list { format!("{{{node}}}") } else { node.to_owned() }
    });
    nodes.collect::<Vec<_>>().join(".")
}
