//! The responses of `/api/v1/targets`, its metadata and `/api/v1/scrape_pools`, in Prometheus'
//! format. Each node lists the targets that it owns. All of this runs on a helper thread.

use crate::group::Found;
use crate::job_targets::{Kept, Outcome, Targets};
use crate::owners::Division;
use crate::targets::duration_text;
use m3_http::api::ApiError;
use m3_http::api::scrape::ScrapeCall;
use m3_http::client::Url;
use m3_index::Matchers;
use m3_metric::Labels;
use m3_metric::btree;
use m3_query::promql::parse_any_selector;
use m3_state::scrape::{Pool, Target, TargetStatus};
use serde::{Deserialize, Serialize};
use serde_json::{Value as Json, json};
use std::collections::{BTreeMap, BTreeSet};
use std::ops::ControlFlow;
use std::sync::Arc;

/// The most bytes that one node contributes to a response.
pub(crate) const BYTES_MAX: usize = 32 << 20;
/// Go's zero time, which Prometheus shows before the first scrape.
const NEVER: &str = "0001-01-01T00:00:00Z";

/// A snapshot of one node's jobs and targets, from which a response is built.
pub(crate) struct Snapshot {
    pub jobs: BTreeSet<String>,
    /// The targets of each job that has been started, by the job's name.
    pub targets: BTreeMap<String, JobSnapshot>,
    /// The ids of the targets that this node does not scrape, since its peers have removed them.
    pub withheld: BTreeSet<u64>,
    /// The status of each target that this node scrapes, by its id.
    pub statuses: BTreeMap<u64, Arc<TargetStatus>>,
    pub division: Division,
    /// The name under which browsers reach this machine.
    pub host: String,
}

pub(crate) struct JobSnapshot {
    pub targets: Arc<Targets>,
    /// The target groups of each of the job's discoveries.
    pub found: Vec<Arc<Found>>,
    pub dropped_count: usize,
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
    /// The JSON entries for each target. The key is the target's URL followed by its id.
    active: BTreeMap<String, Vec<String>>,
    dropped: Vec<String>,
    dropped_count: usize,
}

pub(crate) fn labels_json(labels: &Labels) -> Json {
    labels.iter().collect()
}

/// The URL of a target for links in a browser. `localhost` is replaced by `host`, since to the
/// browser it would mean a different machine.
fn global_url(target: &Target, host: &str) -> String {
    let is_local = |url: &&Url| ["localhost", "127.0.0.1", "::1"].contains(&url.host());
    let Some(url) = target.url.as_ref().ok().filter(is_local) else {
        return target.url_text.clone();
    };

    let scheme = if url.is_tls { "https" } else { "http" };
    format!("{scheme}://{host}:{}{}", url.port(), url.path_and_query())
}

fn target_entry(
    (target, discovered): (&Target, &Labels),
    status: &TargetStatus,
    owner: Option<&str>,
    host: &str,
) -> Json {
    json!({
        "discoveredLabels": labels_json(discovered),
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
    /// Lists the targets that this node scrapes. With `has_unowned` it also lists the targets that
    /// other nodes scrape, as placeholders that say "not scraped yet". Merging the listings of
    /// those nodes replaces the placeholders.
    fn new(call: &ScrapeCall, snapshot: &Snapshot, has_unowned: bool) -> Result<Self, ApiError> {
        let mut matchers = None;
        if let ScrapeCall::Metadata { selector: Some(text), .. } = call {
            let invalid = |why: String| ApiError::bad_parameter("match_target", &why);
            let parsed = parse_any_selector(text).map_err(|why| invalid(why.to_string()))?;
            matchers = Some(Matchers::compile(&parsed).map_err(|why| invalid(why.to_string()))?);
        }

        let mut listing = Self::default();
        for job in &snapshot.jobs {
            let dropped_count = snapshot.targets.get(job).map_or(0, |of| of.dropped_count);
            listing.pools.insert(job.clone(), PoolListing { dropped_count, ..Default::default() });
        }
        let jobs = || snapshot.targets.iter().filter(|(name, _)| snapshot.jobs.contains(*name));

        match call {
            ScrapeCall::Targets { pool, lists_active, lists_dropped } => {
                let wanted =
                    || jobs().filter(|(name, _)| pool.as_ref().is_none_or(|pool| pool == *name));
                // Active targets are added first, so that a cut list loses dropped targets, of
                // which there may be millions.
                for (_, job) in wanted().filter(|_| *lists_active) {
                    listing.add_active(&job.targets, snapshot, has_unowned);
                }
                for (_, job) in wanted().filter(|_| *lists_dropped) {
                    listing.add_dropped(job);
                }
            }
            ScrapeCall::Metadata { metric, targets_max, .. } => {
                let mut left = targets_max.unwrap_or(usize::MAX);
                for active in jobs().flat_map(|(_, job)| job.targets.active.values()) {
                    let target = &active.target;
                    let labels = target.labels.as_bytes();
                    if let Some(status) = snapshot.statuses.get(&target.id)
                        && left > 0
                        && matchers.as_ref().is_none_or(|all| all.matches(labels))
                    {
                        let entries = metadata_entries(target, status, metric.as_deref());
                        left -= usize::from(listing.add_entries(target, entries));
                    }
                }
            }
            ScrapeCall::Pools | ScrapeCall::RelabelSteps { .. } => {}
        }
        Ok(listing)
    }

    /// Adds the `entries` of a target, as far as they fit. Returns whether any were added.
    fn add_entries(&mut self, target: &Target, entries: impl IntoIterator<Item = Json>) -> bool {
        let entries = self.encode(entries);
        let has_entries = !entries.is_empty();
        if has_entries {
            let pool = self.pools.entry(target.pool.job.name.clone()).or_default();
            pool.active.insert(format!("{} {}", target.url_text, target.id), entries);
        }
        has_entries
    }

    fn add_active(&mut self, targets: &Targets, snapshot: &Snapshot, has_unowned: bool) {
        let Snapshot { statuses, division, withheld, host, .. } = snapshot;
        let mut seen = BTreeSet::new();

        for Outcome { group, kept, .. } in targets.outcomes.values() {
            let is_listed = |Kept { target, .. }: &&Kept| {
                let is_unowned = has_unowned && !withheld.contains(&target.id);
                (statuses.contains_key(&target.id) || is_unowned) && seen.insert(target.id)
            };
            let listed = kept.iter().filter(is_listed).map(|one| (one.index, one.target.id));
            let listed = btree::map(listed);
            if listed.is_empty() || self.bytes > BYTES_MAX {
                continue;
            }

            let expanded = group.expand();
            let mut indexes = 0..;
            expanded.for_each_target(&mut |own| {
                if let Some(id) = indexes.next().and_then(|index| listed.get(&index)) {
                    let target = &*targets.active[id].target;
                    let labels = expanded.labels_of(&own(), &targets.pool.default_labels);
                    let labels = labels.expect("relabeling has accepted them");
                    let (status, owner) = match statuses.get(id) {
                        Some(status) => (&**status, Some(Arc::clone(&division.me))),
                        None => (&TargetStatus::default(), division.owner_of(*id)),
                    };
                    let entry = target_entry((target, &labels), status, owner.as_deref(), host);
                    self.add_entries(target, [entry]);
                }
                if self.bytes > BYTES_MAX {
                    ControlFlow::Break(())
                } else {
                    ControlFlow::Continue(())
                }
            });
        }
    }

    /// Lists a job's dropped targets. They are not kept in memory, so all its groups are relabeled
    /// again.
    fn add_dropped(&mut self, JobSnapshot { targets, found, dropped_count }: &JobSnapshot) {
        let Pool { job, default_labels, target_rules, .. } = &*targets.pool;
        let wanted = job.limits.dropped_targets.unwrap_or(usize::MAX).min(*dropped_count);
        let mut dropped = Vec::new();

        for group in found.iter().flat_map(|groups| groups.values()) {
            if dropped.len() >= wanted || self.bytes > BYTES_MAX {
                break;
            }

            let expanded = group.expand();
            expanded.for_each_target(&mut |own| {
                if let Ok(labels) = expanded.labels_of(&own(), default_labels)
                    && target_rules.apply_to_target(&labels) == Ok(None)
                {
                    let rule = target_rules.steps(&labels).position(|step| step == Ok(None));
                    dropped.extend(self.encode([json!({
                        "discoveredLabels": labels_json(&labels),
                        "scrapePool": job.name,
                        "droppedByRule": rule.map(|index| index + 1),
                    })]));
                }

                let is_full = dropped.len() >= wanted || self.bytes > BYTES_MAX;
                if is_full { ControlFlow::Break(()) } else { ControlFlow::Continue(()) }
            });
        }
        self.pools.entry(job.name.clone()).or_default().dropped = dropped;
    }

    /// Encodes `entries` as JSON, and stops when the listing would exceed [`BYTES_MAX`].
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

/// Builds the response from this node's `snapshot` and the listings of its peers. `of_peers` has
/// `None` for a peer that has not responded.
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
