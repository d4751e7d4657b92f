//! The HTTP handler of one core: a request becomes a call, its result a response.
//!
//! A panic while handling a request fails only that request, with 500, because such work changes
//! nothing that outlives it. Storing does, so a panic there exits the node ([`DbNode`]). The
//! request's body is saved first, so that the node rejects it from then on
//! ([`m3_state::quarantine`]).
//!
//! [`DbNode`]: m3_dbnode::storage::DbNode

mod import;

use crate::error::reject;
use crate::status::rejections::WriteFailure;
use crate::{CallHandler, HalfStored, listing};
use m3_access::{Access, Denied};
use m3_coordinator::queries::{QueryDetails, QueryGuard};
use m3_formats::Format;
use m3_http::api::route::{Admission, OriginCheck, import_kind};
use m3_http::api::{Api, ApiError, Call, ErrorKind, Listener, Reply, WriteCall, source_of};
use m3_http::cors::Cors;
use m3_http::gzip;
use m3_http::message::{Method, Request, Response, TransferGuard};
use m3_http::reply::{ReplyFormat, Writers};
use m3_http::server::{self, BodyStream, Handler, ServerLimits, ServerStats};
use m3_io::budget::Budget;
use m3_io::net::tls::Protocols;
use m3_io::net::{AcceptError, TcpListener};
use m3_io::panics::{self, Panicked};
use m3_io::{Either, Gate, failpoint, in_slices, race};
use m3_metric::{ErrorCode, Timestamp, User};
use m3_remotes::{FORWARDS_TO, SAMPLES_REJECTED};
use std::pin::{Pin, pin};
use std::rc::Rc;
use std::sync::Arc;

/// `Retry-After` seconds for a login that was rejected because too many were pending.
const BUSY_RETRY_S: u32 = 1;

/// The handler of one listener.
pub struct HttpHandler {
    listener: Listener,
    api: Rc<Api>,
    calls: Rc<CallHandler>,
    /// `None` if there is no web configuration file.
    access: Option<Rc<Access>>,
    origins: OriginCheck,
}

impl HttpHandler {
    pub fn new(
        listener: Listener,
        api: Rc<Api>,
        calls: Rc<CallHandler>,
        access: Option<Rc<Access>>,
        origins: OriginCheck,
    ) -> Self {
        Self { listener, api, calls, access, origins }
    }

    /// Serves the connections of `socket` until `stop` closes. The future is boxed so that all
    /// endpoints are compiled in this crate, and not in the one that awaits it.
    #[inline(never)]
    pub fn serve(
        self,
        socket: TcpListener,
        limits: ServerLimits,
        stats: Rc<ServerStats>,
        budget: Arc<Budget>,
        stop: Gate,
    ) -> Pin<Box<dyn Future<Output = Result<(), AcceptError>>>> {
        Box::pin(server::serve(socket, limits, Rc::new(self), stats, budget, stop))
    }

    /// Finds out who sends a request, and whether they may.
    async fn check_access(&self, request: &mut Request) -> Result<(), ApiError> {
        request.is_local = self.origins.is_local(request);
        if let Some(access) = &self.access {
            self.authenticate(access, request).await?;
        }
        self.origins.check(self.listener, request)?;
        self.api.authorize(self.listener, request)?;

        // Last, since the checks above must not mistake a tenant's name for an authenticated user.
        self.calls.identify_tenants(&self.api, self.listener, request)
    }

    /// Applies the rate limit, and sets the user of a request.
    async fn authenticate(&self, access: &Access, request: &mut Request) -> Result<(), ApiError> {
        let wanted = Admission::wanted(self.listener, request);
        if !wanted.is_some_and(Admission::is_probe) && !access.is_within_rate_limit() {
            let words =
                "too many requests: the rate_limit in the file of --web.config.file is exceeded";
            return Err(ApiError::exhausted(words));
        }
        if !access.rules().config.has_users() {
            return Ok(());
        }
        if wanted.is_some_and(Admission::is_open) {
            request.user = Some(Arc::new(User::nobody()));
            return Ok(());
        }

        if let Some(wanted) = wanted {
            wanted.adopt_url_credentials(request);
        }

        let user = match access.cached_user(request) {
            Some(user) => user,
            None => access.log_in(request).await.map_err(|denied| match denied {
                Denied::Unknown => ApiError::new(
                    ErrorKind::Unauthorized,
                    "a user's name and password are needed (Authorization: Basic), or a token \
                     (Authorization: Bearer); the request's credentials are missing or wrong",
                ),
                Denied::Busy => ApiError::unavailable(
                    "too many logins are being checked: try again in a moment",
                    BUSY_RETRY_S,
                ),
            })?,
        };

        request.user = Some(user);
        Ok(())
    }

    /// Runs a call, and turns a panic into an error. For a read, it stores a guard in `listed`.
    /// Until that guard is dropped, the read is listed as running, and counts against its tenant's
    /// limit on concurrent queries.
    async fn run_call(
        &self,
        call: Call,
        request: &Request,
        listed: &mut Option<Rc<QueryGuard>>,
    ) -> Result<Reply, ApiError> {
        let is_write = matches!(call, Call::Write(_));
        let result = if let Some(details) = listing::details_of(&call) {
            let details = QueryDetails { source: source_of(request), ..details };
            let mut read = Box::pin(self.calls.read(call, request, details, listed));

            // A read is dropped when its client disconnects. Any other call continues.
            match race(panics::catch_future(read.as_mut()), request.client_gone()).await {
                Either::Left(result) => result,
                Either::Right(()) => return Err(listing::canceled()),
            }
        } else {
            panics::catch_future(pin!(self.calls.handle(call, &request.body))).await
        };

        if let Some(half_stored) = self.calls.writes.half_stored.take() {
            self.crash(half_stored, request).await;
        }

        result.unwrap_or_else(|panicked| {
            if is_write {
                // The panic may have left the routing cache inconsistent.
                self.calls.core.coordinator.writer.forget_routes();
            }
            Err(internal(&panicked))
        })
    }

    /// Serializes the response to a read, yielding regularly. With tenants, serializing and
    /// compressing use the tenant's own time slices: both may take longer than the query, and must
    /// not delay other tenants.
    async fn render_in_turns(
        &self,
        shape: &ReplyFormat,
        reply: Reply,
        request: &Request,
    ) -> Response {
        failpoint("render", b"");
        let coordinator = &self.calls.core.coordinator;
        let scope = request.user.as_ref().and_then(|user| user.tenants.as_ref());
        let tenants = scope.map_or(&[][..], |of| &of.names);

        let pool = self.calls.core.shared.queries.pool();
        if let Reply::Value { value, .. } = &reply
            && let Some(writers) = Writers::of(value, &pool, gzip::is_accepted(request))
        {
            let render = Box::pin(shape.render_in_slices(reply, Some(writers)));
            let rendered = coordinator.compute(tenants, render, &pool).await;
            return rendered.unwrap_or_else(|error| shape.render(Err(reject(error))));
        }

        let render = pin!(shape.render_in_slices(reply, None));
        if coordinator.catalog().tenants.is_none() {
            return in_slices(render).await;
        }

        let mut turn = coordinator.turn_of(tenants).await;
        let mut response = turn.run(render).await;
        gzip::deflate_in_slices(request, &mut response, async || turn.next_if_over().await).await;
        response
    }

    /// After a panic while a write was being stored: saves the request's body, so that the node
    /// rejects it in future, and exits the process.
    async fn crash(&self, half_stored: HalfStored, request: &Request) -> ! {
        let HalfStored(panicked) = half_stored;
        self.calls.core.shared.quarantine.keep(request.body.clone(), &panicked).await;
        panics::abort_on_panic(|| panic!("storing a request panicked: {}", panicked.text))
    }

    /// Rejects a write whose body has crashed the node before.
    fn check_quarantine(&self, request: &Request) -> Result<(), ApiError> {
        match self.calls.core.shared.quarantine.find(&request.body) {
            None => Ok(()),
            Some(file) => Err(ApiError::bad_data(format!(
                "this body crashed the node when it was stored before, and is rejected since then. It \
                 is saved as {} with the reason beside it: please report it. To try it again, move \
                 both files away and restart the node",
                file.display()
            ))),
        }
    }
}

/// Whether a write is a remote write that another m3ring cluster or standalone node (a site)
/// forwards. A forwarded request to another protocol's endpoint does not count: its errors come
/// from the wrong URL, not from its samples.
fn is_from_site(call: &WriteCall) -> bool {
    call.options.forwarded_by.is_some() && call.format == Format::RemoteWrite
}

/// How many samples of a write are rejected, if some are and all others are stored.
fn rejected_for_good(result: &Result<Reply, ApiError>) -> Option<u64> {
    let Ok(Reply::Write(outcome) | Reply::Filtered(outcome, _)) = result else { return None };
    let count = outcome.bad.count + outcome.exhausted.count;
    (count > 0 && outcome.retryable_count() == 0).then_some(count)
}

fn internal(panicked: &Panicked) -> ApiError {
    ApiError::internal(panicked.to_string())
}

impl Handler for HttpHandler {
    fn protocols(&self) -> Protocols {
        self.listener.protocols()
    }

    fn rewrite(&self, request: &mut Request) {
        self.api.rewrite(self.listener, request);
    }

    async fn admit(&self, request: &mut Request) -> Result<(), Response> {
        let admitted = self.check_access(request).await;
        admitted.map_err(|error| Api::reject(self.listener, request, error))
    }

    fn admit_body(&self, request: &Request, bytes: usize) -> Result<TransferGuard, String> {
        self.calls.begin_transfer(request, bytes).map_err(|why| why.to_string())
    }

    fn cors(&self, request: &Request) -> Cors {
        // Prometheus lets other origins read only its API, and not `/federate` or `/metrics`.
        let exposure = self.calls.core.shared.settings.config.exposure;
        if exposure.is_like_prometheus && !request.path.contains("/api/v1/") {
            return Cors::SameOrigin;
        }
        self.origins.cors(request)
    }

    fn complete(&self, response: &mut Response) {
        // Earlier releases send no error code header, so a client would take an error without one
        // for the response of such a release.
        if response.status >= 400 && response.header(ErrorCode::HEADER).is_none() {
            response.push_header(ErrorCode::HEADER, ErrorCode::Other.name());
        }

        let Some(access) = &self.access else { return };
        for (name, value) in &access.rules().config.headers {
            // The web UI's own headers, such as its content security policy, take precedence.
            if response.header(name).is_none() {
                response.push_header(name, value.clone());
            }
        }
    }

    fn streams_body(&self, request: &Request) -> bool {
        import_kind(self.listener, request).is_some()
    }

    async fn handle_streamed(&self, request: &mut Request, body: &mut BodyStream<'_>) -> Response {
        Box::pin(self.import(request, body)).await
    }

    async fn handle(&self, request: &mut Request) -> Response {
        let now = Timestamp(self.calls.core.coordinator.now_ns());
        let quarantined = self.check_quarantine(request).err();
        let routed = panics::catch(|| {
            failpoint("route", b"");
            self.api.route(self.listener, request, now)
        });
        let routed = match routed {
            Ok(routed) => routed,
            Err(panicked) => return ReplyFormat::plain(request).render(Err(internal(&panicked))),
        };
        let is_write = matches!(routed.call, Ok(Call::Write(_)));
        let is_of_site = matches!(&routed.call, Ok(Call::Write(call)) if is_from_site(call));
        let is_import = matches!(&routed.call, Ok(Call::Write(call)) if call.options.is_import);
        let mut listed = None;
        let result = match (quarantined, routed.call) {
            (Some(error), _) | (None, Err(error)) => Err(error),
            (None, Ok(call)) => self.run_call(call, request, &mut listed).await,
        };
        let failure = if is_write { WriteFailure::of(&result) } else { None };
        let rejected = rejected_for_good(&result).filter(|_| is_of_site || is_import);
        let rendered = match (result, &listed) {
            (Ok(reply), Some(_)) => {
                let mut render = Box::pin(self.render_in_turns(&routed.shape, reply, request));
                panics::catch_future(render.as_mut()).await
            }
            (result, _) => panics::catch(|| {
                failpoint("render", b"");
                routed.shape.render(result)
            }),
        };
        let mut response = rendered.unwrap_or_else(|panicked| {
            ReplyFormat::plain(request).render(Err(internal(&panicked)))
        });
        // Only responses to reads count against the client's limit on responses being sent. The
        // response to a request that changes something is always sent, since the change has taken
        // effect.
        if listed.is_some() || request.method == Method::Get {
            match self.calls.begin_transfer(request, response.body.len()) {
                Ok(guard) => response.guard = guard,
                Err(why) => {
                    response = routed.shape.render(Err(ApiError::exhausted(why.to_string())))
                }
            }
        }

        if is_of_site {
            response.push_header(FORWARDS_TO, self.calls.writes.relay.header());
        }

        if let Some(count) = rejected {
            response.push_header(SAMPLES_REJECTED, count.to_string());
            if is_of_site {
                // Another m3ring that forwards writes retries a 429 forever, so one series over the
                // limit would block all its other samples.
                response.status = 400;
            }
        }

        if let Some(failure) = failure {
            self.calls.writes.record_failure(failure, response.status, request);
        }
        response
    }
}
