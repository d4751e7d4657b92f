//! `m3ring export`, which writes samples of a running node to a file or to TSDB blocks.

use super::args::{Invocation, UsageError};
use super::format::size;
use super::import::view::View;
use super::selection::Selected;
use super::{Outcome, client, print};
use m3_client::NodeRequest;
use m3_http::client::escape;
use m3_metric::{Permission, Timestamp};
use m3_migration::MigrationError;
use m3_migration::export::{ExportCounts, ExportFormat, export};
use std::io::ErrorKind;
use std::path::Path;

const ROUTE: &str = "/api/v1/export";
const ALL_SERIES: &str = "{__name__=~\".*\"}";
const STANDARD_OUTPUT: [&str; 3] = ["-", "/dev/stdout", "/dev/fd/1"];

pub(super) fn run(invocation: &Invocation) -> Outcome {
    let format = format(&invocation.args[0])?;
    let path = invocation.optional(1).filter(|name| !STANDARD_OUTPUT.contains(name)).map(Path::new);
    if format == ExportFormat::Blocks && path.is_none() {
        return Err(UsageError::Combination("m3ring export tsdb needs a directory").into());
    }

    let parameters = parameters(invocation)?;
    let node = client::node(&invocation.config()?)?;
    let request = |format: &str| {
        let form = format!("format={format}{parameters}");
        let headers = &[("Content-Type", "application/x-www-form-urlencoded")];
        let request = NodeRequest::new("POST", ROUTE, Permission::Read, "export from the node");
        let sent = node.stream(NodeRequest { headers, body: form.as_bytes(), ..request });
        let (body, warnings) = sent.map_err(|error| MigrationError::Request(error.to_string()))?;
        warnings.iter().for_each(|warning| eprintln!("warning: {warning}"));
        Ok(body)
    };

    let mut view = View::new();
    let result = export(format, path, request, &mut |bytes| {
        // On standard output, the samples may be on the same terminal.
        if path.is_some() {
            view.draw(|| format!("{} received", size(bytes)));
        }
    });
    view.erase();

    let counts = match result {
        // The reader has seen enough, as `head` does.
        Err(MigrationError::Io { source, .. }) if source.kind() == ErrorKind::BrokenPipe => {
            return Ok(true);
        }
        result => result?,
    };

    match path {
        Some(_) => print(&summary(&counts)),
        None => eprint!("{}", summary(&counts)),
    }
    Ok(counts.omitted_histograms + counts.omitted_nameless == 0)
}

fn format(name: &str) -> Result<ExportFormat, UsageError> {
    match name {
        "jsonl" => Ok(ExportFormat::JsonLines),
        "csv" => Ok(ExportFormat::Csv),
        "openmetrics" => Ok(ExportFormat::OpenMetrics),
        // `m3ring import` calls the same blocks by the second name.
        "tsdb" | "prometheus" => Ok(ExportFormat::Blocks),
        _ => Err(UsageError::BadValue {
            what: "FORMAT".to_owned(),
            given: name.to_owned(),
            expected: "jsonl, csv, openmetrics or tsdb",
        }),
    }
}

/// What selects the samples, as the end of a form.
fn parameters(invocation: &Invocation) -> Result<String, UsageError> {
    let Selected { times_ms, selectors, .. } = Selected::parse(invocation)?;
    let [start, end] =
        [times_ms.start(), times_ms.end()].map(|ms| Timestamp::from_ms_saturating(*ms).to_string());
    let selectors = invocation.values("match").chain(selectors.is_empty().then_some(ALL_SERIES));
    let fields = selectors.map(|selector| ("match[]", selector));
    let fields = fields.chain([("start", start.as_str()), ("end", end.as_str())]);
    let fields = fields.chain(invocation.flag("namespace").map(|name| ("namespace", name)));
    Ok(fields.map(|(name, value)| format!("&{name}={}", escape(value))).collect())
}

fn summary(counts: &ExportCounts) -> String {
    let ExportCounts { series, samples, blocks, bytes, .. } = *counts;
    let blocks = match blocks {
        0 => String::new(),
        1 => " in 1 block".to_owned(),
        _ => format!(" in {blocks} blocks"),
    };
    let mut text =
        format!("{samples} samples of {series} series exported{blocks}, {}\n", size(bytes));
    let omitted = [
        (counts.omitted_histograms, "native histograms"),
        (counts.omitted_nameless, "samples of series without a metric name"),
        (counts.omitted_markers, "staleness markers"),
    ];

    for (count, what) in omitted.into_iter().filter(|(count, _)| *count > 0) {
        text.push_str(&format!("left out: {count} {what}, which jsonl and tsdb can hold\n"));
    }

    if samples == 0 && omitted.iter().all(|(count, _)| *count == 0) {
        text.push_str("the namespace has no samples that --match, --start and --end select\n");
    }
    text
}
