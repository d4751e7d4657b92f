//! `m3ring rules backfill`: an import in which each recording rule is one part of the source.
//!
//! The command queries the node as another site does: the node evaluates the query's fragments, and
//! the command combines their results. `/api/v1/query_range` would not do, since its JSON lacks the
//! bucket layout of native histograms, and its PromQL dialect depends on the namespace.
//!
//! Always holds: a rule's samples are stored before the next rule is evaluated.

use super::recording::{self, Recording, RecordingError, Steps};
use crate::cli::args::{Invocation, UsageError};
use crate::cli::import::view::View;
use crate::cli::selection::Selected;
use crate::cli::{Outcome, client, import, print};
use m3_client::{Node, NodeRequest};
use m3_config::Config;
use m3_coordinator::remote::wire::{FragmentsRequest, FragmentsResponse};
use m3_coordinator::request::Notes;
use m3_http::reply::FRAGMENTS;
use m3_io::time;
use m3_metric::value::{Series, Value};
use m3_metric::wire::{Reader, WireError};
use m3_metric::{Labels, Permission, Timestamp};
use m3_migration::import::{Checkpoint, Counts, Import, Target};
use m3_migration::{MigrationError, Part, Selection, Sink, Source};
use m3_query::{Evaluation, Fragment, Partial, QueryError, QueryParams, Step, promql};
use m3_ruler::file::{Group, RuleKind};
use m3_ruler::schedule::{Grid, group_hash};
use m3_s3::{FailureCause, RequestError};
use std::io::{self, Read as _};
use std::ops::RangeInclusive;
use std::path::Path;

/// The most steps of one range query. The number is halved whenever a query fails.
const QUERY_STEPS_MAX: i64 = 512;
/// The limit on the size of a response, and on its memory once it is decoded.
const RESPONSE_BYTES_MAX: usize = 256 << 20;
/// The headers of each query. They demand the same consistency as a node's own rule evaluations.
const HEADERS: &[(&str, &str)] = &[
    ("Content-Type", FRAGMENTS),
    ("M3-Read-Consistency-Level", "majority"),
    ("M3-Limit-Require-Exhaustive", "true"),
];

#[derive(Debug, thiserror::Error)]
enum BackfillError {
    #[error(transparent)]
    Request(#[from] RequestError),
    #[error(transparent)]
    Query(#[from] QueryError),
    #[error(transparent)]
    Recording(#[from] RecordingError),
    #[error("cannot read the node's response: {0}")]
    Read(#[from] io::Error),
    #[error("the node's response is malformed, or exceeds {RESPONSE_BYTES_MAX} bytes: {0}")]
    Response(#[from] WireError),
    #[error("the node declines the query: it must store data, and have this command's version")]
    Declined,
    #[error("the node has only partial data: {0}")]
    Partial(String),
    #[error("the node has remotes, which a backfill does not read; --local accepts that")]
    Remotes,
}

impl BackfillError {
    /// Whether a shorter range may succeed, as after a limit or a timeout.
    fn may_depend_on_range(&self) -> bool {
        !matches!(
            self,
            Self::Request(RequestError::Failed { cause: FailureCause::Denied, .. })
                | Self::Query(QueryError::BadData(_))
                | Self::Recording(_)
                | Self::Declined
        )
    }
}

pub(in crate::cli) fn run(invocation: &Invocation) -> Outcome {
    if !invocation.has("start") {
        return Err(UsageError::Combination("m3ring rules backfill needs --start").into());
    }
    let times_ms = Selected::parse(invocation)?.times_ms;
    let config = invocation.config()?;

    let mut rules = Vec::new();
    for file in &invocation.args {
        let loaded = super::load(file).inspect_err(|error| super::print_failure(file, error));
        let Ok(groups) = loaded else { return Ok(false) };
        let path = std::path::absolute(file)?;
        for group in &groups {
            let steps = steps_of(&path, group, &config, &times_ms);
            let recorded = group.rules.iter().filter(|rule| rule.kind == RuleKind::Recording);
            rules.extend(recorded.map(|rule| Recording::new(group, rule, steps)));
        }
    }

    let target = Target::open(client::node(&config)?, None, "")?;
    let node = client::node(&config)?;
    if !invocation.has("local") {
        match client::sites(&node) {
            Ok(sites) if sites.remotes.is_empty() => {}
            Ok(_) => return Err(BackfillError::Remotes.into()),
            // A tenant's user has no permission to list the remotes, so only warn.
            Err(_) => eprintln!("warning: if the node has remotes, their data is not read"),
        }
    }

    let mut view = View::new();
    let mut counts = Counts::default();
    let backfill = Import {
        source: &mut Backfill { node, params: params_of(&config), rules },
        selection: &Selection { selectors: &[], has_series: &|_| true, times_ms },
        target: &target,
        observer: &mut view,
    };
    // An import needs a checkpoint for resuming, but this one is never saved: a rule's results may
    // differ from one run to the next.
    let mut checkpoint = Checkpoint::new(&import::state_dir(), "rules backfill");
    let result = backfill.run(&mut checkpoint, invocation.has("force"), &mut counts);
    view.erase();

    if counts.read > 0 {
        print(&import::summary(&counts, false, result.is_ok()));
    } else if result.is_ok() {
        print("no recording rule has a result between --start and --end\n");
    }
    result?;
    Ok(counts.rejected.count == 0)
}

/// The timestamps within `times_ms`, up to now, that a node's evaluations of `group` would have
/// given its samples.
fn steps_of(path: &Path, group: &Group, config: &Config, times_ms: &RangeInclusive<i64>) -> Steps {
    let interval_ms =
        group.interval_ms.unwrap_or(config.query.evaluation_interval.as_millis() as i64);
    let offset_ms = group.query_offset_ms.unwrap_or(config.ruler.query_offset.as_millis() as i64);
    let hash = group_hash(&Labels::default(), &path.to_string_lossy(), &group.name);
    let grid = Grid::new(hash, interval_ms, group.eval_offset_ms);

    let now_ms = Timestamp(time::wall_ns()).to_ms();
    Steps {
        first_ms: grid.after(times_ms.start() + offset_ms - 1) - offset_ms,
        last_ms: grid.at_or_before(now_ms.min(times_ms.end() + offset_ms)) - offset_ms,
        interval_ms: grid.interval_ms(),
    }
}

/// The settings of the queries, without their times.
fn params_of(config: &Config) -> QueryParams {
    let query = &config.query;
    QueryParams {
        lookback_ms: query.lookback.as_millis() as i64,
        default_step_ms: query.evaluation_interval.as_millis() as i64,
        samples_max: query.samples_max,
        delays_names: query.delays_names,
        uses_starts: query.uses_starts,
        keeps_metric_names: query.keeps_metric_names,
        ..QueryParams::range(0, 0, 1)
    }
}

struct Backfill {
    node: Node,
    params: QueryParams,
    rules: Vec<Recording>,
}

impl Backfill {
    /// The samples of the rule with this index at `steps`.
    fn evaluate(
        &mut self,
        rule: usize,
        steps: Steps,
        sink: &mut dyn Sink,
    ) -> Result<Vec<Series>, BackfillError> {
        let text = &self.rules[rule].expr;
        let params = QueryParams {
            start_ms: steps.first_ms,
            end_ms: steps.last_ms,
            step_ms: steps.interval_ms,
            instant: steps.count() == 1,
            ..self.params.clone()
        };
        let expr = promql::parse(text).map_err(QueryError::from)?;
        let plan = promql::plan(expr, params.clone())?.with_text(text);
        let partials = self.fetch(text, &params, plan.fragments())?;

        let mut evaluation = Evaluation::new(plan, partials);
        let result = loop {
            if let Step::Done(output) = evaluation.step() {
                let output = output?;
                for warning in output.delta_warnings {
                    sink.warn(&format!("rule {}: {warning}", self.rules[rule].name));
                }
                break output.value;
            }
        };
        if params.instant && matches!(result, Value::Matrix(_)) {
            return Err(RecordingError::Type.into());
        }
        Ok(self.rules[rule].record(result, steps)?)
    }

    fn fetch(
        &self,
        text: &str,
        params: &QueryParams,
        fragments: &[Fragment],
    ) -> Result<Vec<Vec<Partial>>, BackfillError> {
        if fragments.is_empty() {
            return Ok(Vec::new());
        }

        let query = FragmentsRequest {
            text: text.to_owned(),
            steps: None,
            params: params.clone(),
            matchers: Vec::new(),
            strip: Vec::new(),
            counts_samples: false,
            range_max_ms: None,
            is_traced: false,
            fragments: fragments.iter().map(Fragment::digest).enumerate().collect(),
        };
        let body = query.encode();
        let request =
            NodeRequest::new("POST", "/api/v1/fragment", Permission::Read, "query the node");
        let (stream, _) =
            self.node.stream(NodeRequest { headers: HEADERS, body: &body, ..request })?;
        let mut bytes = Vec::new();
        stream.take(RESPONSE_BYTES_MAX as u64).read_to_end(&mut bytes)?;

        let mut reader = Reader::new(&bytes, RESPONSE_BYTES_MAX);
        let response =
            m3_metric::slices::complete(FragmentsResponse::decode(fragments, &mut reader))?;
        let response = response.ok_or(BackfillError::Declined)?;
        check_complete(&response.notes)?;
        Ok(response.results.into_iter().map(|result| result.partials).collect())
    }
}

fn check_complete(notes: &Notes) -> Result<(), BackfillError> {
    let missing = notes.missing();
    if missing.is_empty() { Ok(()) } else { Err(BackfillError::Partial(missing.join("; "))) }
}

impl Source for Backfill {
    fn parts(
        &mut self,
        _: &Selection<'_>,
        sink: &mut dyn Sink,
    ) -> Result<Vec<Part>, MigrationError> {
        for name in recording::sort(&mut self.rules) {
            sink.warn(&format!(
                "{name} depends on rules that read their own results, so its samples may differ \
                 from those that a node would have recorded"
            ));
        }

        let parts = self.rules.iter().map(|rule| Part {
            name: rule.name.clone(),
            version: None,
            size: rule.steps.count() as u64,
            times_ms: None,
        });
        Ok(parts.collect())
    }

    /// Returning `false` makes the import wait for its pending writes before it evaluates each
    /// rule, so that a rule can read the results of earlier rules.
    fn is_ordered(&self) -> bool {
        false
    }

    fn read(
        &mut self,
        part: usize,
        _: &Selection<'_>,
        sink: &mut dyn Sink,
    ) -> Result<(), MigrationError> {
        let all = self.rules[part].steps;
        let mut steps_max =
            if self.rules[part].needs_instant_queries() { 1 } else { QUERY_STEPS_MAX };
        let mut done = 0;

        while done < all.count() {
            let count = steps_max.min(all.count() - done);
            let first_ms = all.first_ms + done * all.interval_ms;
            let steps =
                Steps { first_ms, last_ms: first_ms + (count - 1) * all.interval_ms, ..all };
            let recorded = match self.evaluate(part, steps, sink) {
                Ok(recorded) => recorded,
                Err(error) if count > 1 && error.may_depend_on_range() => {
                    steps_max = count / 2;
                    continue;
                }
                Err(error) => {
                    let name = &self.rules[part].name;
                    let time = Timestamp::from_ms_saturating(first_ms);
                    return Err(MigrationError::Request(format!(
                        "rule {name}, from {time} on: {error}"
                    )));
                }
            };

            for series in recorded {
                let (times_ms, values): (Vec<i64>, Vec<f64>) = series.points.into_iter().unzip();
                sink.floats(series.labels.as_bytes(), &times_ms, &values)?;
                sink.histograms(series.labels.as_bytes(), &series.histograms)?;
            }
            done += count;
            sink.progress(done as u64);
        }
        Ok(())
    }
}
