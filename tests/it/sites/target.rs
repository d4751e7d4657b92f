//! A receiver of remote write 1.0 on the loopback that records requests.

use crate::backup::mock::{Reply, Request, serve};
use m3_formats::proto::put_bytes;
use m3_formats::remote_read::decode_response;
use m3_metric::value::Series;
use std::collections::BTreeMap;
use std::net::SocketAddr;
use std::sync::{Arc, Mutex};

/// Serves until the tests end.
pub struct Target {
    pub addr: SocketAddr,
    state: Arc<Mutex<State>>,
}

struct State {
    status: u16,
    /// Each request with the status of its response.
    requests: Vec<(Request, u16)>,
}

impl Target {
    /// A target that accepts every request.
    pub fn start() -> Self {
        let state = Arc::new(Mutex::new(State { status: 204, requests: Vec::new() }));
        let shared = Arc::clone(&state);
        let url = serve(move |request| {
            let mut state = shared.lock().unwrap();
            let status = state.status;
            state.requests.push((request.clone(), status));
            match status {
                0 => Reply::Nothing,
                1..300 => Reply::Whole(status, Vec::new()),
                _ => Reply::Whole(status, "the target says no".into()),
            }
        });
        Self { addr: url.trim_start_matches("http://").parse().unwrap(), state }
    }

    /// Sets the status of all further responses. With 0, connections are closed without one.
    pub fn respond_with(&self, status: u16) {
        self.state.lock().unwrap().status = status;
    }

    /// All requests so far, each with the status of its response.
    pub fn requests(&self) -> Vec<(Request, u16)> {
        self.state.lock().unwrap().requests.clone()
    }

    /// The series of all accepted requests, in the order of their arrival.
    pub fn accepted(&self) -> Vec<Series> {
        let accepted = self.requests().into_iter().filter(|(_, status)| status / 100 == 2);
        accepted.flat_map(|(request, _)| decode(&request.body)).collect()
    }

    /// The accepted floats of the series with this label, by time. A repeated sample counts once.
    pub fn samples(&self, label: &str, value: &str) -> Vec<(i64, f64)> {
        let found = self.accepted().into_iter().filter(|one| one.labels.get(label) == Some(value));
        found.flat_map(|one| one.points).collect::<BTreeMap<_, _>>().into_iter().collect()
    }
}

/// The series of a request body. Its message is that of one result in a remote read response.
pub fn decode(body: &[u8]) -> Vec<Series> {
    let mut response = Vec::new();
    put_bytes(&mut response, 1, &snap::raw::Decoder::new().decompress_vec(body).unwrap());
    let response = snap::raw::Encoder::new().compress_vec(&response).unwrap();
    decode_response(&response, 1 << 30).unwrap().remove(0)
}
