//! A server that the soak test starts, restarts and sends requests to.
//!
//! `--data-dir` has the directory `NAME` and the log `NAME.log` of each server. A node's metrics
//! are on the port after that of its API.

use super::{scrape, unix_s};
use crate::client::{Connection, Target};
use crate::options::Options;
use crate::queries::escape;
use crate::server::Server;
use crate::workload::encode;
use crate::workload::format::Format;
use serde_json::{Value, json};
use std::net::SocketAddr;
use std::path::{Path, PathBuf};
use std::sync::{Mutex, MutexGuard};

/// The header that restricts a query to raw samples.
pub(super) const RAW: &str = "M3-Metrics-Type: unaggregated\r\n";

/// The HTTP headers that make a query read only the downsampled data of the M3 storage policy
/// `policy`, such as `1h:2880h`.
pub(super) fn policy_headers(policy: &str) -> String {
    format!("M3-Metrics-Type: aggregated\r\nM3-Storage-Policy: {policy}\r\n")
}

pub(super) struct Node {
    pub(super) name: String,
    pub(super) api: Target,
    pub(super) dir: PathBuf,
    address: SocketAddr,
    options: Options,
    server: Mutex<Option<Server>>,
}

impl Node {
    /// The servers that the options name, which do not run yet.
    pub(super) fn all(options: &Options, dir: &Path) -> Result<Vec<Self>, String> {
        let node = |side: Options| {
            let api = Target::parse(&side.url)?;
            let address = api.address.parse().map_err(|e| format!("{}: {e}", api.address))?;
            let log = dir.join(format!("{}.log", side.name));
            Ok(Self {
                name: side.name.clone(),
                api,
                dir: dir.join(&side.name),
                address,
                options: Options { server_log: Some(log), ..side },
                server: Mutex::default(),
            })
        };
        options.sides()?.into_iter().map(node).collect()
    }

    /// The node's address with the port `offset` above the API's port.
    pub(super) fn address(&self, offset: u16) -> SocketAddr {
        SocketAddr::new(self.address.ip(), self.address.port() + offset)
    }

    fn server(&self) -> MutexGuard<'_, Option<Server>> {
        self.server.lock().expect("no thread panicked")
    }

    /// Starts the server, and waits until `path` returns 200.
    pub(super) fn start(&self, path: &str) -> Result<(), String> {
        *self.server() = Some(Server::start(&self.options, &self.api)?);
        self.wait_for(path)
    }

    pub(super) fn wait_for(&self, path: &str) -> Result<(), String> {
        let mut server = self.server();
        let server = server.as_mut().ok_or_else(|| format!("{} does not run", self.name))?;
        server.wait_ready(&self.api, path).map(drop).map_err(|why| format!("{}: {why}", self.name))
    }

    /// Stops the server with SIGTERM. Fails unless it exits with 0.
    pub(super) fn stop(&self) -> Result<(), String> {
        let server = self.server().take();
        match server.and_then(Server::stop) {
            Some(status) if status.success() => Ok(()),
            Some(status) => Err(format!("{} has ended with {status}", self.name)),
            None => Err(format!("{} does not stop", self.name)),
        }
    }

    pub(super) fn pid(&self) -> Result<u32, String> {
        self.server().as_ref().map(Server::pid).ok_or_else(|| format!("{} does not run", self.name))
    }

    pub(super) fn metrics(&self, headers: &str) -> Result<String, String> {
        scrape(&Target::parse(&format!("http://{}/metrics", self.address(1)))?, headers)
    }

    /// The warnings and errors in the log, each with its Unix time if it has one.
    pub(super) fn warnings(&self) -> Result<Vec<(Option<f64>, String)>, String> {
        let path = self.options.server_log.as_ref().expect("each node has a log");
        let log = std::fs::read(path).map_err(|e| format!("{}: {e}", path.display()))?;
        let log = String::from_utf8_lossy(&log);

        let warning = |line: &str| {
            let mut words = line.split_whitespace();
            let time = words.next()?.parse().ok().map(unix_s);
            matches!(words.next()?, "WARN" | "ERROR").then(|| (time, line.to_owned()))
        };
        Ok(log.lines().filter_map(warning).collect())
    }

    /// Sends a GET request. Each line of `headers` must end in `\r\n`.
    pub(super) fn get(&self, path: &str, headers: &str) -> Result<Value, String> {
        send(&self.api, self.api.get_with(path, headers).as_bytes())
            .map_err(|why| format!("{}: {path}: {why}", self.name))
    }

    pub(super) fn post(&self, path: &str, headers: &str, body: &Value) -> Result<Value, String> {
        post(&Target { path: path.to_owned(), ..self.api.clone() }, headers, body)
            .map_err(|why| format!("{}: {path}: {why}", self.name))
    }

    /// The complete request that writes `samples`.
    pub(super) fn write_request(&self, samples: &Samples, headers: &str) -> Vec<u8> {
        let packed = snap::raw::Encoder::new().compress_vec(&samples.0);
        let packed = packed.expect("messages stay below 4 GiB");
        let headers = format!("{}{headers}", Format::RemoteWrite.headers());
        let target = Target { path: "/api/v1/write".to_owned(), ..self.api.clone() };
        [target.head(&headers, packed.len()).as_bytes(), &packed].concat()
    }

    pub(super) fn create(&self, namespace: &Namespace, headers: &str) -> Result<(), String> {
        let Namespace { name, retention, block, buffer, resolution, takes_all } = namespace;
        let mut options = json!({
            "coldWritesEnabled": true,
            "extendedOptions": { "type": "m3ring", "options": { "promqlDialect": "prometheus" } },
            "retentionOptions": {
                "retentionPeriodDuration": retention,
                "blockSizeDuration": block,
                "bufferPastDuration": buffer,
                "bufferFutureDuration": buffer,
            },
        });
        if let Some(resolution) = resolution {
            let attributes = json!({
                "resolutionDuration": resolution,
                "downsampleOptions": { "all": takes_all },
            });
            options["aggregationOptions"] =
                json!({ "aggregations": [{ "aggregated": true, "attributes": attributes }] });
        }

        let body = json!({ "name": name, "options": options });
        self.post("/api/v1/services/m3db/namespace", headers, &body).map(drop)
    }
}

pub(super) struct Namespace {
    pub(super) name: &'static str,
    pub(super) retention: &'static str,
    pub(super) block: &'static str,
    pub(super) buffer: &'static str,
    /// The resolution of an aggregated namespace, or `None` for raw samples.
    pub(super) resolution: Option<&'static str>,
    /// Whether all series are downsampled into the namespace, rather than only those that rules
    /// select.
    pub(super) takes_all: bool,
}

/// The message of a remote write.
#[derive(Default)]
pub(super) struct Samples(Vec<u8>);

impl Samples {
    pub(super) fn push(&mut self, labels: &[(&str, &str)], time_s: i64, value: f64) {
        let owned = labels.iter().map(|(name, value)| ((*name).to_owned(), (*value).to_owned()));
        let mut labels = Vec::from_iter(owned);
        labels.sort();
        encode::push(&mut self.0, &[&encode::fields(&labels)], time_s * 1000, value);
    }
}

/// Sends a request on a new connection, and returns the JSON of its response, or null if it has
/// none. Fails unless the status is 2xx.
pub(super) fn send(target: &Target, request: &[u8]) -> Result<Value, String> {
    let mut connection = Connection::open(target)?;
    match connection.exchange(request)? {
        200..300 => Ok(serde_json::from_slice(connection.body()).unwrap_or_default()),
        status => Err(connection.failure(status)),
    }
}

pub(super) fn post(target: &Target, headers: &str, body: &Value) -> Result<Value, String> {
    let body = body.to_string();
    let head = target.head(&format!("Content-Type: application/json\r\n{headers}"), body.len());
    send(target, (head + &body).as_bytes())
}

pub(super) fn query_path(query: &str, time_s: i64) -> String {
    format!("/api/v1/query?query={}&time={time_s}", escape(query))
}

pub(super) fn range_path(query: &str, start_s: i64, end_s: i64, step_s: i64) -> String {
    format!("/api/v1/query_range?query={}&start={start_s}&end={end_s}&step={step_s}", escape(query))
}

/// The items of a JSON list; none if it is something else.
pub(super) fn items(list: &Value) -> &[Value] {
    list.as_array().map_or(&[], Vec::as_slice)
}

/// The series of a query's response.
pub(super) fn series_of(response: &Value) -> &[Value] {
    items(&response["data"]["result"])
}

/// The value of the first series of an instant query; `None` if there is none.
pub(super) fn number_of(response: &Value) -> Option<f64> {
    series_of(response).first()?["value"][1].as_str()?.parse().ok()
}

/// The Unix times and values of a series. A number that cannot be parsed becomes NaN, so that every
/// comparison with it fails.
pub(super) fn points_of(series: &Value) -> impl Iterator<Item = (f64, f64)> {
    items(&series["values"]).iter().map(|point| {
        let value = point[1].as_str().and_then(|text| text.parse().ok());
        (point[0].as_f64().unwrap_or(f64::NAN), value.unwrap_or(f64::NAN))
    })
}
