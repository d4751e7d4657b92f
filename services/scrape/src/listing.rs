//! The responses of `/api/v1/targets`, its metadata and `/api/v1/scrape_pools`, in Prometheus'
//! format. Each node lists the targets that it owns. All of this runs on a helper thread.

use crate::owners::Division;
use crate::targets::{Targets, duration_text};
use m3_http::api::ApiError;
use m3_http::api::scrape::ScrapeCall;
use m3_http::client::Url;
use m3_index::Matchers;
use m3_metric::Labels;
use m3_query::promql::parse_any_selector;
use m3_state::scrape::{Target, TargetStatus};
use serde::{Deserialize, Serialize};
use serde_json::{Value as Json, json};
use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

/// The bytes that one node contributes to a response.
pub(crate) const BYTES_MAX: usize = 32 << 20;
/// Go's zero time, which Prometheus shows before the first scrape.
const NEVER: &str = "0001-01-01T00:00:00Z";

/// What one node knows.
pub(crate) struct Snapshot {
    pub jobs: BTreeSet<String>,
    pub targets: BTreeMap<String, Arc<Targets>>,
    /// Of the targets that it owns.
    pub statuses: BTreeMap<u64, Arc<TargetStatus>>,
    pub division: Division,
    /// The name under which browsers reach this machine.
    pub host: String,
}

/// One node's part of a response. The entries are JSON.
#[derive(Default, Serialize, Deserialize)]
#[serde(default, rename_all = "camelCase")]
struct Listing {
    pools: BTreeMap<String, PoolListing>,
    bytes: usize,
}

#[derive(Default, Serialize, Deserialize)]
#[serde(default, rename_all = "camelCase")]
struct PoolListing {
    /// The entries of each target, by its URL and id.
    active: BTreeMap<String, Vec<String>>,
    dropped: Vec<String>,
    dropped_count: usize,
}

pub(crate) fn labels_json(labels: &Labels) -> Json {
    labels.iter().collect()
}

/// The URL of a target for a browser, to which `localhost` is another machine.
fn global_url(target: &Target, host: &str) -> String {
    let is_local = |url: &&Url| ["localhost", "127.0.0.1", "::1"].contains(&url.host());
    let Some(url) = target.url.as_ref().ok().filter(is_local) else {
        return target.url_text.clone();
    };

    let scheme = if url.is_tls { "https" } else { "http" };
    format!("{scheme}://{host}:{}{}", url.port(), url.path_and_query())
}

fn target_entry(target: &Target, status: &TargetStatus, owner: Option<&str>, host: &str) -> Json {
    json!({
        "discoveredLabels": labels_json(&target.discovered),
        "labels": labels_json(&target.labels),
        "scrapePool": target.pool.job.name,
        "scrapeUrl": target.url_text,
        "globalUrl": global_url(target, host),
        "lastError": status.error,
        "lastScrape": status.time.map_or_else(|| NEVER.to_owned(), |time| time.to_string()),
        "lastScrapeDuration": status.duration.as_secs_f64(),
        "health": status.is_up.map_or("unknown", |is_up| if is_up { "up" } else { "down" }),
        "scrapeInterval": duration_text(target.interval),
        "scrapeTimeout": duration_text(target.timeout),
        "owner": owner,
        "through": status.through.as_deref(),
        "lastWriteError": status.write_error.as_deref().unwrap_or_default(),
    })
}

fn metadata_entries(
    target: &Target,
    status: &TargetStatus,
    metric: Option<&str>,
) -> impl Iterator<Item = Json> {
    let wanted =
        status.families.iter().filter(move |one| metric.is_none_or(|name| one.family == name));
    wanted.map(move |one| {
        let target = labels_json(&target.labels);
        let mut entry = json!({
            "target": target, "type": one.metric_type.name(), "help": one.help, "unit": one.unit
        });
        if metric.is_none() {
            entry["metric"] = one.family.as_str().into();
        }
        entry
    })
}

impl Listing {
    /// Lists the node's own targets, and with `has_unowned` the others as not scraped yet.
    fn new(call: &ScrapeCall, snapshot: &Snapshot, has_unowned: bool) -> Result<Self, ApiError> {
        let mut matchers = None;
        if let ScrapeCall::Metadata { selector: Some(text), .. } = call {
            let invalid = |why: String| ApiError::bad_parameter("match_target", &why);
            let parsed = parse_any_selector(text).map_err(|why| invalid(why.to_string()))?;
            matchers = Some(Matchers::compile(&parsed).map_err(|why| invalid(why.to_string()))?);
        }

        let mut listing = Self::default();
        let mut listed = 0;
        for job in &snapshot.jobs {
            let targets = snapshot.targets.get(job).cloned().unwrap_or_default();
            let mut pool =
                PoolListing { dropped_count: targets.dropped_count, ..PoolListing::default() };
            let is_wanted =
                !matches!(call, ScrapeCall::Targets { pool: Some(name), .. } if name != job);

            for target in targets.active.iter().filter(|_| is_wanted) {
                let entries = match (call, snapshot.statuses.get(&target.id)) {
                    (ScrapeCall::Targets { lists_active: true, .. }, Some(status)) => listing
                        .encode([target_entry(
                            target,
                            status,
                            Some(&snapshot.division.me),
                            &snapshot.host,
                        )]),
                    (ScrapeCall::Targets { lists_active: true, .. }, None) if has_unowned => {
                        let owner = snapshot.division.owner_of(target.id);
                        listing.encode([target_entry(
                            target,
                            &TargetStatus::default(),
                            owner.as_deref(),
                            &snapshot.host,
                        )])
                    }
                    (ScrapeCall::Metadata { metric, targets_max, .. }, Some(status))
                        if targets_max.is_none_or(|most| listed < most)
                            && matchers
                                .as_ref()
                                .is_none_or(|all| all.matches(target.labels.as_bytes())) =>
                    {
                        listing.encode(metadata_entries(target, status, metric.as_deref()))
                    }
                    _ => continue,
                };

                if !entries.is_empty() {
                    pool.active.insert(format!("{} {}", target.url_text, target.id), entries);
                    listed += 1;
                }
            }

            if is_wanted && matches!(call, ScrapeCall::Targets { lists_dropped: true, .. }) {
                let entry =
                    |labels| json!({ "discoveredLabels": labels_json(labels), "scrapePool": job });
                pool.dropped = listing.encode(targets.dropped.iter().map(entry));
            }
            listing.pools.insert(job.clone(), pool);
        }
        Ok(listing)
    }

    /// The entries that fit.
    fn encode(&mut self, entries: impl IntoIterator<Item = Json>) -> Vec<String> {
        let texts = entries.into_iter().map(|entry| entry.to_string());
        let fitting = texts.take_while(|text| {
            self.bytes += text.len();
            self.bytes <= BYTES_MAX
        });
        fitting.collect()
    }

    fn merge(&mut self, other: Self) {
        self.bytes = self.bytes.max(other.bytes);
        for (job, mut theirs) in other.pools {
            let active = std::mem::take(&mut theirs.active);
            self.pools.entry(job).or_insert(theirs).active.extend(active);
        }
    }
}

pub(crate) fn for_peer(call: &ScrapeCall, snapshot: &Snapshot) -> Result<Vec<u8>, ApiError> {
    Ok(serde_json::to_vec(&Listing::new(call, snapshot, false)?).expect("texts are JSON"))
}

/// `of_peers` has each other node with its part, if it has responded.
pub(crate) fn respond(
    call: &ScrapeCall,
    snapshot: &Snapshot,
    of_peers: &[(Arc<str>, Option<Vec<u8>>)],
) -> Result<Vec<u8>, ApiError> {
    let mut all = Listing::new(call, snapshot, true)?;
    let mut warnings = Vec::new();
    for (node, part) in of_peers {
        match part.as_ref().and_then(|bytes| serde_json::from_slice(bytes).ok()) {
            Some(part) => all.merge(part),
            None => warnings.push(format!("node {node} has not listed its targets")),
        }
    }
    warnings.retain(|_| !all.pools.is_empty());
    if all.bytes > BYTES_MAX {
        let filters = "scrapePool, state, match_target or metric";
        warnings
            .push(format!("the list is cut at {} MiB: narrow it with {filters}", BYTES_MAX >> 20));
    }

    let mut body = String::from("{\"status\":\"success\",\"data\":");
    let active = all.pools.values().flat_map(|pool| pool.active.values());
    match call {
        ScrapeCall::Pools => {
            body += &json!({ "scrapePools": Vec::from_iter(all.pools.keys()) }).to_string()
        }
        ScrapeCall::Metadata { targets_max, .. } => {
            push_list(&mut body, active.take(targets_max.unwrap_or(usize::MAX)).flatten())
        }
        ScrapeCall::Targets { .. } => {
            body += "{\"activeTargets\":";
            push_list(&mut body, active.flatten());
            body += ",\"droppedTargets\":";
            push_list(&mut body, all.pools.values().flat_map(|pool| &pool.dropped));
            let counts =
                Json::from_iter(all.pools.iter().map(|(job, pool)| (job, pool.dropped_count)));
            body += &format!(",\"droppedTargetCounts\":{counts}}}");
        }
        ScrapeCall::RelabelSteps { .. } => unreachable!("the manager responds without a listing"),
    }

    if !warnings.is_empty() {
        body += &format!(",\"warnings\":{}", json!(warnings));
    }
    body.push('}');
    Ok(body.into_bytes())
}

fn push_list<'a>(body: &mut String, entries: impl Iterator<Item = &'a String>) {
    body.push('[');
    for (at, entry) in entries.enumerate() {
        body.extend([if at == 0 { "" } else { "," }, entry]);
    }
    body.push(']');
}
