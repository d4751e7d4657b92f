//! `m3ring placement init`: creates the placement and the first namespace of a new cluster.
//!
//! It is meant to run as a job beside starting nodes. So it retries, and keeps what exists.

use super::api::Api;
use super::{PlacementError, check_groups, documents, is_aggregator, parse_instance, tier};
use crate::cli::args::{Invocation, UsageError};
use crate::cli::client::ClientError;
use crate::cli::retention::{NAMESPACES, duration, parse_namespaces, parse_ns, unaggregated};
use crate::cli::{Outcome, print, show};
use m3_client::NodeRequest;
use m3_cluster::namespace::{block_size_for, dialect_extension};
use m3_cluster::placement::{Instance, REPLICAS_DEFAULT, SHARDS_DEFAULT};
use m3_io::helper;
use m3_io::time::{self, Monotonic};
use m3_metric::ErrorCode;
use m3_metric::btree;
use m3_s3::{FailureCause, RequestError};
use serde_json::{Map, Value, json};
use std::time::Duration;

const NAME: &str = "default";
const RETENTION_DEFAULT: &str = "30d";
/// How long the command retries while the node or etcd is unavailable, and the pause in between.
const RETRY_FOR: Duration = Duration::from_secs(120);
const RETRY_AFTER: Duration = Duration::from_millis(500);

#[derive(Debug, thiserror::Error)]
#[error(
    "the cluster has no namespace for raw samples and keeps them forever, so a new one could \
     expire some. To create it, name the nodes of the placement and give --retention"
)]
struct MayExpire;

pub(in crate::cli) fn init(invocation: &Invocation) -> Outcome {
    let shards = invocation.count("shards")?.unwrap_or(SHARDS_DEFAULT);
    let replicas = invocation.count("replicas")?.unwrap_or(REPLICAS_DEFAULT);
    let retention = invocation.flag("retention").unwrap_or(RETENTION_DEFAULT);
    let retention_ns = parse_ns("--retention", retention)?;
    let api = Api::new(invocation)?;
    if api.is_tier() && invocation.has("retention") {
        let why = "aggregators have no --retention: set aggregator.inputRetention on them";
        return Err(UsageError::Combination(why).into());
    }
    if !api.is_tier() && (invocation.has("dry-run") || invocation.has("switch-after")) {
        let why = "init takes --dry-run and --switch-after only with --service m3aggregator";
        return Err(UsageError::Combination(why).into());
    }
    let in_zone = |one| Instance { zone: api.zone.clone(), ..one };
    let instances = invocation.args.iter().map(|one| parse_instance(one, None).map(in_zone));
    let instances: Vec<_> = instances.collect::<Result<_, _>>()?;
    let client = Retrying { api: &api, until: time::now().plus(RETRY_FOR) };

    let existing = client.send(&api.path(), None, "get the placement")?;
    // Rejects a standalone node, which would accept a placement and ignore it.
    if let Err(error @ ClientError::Standalone) = api.status() {
        return Err(error.into());
    }
    if api.is_tier() {
        return tier::create(invocation, &api, &instances, existing.as_ref());
    }
    if let Some(existing) = &existing {
        check_named(&api, &instances, existing)?;
        warn_of_other_counts(invocation, existing)?;
    }
    if existing.is_none() {
        check_groups(instances.iter(), replicas)?;
    }
    let body = json!({ "numShards": shards, "replicationFactor": replicas,
        "instances": documents(&instances) });
    let route = format!("{}/init", api.path());
    if existing.is_some() || client.send(&route, Some(body), "create the placement")?.is_none() {
        print("the cluster has a placement, which is kept\n");
    } else {
        print(&format!(
            "created a placement with {shards} shards and replication factor {replicas}\n"
        ));
    }

    // Only a repeated command may go on. Any other cluster may have samples that it keeps forever.
    let may_expire = existing.is_some_and(|existing| {
        let ids = existing["placement"]["instances"].as_object().into_iter().flat_map(Map::keys);
        let given = btree::set(instances.iter().map(|one| &one.id));
        !invocation.has("retention") || given != ids.collect()
    });
    let response = client.send(NAMESPACES, None, "get the namespaces")?;
    let all = response.as_ref().map(parse_namespaces).transpose()?.unwrap_or_default();

    let warning = match unaggregated(&all) {
        Some((name, options)) => {
            let kept_ns = options.retention.period_ns;
            (invocation.has("retention") && kept_ns != retention_ns).then(|| {
                format!(
                    "{name} keeps samples for {}. To change that, run m3ring retention set \
                     {retention} --namespace {name}",
                    duration(kept_ns)
                )
            })
        }
        None if all.contains_key(NAME) => {
            Some(format!("raw samples are kept forever, since {NAME} is an aggregated namespace"))
        }
        None if !may_expire => return create_namespace(&client, retention_ns),
        None if all.is_empty() => return Err(MayExpire.into()),
        None => Some(MayExpire.to_string()),
    };

    print("the cluster has namespaces, which are kept\n");
    show(&warning.map(|warning| format!("warning: {warning}\n")).unwrap_or_default())
}

fn create_namespace(client: &Retrying<'_>, retention_ns: i64) -> Outcome {
    let options = json!({ "coldWritesEnabled": true, "retentionOptions": {
        "retentionPeriodNanos": retention_ns.to_string(),
        "blockSizeNanos": block_size_for(retention_ns).to_string(),
        "bufferPastDuration": "10m", "bufferFutureDuration": "2m" },
        "extendedOptions": dialect_extension("prometheus") });
    let body = json!({ "name": NAME, "options": options });
    client.send(NAMESPACES, Some(body), "create the namespace")?;
    let retention = duration(retention_ns);
    print(&format!("created the namespace {NAME} with a retention of {retention}\n"));

    let route = format!("{NAMESPACES}/ready");
    client.send(&route, Some(json!({ "name": NAME })), "wait for the nodes")?;
    show("the cluster is ready\n")
}

/// Warns of `--shards` and `--replicas` that the `existing` placement does not have.
fn warn_of_other_counts(invocation: &Invocation, existing: &Value) -> Result<(), UsageError> {
    for (flag, field, advice) in [
        ("shards", "numShards", "That number cannot be changed"),
        ("replicas", "replicaFactor", "m3ring placement add --replicas raises that"),
    ] {
        let placed = &existing["placement"][field];
        if invocation.count(flag)?.is_some_and(|given| *placed != given) {
            print(&format!("warning: the placement has {placed} {flag}. {advice}\n"));
        }
    }
    Ok(())
}

/// Checks the `instances` that the command names against the `existing` placement. Fails if the
/// first one that the placement lacks is an aggregator node. Other differences get only a warning,
/// since a deployment's setup job repeats its original command after nodes were added or replaced.
fn check_named(api: &Api, instances: &[Instance], existing: &Value) -> Result<(), PlacementError> {
    for Instance { id, endpoint, .. } in instances {
        let placed = existing["placement"]["instances"][id]["endpoint"].as_str();
        if let Some(placed) = placed.filter(|placed| placed != endpoint) {
            print(&format!(
                "warning: the placement has {id} at {placed}. To change that, run m3ring placement \
                 update {id} --endpoint {endpoint} --force\n"
            ));
        }
    }

    let is_missing = |one: &&Instance| existing["placement"]["instances"].get(&one.id).is_none();
    let missing: Vec<&Instance> = instances.iter().filter(is_missing).collect();
    let Some(first) = missing.first() else { return Ok(()) };

    // Find out whether the missing node is an aggregator. The cluster status lists only aggregators
    // that are in the aggregators' placement, so also send a dry run of adding the node, which asks
    // the node itself.
    let body = json!({ "instances": documents(&[Instance::clone(first)]) }).to_string();
    let dry_run = api.exchange("POST", "", &body, true);
    if dry_run.is_ok_and(|response| response.error_code() == Some(ErrorCode::IsAggregator))
        || api.status().is_ok_and(|status| is_aggregator(&status, &first.id))
    {
        return Err(PlacementError::IsAggregator { id: first.id.clone() });
    }

    let ids: Vec<&str> = missing.iter().map(|one| one.id.as_str()).collect();
    print(&format!(
        "warning: the placement does not have {}. Storage nodes join with m3ring placement add, \
         and aggregators need --service m3aggregator\n",
        ids.join(", ")
    ));
    Ok(())
}

struct Retrying<'a> {
    api: &'a Api,
    until: Monotonic,
}

impl Retrying<'_> {
    /// Posts `body`, or without one gets `route`. Returns `None` if the document to create exists,
    /// or the one to get does not.
    fn send(
        &self,
        route: &str,
        body: Option<Value>,
        wanted: &str,
    ) -> Result<Option<Value>, RequestError> {
        let (method, harmless) = if body.is_some() { ("POST", 409) } else { ("GET", 404) };
        let body = &body.map(|body| body.to_string()).unwrap_or_default();
        let request = NodeRequest::admin(method, route, body, wanted);
        let mut is_reported = false;

        loop {
            let response = self.api.node.exchange(request);
            let status = response.as_ref().ok().map(|response| response.status);
            match response.and_then(|response| self.api.node.accept(wanted, response)) {
                Ok(text) => return Ok(Some(serde_json::from_str(&text).unwrap_or_default())),
                Err(_) if status == Some(harmless) => return Ok(None),
                Err(error @ RequestError::Failed { cause: FailureCause::Denied, .. }) => {
                    return Err(error);
                }
                Err(error) if status.is_some_and(|status| status < 500) => return Err(error),
                Err(error) if time::now() >= self.until => return Err(error),
                Err(error) if !is_reported => print(&format!("retrying: {error}\n")),
                Err(_) => {}
            }

            is_reported = true;
            helper::sleep(RETRY_AFTER);
        }
    }
}
