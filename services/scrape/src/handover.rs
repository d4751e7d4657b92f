//! What a target's owners learn of each other. Nothing is handed over: they read it from storage,
//! so a crash takes the same path as a planned move.

use crate::environment::Environment;
use m3_coordinator::request::{FetchOptions, QueryRequest};
use m3_coordinator::rewrite::Source;
use m3_coordinator::{CoordinatorError, IngestRequest};
use m3_io::panics::catch_future;
use m3_io::{boxed, in_slices};
use m3_metric::labels::METRIC_NAME;
use m3_metric::value::{Series, Value};
use m3_metric::{MatchOp, Matcher, STALE_NAN_BITS, Timestamp, WriteBatch, slices};
use m3_remotes::selector_text;
use m3_state::scrape::Target;
use std::rc::Rc;
use std::sync::Arc;

/// The samples in `range_ms` of all series with a target's labels, or only of `up`.
#[boxed]
async fn read(
    env: &Environment,
    target: &Target,
    only_up: bool,
    range_ms: (i64, i64),
) -> Result<Vec<Series>, CoordinatorError> {
    let labels = target.labels.iter().chain(only_up.then_some((METRIC_NAME, "up")));
    let matchers =
        Vec::from_iter(labels.map(|(name, value)| Matcher::new(MatchOp::Equal, name, value)));
    let (from_ms, to_ms) = range_ms;
    let fetch = FetchOptions {
        series_max: Some(0),
        docs_max: Some(0),
        range_max_ms: Some(0),
        timeout: env.config().query.timeout,
        ..FetchOptions::default()
    };
    let request = QueryRequest {
        text: format!("{}[{}ms]", selector_text(&matchers), (to_ms - from_ms).max(0) + 1),
        start_ms: to_ms,
        end_ms: to_ms,
        step_ms: None,
        series_shown_max: None,
        counts_samples: false,
        is_traced: false,
        uses_cache: false,
        fetch: fetch.for_rule(),
    };

    let _permit = env.reads.acquire(1).await;
    let mut query = Box::pin(env.core.coordinator.engine.query(&request));
    match catch_future(query.as_mut()).await.map_err(CoordinatorError::Panicked)??.value {
        Value::Matrix(series) => Ok(series),
        _ => unreachable!("a range selector gives a matrix"),
    }
}

fn last_ms(series: &Series) -> Option<i64> {
    series.points.last().map(|(ms, _)| *ms).max(series.histograms.last().map(|(ms, _)| *ms))
}

/// The time of the target's last stored scrape in `range_ms`.
pub(crate) async fn last_scrape_ms(
    env: &Environment,
    target: &Target,
    range_ms: (i64, i64),
) -> Result<Option<i64>, CoordinatorError> {
    // Another target may have more labels. So may this one, if the node relabels its writes.
    let is_relabeled = env.config().relabel_config_file.is_some();
    let is_own =
        |up: &&Series| is_relabeled || up.labels.iter().count() == target.labels.iter().count() + 1;
    Ok(read(env, target, true, range_ms).await?.iter().filter(is_own).filter_map(last_ms).max())
}

/// After an owner's first scrape, writes stale markers for the series that only the one before had.
pub(crate) async fn end_missing_series(env: Rc<Environment>, target: Arc<Target>, time: Timestamp) {
    if let Err(error) = write_markers(&env, &target, time).await {
        tracing::debug!(
            %error,
            url = target.url_text,
            "series of a target may end without stale markers"
        );
    }
}

async fn write_markers(
    env: &Environment,
    target: &Target,
    time: Timestamp,
) -> Result<(), CoordinatorError> {
    let now_ms = time.to_ms();
    let before = (now_ms - env.config().query.lookback_ms(), now_ms - 1);
    let Some(previous_ms) = last_scrape_ms(env, target, before).await? else { return Ok(()) };

    // The exact time tells the target's series from others with its labels, such as recorded ones.
    let mut batch = WriteBatch::default();
    let mut is_of_other_target = false;
    let all = read(env, target, false, (previous_ms, now_ms)).await?;
    let mark = |series: Series| {
        if last_ms(&series) == Some(previous_ms)
            && let Some(ended) = batch.series(&series.labels)
        {
            is_of_other_target |= series.labels.get(METRIC_NAME) == Some("up");
            batch.append(ended, time, f64::from_bits(STALE_NAN_BITS));
        }
    };
    in_slices(slices::for_each(all, mark)).await;
    if batch.samples.is_empty() || is_of_other_target {
        return Ok(());
    }

    let Some(_pass) = env.core.served.enter() else { return Ok(()) };
    let source = Source { skips_rules: true, ..Source::default() };
    let request = IngestRequest { source, may_split: true, ..IngestRequest::default() };
    let stored = env.core.coordinator.writer.ingest(request, &mut batch).await?;
    stored.unwrap_or_else(|panicked| panic!("{panicked}"));
    Ok(())
}
