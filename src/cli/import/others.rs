//! Opens the sources that have flags of their own: M3DB, whisper and remote read.

use crate::cli::args::{Invocation, UsageError};
use crate::cli::{client, env};
use m3_coordinator::remote::ExternalLabels;
use m3_io::time;
use m3_metric::{Timestamp, promql_duration};
use m3_migration::{
    M3Source, RemoteReadOptions, RemoteReadSource, Source, WhisperOptions, WhisperSource,
};
use m3_remotes::Profile;
use m3_s3::agent_for;
use std::error::Error;
use std::path::{Path, PathBuf};
use std::time::Duration;

/// Begins the names of the variables with the credentials for a source.
const SOURCE: &str = "M3RING_SOURCE";
/// The default of `--step`: the length of Prometheus' blocks, and of M3's by default.
const STEP: &str = "2h";
const FIRST_PAUSE: Duration = Duration::from_millis(500);

type Opened = Result<Box<dyn Source>, Box<dyn Error>>;

pub(super) fn m3(invocation: &Invocation, dir: &str) -> Opened {
    Ok(Box::new(M3Source::new(Path::new(dir), invocation.flag("source-namespace"))?))
}

pub(super) fn whisper(invocation: &Invocation, dir: &str) -> Opened {
    let options = WhisperOptions {
        prefix: invocation.flag("prefix").unwrap_or_default().to_owned(),
        tagged_names: invocation.flag("tagged-names").map(PathBuf::from),
        cleanup: invocation.has("cleanup"),
        now_s: Timestamp(time::wall_ns()).to_ms() / 1000,
    };
    Ok(Box::new(WhisperSource::new(Path::new(dir), options)?))
}

pub(super) fn remote_read(invocation: &Invocation, url: &str) -> Opened {
    let step = invocation.flag("step").unwrap_or(STEP);
    let step_ms = promql_duration::parse_ms(step).map_err(|_| UsageError::BadValue {
        what: "--step".to_owned(),
        given: step.to_owned(),
        expected: "a duration such as 30m or 1d",
    })?;

    let headers = source_headers(invocation)?;
    let agent = agent_for(url, client::tls_clients(SOURCE, None)?.pop(), &env)?;
    let url = url.to_owned();
    let now_ms = Timestamp(time::wall_ns()).to_ms();
    let options = RemoteReadOptions { url, headers, step_ms, now_ms, pause: FIRST_PAUSE };
    Ok(Box::new(RemoteReadSource::new(agent, options)?))
}

/// The external labels of the server at `url`; none unless it is a Prometheus that shows them.
pub(super) fn external_labels(
    invocation: &Invocation,
    url: &str,
) -> Result<ExternalLabels, Box<dyn Error>> {
    let agent = agent_for(url, client::tls_clients(SOURCE, None)?.pop(), &env)?;
    let root = url.trim_end_matches('/').trim_end_matches("/api/v1/read");
    let mut request = agent.get(format!("{root}/api/v1/status/config"));
    for (name, value) in source_headers(invocation)? {
        request = request.header(name, value);
    }

    // The import itself reports a server that cannot be reached.
    let body = request.call().and_then(|mut response| response.body_mut().read_to_vec());
    Ok(Profile::parse(&body.unwrap_or_default()).external)
}

fn source_headers(invocation: &Invocation) -> Result<Vec<(String, String)>, UsageError> {
    let login = client::login(SOURCE).header();
    let mut headers = Vec::from_iter(login.map(|value| ("Authorization".to_owned(), value)));
    for header in invocation.values("source-header") {
        // The error does not repeat the header, which may be a secret.
        let (name, value) = header.split_once(':').ok_or(UsageError::Combination(
            "--source-header expects NAME: VALUE, as in 'X-Scope-OrgID: team-a'",
        ))?;
        headers.push((name.trim().to_owned(), value.trim().to_owned()));
    }

    Ok(headers)
}
