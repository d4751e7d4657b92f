//! Writes the stale markers that are needed when a target moves between nodes or is removed.
//!
//! The old owner sends nothing to the new owner, which reads what it needs from storage. So a crash
//! takes the same path as a planned move.
//!
//! Targets with equal labels are *twins*. They write the same `up` series, so storage does not say
//! which twin a series came from.
//!
//! Always holds: a series that a twin still writes gets no stale marker.

use crate::environment::Environment;
use crate::timetable::Timetable;
use m3_coordinator::request::{FetchOptions, QueryRequest};
use m3_coordinator::rewrite::Source;
use m3_coordinator::{CoordinatorError, IngestRequest};
use m3_io::panics::catch_future;
use m3_io::{boxed, in_slices, race, time};
use m3_metric::labels::METRIC_NAME;
use m3_metric::value::{Series, Value};
use m3_metric::{MatchOp, Matcher, STALE_NAN_BITS, Span, Timestamp, WriteBatch, slices};
use m3_remotes::selector_text;
use m3_state::scrape::Target;
use std::collections::BTreeMap;
use std::rc::Rc;
use std::sync::Arc;
use std::time::Duration;

/// How long another node may take to learn that it owns a target.
const HANDOVER_WITHIN: Duration = Duration::from_secs(6);

/// How long a target may go unscraped while it moves from one node to another. Zero on a standalone
/// node.
pub(crate) fn duration_max(env: &Environment) -> Duration {
    if env.config().discovery.is_cluster() { HANDOVER_WITHIN } else { Duration::ZERO }
}

/// The longest time until a target's next scrape is stored, provided that some node is scraping the
/// target.
pub(crate) fn round_of(target: &Target) -> Duration {
    target.interval + target.timeout + target.interval / 4
}

/// Finds the targets whose labels equal those of another target. Maps the id of each to the time
/// within which all targets with those labels are scraped once.
pub(crate) fn find_twins<'a>(
    targets: impl Iterator<Item = &'a Arc<Target>>,
) -> BTreeMap<u64, Duration> {
    let mut sorted = Vec::from_iter(targets);
    sorted.sort_unstable_by_key(|target| target.labels.as_bytes());

    let mut twins = BTreeMap::new();
    for equal in sorted.chunk_by(|a, b| a.labels == b.labels).filter(|equal| equal.len() > 1) {
        let round = equal.iter().map(|target| round_of(target)).max().unwrap_or_default();
        twins.extend(equal.iter().map(|target| (target.id, round)));
    }
    twins
}

/// Reads the samples in `range_ms` of all series that have the target's labels, or with `only_up`
/// just those of its `up`.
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

/// The times of the stored scrapes in `range_ms`, of this target and of any target with the same
/// labels.
async fn scrapes_ms(
    env: &Environment,
    target: &Target,
    range_ms: (i64, i64),
) -> Result<Vec<i64>, CoordinatorError> {
    // The selector also matches the `up` of targets with additional labels, which must not count.
    // But if the node relabels its writes, this target's own `up` may have additional labels.
    let is_relabeled = env.config().relabel_config_file.is_some();
    let is_own =
        |up: &&Series| is_relabeled || up.labels.iter().count() == target.labels.iter().count() + 1;
    let all = read(env, target, true, range_ms).await?;
    Ok(all.iter().filter(is_own).flat_map(|up| up.points.iter().map(|(ms, _)| *ms)).collect())
}

/// The time of the last stored scrape in `range_ms`, of this target or any target with the same
/// labels.
pub(crate) async fn last_scrape_ms(
    env: &Environment,
    target: &Target,
    range_ms: (i64, i64),
) -> Result<Option<i64>, CoordinatorError> {
    Ok(scrapes_ms(env, target, range_ms).await?.into_iter().max())
}

/// Runs after a scrape at `time` if another node or an earlier process may have made the previous
/// one. Writes stale markers for the series that were in that scrape, but are not in this one.
pub(crate) async fn end_missing_series(env: Rc<Environment>, target: Arc<Target>, time: Timestamp) {
    let before = (time.to_ms() - env.config().query.lookback_ms(), time.to_ms() - 1);
    let mut scrapes_ms = match scrapes_ms(&env, &target, before).await {
        Ok(scrapes_ms) => scrapes_ms,
        Err(error) => return log_failure(&target, &error),
    };
    let Some(last_ms) = scrapes_ms.iter().copied().max() else { return };

    // The last stored scrape may be that of a twin (a target with the same labels), even of one
    // that this node has not discovered. Only the twin's next scrape shows which series continue,
    // so that scrape is awaited.
    let timetable = Timetable::of(&target);
    let of_twins = env.assignment.borrow().twins.get(&target.id).copied();
    let wait = of_twins.or_else(|| (!timetable.is_due_at(last_ms)).then(|| round_of(&target)));
    if let Some(wait) = wait {
        race(env.core.stop.closed(), time::sleep(duration_max(&env) + wait)).await;
        if env.core.stop.is_closed() {
            return;
        }
    }

    if let Some(round) = of_twins {
        // A late scrape has an irregular timestamp, so the time does not show which of the targets
        // with equal labels made it. Any scrape within `round`, the time in which all of them are
        // scraped once, may be this target's.
        scrapes_ms.retain(|ms| last_ms - ms <= round.as_millis() as i64);
    } else {
        let is_own = |ms: &i64| timetable.is_due_at(*ms) && last_ms - ms <= timetable.interval_ms;
        let own_ms = scrapes_ms.into_iter().filter(is_own).max().unwrap_or(last_ms);
        scrapes_ms = vec![own_ms, last_ms];
    }
    end_series_of(&env, &target, &scrapes_ms, time).await;
}

/// Whether this node, or a peer that is up, has discovered the target.
pub(crate) fn is_wanted(env: &Environment, target: &Target) -> bool {
    env.assignment.borrow().targets.contains_key(&target.id)
        || !env.peers_with(target.id).is_empty()
}

/// The timestamp for the stale markers of a target that was removed at the uptime `lost_ms`. It is
/// one interval after the last scrape, or two if all targets of the job were just replaced.
pub(crate) fn end_of(
    env: &Environment,
    target: &Target,
    last_scrape: Timestamp,
    lost_ms: i64,
) -> Timestamp {
    // If all targets of the job were replaced, the new ones are first scraped up to an interval
    // later. The old series end one interval later too, or a rule would find the whole job absent
    // in between.
    let interval_ms = target.interval.as_millis() as i64;
    let replaced_ms = env.assignment.borrow().replaced_ms.get(&target.pool.job.name).copied();
    let is_replaced = replaced_ms.is_some_and(|ms| ms >= lost_ms - interval_ms);
    last_scrape + Span::from_ms(interval_ms * (1 + i64::from(is_replaced)))
}

/// Marks the series of a removed target stale, in case the node that scraped it has died and cannot
/// do so. That is common: a machine that fails or is drained takes down both a node and the targets
/// beside it.
pub(crate) async fn end_series_of_removed(env: Rc<Environment>, target: Arc<Target>) {
    let lost_ms = env.uptime_ms();
    let wait = 2 * duration_max(&env) + round_of(&target);
    race(env.core.stop.closed(), time::sleep(wait)).await;

    let moved_ms = env.assignment.borrow().scraping.resumed_ms;
    let has_job = env.assignment.borrow().jobs.contains(&target.pool.job.name);
    let may_lack_owner = moved_ms >= lost_ms - wait.as_millis() as i64;
    if !may_lack_owner || !has_job || is_wanted(&env, &target) || env.core.stop.is_closed() {
        return;
    }

    // Every node runs this. They all write identical stale markers, and so does the node that
    // scraped the target if it is alive, so the repetition is harmless.
    let write = async {
        let now_ms = env.now().to_ms();
        let range_ms = (now_ms - env.config().query.lookback_ms(), now_ms);
        let last_ms = last_scrape_ms(&env, &target, range_ms).await?;
        // If the last scrape is not at this target's regular time, it came from another target with
        // the same labels, whose series continue.
        let Some(last_ms) = last_ms.filter(|ms| Timetable::of(&target).is_due_at(*ms)) else {
            return Ok(());
        };
        let time = end_of(&env, &target, Timestamp::from_ms_saturating(last_ms), lost_ms);
        write_markers(&env, &target, &[last_ms], time, Up::Ends).await
    };
    if let Err(error) = Box::pin(write).await {
        log_failure(&target, &error);
    }
}

/// Whether a target's `up` series is expected to end together with its other series.
#[derive(Clone, Copy, PartialEq)]
enum Up {
    Continues,
    Ends,
}

/// Writes stale markers at `time` for the series whose last samples are from one of `scrapes_ms`.
pub(crate) async fn end_series_of(
    env: &Environment,
    target: &Target,
    scrapes_ms: &[i64],
    time: Timestamp,
) {
    if let Err(error) = write_markers(env, target, scrapes_ms, time, Up::Continues).await {
        log_failure(target, &error);
    }
}

fn log_failure(target: &Target, error: &CoordinatorError) {
    tracing::debug!(%error, url = target.url_text, "series of a target may end without stale markers");
}

async fn write_markers(
    env: &Environment,
    target: &Target,
    scrapes_ms: &[i64],
    time: Timestamp,
    up: Up,
) -> Result<(), CoordinatorError> {
    let Some(from_ms) = scrapes_ms.iter().copied().min() else { return Ok(()) };
    let all = read(env, target, false, (from_ms, env.now().max(time).to_ms())).await?;

    // Only a series whose last sample has the exact time of a scrape is marked. That excludes other
    // series with the target's labels, such as the results of recording rules.
    let mut batch = WriteBatch::default();
    let mut up_count = 0;
    let mark = |series: Series| {
        if last_ms(&series).is_some_and(|ms| scrapes_ms.contains(&ms))
            && let Some(ended) = batch.series(&series.labels)
        {
            up_count += usize::from(series.labels.get(METRIC_NAME) == Some("up"));
            batch.append(ended, time, f64::from_bits(STALE_NAN_BITS));
        }
    };
    in_slices(slices::for_each(all, mark)).await;

    let is_of_other_target = up_count > usize::from(up == Up::Ends);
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
