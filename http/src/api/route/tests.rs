//! Routes: which call a request becomes, and which requests get their response at once.

use super::*;
use crate::api::{AdminRoute, Service, WriteOptions};
use crate::reply::JSON;
use m3_formats::influx::Precision;
use m3_formats::{Encoding, Format, remote_read};
use m3_metric::{MatchOp, Matcher, Permission, Permissions, User};
use std::sync::Arc;
use std::time::Duration;

const NOW: Timestamp = Timestamp(1_700_000_000_500_000_000);

fn route_request(method: Method, target: &str, headers: &[(&str, &str)], body: &[u8]) -> Routed {
    let mut request = Request { method, body: body.to_vec(), ..Request::default() };
    crate::wire::target::split(target, &mut request.path, &mut request.query).unwrap();
    headers.iter().for_each(|(name, value)| request.headers.push(name, value.as_bytes()));
    Api::new(ApiSettings::default()).route(Listener::Api, &mut request, NOW)
}

fn get(target: &str) -> Call {
    route_request(Method::Get, target, &[], b"").call.unwrap_or_else(|e| panic!("{target}: {e}"))
}

fn rejected(target: &str) -> (u16, String) {
    let routed = route_request(Method::Get, target, &[], b"");
    let error = routed.call.expect_err(target);
    (error.kind.status(), error.message)
}

const FORM: (&str, &str) = ("Content-Type", "application/x-www-form-urlencoded");

#[test]
fn instant_queries() {
    let Call::Query(call) = get("/api/v1/query?query=up&time=1700000000.123") else { panic!() };
    assert_eq!((call.text.as_str(), call.time_ms), ("up", 1_700_000_000_123));
    assert_eq!(call.options.timeout, Duration::from_secs(30));
    let Call::Query(call) = get("/api/v1/query?query=up") else { panic!() };
    assert_eq!(call.time_ms, 1_700_000_000_500);

    let routed = route_request(Method::Post, "/api/v1/query?query=b", &[FORM], b"query=a&time=1");
    let Ok(Call::Query(call)) = routed.call else { panic!() };
    assert_eq!((call.text.as_str(), call.time_ms), ("a", 1_000));
    for target in ["/api/v1/query?query=up&time=x", "/m3query/api/v1/query"] {
        assert_eq!(rejected(target).0, 400);
    }

    assert_eq!(
        rejected("/api/v1/query?query=up&time=yesterday").1,
        "invalid parameter \"time\": cannot parse \"yesterday\" to a valid timestamp"
    );
    assert_eq!(
        rejected("/api/v1/query").1,
        "invalid parameter \"query\": unknown position: parse error: no expression found in input"
    );
}

#[test]
fn entries_of_the_metric_stats_are_as_configured_unless_the_request_says() {
    let api = Api::new(ApiSettings { metric_stats_max: 7, ..ApiSettings::default() });
    for (header, wanted) in [(None, 7), (Some("2"), 2)] {
        let mut request = Request::default();
        let target = "/api/v1/query?query=up";
        crate::wire::target::split(target, &mut request.path, &mut request.query).unwrap();
        if let Some(text) = header {
            request.headers.push("M3-Limit-Max-Metric-Metadata-Stats", text.as_bytes());
        }

        let Ok(Call::Query(call)) = api.route(Listener::Api, &mut request, NOW).call else {
            panic!()
        };

        assert_eq!(call.options.limits.metric_stats, Some(wanted));
    }
}

#[test]
fn range_queries() {
    let target = "/api/v1/query_range?query=up&start=1&end=2024-05-06T07:08:09Z&step=1w";
    let Call::QueryRange(call) = get(target) else { panic!() };
    assert_eq!((call.start_ms, call.end_ms, call.step_ms), (1_000, 1_714_979_289_000, 604_800_000));

    // Parameters in the URL of a POST without a body.
    let routed = route_request(Method::Post, target, &[], b"");
    assert!(matches!(routed.call, Ok(Call::QueryRange(_))));

    for (target, part) in [
        ("?query=up&end=1&step=1", "invalid parameter \"start\": cannot parse \"\""),
        ("?query=up&start=1&step=1", "invalid parameter \"end\": cannot parse \"\""),
        ("?query=up&start=2&end=1&step=1", "end timestamp must not be before start time"),
        (
            "?query=up&start=1&end=2",
            "invalid parameter \"step\": cannot parse \"\" to a valid duration",
        ),
        ("?query=up&start=1&end=2&step=abc", "cannot parse \"abc\" to a valid duration"),
        ("?query=up&start=1&end=2&step=0", "zero or negative query resolution step widths"),
        ("?query=up&start=1&end=2&step=-1", "zero or negative query resolution step widths"),
        ("?query=up&start=0&end=11001&step=1", "exceeded maximum resolution of 11,000 points"),
        ("?query=+&start=0&end=1&step=1", "no expression found"),
    ] {
        let (status, message) = rejected(&format!("/api/v1/query_range{target}"));
        assert!(status == 400 && message.contains(part), "{target}: {message}");
    }

    get("/api/v1/query_range?query=up&start=0&end=11000&step=1");
    // The whole of time in one step does not overflow.
    get("/api/v1/query_range?query=up&start=-292273086-05-16T16:47:06Z&end=1e300&step=100y");
}

#[test]
fn prefixes_pin_the_engine() {
    let routed = route_request(
        Method::Get,
        "/m3query/api/v1/query_range?query=a&start=0&end=1&step=30",
        &[],
        b"",
    );
    assert_eq!(routed.shape.step_size_ms, Some(30_000));

    let Ok(Call::QueryRange(call)) = routed.call else { panic!() };
    assert_eq!(call.options.engine, EngineName::M3Query);
    assert_eq!(routed.shape.render(Err(ApiError::internal("x"))).header("m3-engine"), None);

    let routed =
        route_request(Method::Get, "/prometheus/api/v1/query", &[("M3-Engine", "m3query")], b"");
    assert_eq!(routed.shape.render(routed.call.map(|_| unreachable!())).header("m3-engine"), None);

    let routed = route_request(Method::Get, "/api/v1/query", &[], b"");
    let response = routed.shape.render(routed.call.map(|_| unreachable!()));
    assert_eq!(response.header("m3-engine"), Some("prometheus"));
    assert_eq!(response.header("content-type"), Some(JSON));

    get("/prometheus/api/v1/labels");
    get("/prometheus/api/v1/status/buildinfo");
    assert_eq!(rejected("/prometheus/api/v1/prom/remote/read").0, 404);
    assert_eq!(rejected("/prometheus/health").0, 404);
}

#[test]
fn metadata_routes() {
    let Call::Labels(call) = get("/api/v1/labels?match[]=a&match[]=b&limit=40000") else {
        panic!()
    };

    assert_eq!(call.selectors, ["a", "b"]);
    assert_eq!(
        (call.start_ms, call.end_ms),
        (m3_metric::time::TIME_MS_MIN, m3_metric::time::TIME_MS_MAX)
    );
    assert_eq!((call.options.truncate, call.options.limits.series), (Some(40_000), None));

    let routed = route_request(Method::Post, "/api/v1/labels", &[FORM], b"match[]=x&start=1&end=2");
    let Ok(Call::Labels(call)) = routed.call else { panic!() };
    assert_eq!((call.selectors.len(), call.start_ms, call.end_ms), (1, 1_000, 2_000));
    let Call::LabelValues { name, .. } = get("/api/v1/label/U__http_2e_status__code/values") else {
        panic!()
    };

    assert_eq!(name, "http.status_code");
    let Call::LabelValues { name, .. } = get("/api/v1/label/__name__/values") else { panic!() };
    assert_eq!(name, "__name__");

    let Call::LabelValues { name, .. } = get("/api/v1/label/U__bad_zz_x/values") else { panic!() };
    assert_eq!(name, "U__bad_zz_x");
    assert_eq!(rejected("/api/v1/label//values").0, 404);
    assert_eq!(rejected("/api/v1/series"), (400, "no match[] parameter provided".to_owned()));

    let Call::Series(call) = get("/api/v1/series?match[]={a=\"b\"}") else { panic!() };
    assert_eq!(call.selectors, ["{a=\"b\"}"]);

    for path in ["labels?", "query?query=a", "query_range?query=a&start=1&end=2&step=1"] {
        assert_eq!(
            rejected(&format!("/api/v1/{path}&limit=-1")),
            (400, "invalid parameter \"limit\": limit must be non-negative".to_owned())
        );
    }

    let Call::Query(call) = get("/api/v1/query?query=a&limit=3") else { panic!() };
    assert_eq!((call.options.truncate, call.options.limits.series), (Some(3), None));
    let Call::Search(call) = get("/api/v1/search?query=code:.*&tag=a&tag=b&result=tagNamesOnly")
    else {
        panic!()
    };

    assert_eq!(call.matchers, [Matcher::new(MatchOp::Regex, "code", ".*")]);
    assert!(call.names_only && call.names == ["a", "b"]);
    for target in ["/api/v1/search", "/api/v1/search?query=x", "/api/v1/search?query=x:y&result=z"]
    {
        assert_eq!(rejected(target).0, 400);
    }
}

#[test]
fn writes_name_their_format_and_leave_the_body() {
    let write = |path, headers: &[(&str, &str)]| {
        let mut request = Request { method: Method::Post, ..Request::default() };
        request.path = String::from(path);
        request.body = b"body".to_vec();
        headers.iter().for_each(|(name, value)| request.headers.push(name, value.as_bytes()));
        let routed = Api::new(ApiSettings::default()).route(Listener::Api, &mut request, NOW);
        assert_eq!(request.body, b"body");

        match routed.call {
            Ok(Call::Write(call)) => Ok(call),
            Ok(other) => panic!("{other:?}"),
            Err(error) => Err(error.kind.status()),
        }
    };

    let path = "/api/v1/prom/remote/write";
    let snappy = ("Content-Encoding", "snappy");

    for path in [path, "/api/v1/write", "/prometheus/api/v1/write"] {
        let call = write(path, &[snappy]).unwrap();
        assert_eq!((call.format, call.map), (Format::RemoteWrite, None));
        assert_eq!(call.options, WriteOptions::default());
    }

    let zstd = ("Content-Encoding", "zstd");
    let v2 = ("Content-Type", "application/x-protobuf;proto=io.prometheus.write.v2.Request");
    assert_eq!(write(path, &[zstd]).unwrap().format, Format::RemoteWriteZstd);
    assert_eq!(write(path, &[snappy, v2]).unwrap().format, Format::RemoteWrite2);
    assert_eq!(write(path, &[zstd, v2]).unwrap_err(), 415);

    let ns = Format::Influx(Precision::default());
    let protobuf = ("Content-Type", "application/x-protobuf");
    let gzip = ("Content-Encoding", "gzip");

    for (path, headers, format) in [
        ("/api/v1/influxdb/write", [FORM, gzip], ns),
        ("/write", [FORM, gzip], ns),
        ("/api/v2/write", [FORM, gzip], ns),
        ("/api/v1/import/prometheus", [FORM, gzip], Format::PrometheusText),
        ("/api/v1/otlp/v1/metrics", [protobuf, gzip], Format::Otlp),
        ("/api/v1/otlp/v1/metrics", [("Content-Type", "application/json"), gzip], Format::OtlpJson),
    ] {
        let call = write(path, &headers).unwrap();
        assert_eq!((call.format, call.encoding, call.now), (format, Encoding::Gzip, NOW));
        assert_eq!(write(path, &headers[..1]).unwrap().encoding, Encoding::Identity, "{path}");
        assert_eq!(write(path, &[headers[0], snappy]).unwrap().encoding, Encoding::Snappy);
        assert_eq!(write(path, &[headers[0], zstd]).unwrap().encoding, Encoding::Zstd);
        assert_eq!(write(path, &[headers[0], ("Content-Encoding", "br")]).unwrap_err(), 415);
    }

    assert_eq!(write("/api/v1/otlp/v1/metrics", &[FORM]).unwrap_err(), 415);
    let mapped = ("M3-Map-Tags-JSON", r#"{"tagMappers":[{"write":{"tag":"a","value":"b"}}]}"#);
    assert!(write(path, &[mapped]).unwrap().map.is_some());
    assert_eq!(write("/api/v1/json/write", &[FORM]).unwrap().format, Format::Json);
}

#[test]
fn a_header_of_json_has_a_bound_of_its_own() {
    let wide = format!("[{}0]", "0,".repeat(100_000));
    for (method, path, name) in [
        (Method::Get, "/api/v1/query?query=a", "M3-Restrict-By-Tags-JSON"),
        (Method::Get, "/api/v1/labels", "M3-Restrict-By-Tags-JSON"),
        (Method::Post, "/api/v1/json/write", "M3-Map-Tags-JSON"),
        (Method::Post, "/api/v1/prom/remote/write", "M3-Map-Tags-JSON"),
    ] {
        let error = route_request(method, path, &[(name, &wide)], b"").call.unwrap_err();
        assert_eq!(error.kind.status(), 400);
        let want = format!("header {name} is 200003 bytes long, at most 131072 are allowed");
        assert_eq!(error.message, want);
    }
}

#[test]
fn admin_routes() {
    let call = |method, target: &str| {
        let headers = [("Cluster-Environment-Name", "other"), ("Dry-Run", "true"), FORM];
        match route_request(method, target, &headers, b"{}").call {
            Ok(Call::Admin(call)) => call,
            other => panic!("{target}: {other:?}"),
        }
    };
    let create = call(Method::Post, "/api/v1/database/create");
    assert_eq!((create.route, create.body.as_slice()), (AdminRoute::DatabaseCreate, &b"{}"[..]));
    assert_eq!((create.environment.as_deref(), create.zone), (Some("other"), None));
    assert!(create.dry_run && !create.force);

    let ready = call(Method::Post, "/api/v1/services/m3db/namespace/ready");
    assert_eq!(ready.route, AdminRoute::NamespaceReady);

    let delete = call(Method::Delete, "/api/v1/services/m3db/namespace/default?force=true");
    assert_eq!((delete.route, delete.id.as_deref()), (AdminRoute::NamespaceNamed, Some("default")));
    assert!(delete.force);
    let list = call(Method::Get, "/api/v1/services/m3db/namespace?debug=true");
    assert_eq!((list.route, list.params.get("debug")), (AdminRoute::Namespace, Some("true")));

    let init = call(Method::Post, "/api/v1/services/m3aggregator/placement/init");
    assert_eq!(init.route, AdminRoute::PlacementInit(Service::M3aggregator));
    let one = call(Method::Delete, "/api/v1/services/m3coordinator/placement/a:1");
    assert_eq!(one.route, AdminRoute::PlacementInstance(Service::M3coordinator));
    assert_eq!(one.id.as_deref(), Some("a:1"));
    assert_eq!(call(Method::Get, "/api/v1/placement").route, AdminRoute::Placement(Service::M3db));
}

#[test]
fn unknown_paths_and_methods() {
    assert_eq!(rejected("/api/v1/nosuch").0, 404);
    assert_eq!(rejected("/api/v1/services/nosuch/placement").0, 404);
    for path in ["/api/v1/json/write", "/api/v1/prom/remote/write", "/api/v1/database/create"] {
        let error = route_request(Method::Get, path, &[], b"").call.unwrap_err();
        assert_eq!((error.kind.status(), error.allow), (405, Some("POST, OPTIONS")));
    }

    let error = route_request(Method::Delete, "/api/v1/query", &[], b"").call.unwrap_err();
    assert_eq!(error.allow, Some("GET, HEAD, POST, OPTIONS"));

    let mut request = Request { path: "/metrics".to_owned(), ..Request::default() };
    let api = Api::new(ApiSettings::default());
    for method in [Method::Get, Method::Post, Method::Head] {
        request.method = method;
        for listener in [Listener::Metrics, Listener::Api] {
            let routed = api.route(listener, &mut request, NOW);
            assert!(matches!(routed.call, Ok(Call::Metrics)));
        }
    }
}

#[test]
fn static_endpoints_are_handled_by_the_router() {
    let routed = route_request(Method::Get, "/api/v1/notifications", &[], b"");
    let Ok(Call::Immediate(reply)) = routed.call else { panic!() };
    let response = routed.shape.render(Ok(reply));
    assert_eq!(response.body, b"{\"status\":\"success\",\"data\":[]}\n");

    assert!(matches!(
        get("/ready?reads=false"),
        Call::Ready { reads: false, writes: true, joined: false }
    ));
    assert!(matches!(get("/health"), Call::Health));
    assert!(matches!(get("/-/ready"), Call::ReadyText));
    let Call::Immediate(Reply::Routes(paths)) = get("/routes") else { panic!() };
    assert!(paths.contains(&"/api/v1/label/{name}/values") && paths.len() > 40);
}

/// Clients compare `version` with Prometheus' versions; the node's own is in another field.
#[test]
fn build_info_names_the_compatible_prometheus_version() {
    let settings = ApiSettings { version: "0.1.7", revision: "abc", ..ApiSettings::default() };
    let mut request = Request { path: "/api/v1/status/buildinfo".to_owned(), ..Request::default() };
    let routed = Api::new(settings).route(Listener::Api, &mut request, NOW);
    let body = String::from_utf8(routed.shape.render(Ok(reply_to(routed.call))).body).unwrap();
    let json: serde_json::Value = serde_json::from_str(&body).unwrap();
    let data = &json["data"];
    let version = data["version"].as_str().unwrap();
    let mut numbers = version.split('.').map(|part| part.parse::<u32>().unwrap());
    let major = numbers.next().unwrap();
    let minor = numbers.next().unwrap();
    assert!((major, minor) >= (3, 0) && numbers.count() == 1, "{version}");
    assert_eq!(
        (&data["application"], &data["applicationVersion"]),
        (&"m3ring".into(), &"0.1.7".into())
    );
    assert_eq!(data["revision"], "abc");

    for name in ["branch", "buildUser", "buildDate", "goVersion"] {
        assert!(data[name].is_string(), "Prometheus' field {name}: {body}");
    }

    // Grafana takes a server that has this field for Mimir, and then edits its rules.
    assert_eq!(data["features"], serde_json::json!({ "ruler_config_api": "true" }));
}

fn reply_to(call: Result<Call, ApiError>) -> Reply {
    match call {
        Ok(Call::Immediate(reply)) => reply,
        other => panic!("{other:?}"),
    }
}

#[test]
fn remote_reads() {
    let query = remote_read::Query { start_ms: 1, end_ms: 2, matchers: vec![] };
    let body = remote_read::encode_request(std::slice::from_ref(&query));
    for path in ["/api/v1/prom/remote/read", "/api/v1/read"] {
        let headers = [("Content-Encoding", "snappy")];
        let Ok(Call::RemoteRead(call)) = route_request(Method::Post, path, &headers, &body).call
        else {
            panic!()
        };
        assert_eq!(call.queries, [super::super::ReadQuery::from(query.clone())]);
        let error = route_request(Method::Post, path, &[FORM], b"").call.unwrap_err();
        assert_eq!((error.kind.status(), error.message.as_str()), (400, "snappy: corrupt input"));
    }

    let Call::RemoteRead(call) = get("/api/v1/prom/remote/read?query=t&start=1&end=2&format=json")
    else {
        panic!()
    };
    assert_eq!(call.queries[0].selection, super::super::Selection::Text("t".to_owned()));
    assert_eq!(rejected("/api/v1/prom/remote/read?start=1&end=2").0, 400);
}

#[test]
fn bodies_may_be_gzip() {
    let zip = |bytes: &[u8]| {
        let mut encoder = flate2::write::GzEncoder::new(Vec::new(), flate2::Compression::fast());
        std::io::Write::write_all(&mut encoder, bytes).unwrap();
        encoder.finish().unwrap()
    };
    let headers = [FORM, ("Content-Encoding", "gzip")];
    let routed = route_request(Method::Post, "/api/v1/query", &headers, &zip(b"query=a&time=1"));
    assert!(matches!(routed.call, Ok(Call::Query(call)) if call.text == "a"));

    let json = br#"{"tags":{"__name__":"a"},"timestamp":"1","value":1}"#;
    let routed = route_request(Method::Post, "/api/v1/json/write", &headers, &zip(json));
    assert!(matches!(routed.call, Ok(Call::Write(_))));
    let bad = route_request(Method::Post, "/api/v1/json/write", &headers, json).call.unwrap_err();
    assert!(bad.kind.status() == 400 && bad.message.starts_with("gzip: corrupt input"));

    let other = [FORM, ("Content-Encoding", "br")];
    let bad = route_request(Method::Post, "/api/v1/query", &other, b"query=a").call.unwrap_err();
    assert_eq!(bad.kind.status(), 415);
}

#[test]
fn parameters_of_a_text_import() {
    let path = "/api/v1/import/prometheus?timestamp=";
    let import = |target: &str| match route_request(Method::Post, target, &[], b"up 1").call {
        Ok(Call::Write(call)) => Ok(call),
        Ok(other) => panic!("{other:?}"),
        Err(error) => Err((error.kind.status(), error.message)),
    };

    for (text, wanted) in [
        ("1600000000123", 1_600_000_000_123_000_000),
        ("1600000000", 1_600_000_000_000_000_000),
        ("0", NOW.0),
        ("", NOW.0),
    ] {
        assert_eq!(import(&format!("{path}{text}")).unwrap().now.0, wanted, "{text}");
    }

    let (status, why) = import(&format!("{path}yesterday")).unwrap_err();
    assert!(status == 400 && why.contains("\"timestamp\"") && why.contains("yesterday"), "{why}");

    for path in ["/api/v1/import/prometheus", "/write", "/api/v1/write"] {
        assert_eq!(import(path).unwrap().map, None);
        assert!(
            import(&format!("{path}?extra_label=a=b&extra_label=c=d=e")).unwrap().map.is_some()
        );
        let (status, why) = import(&format!("{path}?extra_label=ab")).unwrap_err();
        assert!(status == 400 && why.contains("name=value"), "{why}");
    }
}

/// The permission that a user would expect a path to require.
fn expected_permission(path: &str) -> Option<Permission> {
    const OPEN: [&str; 9] = [
        "/health",
        "/ready",
        "/-/healthy",
        "/-/ready",
        "/ping",
        "/influx/ping",
        "/routes",
        "/api/v1/openapi",
        "/api/v1/openapi.yaml",
    ];

    const WRITE: &[&str] = &[
        "/api/v1/graphite/tags/tagSeries",
        "/api/v1/graphite/tags/tagMultiSeries",
        "/tags/tagSeries",
        "/tags/tagMultiSeries",
        "/api/v1/prom/remote/write",
        "/api/v1/write",
        "/api/v1/json/write",
        "/api/v1/influxdb/write",
        "/api/v2/write",
        "/write",
        "/query",
        "/api/v1/otlp/v1/metrics",
        "/api/v1/import/prometheus",
        "/api/v1/import",
        "/api/v1/import/csv",
        "/api/v1/import/native",
        "/api/v1/status/import",
        "/api/v1/push",
        "/prometheus/api/v1/push",
        "/api/v1/push/influx/write",
        "/otlp/v1/metrics",
        "/v1/metrics",
        "/opentelemetry/v1/metrics",
        "/opentelemetry/api/v1/push",
        "/api/v3/write_lp",
        "/influx/write",
        "/influx/api/v2/write",
        "/influx/query",
    ];

    const ADMIN: &[&str] = &[
        "/api/v1/retention/",
        "/api/v1/downsample/",
        "/api/v1/admin/",
        "/api/v1/database/",
        "/api/v1/services/",
        "/api/v1/namespace",
        "/api/v1/topic",
        "/api/v1/kvstore",
        "/api/v1/rules/",
        "/api/v1/relabel/",
        "/r2/",
        "/debug/",
        "/resign",
        "/-/reload",
        "/api/v1/placement",
    ];

    if OPEN.contains(&path) {
        None
    } else if WRITE.contains(&path) {
        Some(Permission::Write)
    } else if ADMIN.iter().any(|start| path.starts_with(start)) {
        Some(Permission::Admin)
    } else {
        Some(Permission::Read)
    }
}

#[test]
fn every_route_needs_the_expected_permission() {
    let methods = [Method::Get, Method::Post, Method::Put, Method::Delete];
    let check = |listener, path: &str| {
        let mut found =
            methods.iter().filter_map(|method| lookup::find(listener, path, *method).ok());
        let (_, target) = found.next().unwrap();
        assert_eq!(target.permission, expected_permission(path), "{path}");
    };
    for path in routes() {
        check(Listener::Api, path);
    }

    for path in ["/metrics", "/health", "/-/healthy", "/-/ready"] {
        check(Listener::Metrics, path);
    }
    for path in ["/health", "/status", "/resign"] {
        check(Listener::Aggregator, path);
    }

    for (method, names) in [(Method::Post, "a"), (Method::Delete, "a"), (Method::Delete, "a/b")] {
        let path = format!("/config/v1/rules/{names}");
        let (_, target) = lookup::find(Listener::Api, &path, method).unwrap();
        assert_eq!(target.permission, Some(Permission::Rules), "{path}");
    }

    // The kubelet has no credentials, and the port of the probes serves nothing else.
    for path in ["/health", "/bootstrappedinplacementornoplacement"] {
        let (_, target) = lookup::find(Listener::Probes, path, Method::Get).unwrap();
        assert_eq!(target.permission, None, "{path}");
    }
}

/// Routes a request of a user with these permissions and tenant labels.
fn route_as(
    permissions: Permissions,
    labels: &[(&str, &str)],
    headers: &[(&str, &str)],
    path: &str,
) -> Routed {
    let labels = labels.iter().map(|(name, value)| ((*name).to_owned(), (*value).to_owned()));
    let permissions = Some(permissions);
    let user =
        User { name: "anna".to_owned(), permissions, tenant: labels.collect(), tenants: None };
    let (method, path) = path.split_once(' ').unwrap();
    let method = Method::from_name(method).unwrap();
    let mut request = Request { method, user: Some(Arc::new(user)), ..Request::default() };
    crate::wire::target::split(path, &mut request.path, &mut request.query).unwrap();
    headers.iter().for_each(|(name, value)| request.headers.push(name, value.as_bytes()));
    let api = Api::new(ApiSettings::default());
    let authorized = api.authorize(Listener::Api, &request);
    let routed = api.route(Listener::Api, &mut request, NOW);
    Routed { call: authorized.and(routed.call), ..routed }
}

#[test]
fn the_error_names_the_missing_permission() {
    let route_request =
        |path| route_as(Permissions { read: true, ..Permissions::NONE }, &[], &[], path).call;
    assert!(route_request("GET /api/v1/labels").is_ok() && route_request("GET /health").is_ok());

    for (path, permission) in
        [("POST /api/v1/write", "\"write\""), ("DELETE /api/v1/namespace/a", "\"admin\"")]
    {
        let error = route_request(path).unwrap_err();
        assert_eq!(error.kind.status(), 403);
        assert!(error.message.contains(permission) && error.message.contains("anna has: read"));
    }
}

#[test]
fn no_request_lifts_a_tenant_restriction() {
    let own = || Matcher::new(MatchOp::Equal, "team", "a");
    for (header, others) in [
        ("", 0),
        (r#"{"match":[{"name":"team","type":"EQUAL","value":"b"}],"strip":[]}"#, 1),
        (r#"{"match":[],"strip":["team"]}"#, 0),
        ("null", 0),
    ] {
        let headers = [("M3-Restrict-By-Tags-JSON", header)];
        let call =
            route_as(Permissions::ALL, &[("team", "a")], &headers, "GET /api/v1/labels").call;
        let Ok(Call::Labels(call)) = call else { panic!("{call:?}") };
        let matchers = call.options.caller.restriction.unwrap().matchers;
        assert_eq!((matchers.len(), matchers.last()), (others + 1, Some(&own())), "{header}");
    }

    let write = "POST /api/v1/write?extra_label=team=b";
    let Ok(Call::Write(call)) = route_as(Permissions::ALL, &[("team", "a")], &[], write).call
    else {
        panic!("a write is expected")
    };
    assert!(format!("{:?}", call.map).contains("(\"team\", \"a\")]"), "{:?}", call.map);
}

/// A browser adds cached basic credentials to any request that a page of any site makes it send.
#[test]
fn a_page_of_another_site_cannot_use_the_password_of_a_browser() {
    let check = |site: &str, proof: &str, method, path: &str| {
        let user = Some(Arc::new(User::nobody()));
        let mut request = Request { method, user, path: path.to_owned(), ..Request::default() };
        request.headers.push("Sec-Fetch-Site", site.as_bytes());
        request.headers.push("Authorization", proof.as_bytes());
        let origins =
            OriginCheck::new(Default::default(), Default::default(), ([0; 4], 7201).into());
        origins.check(Listener::Api, &request).map_err(|error| error.kind.status())
    };

    let delete = "/api/v1/admin/tsdb/delete_series";
    assert_eq!(check("cross-site", "Basic abc", Method::Post, delete), Err(403));
    assert_eq!(check("same-origin", "Basic abc", Method::Post, delete), Ok(()));
    assert_eq!(check("cross-site", "Bearer abc", Method::Post, delete), Ok(()));
    assert_eq!(check("cross-site", "Basic abc", Method::Get, "/api/v1/labels"), Ok(()));
}
