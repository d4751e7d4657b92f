//! Imports the data directory of the Prometheus that this node replaces (`import.prometheus`).
//!
//! Scraping begins at once. The import makes several passes: first the state of alerts, then the
//! samples from the newest to the oldest. Each rule starts as soon as the time range that it reads
//! is imported. So the alerts of Prometheus continue within seconds, and a rule over five minutes
//! does not wait for years of history.
//!
//! Invariant: the directory is only read. A pass that has ended is not repeated after a restart,
//! unless Prometheus has run again since.

mod reader;

use super::control_plane::ControlPlane;
use super::core::Core;
use m3_config::Config;
use m3_coordinator::{IngestRequest, Traffic};
use m3_io::{blocking, helper, time};
use m3_metric::time::NS_PER_MS;
use m3_metric::{BadTimestamp, WriteBatch};
use m3_migration::{MigrationError, PrometheusSource};
use m3_state::import::Imported;
use m3_status::problems::Topic;
use reader::{Message, Pass};
use serde::{Deserialize, Serialize};
use std::path::{Path, PathBuf};
use std::time::Duration;

/// The key of the import's [`Record`] in the node's local store.
const RECORD_KEY: &str = "import/prometheus";
const HOUR_MS: i64 = 3_600_000;
/// How far back each pass reaches, after the first pass, which imports only the alerts. The ages
/// are a little beyond the usual ranges of rules: minutes, a day, a week and a month. One last pass
/// imports everything older.
const AGES_MS: [i64; 4] = [HOUR_MS / 2, 25 * HOUR_MS, 8 * 24 * HOUR_MS, 32 * 24 * HOUR_MS];
const PASSES: usize = AGES_MS.len() + 2;
const RETRY_AFTER: Duration = Duration::from_secs(1);
/// How long a start waits to learn whether the directory has changed.
const VERSION_WITHIN: Duration = Duration::from_secs(5);
/// After this long without progress, rules stop waiting for the import: a false alert is better
/// than no alerting at all.
const STALLED_MAX: Duration = Duration::from_secs(180);

#[derive(Debug, thiserror::Error)]
#[error("--import.prometheus (import.prometheus) cannot be imported: {0}")]
pub struct ImportError(MigrationError);

/// Rejects an invalid `import.prometheus` directory, but only at the node's first start. At later
/// starts the directory may have been imported and removed.
pub fn check_import(config: &Config) -> Result<(), ImportError> {
    let Some(dir) = &config.import_prometheus else { return Ok(()) };
    let entries = blocking::list_dir(&config.data_dir).unwrap_or_default();
    if entries.iter().any(|entry| entry.name != "lost+found") {
        return Ok(());
    }
    PrometheusSource::new(dir).check().map_err(ImportError)
}

/// The progress of the import, which is stored after each pass.
#[derive(Serialize, Deserialize)]
#[serde(rename_all = "camelCase")]
struct Record {
    dir: PathBuf,
    /// A hash of the directory's contents when the import began ([`reader::version`]); `None` if
    /// that is unknown.
    #[serde(default)]
    version: Option<u32>,
    /// When the first pass began, with Prometheus stopped. [`AGES_MS`] count back from this time.
    begun_ms: i64,
    /// Samples before this time are skipped. An earlier, complete import has stored them, and a
    /// user may have deleted them since.
    #[serde(default)]
    first_ms: Option<i64>,
    passes: usize,
    stored: u64,
    /// Why samples were left out, if any were. Only the last reason is kept.
    loss: Option<String>,
}

impl Record {
    const fn new(dir: PathBuf, first_ms: Option<i64>) -> Self {
        Self { dir, version: None, begun_ms: 0, first_ms, passes: 0, stored: 0, loss: None }
    }

    /// Returns this record of the import's progress unchanged, unless Prometheus has run in the
    /// directory since the import began, as after a rollback to Prometheus. Then returns a new
    /// record, so that the import starts over.
    async fn renewed(self) -> Self {
        let versions = self.version.zip(read_version(&self.dir).await);
        if versions.is_none_or(|(then, now)| then == now && now != reader::IN_USE) {
            return self;
        }
        let first_ms = if self.passes == PASSES { Some(self.begun_ms) } else { self.first_ms };
        Self::new(self.dir, first_ms)
    }

    /// The time from which on all samples have been imported once this number of `passes` is
    /// complete. The first pass imports only alerts, and each later one an older time range. `None`
    /// before the second pass has ended, and after the last.
    fn since_ms(&self, passes: usize) -> Option<i64> {
        AGES_MS.get(passes.checked_sub(2)?).map(|age_ms| self.begun_ms - age_ms)
    }

    fn imported(&self) -> Imported {
        match self.passes {
            0 => Imported::Nothing,
            1 => Imported::Alerts,
            passes => self.since_ms(passes).map_or(Imported::All, Imported::Since),
        }
    }

    fn next_pass(&self, config: &Config) -> Pass {
        if self.passes == 0 {
            let tolerance_ms = config.ruler.outage_tolerance.as_millis() as i64;
            return Pass {
                has_only_alerts: true,
                times_ms: self.begun_ms - tolerance_ms..=i64::MAX,
            };
        }

        let first_ms = self.since_ms(self.passes + 1).max(self.first_ms).unwrap_or(i64::MIN);
        let last_ms = self.since_ms(self.passes).map_or(i64::MAX, |ms| ms - 1);
        Pass { has_only_alerts: false, times_ms: first_ms..=last_ms }
    }
}

struct Import<'a> {
    core: &'a Core,
    record: Record,
    /// Since when the import has made no progress.
    stalled: Option<time::Monotonic>,
    /// Since when the current pass has been failing. This is separate from `stalled`, because each
    /// new attempt repeats the same progress before it fails.
    failing: Option<time::Monotonic>,
    are_rules_released: bool,
}

async fn read_version(dir: &Path) -> Option<u32> {
    let dir = dir.to_owned();
    let read = helper::run("import", move || reader::version(&dir)).ok()?;
    time::timeout(VERSION_WITHIN, read).await.ok()?.ok()?
}

pub(super) async fn run(core: &Core, control_plane: &ControlPlane) {
    let config = &core.shared.settings.config;
    let Some(dir) = config.import_prometheus.clone() else { return };
    let store = control_plane.own_store();

    let stored = store.get(RECORD_KEY).await.ok().flatten();
    let stored = stored.and_then(|stored| serde_json::from_slice::<Record>(&stored.value).ok());
    let record = match stored.filter(|record| record.dir == dir) {
        Some(record) => record.renewed().await,
        None => Record::new(dir.clone(), None),
    };
    let mut import =
        Import { core, record, stalled: None, failing: None, are_rules_released: false };

    import.publish();
    while import.record.passes < PASSES {
        if import.record.passes == 0 {
            import.record.begun_ms = core.coordinator.now_ns() / NS_PER_MS;
            import.record.version = read_version(&dir).await;
        }
        if let Err(why) = import.read_pass(&dir).await {
            import.stalled = Some(*import.failing.get_or_insert_with(time::now));
            import.wait_after(&why).await;
            continue;
        }

        import.failing = None;
        import.record.passes += 1;
        import.publish();
        // A failure to store the record is harmless: a restart then repeats the pass.
        let json = serde_json::to_vec(&import.record).unwrap_or_default();
        let _ = store.set(RECORD_KEY, json).await;
    }
}

impl Import<'_> {
    /// Reports the import's progress to the rules that wait for it, and to the operator.
    fn publish(&mut self) {
        let Record { dir, passes, stored, loss, .. } = &self.record;
        let dir = dir.display();
        let imported = self.record.imported();
        let for_rules = if self.are_rules_released { Imported::All } else { imported };
        if *passes > 0 {
            self.core.shared.import.begun_ms.get_or_init(|| self.record.begun_ms);
        }
        self.core.shared.import.set(for_rules);

        match imported {
            Imported::All => tracing::info!(stored, "the history in {dir} is imported"),
            _ => tracing::info!(stored, "importing {dir}: pass {} of {PASSES}", passes + 1),
        }
        let problem = |why| {
            format!(
                "the import of {dir} is not exact: {why}. m3ring import prometheus can repeat it, \
                 and removing import.prometheus ends this report"
            )
        };
        self.core.problems.set(Topic::Rules, "imported", loss.as_ref().map(problem));
        self.note_progress();
    }

    fn note_progress(&mut self) {
        if self.stalled.take().is_some() {
            self.core.problems.set(Topic::Rules, "import", None);
        }
    }

    async fn wait_after(&mut self, why: &str) {
        let stalled = *self.stalled.get_or_insert_with(time::now);
        if time::now().since(stalled) >= STALLED_MAX {
            self.are_rules_released = true;
            self.core.shared.import.set(Imported::All);
        }

        let rules = if self.are_rules_released { "run without it" } else { "wait for it" };
        let dir = self.record.dir.display();
        let text = format!("the import of {dir} cannot go on, and rules {rules}: {why}");
        self.core.problems.set(Topic::Rules, "import", Some(text));
        time::sleep(RETRY_AFTER).await;
    }

    /// Runs the import's next pass over `dir`, which imports the state of alerts or one time range
    /// of samples. Fails if the pass has to be repeated.
    async fn read_pass(&mut self, dir: &Path) -> Result<(), String> {
        let pass = self.record.next_pass(&self.core.shared.settings.config);
        if pass.times_ms.is_empty() {
            return Ok(());
        }

        let is_counted = !pass.has_only_alerts;
        let dir = dir.to_owned();
        let (sender, messages) = flume::bounded(1);
        let read = helper::run("import", move || reader::read(&dir, &pass, sender));
        let read = read.map_err(|error| error.to_string())?;

        loop {
            match time::timeout(STALLED_MAX, messages.recv_async()).await {
                Ok(Ok(Message::Samples(batch))) => {
                    let stored = self.write(&batch).await;
                    self.record.stored += if is_counted { stored } else { 0 };
                }
                Ok(Ok(Message::Loss(why))) => self.record.loss = Some(why),
                Ok(Ok(Message::Progress)) => self.note_progress(),
                Ok(Err(flume::RecvError::Disconnected)) => break,
                Err(_) => self.wait_after("reading it does not return").await,
            }
        }
        read.await.map_err(|_| "its thread has panicked".to_owned())?
    }

    /// Retries until the node has stored or rejected all samples. Returns how many it has stored.
    async fn write(&mut self, batch: &WriteBatch) -> u64 {
        let core = self.core;
        let request = IngestRequest { traffic: Traffic::Import, ..IngestRequest::default() };
        loop {
            let Some(pass) = core.served.enter() else { return std::future::pending().await };
            // Ingest a clone: relabeling changes the batch in place, and a retry must not relabel
            // it twice.
            let written = core.coordinator.writer.ingest(request, &mut batch.clone()).await;
            drop(pass);

            let outcome = match written {
                Ok(stored) => stored.unwrap_or_else(|panicked| panic!("{panicked}")),
                Err(error) => {
                    self.wait_after(&error.to_string()).await;
                    continue;
                }
            };
            if let Some(why) = outcome.retryable.last.or(outcome.unavailable.last) {
                self.wait_after(&why).await;
                continue;
            }

            // Samples beyond the node's retention are no loss. Prometheus has such samples too,
            // since it keeps a block until all of it has expired.
            let is_expired = outcome.bad_timestamp == Some(BadTimestamp::TooOld)
                && !core.shared.settings.config.retention.is_zero();
            let rejection = outcome.exhausted.last.or(outcome.bad.last.filter(|_| !is_expired));
            self.record.loss = rejection.or(self.record.loss.take());
            self.note_progress();
            return outcome.accepted;
        }
    }
}
