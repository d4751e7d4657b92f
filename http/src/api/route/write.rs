//! Routing of writes: from a request to a [`WriteCall`]. The body is decoded later.

use super::lookup::{self, Target};
use super::table::{ImportKind, Kind, about};
use super::{Api, Listener, admin};
use crate::api::inflate::encoding_of;
use crate::api::options::{metric_type, write_options};
use crate::api::{AdminRoute, ApiError, Call, ErrorKind, InfluxDatabase, Reply, WriteCall};
use crate::ingest::{negotiate, tag_map::TagMap};
use crate::message::{Method, Request};
use crate::reply::{Family, JSON, ReplyFormat};
use m3_formats::influx::Precision;
use m3_formats::{Encoding, Format, json_write, prometheus_text};
use m3_metric::Timestamp;

/// If `request` is a write, the format of its protocol's responses; otherwise `None`. It lets the
/// server report a temporary failure before the body has arrived, with a status that the client
/// retries. After a 4xx the client would drop its samples.
#[must_use]
pub fn write_format(request: &Request) -> Option<ReplyFormat> {
    let (kind, target) = lookup::find(Listener::Api, &request.path, Method::Post).ok()?;
    if !about(kind).is_write {
        return None;
    }
    let mut shape = ReplyFormat::new(target.template, about(kind).family, request);
    if kind == Kind::OtlpWrite && media_type(request) == JSON {
        shape.family = Family::OtlpJson;
    }
    Some(shape)
}

/// The format of `request` if it is an import.
#[must_use]
pub fn import_kind(listener: Listener, request: &Request) -> Option<ImportKind> {
    // Every request gets here, so avoid a second route lookup unless the path may be an import.
    if !request.path.contains("/import") || request.method == Method::Options {
        return None;
    }
    match lookup::find(listener, &request.path, request.method) {
        Ok((Kind::Import(kind), _)) => Some(kind),
        _ => None,
    }
}

/// The content type without its parameters.
fn media_type(request: &Request) -> &str {
    let content_type = request.headers.filled("content-type").unwrap_or_default();
    content_type.split(';').next().unwrap_or_default().trim()
}

impl Api {
    pub(super) fn remote_write(
        request: &Request,
        now: Timestamp,
        shape: &mut ReplyFormat,
    ) -> Result<Call, ApiError> {
        let format = negotiate::remote_write(&request.headers)?.recognize(&request.body);
        let is_vmagent =
            || request.headers.get("user-agent").is_some_and(|agent| agent.starts_with("vmagent"));
        match format {
            Format::RemoteWrite if is_vmagent() => shape.family = Family::RemoteWriteVmagent,
            Format::RemoteWrite2 => shape.family = Family::RemoteWrite2,
            Format::RemoteWriteZstd => shape.family = Family::RemoteWriteZstd,
            _ => {}
        }
        write(format, Encoding::Identity, request, now)
    }

    pub(super) fn json_write(
        &self,
        request: &mut Request,
        now: Timestamp,
    ) -> Result<Call, ApiError> {
        self.inflate(request, json_write::JSON_WRITE_BYTES_MAX)?;
        write(Format::Json, Encoding::Identity, request, now)
    }

    pub(super) fn influx_write(&self, request: &Request, now: Timestamp) -> Result<Call, ApiError> {
        if request.body.is_empty() {
            return Err(ApiError::bad_data("empty request body"));
        }
        let precision = request.query.get("precision").unwrap_or_default();
        let precision = Precision::parse(precision)?;

        let mut call =
            write_call(Format::Influx(precision), encoding_of(&request.headers)?, request, now)?;
        call.options.needs_valid_lines = match request.query.filled("accept_partial") {
            None | Some("true") => false,
            Some("false") => true,
            Some(_) => return Err(ApiError::bad_parameter("accept_partial", "use true or false")),
        };

        let [db, bucket, policy, organization] =
            ["db", "bucket", "rp", "org"].map(|key| request.query.filled(key));
        let mut name = db.or(bucket.map(|name| name.strip_suffix("/autogen").unwrap_or(name)));
        let label = &self.settings.influx_database_label;
        let is_replaced = call.map.as_ref().is_some_and(|map| map.sets(label));
        if let Some(name) = name.take_if(|_| !label.is_empty() && !is_replaced) {
            call.map.get_or_insert_default().prepend_exporting(label, name);
        }

        let term = if db.is_some() { "database" } else { "bucket" };
        call.database = InfluxDatabase::new(term, name, policy, organization);
        Ok(Call::Write(Box::new(call)))
    }

    /// Handles the two InfluxQL statements that Influx clients send before they write.
    pub(super) fn influx_query(
        &self,
        target: &Target<'_>,
        request: &mut Request,
    ) -> Result<Call, ApiError> {
        self.read_form(request)?;
        let statement = request.query.get("q").unwrap_or_default();

        let (route, id) = if let Some(name) = after(statement, &["CREATE", "DATABASE"]) {
            let (name, rest) = identifier(name);
            if rest.contains(';') {
                return Err(ApiError::bad_data("only one statement at a time is supported"));
            }
            (AdminRoute::InfluxCreate, Some(name))
        } else if after(statement, &["SHOW", "DATABASES"]).is_some_and(str::is_empty) {
            (AdminRoute::InfluxShow, None)
        } else {
            return Err(ApiError::bad_data(
                "only CREATE DATABASE and SHOW DATABASES are supported, for clients that send \
                 them before they write; read with PromQL at /api/v1/query_range",
            ));
        };

        if request.user.as_ref().is_some_and(|user| user.is_tenant_restricted()) {
            // Database names have no meaning here, and a tenant must not see those of others.
            let body = b"{\"results\":[{\"statement_id\":0}]}".to_vec();
            let done = Reply::Admin { status: 200, content_type: JSON, body };
            return Ok(Call::Immediate(done));
        }

        let mut call = admin::admin(route, target, self.caller(request), request);
        call.id = id;
        Ok(Call::Admin(Box::new(call)))
    }

    pub(super) fn text_write(request: &Request, now: Timestamp) -> Result<Call, ApiError> {
        let now = time_of(request, now)?;
        write(Format::PrometheusText, encoding_of(&request.headers)?, request, now)
    }

    /// The write call for an import. The import's body is converted in batches, each of which is
    /// stored as an uncompressed remote write.
    pub(super) fn import(request: &Request, now: Timestamp) -> Result<Call, ApiError> {
        write(Format::RemoteWrite, Encoding::Identity, request, now)
    }

    pub(super) fn otlp_write(
        request: &Request,
        is_native: bool,
        now: Timestamp,
        shape: &mut ReplyFormat,
    ) -> Result<Call, ApiError> {
        // Reject remote write explicitly. Its body could otherwise be accepted as an empty OTLP
        // request.
        if request.headers.get("x-prometheus-remote-write-version").is_some() {
            return Err(ApiError::bad_data(
                "this is the endpoint of OTLP: send remote write to /api/v1/write",
            ));
        }

        let format = match media_type(request) {
            "application/x-protobuf" => Format::Otlp,
            JSON => Format::OtlpJson,
            other => {
                return Err(ApiError::new(
                    ErrorKind::Unsupported,
                    format!(
                        "unsupported Content-Type {other:?}: OTLP metrics are \
                         application/x-protobuf or application/json"
                    ),
                ));
            }
        };

        if format == Format::OtlpJson {
            shape.family = Family::OtlpJson;
        }

        let mut call = write_call(format, encoding_of(&request.headers)?, request, now)?;
        call.options.is_native_otlp = is_native;

        // Several instances of an application that uses Micrometer can send the same resource,
        // timestamp and count, which would be mistaken for a retry and stored only once. Micrometer
        // never retries, so recognize it by its user agent. Its older versions send the JDK's
        // default one, which no SDK with retries does.
        let agent = request.headers.get("user-agent").unwrap_or_default();
        call.options.is_never_retried =
            agent.starts_with("Micrometer") || agent.starts_with("Java/");
        Ok(Call::Write(Box::new(call)))
    }
}

/// What follows `words` at the beginning of a statement.
fn after<'a>(statement: &'a str, words: &[&str]) -> Option<&'a str> {
    let mut rest = statement.trim().trim_end_matches([';', ' ']);
    for word in words {
        let end = rest.find(char::is_whitespace).unwrap_or(rest.len());
        let (first, after) = rest.split_at(end);
        if !first.eq_ignore_ascii_case(word) {
            return None;
        }
        rest = after.trim_start();
    }

    Some(rest)
}

/// The identifier at the beginning of `text`, a word or anything in quotes, and what follows it.
fn identifier(text: &str) -> (String, &str) {
    let Some(quoted) = text.strip_prefix('"') else {
        let end = text.find(|c: char| c.is_whitespace() || c == ';').unwrap_or(text.len());
        let (name, rest) = text.split_at(end);
        return (name.to_owned(), rest);
    };

    let mut name = String::new();
    let mut is_escaped = false;
    let mut rest = quoted.chars();
    for c in rest.by_ref() {
        match c {
            '\\' if !is_escaped => is_escaped = true,
            '"' if !is_escaped => break,
            _ => {
                is_escaped = false;
                name.push(c);
            }
        }
    }

    (name, rest.as_str())
}

/// The time that a request names for samples without one: `timestamp`, in milliseconds as
/// VictoriaMetrics has it, or in seconds.
fn time_of(request: &Request, now: Timestamp) -> Result<Timestamp, ApiError> {
    let Some(text) = request.query.filled("timestamp").filter(|text| *text != "0") else {
        return Ok(now);
    };
    prometheus_text::instant(text).ok_or_else(|| {
        let why = format!("{text:?} is not a timestamp in milliseconds since 1970");
        ApiError::bad_parameter("timestamp", &why)
    })
}

fn write(
    format: Format,
    encoding: Encoding,
    request: &Request,
    now: Timestamp,
) -> Result<Call, ApiError> {
    Ok(Call::Write(Box::new(write_call(format, encoding, request, now)?)))
}

/// A write with the options that all formats share.
fn write_call(
    format: Format,
    encoding: Encoding,
    request: &Request,
    now: Timestamp,
) -> Result<WriteCall, ApiError> {
    let options = write_options(request)?;
    let mut map = TagMap::of(&request.headers, &request.query)?;
    if let Some(user) = &request.user {
        map = TagMap::with_tenant_labels(map, user);
    }
    let metric_type = metric_type(request)?;
    let user = request.user.clone();
    Ok(WriteCall { format, encoding, now, map, user, metric_type, database: None, options })
}
