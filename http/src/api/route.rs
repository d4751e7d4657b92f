//! Routing: from a path and a method to a validated [`Call`].
//!
//! One file (`table`) lists and describes every route; `/routes`, the 405's `Allow`, `openapi`
//! and `lookup` all read it. The most frequent routes come first. Parameters are parsed in
//! `calls` (queries), `write` and `admin`. Routes that need nothing from the node are handled here.
//!
//! Always holds: a request matches at most one route; GET implies HEAD.

use super::build::build_info;
use super::options::{self, LimitParam, query_options};
use super::{
    AdminCall, AdminRoute, ApiError, ApiSettings, Call, EngineName, MetadataCall, QueryOptions,
    Reply, SnapshotCall, SyntaxCall, WebUiCall, form, inflate, narrowing,
};
use crate::message::{Method, Request};
use crate::reply::{JSON, ReplyFormat};
use m3_io::net::tls::Protocols;
use m3_metric::limits::{ADMIN_BODY_BYTES_MAX, FORM_BYTES_MAX, READ_REQUEST_BYTES_MAX};
use m3_metric::{Caller, Permission, Timestamp};

mod admin;
mod admission;
mod aggregator;
mod calls;
mod description;
mod export;
mod exposure;
mod find;
mod graphite;
mod local;
mod lookup;
mod openapi;
mod origin;
mod params;
mod placements;
mod rewrite;
mod ruler;
mod rules;
mod status;
mod table;
mod tenant;
mod write;

pub use admission::Admission;
pub use exposure::Exposure;
use lookup::Target;
pub use lookup::routes;
pub use origin::{AllowedOrigins, CorsOrigins, OriginCheck};
pub use table::ImportKind;
pub use table::OTLP_PATH;
use table::{Kind, StatusEndpoint, about};
pub use tenant::{TENANT_HEADER, reject_tenant};
pub use write::{import_kind, write_format};

/// The listener that received a request.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Listener {
    /// Port 7201: the API.
    Api,
    /// Port 7203: the node's own metrics.
    Metrics,
    /// Port 6001: what M3's aggregator serves to operators.
    Aggregator,
    /// Port 7202: reads of this site's data alone, for other sites.
    Sites,
    /// Port 9002 of a node with a coordinator: the probes of M3DB.
    Probes,
    /// Port 4317: OTLP alone.
    Otlp,
}

impl Listener {
    /// The HTTP versions that this listener accepts, and which it prefers. HTTP/2 serves only gRPC,
    /// so the API listener prefers HTTP/1, lest browsers and Prometheus choose HTTP/2.
    #[must_use]
    pub const fn protocols(self) -> Protocols {
        match self {
            Self::Api => Protocols::PreferHttp1,
            Self::Otlp => Protocols::PreferHttp2,
            Self::Metrics | Self::Aggregator | Self::Sites | Self::Probes => Protocols::Http1,
        }
    }
}

/// The router of one core.
#[derive(Debug)]
pub struct Api {
    settings: ApiSettings,
}

/// The result of routing a request.
#[derive(Debug)]
pub struct Routed {
    /// How the response is serialized.
    pub shape: ReplyFormat,
    pub call: Result<Call, ApiError>,
}

impl Api {
    #[must_use]
    pub const fn new(settings: ApiSettings) -> Self {
        Self { settings }
    }

    /// Finds the route of a request that [`Self::authorize`] has admitted, and parses its
    /// parameters. A write's body stays in the request; an admin call takes it.
    pub fn route(&self, listener: Listener, request: &mut Request, now: Timestamp) -> Routed {
        if listener == Listener::Sites {
            request.headers.push("m3-fanout", b"none");
        }

        let path = std::mem::take(&mut request.path);
        let routed = match lookup::find(listener, &path, request.method) {
            Ok((kind, target)) => {
                let mut shape = ReplyFormat::new(target.template, about(kind).family, request);
                let call = check_narrowing(kind, &target, request)
                    .and_then(|()| check_dry_run(kind, request))
                    .and_then(|()| self.call(kind, &target, request, now, &mut shape))
                    // Check again, since the parameters in a form body are known only now.
                    .and_then(|call| check_narrowing(kind, &target, request).map(|()| call));
                Routed { shape, call }
            }
            Err(error) => {
                let call = self.redirect(listener, &path, request).ok_or(error);
                Routed { shape: ReplyFormat::plain(request), call }
            }
        };

        request.path = path;
        routed
    }

    /// The sender of `request`: its user's tenants, and the configured default for which series a
    /// query may see.
    fn caller(&self, request: &Request) -> Caller {
        let mut caller = self.settings.caller.clone();
        if let Some(user) = &request.user {
            caller.tenants.clone_from(&user.tenants);
        }
        caller
    }

    /// Rejects a search without a range if the configuration requires one.
    fn check_range_given(&self, kind: Kind, request: &Request) -> Result<(), ApiError> {
        let needed = match kind {
            Kind::Labels => self.settings.labels_need_range,
            Kind::Series => self.settings.series_need_range,
            _ => false,
        };

        let missing = |name: &&str| request.query.filled(name).is_none();
        match ["start", "end"].iter().find(|name| needed && missing(name)) {
            Some(name) => Err(ApiError::bad_parameter(
                name,
                "this node requires start and end on this endpoint",
            )),
            None => Ok(()),
        }
    }

    fn call(
        &self,
        kind: Kind,
        target: &Target<'_>,
        request: &mut Request,
        now: Timestamp,
        shape: &mut ReplyFormat,
    ) -> Result<Call, ApiError> {
        options::check_json_headers(request)?;
        match kind {
            Kind::RemoteWrite => Self::remote_write(request, now, shape),
            Kind::JsonWrite => self.json_write(request, now),
            Kind::InfluxWrite | Kind::Influx2Write => self.influx_write(request, now),
            Kind::InfluxQuery => self.influx_query(target, request),
            Kind::TextWrite => Self::text_write(request, now),
            Kind::Import(_) => Self::import(request, now),
            Kind::OtlpWrite => Self::otlp_write(request, target.template == OTLP_PATH, now, shape),
            Kind::Query | Kind::QueryRange => {
                let pinned = target.engine;
                if pinned.is_none() {
                    shape.echo_engine(options::engine(request));
                }

                let options = self.query_options(request, pinned, LimitParam::Truncate)?;
                shape.follow(&options);
                if kind == Kind::Query {
                    return calls::query(request, now, options).map(Call::Query);
                }

                let call = calls::query_range(request, now, options)?;
                if call.options.engine == EngineName::M3Query {
                    shape.step_size_ms = Some(call.step_ms);
                }
                if pinned.is_none() {
                    shape.echo_engine(call.options.engine);
                }
                Ok(Call::QueryRange(call))
            }
            Kind::Labels | Kind::LabelValues | Kind::Series | Kind::DeleteSeries => {
                let options = self.query_options(request, None, LimitParam::Truncate)?;
                shape.follow(&options);
                self.check_range_given(kind, request)?;

                let metadata = calls::metadata(request, now, options)?;
                match kind {
                    Kind::Labels => Ok(Call::Labels(metadata)),
                    Kind::Series => calls::require_selector(metadata).map(Call::Series),
                    Kind::DeleteSeries => calls::require_selector(metadata).map(Call::DeleteSeries),
                    _ => Ok(Call::LabelValues {
                        name: calls::unescape_name(target.id.unwrap_or_default()),
                        metadata,
                    }),
                }
            }
            Kind::Exemplars => {
                let options = self.query_options(request, None, LimitParam::Fetch)?;
                shape.follow(&options);
                calls::exemplars(request, now, options).map(Call::Exemplars)
            }
            Kind::Search => {
                let options = self.query_options(request, None, LimitParam::Fetch)?;
                shape.follow(&options);
                let call = calls::search(request, now, options)?;
                shape.names_only = call.names_only;
                Ok(Call::Search(call))
            }
            Kind::Export(kind) => self.export(kind, request, now),
            Kind::Find(sought) => self.find(sought, request, now),
            Kind::Graphite(endpoint) => self.graphite(endpoint, target, request, now, shape),
            Kind::RemoteRead | Kind::Fragments => self.binary_read(kind, request, now, shape),
            Kind::Status(endpoint) => self.status(endpoint, request, now),
            Kind::Federate => {
                let options = self.query_options(request, None, LimitParam::Fetch)?;
                shape.follow(&options);
                shape.negotiate(request);
                let call = calls::metadata(request, now, options)?;
                Ok(Call::Federate(MetadataCall { end_ms: now.to_ms(), ..call }))
            }
            Kind::Syntax(view) => {
                self.read_form(request)?;
                let text = calls::text_of(request)?;
                Ok(Call::Syntax(SyntaxCall { text, view }))
            }
            Kind::Snapshot | Kind::SnapshotNamed => self.snapshot(target, request),
            Kind::LogLevel => self.log_level(request).map(Call::LogLevel),
            Kind::Admin(route) => self.admin(route, target, request),
            Kind::WebUi => Ok(Call::WebUi(web_ui_call(target, request))),
            Kind::Ruler(endpoint) => self.ruler(endpoint, target, request),
            Kind::Ready => calls::ready(request),
            Kind::Metadata => calls::families(request, self.caller(request)),
            Kind::Aggregator(endpoint) => Ok(aggregator::call(endpoint, request.method)),
            _ => Ok(self.plain(kind)),
        }
    }

    /// Parses a remote read, or another cluster's request to evaluate parts of a query
    /// (`Fragments`). The body is never a form, although curl declares it as one.
    fn binary_read(
        &self,
        kind: Kind,
        request: &mut Request,
        now: Timestamp,
        shape: &mut ReplyFormat,
    ) -> Result<Call, ApiError> {
        let limit = READ_REQUEST_BYTES_MAX.min(self.settings.body_decoded_bytes_max);
        self.inflate(request, limit)?;

        let options = self.fetch_options(request, None, LimitParam::Fetch)?;
        shape.follow(&options);
        if kind == Kind::Fragments {
            return Ok(Call::Fragments(QueryOptions { is_local: true, ..options }));
        }

        let call = calls::remote_read(request, now, options, limit)?;
        shape.is_streamed = call.is_streamed;
        Ok(Call::RemoteRead(call))
    }

    fn admin(
        &self,
        route: AdminRoute,
        target: &Target<'_>,
        request: &mut Request,
    ) -> Result<Call, ApiError> {
        self.inflate(request, ADMIN_BODY_BYTES_MAX)?;
        let caller = self.caller(request);
        let is_first_setup = exposure::is_first_setup(route, request.method)
            && !self.settings.exposure.permissions_of(request).admin;
        let call = admin::admin(route, target, caller, request);
        Ok(Call::Admin(Box::new(AdminCall { is_first_setup, ..call })))
    }

    /// Decompresses the body and adds its form fields to the request's parameters, then parses the
    /// query options.
    fn query_options(
        &self,
        request: &mut Request,
        pinned: Option<EngineName>,
        limit: LimitParam,
    ) -> Result<QueryOptions, ApiError> {
        self.read_form(request)?;
        self.fetch_options(request, pinned, limit)
    }

    /// Inflates the body and adds the form in it to the parameters.
    fn read_form(&self, request: &mut Request) -> Result<(), ApiError> {
        self.inflate(request, FORM_BYTES_MAX)?;
        if request.method != Method::Get {
            form::merge(request).map_err(|why| ApiError::bad_data(why.to_string()))?;
        }
        Ok(())
    }

    /// The options of a request, with the node's defaults where it has none.
    fn fetch_options(
        &self,
        request: &Request,
        pinned: Option<EngineName>,
        limit: LimitParam,
    ) -> Result<QueryOptions, ApiError> {
        let caller = self.caller(request);
        let default = self.settings.query_timeout;
        let mut options = query_options(request, caller, pinned, default, limit)?;
        options.limits.metric_stats.get_or_insert(self.settings.metric_stats_max);
        Ok(options)
    }

    /// Parses a snapshot request; for a deletion the path has the name.
    fn snapshot(&self, target: &Target<'_>, request: &mut Request) -> Result<Call, ApiError> {
        if let Some(name) = target.id {
            return Ok(Call::Snapshot(SnapshotCall::Remove(name.to_owned())));
        }

        self.read_form(request)?;
        let skips_head = request.query.filled("skip_head").map(options::parse_bool).transpose();
        let skips_head = skips_head.map_err(|why| {
            ApiError::bad_parameter("skip_head", &format!("unable to parse boolean: {why}"))
        })?;
        let skips_head = skips_head.unwrap_or_default();
        Ok(Call::Snapshot(SnapshotCall::Make { skips_head }))
    }

    /// The log level that a request sets; GET and HEAD set none.
    fn log_level(&self, request: &mut Request) -> Result<Option<String>, ApiError> {
        if matches!(request.method, Method::Get | Method::Head) {
            return Ok(None);
        }
        self.read_form(request)?;
        match request.query.filled("level") {
            Some(level) => Ok(Some(level.to_owned())),
            None => Err(ApiError::bad_parameter("level", "name one, as in level=debug")),
        }
    }

    /// Inflates a gzip-encoded body of at most `limit` bytes, the most that the route can use, so
    /// that a decompression bomb is stopped there.
    fn inflate(&self, request: &mut Request, limit: usize) -> Result<(), ApiError> {
        let limit = limit.min(self.settings.body_decoded_bytes_max);
        inflate::inflate_request(request, limit)
    }

    fn plain(&self, kind: Kind) -> Call {
        let data = |json: &str| Call::Immediate(Reply::Data(json.to_owned()));
        match kind {
            Kind::Health => Call::Health,
            Kind::Bootstrapped { is_required } => Call::Bootstrapped { is_required },
            Kind::CleanTombstones => Call::CleanTombstones,
            Kind::AcceptLoss => Call::AcceptLoss,
            Kind::InfluxPing | Kind::NoStream => Call::Immediate(Reply::Done),
            Kind::Alive => Call::Alive(Reply::Text("m3ring is healthy.\n".to_owned())),
            Kind::ReadyText => Call::ReadyText,
            Kind::Metrics => Call::Metrics,
            Kind::Routes => Call::Immediate(Reply::Routes(routes())),
            Kind::OpenApi => {
                let body = openapi::document(self.settings.version).into_bytes();
                Call::Immediate(Reply::Admin { status: 200, content_type: JSON, body })
            }
            Kind::BuildInfo => data(&build_info(self.settings.version, self.settings.revision)),
            _ => data("[]"),
        }
    }
}

/// Validates the parameters that narrow a request to some series: extra labels and filters.
/// Endpoints that always cover all series reject them.
fn check_narrowing(kind: Kind, target: &Target<'_>, request: &Request) -> Result<(), ApiError> {
    // Skip this check for writes: a misspelled restriction exposes nothing there, and the sender
    // would drop the rejected samples.
    if target.permission != Some(Permission::Write) {
        narrowing::check_spelling(request)?;
    }
    if kind == Kind::DeleteSeries {
        narrowing::check_deletion(request)?;
    }
    if about(kind).allows_tenants { Ok(()) } else { narrowing::reject(request) }
}

/// Rejects the header `Dry-Run` at the endpoints that destroy data and would ignore it.
fn check_dry_run(kind: Kind, request: &Request) -> Result<(), ApiError> {
    let destroys = matches!(
        kind,
        Kind::DeleteSeries
            | Kind::SnapshotNamed
            | Kind::Status(StatusEndpoint::RetentionForce | StatusEndpoint::BucketForget)
    );
    if destroys && admin::is_dry_run(request) { Err(ApiError::no_dry_run()) } else { Ok(()) }
}

/// The requested file of the web UI; a path without a file name is the index page.
fn web_ui_call(target: &Target<'_>, request: &Request) -> WebUiCall {
    let accepted = request.headers.get("accept-encoding").unwrap_or_default();
    WebUiCall {
        name: target.id.unwrap_or("index.html").to_owned(),
        takes_gzip: accepted.split(',').any(|name| name.trim() == "gzip"),
        known: request.headers.get("if-none-match").map(str::to_owned),
    }
}

#[cfg(test)]
mod tests;
