//! Tests with a server that fails in the ways of real ones. `tests/it/migration` has a real one.

use super::*;
use crate::testing::{Collected, read_all};
use m3_formats::remote_read::{ReadRequest, decode_request, encode_response, streamed};
use m3_metric::Labels;
use m3_metric::value::Series;
use std::io::{BufRead, BufReader, Write};
use std::net::{TcpListener, TcpStream};

const START_MS: i64 = 1_800_000_000_000;
const STEP_MS: i64 = 60_000;
/// Not aligned with the steps.
const WANTED_MS: std::ops::RangeInclusive<i64> = START_MS + 1500..=START_MS + 170_000;
const STREAM: &str = "Content-Type: application/x-streamed-protobuf; proto=x\r\n";

/// A request as the server sees it.
struct Seen {
    /// Counted from 0.
    number: usize,
    head: String,
    query: Query,
    is_streamed: bool,
}

impl Seen {
    /// Series with a sample every half second. The server sends `extra_ms` beyond the range.
    fn series(&self, extra_ms: i64) -> Vec<Series> {
        let is_graphite = self.query.matchers[0].name == "__g0__";
        let range = self.query.start_ms - extra_ms..self.query.end_ms + extra_ms;
        all(range)
            .into_iter()
            .filter(|one| one.labels.get("__g0__").is_some() == is_graphite)
            .collect()
    }

    fn samples(&self) -> Vec<u8> {
        respond(200, "", &encode_response([self.series(0).as_slice()]))
    }

    fn stream(&self) -> Vec<u8> {
        streamed::encode([self.series(1000)])
    }
}

fn all(range_ms: Range<i64>) -> Vec<Series> {
    let points: Vec<_> = range_ms.filter(|ms| ms % 500 == 0).map(|ms| (ms, ms as f64)).collect();
    let series = |pair| {
        let labels = Labels::from_pairs([pair]).expect("the label is valid");
        Series { labels, points: points.clone(), histograms: Vec::new() }
    };
    [("__g0__", "servers"), ("__name__", "a"), ("__name__", "b")].map(series).into()
}

fn respond(status: u16, headers: &str, body: &[u8]) -> Vec<u8> {
    let len = body.len();
    let head = format!(
        "HTTP/1.1 {status} X\r\nConnection: close\r\nContent-Length: {len}\r\n{headers}\r\n"
    );
    [head.as_bytes(), body].concat()
}

fn receive(stream: &TcpStream, number: usize) -> Option<Seen> {
    let mut reader = BufReader::new(stream);
    let mut head = String::new();
    while reader.read_line(&mut head).ok()? > 2 {}
    let mut body = vec![0; head.split_once("content-length: ")?.1.lines().next()?.parse().ok()?];
    reader.read_exact(&mut body).ok()?;
    let ReadRequest { mut queries, is_streamed } = decode_request(&body, 1 << 20).ok()?;
    Some(Seen { number, head, query: queries.pop()?, is_streamed })
}

fn source(url: &str, tenant: &str) -> Result<RemoteReadSource, MigrationError> {
    let agent = Agent::config_builder().http_status_as_error(false).proxy(None).max_redirects(0);
    let headers = vec![("X-Scope-OrgID".to_owned(), tenant.to_owned())];
    let url = url.to_owned();
    let now_ms = START_MS + SETTLED_AFTER_MS + 2 * STEP_MS;
    let options =
        RemoteReadOptions { url, headers, step_ms: STEP_MS, now_ms, pause: Duration::ZERO };
    RemoteReadSource::new(agent.build().new_agent(), options)
}

fn import(server: impl Fn(&Seen) -> Vec<u8> + Sync) -> Result<Collected, String> {
    let listener = TcpListener::bind("127.0.0.1:0").expect("a port is free");
    let address = listener.local_addr().expect("it is bound");

    std::thread::scope(|scope| {
        scope.spawn(|| {
            for (number, mut stream) in listener.incoming().flatten().enumerate() {
                let Some(seen) = receive(&stream, number) else { return };
                // The client does not read the rest of a response that it cannot use.
                let _ = stream.write_all(&server(&seen));
            }
        });

        let source = source(&format!("http://{address}"), "team");
        let read = source.and_then(|mut source| read_all(&mut source, WANTED_MS));

        // A connection without a request ends the server.
        drop(TcpStream::connect(address));
        read.map_err(|error| error.to_string())
    })
}

/// Asserts that each sample was passed on exactly once, or at least once after a warning.
#[track_caller]
fn assert_complete(found: Result<Collected, String>, warning: Option<&str>) {
    let mut found = found.expect("the import succeeds");
    assert_eq!(found.warnings.is_empty(), warning.is_none(), "{:?}", found.warnings);
    assert!(found.warnings.iter().all(|text| text.contains(warning.unwrap_or_default())));

    for Series { labels, points, .. } in all(*WANTED_MS.start()..WANTED_MS.end() + 1) {
        let mut passed = found.floats.remove(&labels).unwrap_or_default();
        if warning.is_some() {
            passed.sort_by_key(|point| point.0);
            passed.dedup();
        }
        assert_eq!(passed, points, "{labels:?}");
    }
}

#[test]
fn each_sample_is_read_once_whether_or_not_the_server_includes_the_end() {
    assert_complete(import(Seen::samples), None);
    assert_complete(import(|seen| respond(200, STREAM, &seen.stream())), None);
}

#[test]
fn the_endpoint_is_found_and_gets_the_headers() {
    let headers = ["x-scope-orgid: team\r", "m3-limit-require-exhaustive: true\r"];
    for path in PATHS {
        let found = import(|seen| match seen.head.starts_with(&format!("POST {path} ")) {
            true if headers.iter().all(|header| seen.head.contains(header)) => seen.samples(),
            true => respond(401, "", b"no org id"),
            false => respond(404, "", b""),
        });
        assert_complete(found, None);
    }
}

#[test]
fn a_range_that_is_too_large_is_split() {
    let partial = encode_response([&[][..]]);
    for rejection in [
        respond(400, "", b"exceeded sample limit (50000000)"),
        respond(422, "", b"the query exceeded the maximum number of chunks"),
        respond(413, "", b""),
        respond(504, "", b""),
        respond(200, "M3-Results-Limited: max_fetch_series_limit_applied\r\n", &partial),
        respond(200, "", &[0xff, 0xff, 0xff, 0x7f, 0]),
    ] {
        let is_short = |seen: &Seen| seen.query.end_ms - seen.query.start_ms < 9000;
        assert_complete(
            import(|seen| if is_short(seen) { seen.samples() } else { rejection.clone() }),
            None,
        );
    }
}

#[test]
fn a_failed_or_cut_response_is_read_again() {
    let unavailable = |seen: &Seen| match seen.number % 3 {
        0 => respond(503, "", b"starting"),
        1 => Vec::new(),
        _ => seen.samples(),
    };
    assert_complete(import(unavailable), None);

    let cut = |seen: &Seen| {
        let stream = seen.stream();
        let whole = respond(200, STREAM, &stream);
        match seen.number % 4 {
            0 => whole[..whole.len() - 1].to_vec(),
            1 => respond(200, STREAM, &stream[..stream.len() - 1]),
            2 => respond(200, STREAM, &[&stream, &b"cannot read a block\n"[..]].concat()),
            _ => whole,
        }
    };
    assert_complete(import(cut), Some("counted again"));
}

#[test]
fn a_stream_without_a_length_is_not_trusted() {
    let unbounded = format!("HTTP/1.0 200 OK\r\n{STREAM}\r\n").into_bytes();
    let found = import(|seen| if seen.is_streamed { unbounded.clone() } else { seen.samples() });
    assert_complete(found, Some("asked for samples"));
}

#[test]
fn what_cannot_be_read_is_an_error_with_advice() {
    for (response, expected) in [
        (respond(401, "", b"no org id\n"), "401 \"no org id\". Set M3RING_SOURCE_TOKEN"),
        (respond(400, "", b"query exceeded limit"), "Import fewer series at once with --match"),
        (respond(200, "M3-Results-Limited: remote_store_error\r\n", b""), "is partial"),
        (respond(500, "", b"\x1b[2Jbroken"), "\" [2Jbroken\" (tried 8 times)"),
        (respond(200, "Content-Type: text/html\r\n", b""), "its remote read endpoint"),
        (respond(302, "Location: /login\r\n", b""), "Name the URL that it redirects to"),
        (respond(200, "", &[0]), "it does not have one result"),
    ] {
        let error = import(|_| response.clone()).unwrap_err();
        assert!(error.starts_with("cannot read 2027-01-15T08:00:01.5Z to"), "{error}");
        assert!(error.contains(expected), "{error}");
    }

    let error = source("http://me:hunter2@localhost", "").unwrap_err().to_string();
    assert!(error.contains("M3RING_SOURCE_PASSWORD") && !error.contains("hunter2"), "{error}");
    let open = read_all(&mut source("http://localhost", "").unwrap(), i64::MIN..=i64::MAX);
    assert!(open.unwrap_err().to_string().contains("--start"));
}

#[test]
fn only_settled_ranges_of_the_same_tenant_count_as_imported() {
    let selection = Selection { selectors: &[], has_series: &|_| true, times_ms: WANTED_MS };
    let [one, other] = ["one", "other"].map(|tenant| {
        let mut source = source("http://localhost", tenant).unwrap();
        source.parts(&selection, &mut Collected::default()).unwrap()
    });
    assert_eq!(one[1].name, "2027-01-15T08:01:00Z to 2027-01-15T08:02:00Z");
    assert_eq!(
        one.iter().map(|part| part.version.is_some()).collect::<Vec<_>>(),
        [true, true, false]
    );
    assert_ne!(one[0].version, other[0].version);
}
