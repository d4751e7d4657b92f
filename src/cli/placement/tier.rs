//! `m3ring placement init` and `delete` with `--service m3aggregator`: they create and delete the
//! aggregator tier, and say when downsampling changes sides.

use super::api::{Api, read_placement};
use super::{describe, documents};
use crate::cli::args::{Invocation, UsageError};
use crate::cli::{Outcome, print, show};
use m3_cluster::admin::SWITCH_AFTER_DEFAULT;
use m3_cluster::placement::{Instance, Placement, SHARDS_DEFAULT};
use m3_io::{Backoff, helper, time};
use m3_metric::go_duration;
use serde_json::{Value, json};
use std::time::Duration;

/// The members of a shard set, as is usual in M3.
const MEMBERS_DEFAULT: u32 = 2;
const POLL_EVERY: Duration = Duration::from_millis(250);
/// How long new aggregators may take to make their shards available.
const READY_WITHIN: Duration = Duration::from_secs(120);

#[derive(Debug, thiserror::Error)]
enum TierError {
    #[error(
        "m3aggregator has a placement that is no aggregator tier, as for M3's own aggregators. \
         Remove it first with m3ring placement delete --service m3aggregator"
    )]
    OtherPlacement,
    #[error(
        "a shard set has {members} members (--replicas), so name a multiple of that, not {named}"
    )]
    PartialSet { named: usize, members: u32 },
    #[error("the shards of {} are not available yet: see m3ring cluster status", ids.join(", "))]
    NotReady { ids: Vec<String> },
    #[error(
        "the cluster has an aggregator tier already, without {}: add a shard set with m3ring \
         placement add --service m3aggregator",
        ids.join(", ")
    )]
    NotInTier { ids: Vec<String> },
    #[error(
        "too many aggregators are in the isolation group {group}. The members of a shard set \
         must be in different groups: name them as ID=HOST:PORT@GROUP"
    )]
    SameGroup { group: String },
}

/// The value of `--switch-after`, in a form that needs no escaping in a URL.
fn switch_after(invocation: &Invocation) -> Result<String, UsageError> {
    let given = invocation.flag("switch-after").unwrap_or(SWITCH_AFTER_DEFAULT);
    let ns = go_duration::parse(given).ok().filter(|ns| *ns >= 0);
    ns.map(|ns| format!("{}ms", ns / 1_000_000)).ok_or_else(|| UsageError::BadValue {
        what: "--switch-after".to_owned(),
        given: given.to_owned(),
        expected: "a duration, as in 10m",
    })
}

/// Says when `side` takes over, according to the response to a switch.
fn report(invocation: &Invocation, side: &str, response: &Value) {
    let would = if invocation.has("dry-run") { "would" } else { "will" };
    print(&match response["switchAt"].as_str() {
        Some(at) => format!("the {side} {would} compute the windows that begin after {at}\n"),
        None => format!("the {side} {would} compute the windows from now on\n"),
    });
}

/// Creates the tier, unless `existing` is the response with its placement.
pub(super) fn create(
    invocation: &Invocation,
    api: &Api,
    instances: &[Instance],
    existing: Option<&Value>,
) -> Outcome {
    let members = invocation.count("replicas")?.unwrap_or(MEMBERS_DEFAULT);
    if !instances.len().is_multiple_of(members as usize) {
        return Err(TierError::PartialSet { named: instances.len(), members }.into());
    }

    // With `switchAfter` the node rejects instances that do not respond, instead of taking them for
    // M3's aggregators.
    let body = json!({ "numShards": invocation.count("shards")?.unwrap_or(SHARDS_DEFAULT),
        "replicationFactor": members,
        "instances": documents(instances), "switchAfter": switch_after(invocation)? });
    if let Some(existing) = existing {
        return keep(&read_placement(existing)?, instances);
    }

    let sets = instances.len() / members as usize;
    let groups = || instances.iter().map(|one| &one.isolation_group);
    let is_crowded = |group: &&String| groups().filter(|other| other == group).count() > sets;
    if let Some(group) = groups().find(is_crowded) {
        return Err(TierError::SameGroup { group: group.clone() }.into());
    }

    let response = api.send("POST", "/init", &body.to_string(), invocation.has("dry-run"))?;
    let mut placement = read_placement(&response)?;
    if !invocation.has("dry-run") {
        placement = wait_until_available(api)?;
    }

    print(&describe(&placement));
    report(invocation, "aggregators", &response);
    show(if invocation.has("dry-run") { "dry run: nothing was changed\n" } else { "" })
}

/// Succeeds if `named` may be the instances with which `tier` was created.
fn keep(tier: &Placement, named: &[Instance]) -> Outcome {
    // A tier has an epoch from the start.
    if tier.cutover_ns == 0 {
        return Err(TierError::OtherPlacement.into());
    }

    let missing = named.iter().filter(|one| !tier.instances.contains_key(&one.id));
    let ids: Vec<String> = missing.map(|one| one.id.clone()).collect();
    if !ids.is_empty() {
        // A deployment's job repeats its command after a member was replaced.
        let kept = named.len() - ids.len();
        if kept == 0 || kept == tier.instances.len() {
            return Err(TierError::NotInTier { ids }.into());
        }
        print(&format!("warning: the tier does not have {}\n", ids.join(", ")));
    }
    show("the cluster has an aggregator tier, which is kept\n")
}

fn wait_until_available(api: &Api) -> Result<Placement, Box<dyn std::error::Error>> {
    let until = time::now().plus(READY_WITHIN);
    loop {
        let placement = api.placement()?;
        let ids: Vec<String> = placement.unavailable().into_iter().map(str::to_owned).collect();
        if ids.is_empty() {
            return Ok(placement);
        }
        if time::now() >= until {
            return Err(TierError::NotReady { ids }.into());
        }
        helper::sleep(POLL_EVERY);
    }
}

pub(in crate::cli) fn delete(invocation: &Invocation) -> Outcome {
    let api = Api::new(invocation)?;
    let after = switch_after(invocation)?;
    if !api.is_tier() {
        let why = "only the aggregator tier can be deleted: give --service m3aggregator";
        return Err(UsageError::Combination(why).into());
    }
    let route = format!("?switchAfter={after}&force={}", invocation.has("force"));

    // With `--force`, a tier that is deleted already may be deleted again.
    let ids = api.placement().unwrap_or_default().instances;
    let response = api.send("DELETE", &route, "", invocation.has("dry-run"))?;
    if response.get("switchAt").is_none() {
        let verb = if invocation.has("dry-run") { "would delete" } else { "deleted" };
        return show(&format!("{verb} a placement that was no aggregator tier\n"));
    }

    report(invocation, "storage nodes", &response);
    if invocation.has("force") {
        print(
            "with --force, all windows from the tier's last flush time to the switch stay \
             missing, and running sums lack them\n",
        );
    }

    if invocation.has("dry-run") {
        return show("dry run: nothing was changed\n");
    }

    let has_aggregators =
        || api.status().map(|status| status.nodes.iter().any(|one| ids.contains_key(&one.id)));
    if has_aggregators()? {
        print("keep the aggregators running until m3ring cluster status no longer lists them\n");
        if invocation.has("no-wait") {
            return Ok(true);
        }
    }

    let mut backoff = Backoff::new(POLL_EVERY, POLL_EVERY * 8);
    while has_aggregators()? {
        helper::sleep(backoff.next_pause());
    }

    show("the tier is deleted, and its aggregators can be stopped\n")
}
