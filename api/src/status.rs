//! The endpoints under `/api/v1/status`, in Prometheus' JSON format.

mod daily;
mod features;
mod import;
mod overview;
pub(super) mod rejections;
mod sites;

use super::error::reject;
use super::{Context, Membership, RelabelHandler, check_sees_all};
use m3_config::{Config, SETTINGS, prometheus};
use m3_coordinator::inventory::{Cardinality, CardinalityRequest};
use m3_coordinator::usage::Uses;
use m3_dbnode::storage::inventory::FileSummary;
use m3_http::api::{ApiError, Reply, StatusCall};
use m3_http::reply::json::{Object, push_list, push_string};
use m3_io::time;
use m3_metric::promql_duration::write_ms;
use m3_metric::{Timestamp, time::NS_PER_MS};
use m3_state::message::NodeMessage;
use m3_state::scrape::ScrapeMessage;
use m3_state::shared::Shared;
use m3_telemetry::NodeStats;
use std::fmt::from_fn;
use std::rc::Rc;

/// The error of `status/tsdb` with a date.
const DAILY_TIMEOUT: &str =
    "counting the day's series timed out: narrow it with match[], or raise timeout";

/// The external label of a node that has none configured.
const NODE_LABEL: &str = "m3ring_node";

/// Handles the calls that describe the node.
pub struct StatusHandler {
    pub(crate) core: Rc<Context>,
    pub(crate) membership: Rc<Membership>,
    pub(crate) relabeling: Rc<RelabelHandler>,
}

impl StatusHandler {
    pub(super) async fn status(&self, call: StatusCall) -> Result<Reply, ApiError> {
        let mut json = String::new();
        match call {
            StatusCall::Node(caller) => self.overview(&caller, &mut json).await?,
            StatusCall::Cluster(caller) => json = self.membership.cluster_status(&caller).await?,
            StatusCall::Sites(caller) => json = self.sites_status(&caller).await?,
            StatusCall::Ha(caller) => json = self.ha_status(&caller).await?,
            StatusCall::Tenants { caller, name, metrics_max } => {
                json = self.tenants_status(&caller, name, metrics_max).await?;
            }
            StatusCall::Import => self.import_status(&mut json).await?,
            StatusCall::Relabeling(caller) => {
                json = self.relabeling.relabel_status(&caller).await?
            }
            StatusCall::Runtime => self.runtime(&mut json).await?,
            StatusCall::Flags => {
                push_flags(&mut json, &self.core.shared.settings.config, &self.retention())
            }
            StatusCall::Config => {
                let sites = &self.core.shared.settings.config.sites;
                let jobs =
                    self.core.call_first_core(|reply| ScrapeMessage::Jobs(reply).into()).await?;
                let mut config = self.named_config();
                config.scrape.jobs = jobs;

                let mut object = Object::begin(&mut json);
                object.text("yaml", &config.text());
                let mut site = Object::begin(object.key("site"));
                site.text("id", &self.membership.site().get().to_string())
                    .plain("remotes", sites.remotes.len());
                site.plain("targets", sites.forwarding.targets.len()).end();
                object.end();
            }
            StatusCall::Features => {
                features::push_features(&mut json, &self.core.shared.settings.config)
            }
            StatusCall::Blocks { storage } => {
                let files = self.core.coordinator.inventory.block_files(storage.as_ref()).await;
                let files = files.map_err(reject)?;
                let mut object = Object::begin(&mut json);
                self.core.name_node(&mut object);
                push_list(object.key("blocks"), &files, push_file);
                object.end();
            }
            StatusCall::Series { selectors, focus, day, most, storage, timeout, caller } => {
                // The cardinality counts would reveal the labels that the caller's restriction
                // strips from results.
                if caller.restriction.as_ref().is_some_and(|of| !of.strip.is_empty()) {
                    check_sees_all(&caller)?;
                }

                let sees_all = caller.restriction.is_none();
                let shards =
                    self.membership.others().and_then(|of| Some(of.view.own()?.held_by(&of.me)));
                let request =
                    CardinalityRequest { storage, selectors, shards, focus, most, timeout, caller };
                let found = match day {
                    None => self
                        .core
                        .coordinator
                        .inventory
                        .cardinality(request)
                        .await
                        .map_err(reject)?,
                    Some(day) => time::timeout(timeout, self.daily_cardinality(request, day))
                        .await
                        .map_err(|_| ApiError::timeout(DAILY_TIMEOUT))??,
                };

                // Only an unrestricted caller sees usage counts, since they include other tenants'
                // queries.
                let usage = self.core.call_first_core(NodeMessage::Usage).await?;
                let mut object = Object::begin(&mut json);
                self.core.name_node(&mut object);
                push_cardinality(object, &found, sees_all.then_some(&usage.uses));
            }
        }
        Ok(Reply::Data(json))
    }

    pub(crate) async fn metrics(&self) -> Result<Reply, ApiError> {
        let all = self.core.core_stats().await?;
        let space = self.core.coordinator.disk_space().await;
        let Shared { started, driver, storage, queries, transfers, .. } = &*self.core.shared;
        let node = NodeStats::gather(*started, driver, storage, queries, transfers.largest_bytes());
        let text = m3_telemetry::render(node, &self.core.coordinator.catalog(), &all, space);
        Ok(Reply::Metrics(text))
    }

    /// The configuration as `status/config` shows it. Thanos' sidecar serves nothing without
    /// external labels, so a node without any gets its host name as one.
    fn named_config(&self) -> Config {
        let mut config = self.core.shared.settings.config.clone();
        if config.external_labels.is_empty() {
            let names = [&self.core.shared.hostname, &config.host.id];
            let name = names.into_iter().find(|name| !name.is_empty()).cloned();
            config.external_labels.insert(NODE_LABEL.to_owned(), name.unwrap_or_default());
        }
        config
    }

    /// The retention in force, as Prometheus writes it.
    fn retention(&self) -> String {
        let ms = self.core.coordinator.catalog().unaggregated().options.retention.0 / NS_PER_MS;
        from_fn(|f| write_ms(f, ms)).to_string()
    }

    /// Appends Prometheus' runtime information. `GOMAXPROCS` and `GOMEMLIMIT` have the node's core
    /// count and memory limit; the other fields about Go are empty or zero.
    pub(super) async fn runtime(&self, json: &mut String) -> Result<(), ApiError> {
        let mut corrupt = 0;
        let mut has_bad_file = false;
        let mut loaded = None;
        for stats in self.core.core_stats().await? {
            loaded = loaded.or(stats.scraping.jobs_loaded);
            has_bad_file |= stats.ruler.are_files_bad
                || stats.scraping.is_file_bad
                || stats.relabeling.is_file_bad
                || stats.tenants.is_file_bad
                || stats.access.is_file_bad;
            corrupt += stats.corrupt_files + stats.replay.corrupt.len() as u64;
        }

        let now = Timestamp(time::wall_ns());
        let up = time::now().since(self.core.shared.started).as_nanos();
        let started = Timestamp(now.0.saturating_sub(i64::try_from(up).unwrap_or(i64::MAX)));
        let directory = std::env::current_dir().unwrap_or_default();
        let mut object = Object::begin(json);
        object.text("startTime", &started.to_string());
        object.text("CWD", &directory.display().to_string());
        object.text("hostname", &self.core.shared.hostname).text("serverTime", &now.to_string());
        object
            .plain("reloadConfigSuccess", !has_bad_file)
            .text("lastConfigTime", &loaded.unwrap_or(started).to_string());
        object.plain("corruptionCount", corrupt).plain("goroutineCount", 0);
        object.plain("GOMAXPROCS", self.core.coordinator.cores().len());
        object.plain("GOMEMLIMIT", self.core.shared.storage.memory.limit());
        object.text("GOGC", "").text("GODEBUG", "");

        let mut retention = self.retention();
        retention.extend(
            self.core.shared.settings.config.retention_size.map(|size| format!(" or {size}")),
        );
        object.text("storageRetention", &retention).end();
        Ok(())
    }
}

/// Writes Prometheus' lists, and the extra ones of `VictoriaMetrics`' cardinality explorer.
fn push_cardinality(mut object: Object<'_>, found: &Cardinality, uses: Option<&Uses>) {
    let mut head = Object::begin(object.key("headStats"));
    let (first_ns, last_ns) = found.head.range_ns.unwrap_or_default();
    head.plain("numSeries", found.head.series).plain("numLabelPairs", found.pair_count);
    head.plain("chunkCount", found.head.chunks);
    head.plain("minTime", first_ns / NS_PER_MS);
    head.plain("maxTime", last_ns.min(time::wall_ns()) / NS_PER_MS).end();

    push_list(object.key("seriesCountByMetricName"), &found.metrics, |out, (name, value)| {
        let used = uses.and_then(|uses| uses.of(name)).unwrap_or_default();
        let mut metric = Object::begin(out);
        metric.text("name", name).plain("value", value).plain("requestsCount", used.count);
        metric.plain("lastRequestTimestamp", used.last_s).end();
    });

    for (name, list) in [
        ("labelValueCountByLabelName", &found.names_by_values),
        ("memoryInBytesByLabelName", &found.names_by_bytes),
        ("seriesCountByLabelValuePair", &found.pairs),
        ("seriesCountByLabelName", &found.names_by_series),
        ("seriesCountByFocusLabelValue", &found.focus),
    ] {
        push_list(object.key(name), list, |out, (name, value)| {
            Object::begin(out).text("name", name).plain("value", value).end();
        });
    }

    object.plain("totalSeries", found.head.series);
    object.plain("totalLabelValuePairs", found.label_count).end();
}

fn push_flags(json: &mut String, config: &Config, retention: &str) {
    let size = config.retention_size.map_or_else(|| "0B".to_owned(), |size| size.to_string());
    let mut flags = prometheus::flag_values(config);
    flags.insert("storage.tsdb.retention.time", retention.to_owned());
    flags.insert("storage.tsdb.retention.size", size);

    // A setting is listed under its key in the configuration file, and under its flag.
    for setting in SETTINGS {
        flags.insert(setting.names[0], setting.value(config));
        if !setting.flag.is_empty() {
            flags.entry(setting.flag).or_insert_with(|| setting.value(config));
        }
    }

    let mut object = Object::begin(json);
    for (flag, value) in flags {
        object.text(flag, &value);
    }
    object.end();
}

/// Writes a block file in the format of a Prometheus block.
fn push_file(out: &mut String, file: &FileSummary) {
    let (first_ns, last_ns) = file.range_ns;
    let mut object = Object::begin(out);
    object.text("ulid", &file.name);

    // A Prometheus block's `maxTime` is exclusive, so add 1 ms to the file's last time.
    object.plain("minTime", first_ns / NS_PER_MS).plain("maxTime", last_ns / NS_PER_MS + 1);

    let mut stats = Object::begin(object.key("stats"));
    stats.plain("numBytes", file.bytes);
    if let Some((series, samples)) = file.held {
        stats.plain("numSeries", series).plain("numSamples", samples);
    }

    stats.end();
    let mut compaction = Object::begin(object.key("compaction"));
    compaction.plain("level", u64::from(file.merges) + 1);
    push_list(compaction.key("sources"), &[&file.name], |out, name| push_string(out, name));
    compaction.end();
    object.plain("version", 1).end();
}
