//! `m3ring placement`: shows and changes which nodes hold which shards, through the HTTP API of any
//! node.
//!
//! The node decides what moves, and rejects what is unsafe. A command fills in defaults, reports
//! the difference between the placements before and after (`moves`), and follows it (`progress`).

mod api;
mod init;
mod moves;
mod progress;
mod tier;

pub(super) use init::init;
pub(super) use progress::Canceled;
pub(super) use tier::delete;

use super::args::{Invocation, UsageError};
use super::client::ClientError;
use super::format::{self, table};
use super::{Outcome, print, report};
use api::{Api, Change};
use m3_cluster::placement::{Instance, Placement, ShardState};
use m3_status::status::{Role, State, Status};
use moves::Moves;
use serde_json::{Value, json};
use std::collections::BTreeSet;
use std::error::Error;

const COLUMNS: [&str; 8] = [
    "INSTANCE",
    "GROUP",
    "WEIGHT",
    "ENDPOINT",
    "AVAILABLE",
    "INITIALIZING",
    "LEAVING",
    "SHARD SET",
];

#[derive(Debug, thiserror::Error)]
enum PlacementError {
    #[error("the placement has no instance {id}; it has {}", known.join(", "))]
    UnknownInstance { id: String, known: Vec<String> },
    #[error("{id} is an aggregator: add --service m3aggregator to the command")]
    IsAggregator { id: String },
    #[error(
        "all members of the shard set of {id} are down, so the new one has none to copy from. \
         Start one first, or if they are lost, run m3ring placement delete --force --service \
         m3aggregator"
    )]
    SetIsDown { id: String },
    #[error("the replication factor is {current}, and it cannot be lowered to {wanted}")]
    FewerReplicas { current: u32, wanted: u32 },
    #[error(
        "{replicas} replicas need as many isolation groups, and there would be {groups}: the \
         cluster needs nodes in more groups, or a new one fewer --replicas"
    )]
    TooFewGroups { replicas: u32, groups: usize },
    #[error(
        "{reason}\n{shards} shards are still moving. Wait with m3ring placement show \
         --watch{flag}, or stop them with m3ring placement cancel{flag}. --force makes the \
         change anyway"
    )]
    DuringMoves { reason: ClientError, shards: usize, flag: &'static str },
}

/// The instance `id` at `endpoint`, in a group of its own and with the weight 1.
pub(super) fn instance_at(id: &str, endpoint: &str) -> Result<Instance, UsageError> {
    let parsed = endpoint.rsplit_once(':').and_then(|(host, port)| {
        let bracketed = host.strip_prefix('[').and_then(|host| host.strip_suffix(']'));
        let is_valid = !host.is_empty() && !host.contains(['/', ' ', ':', '=']);
        let port = port.parse::<u16>().ok().filter(|port| *port > 0)?;
        Some((bracketed.or(is_valid.then_some(host))?, port))
    });

    let (host, port) = parsed.ok_or_else(|| UsageError::BadValue {
        what: format!("the endpoint of {id}"),
        given: endpoint.to_owned(),
        expected: "HOST:PORT with the port of the node's db.listenAddress, as in db1:9000",
    })?;

    Ok(Instance {
        id: id.to_owned(),
        isolation_group: id.to_owned(),
        weight: 1,
        endpoint: endpoint.to_owned(),
        hostname: host.to_owned(),
        port: port.into(),
        ..Instance::default()
    })
}

/// Parses `ID=HOST:PORT` or `ID=HOST:PORT@GROUP`. `group` applies if the argument names none.
fn parse_instance(argument: &str, group: Option<&str>) -> Result<Instance, UsageError> {
    let named = argument.split_once('=').filter(|(id, _)| !id.is_empty());
    let (id, rest) = named.ok_or_else(|| UsageError::BadValue {
        what: "a new instance".to_owned(),
        given: argument.to_owned(),
        expected: "ID=HOST:PORT, as in d=db4:9000",
    })?;
    let (endpoint, own_group) = rest.split_once('@').unwrap_or((rest, ""));
    let group = Some(own_group).filter(|own| !own.is_empty()).or(group).unwrap_or(id);
    Ok(Instance { isolation_group: group.to_owned(), ..instance_at(id, endpoint)? })
}

/// Instances as requests name them.
fn documents(instances: &[Instance]) -> Value {
    let document = |one: &Instance| {
        json!({ "id": one.id, "isolationGroup": one.isolation_group, "zone": one.zone,
            "weight": one.weight, "endpoint": one.endpoint, "hostname": one.hostname,
            "port": one.port })
    };
    instances.iter().map(document).collect()
}

fn check_groups<'a>(
    instances: impl Iterator<Item = &'a Instance>,
    replicas: u32,
) -> Result<(), PlacementError> {
    let groups = instances.map(|one| &one.isolation_group).collect::<BTreeSet<_>>().len();
    if groups < replicas as usize {
        return Err(PlacementError::TooFewGroups { replicas, groups });
    }
    Ok(())
}

/// Whether the node `id` is in the aggregator tier.
fn is_aggregator(status: &Status, id: &str) -> bool {
    status.nodes.iter().any(|node| node.id == id && node.role == Role::Aggregator)
}

/// A command's view of the cluster.
struct Session<'a> {
    invocation: &'a Invocation,
    api: Api,
    status: Status,
    placement: Placement,
}

impl<'a> Session<'a> {
    fn open(invocation: &'a Invocation) -> Result<Self, Box<dyn Error>> {
        let api = Api::new(invocation)?;
        Ok(Self { invocation, status: api.status()?, placement: api.placement()?, api })
    }

    fn instance(&self, id: &str) -> Result<&Instance, PlacementError> {
        let all = &self.placement.instances;
        if !self.api.is_tier() && !all.contains_key(id) && is_aggregator(&self.status, id) {
            return Err(PlacementError::IsAggregator { id: id.into() });
        }
        let known = || all.keys().cloned().collect();
        all.get(id).ok_or_else(|| PlacementError::UnknownInstance { id: id.into(), known: known() })
    }

    /// Checks that the arguments name instances.
    fn check_ids(&self) -> Result<(), PlacementError> {
        self.invocation.args.iter().try_for_each(|id| self.instance(id).map(drop))
    }

    /// Gives a new instance the cluster's zone, and `weight` or else the most common one.
    fn complete(&self, instance: Instance, weight: Option<u32>) -> Instance {
        let others = || self.placement.instances.values();
        let count = |weight: &u32| others().filter(|other| other.weight == *weight).count();
        let common = others().map(|other| other.weight).max_by_key(count);
        let zone = others().map(|other| &other.zone).find(|zone| !zone.is_empty());
        let zone = zone.unwrap_or(&self.api.zone).clone();
        Instance { zone, weight: weight.or(common).unwrap_or(1).max(1), ..instance }
    }

    fn request(&self, route: &'static str, mut body: Value) -> Change {
        if self.invocation.has("force") {
            body["force"] = json!(true);
        }
        Change { route, body, is_dry_run: self.invocation.has("dry-run") }
    }

    /// The placement that a change would give.
    fn try_change(&self, route: &'static str, body: Value) -> Result<Placement, ClientError> {
        self.api.change(&Change { is_dry_run: true, ..self.request(route, body) })
    }

    /// Whether the command waits for the moves that it starts.
    fn waits(&self) -> bool {
        !self.invocation.has("dry-run") && !self.invocation.has("no-wait")
    }

    /// Moves shards until all instances have their share. One change moves at most one replica of a
    /// shard, which may not be enough for several new instances.
    fn rebalance(&mut self) -> Outcome {
        let body = json!({ "instances": [] });
        for _ in 1..self.placement.replicas {
            if Moves::of(&self.try_change("/update", body.clone())?).is_empty() {
                break;
            }
            print("rebalancing\n");
            self.change("/update", body.clone())?;
        }
        Ok(true)
    }

    /// Makes a change, reports it, and waits for the moves that it starts.
    fn change(&mut self, route: &'static str, body: Value) -> Outcome {
        let change = self.request(route, body);
        let shards = Moves::of(&self.placement).len();

        let after = match self.api.change(&change) {
            Err(reason) if shards > 0 && route != "/cancel" && !self.invocation.has("force") => {
                return Err(
                    PlacementError::DuringMoves { reason, shards, flag: self.api.flag() }.into()
                );
            }
            after => after?,
        };

        let before = std::mem::replace(&mut self.placement, after);
        let started = Moves::of(&self.placement).without(&Moves::of(&before));
        let canceled = Moves::of(&before).canceled_in(&self.placement);
        let shard_bytes = moves::shard_bytes(&self.status, &before);
        let queued = self.placement.copies_left() - self.placement.moving_count();
        let document = json!({
            "dryRun": change.is_dry_run,
            "replicationFactor": self.placement.replicas,
            "started": started.document(shard_bytes),
            "canceled": canceled.document(shard_bytes),
            "queued": queued,
        });
        report(
            &document,
            &moves::describe(&started, &canceled, queued, shard_bytes, change.is_dry_run),
        );

        if !started.is_empty() {
            self.warn_of_down_nodes();
        }
        if change.is_dry_run {
            return Ok(true);
        }
        if !started.is_empty() && self.invocation.has("no-wait") {
            print(&format!(
                "m3ring placement show --watch{} shows the progress.\n",
                self.api.flag()
            ));
            return Ok(true);
        }

        self.follow(started, &before)
    }

    /// Names the nodes that are down and keep shards, since moves may wait for them.
    fn warn_of_down_nodes(&self) {
        let stays = |one: &Instance| one.shards.iter().any(|of| of.state != ShardState::Leaving);
        for node in self.status.nodes.iter().filter(|node| node.state == State::Down) {
            if self.placement.instances.get(&node.id).is_some_and(stays) {
                let id = &node.id;
                print(&format!("warning: {id} is down, and moves may wait until it is back\n"));
            }
        }
    }

    /// Waits for `moves`, and says which instances have left since `before`.
    fn follow(&mut self, moves: Moves, before: &Placement) -> Outcome {
        let mut canceled = 0;
        if !moves.is_empty() {
            (self.placement, canceled) = progress::follow(&self.api, moves)?;
        }
        for id in before.instances.keys().filter(|id| !self.placement.instances.contains_key(*id)) {
            print(&format!("{id} is no longer in the placement and can be stopped\n"));
        }
        if canceled > 0 { Err(Canceled { shards: canceled }.into()) } else { Ok(true) }
    }

    /// Waits for the moves that are in progress.
    fn follow_all(&mut self) -> Outcome {
        let before = self.placement.clone();
        self.follow(Moves::of(&before), &before)
    }

    /// Raises the replication factor to `wanted`. Each step takes one of the `new` instances, and
    /// the last one all that are left.
    fn raise(&mut self, wanted: u32, mut new: Vec<Instance>) -> Outcome {
        let current = self.placement.replicas;
        check_groups(self.placement.instances.values().chain(&new), wanted)?;

        let body = |replicas: u32, new: &[Instance]| {
            let instances = documents(new);
            json!({ "replicationFactor": replicas, "instances": instances })
        };
        if wanted > current + 1 {
            if self.invocation.has("no-wait") {
                let why = "--no-wait allows one step: raise --replicas by only 1";
                return Err(UsageError::Combination(why).into());
            }
            // A mistake in the last instance would otherwise show only after hours.
            self.try_change("/replication", body(current + 1, &new))?;
        }

        for replicas in current + 1..=wanted {
            let count = if replicas == wanted { new.len() } else { new.len().min(1) };
            let joining: Vec<_> = new.drain(..count).collect();
            let with: String = joining.iter().map(|one| format!(", adding {}", one.id)).collect();
            if self.invocation.has("dry-run") && replicas > current + 1 {
                let shards = self.placement.shards;
                print(&format!("then replication factor {replicas}{with}: {shards} more shards\n"));
                continue;
            }

            print(&format!("replication factor {replicas}{with}\n"));
            if replicas < wanted && !self.invocation.has("dry-run") {
                print("If this command is interrupted, repeat it for the remaining steps.\n");
            }
            self.change("/replication", body(replicas, &joining))?;
        }

        Ok(true)
    }
}

/// The instances of a placement, with their shards by state.
fn describe(placement: &Placement) -> String {
    let Placement { instances, shards, replicas, is_mirrored, .. } = placement;
    let columns = &COLUMNS[..COLUMNS.len() - usize::from(!is_mirrored)];

    let cells = |one: &Instance| {
        let count = |state| one.shards.iter().filter(|shard| shard.state == state).count();
        let states = [ShardState::Available, ShardState::Initializing, ShardState::Leaving];
        let about = [&one.id, &one.isolation_group, &one.weight.to_string(), &one.endpoint];
        let counts = states.map(|state| count(state).to_string());
        let set = is_mirrored.then(|| one.shard_set.to_string());
        about.into_iter().cloned().chain(counts).chain(set).collect()
    };
    let rows = table(columns, instances.values().map(cells));
    format!("{shards} shards, replication factor {replicas}\n\n{rows}\n")
}

fn instance_document(one: &Instance) -> Value {
    let count = |state| one.shards.iter().filter(|shard| shard.state == state).count();
    json!({
        "id": one.id,
        "group": one.isolation_group,
        "weight": one.weight,
        "endpoint": one.endpoint,
        "available": count(ShardState::Available),
        "initializing": count(ShardState::Initializing),
        "leaving": count(ShardState::Leaving),
        "shardSet": one.shard_set,
    })
}

pub(super) fn show(invocation: &Invocation) -> Outcome {
    let mut session = Session::open(invocation)?;
    let Session { placement, status, .. } = &session;
    let is_moving = !Moves::of(placement).is_empty();
    let moves = status.moves.iter().filter(|one| session.instance(&one.instance).is_ok());

    let mut text = describe(placement);
    if !is_moving {
        text += "no shards are moving\n";
    } else if !invocation.has("watch") {
        for one in moves.clone() {
            text += &format!("{}\n", format::progress(one));
            text.extend(one.problem.iter().map(|problem| format!("  {problem}\n")));
        }
    }

    let document = json!({
        "shards": placement.shards,
        "replicationFactor": placement.replicas,
        "instances": Vec::from_iter(placement.instances.values().map(instance_document)),
        "moves": Vec::from_iter(moves),
    });
    report(&document, &text);
    if is_moving && invocation.has("watch") { session.follow_all() } else { Ok(true) }
}

pub(super) fn add(invocation: &Invocation) -> Outcome {
    let weight = invocation.count("weight")?;
    let replicas = invocation.count("replicas")?;
    let parsed = invocation.args.iter().map(|one| parse_instance(one, invocation.flag("group")));
    let parsed: Vec<_> = parsed.collect::<Result<_, _>>()?;
    if parsed.is_empty() && replicas.is_none() {
        return Err(UsageError::Combination("give ID=HOST:PORT, or --replicas, or both").into());
    }

    let mut session = Session::open(invocation)?;
    if session.api.is_tier() && replicas.is_some() {
        let why = "the size of shard sets is fixed: for other --replicas, create the tier again";
        return Err(UsageError::Combination(why).into());
    }

    let mut new: Vec<_> = parsed.into_iter().map(|one| session.complete(one, weight)).collect();
    if let Some(wanted) = replicas {
        let current = session.placement.replicas;
        if wanted < current {
            return Err(PlacementError::FewerReplicas { current, wanted }.into());
        }

        // An interrupted command has added some of them.
        let is_added = |one: &mut Instance| {
            session.instance(&one.id).is_ok_and(|known| known.endpoint == one.endpoint)
        };
        let is_repeated = new.extract_if(.., is_added).count() > 0 || invocation.args.is_empty();
        if is_repeated && session.waits() {
            session.follow_all()?;
        }
        if wanted == current && new.is_empty() {
            return super::show(&format!("the replication factor is {current}: nothing to add\n"));
        }
    }

    let has_several = new.len() > 1;
    match replicas.filter(|wanted| *wanted > session.placement.replicas) {
        Some(wanted) => session.raise(wanted, new)?,
        None => session.change("", json!({ "instances": documents(&new) }))?,
    };

    // With `--force`, the moves of another change may still run.
    if has_several && session.waits() && Moves::of(&session.placement).is_empty() {
        session.rebalance()?;
    }
    Ok(true)
}

pub(super) fn replace(invocation: &Invocation) -> Outcome {
    let old = &invocation.args[0];
    let new = &invocation.args[1];
    let weight = invocation.count("weight")?;

    // Mistakes in the arguments are reported without a node.
    parse_instance(new, None)?;

    let mut session = Session::open(invocation)?;
    let leaving = session.instance(old)?;
    let nodes = &session.status.nodes;
    let set: Vec<_> = nodes.iter().filter(|one| one.shard_set == Some(leaving.shard_set)).collect();
    let is_set_down = !set.is_empty() && set.iter().all(|one| one.report.is_none());
    if session.api.is_tier() && is_set_down && !invocation.has("force") {
        return Err(PlacementError::SetIsDown { id: leaving.id.clone() }.into());
    }

    let new = parse_instance(new, invocation.flag("group").or(Some(&leaving.isolation_group)))?;
    let new = session.complete(new, weight.or(Some(leaving.weight)));
    let body = json!({ "leavingInstanceIDs": [old], "candidates": documents(&[new]) });
    session.change("/replace", body)
}

pub(super) fn remove(invocation: &Invocation) -> Outcome {
    let mut session = Session::open(invocation)?;
    session.check_ids()?;

    let ids = &invocation.args;
    let Placement { instances, replicas, .. } = &session.placement;
    let together = json!({ "instanceIds": ids });
    if session.api.is_tier() {
        return session.change("/remove", together);
    }

    check_groups(instances.values().filter(|one| !ids.contains(&one.id)), *replicas)?;

    // One change moves at most one replica of a shard, so nodes that share one leave in turn.
    if ids.len() == 1
        || invocation.has("no-wait")
        || session.try_change("/remove", together.clone()).is_ok()
    {
        return session.change("/remove", together);
    }

    for (at, id) in ids.iter().enumerate() {
        if at > 0 && invocation.has("dry-run") {
            print(&format!("then {id} would be removed\n"));
            continue;
        }
        print(&format!("removing {id} ({} of {})\n", at + 1, ids.len()));
        session.change("/remove", json!({ "instanceIds": [id] }))?;
    }

    Ok(true)
}

pub(super) fn cancel(invocation: &Invocation) -> Outcome {
    let mut session = Session::open(invocation)?;
    session.check_ids()?;
    if Moves::of(&session.placement).is_empty() {
        report(&json!({ "started": [], "canceled": [], "queued": 0 }), "no shards are moving\n");
        return Ok(true);
    }
    session.change("/cancel", json!({ "instanceIds": invocation.args }))
}

pub(super) fn update(invocation: &Invocation) -> Outcome {
    let id = &invocation.args[0];
    let weight = invocation.count("weight")?;
    let group = invocation.flag("group");
    let endpoint = invocation.flag("endpoint").map(|at| instance_at(id, at)).transpose()?;
    if weight.is_none() && group.is_none() && endpoint.is_none() {
        return Err(UsageError::Combination("give --weight, --group or --endpoint").into());
    }

    let mut session = Session::open(invocation)?;
    let old = session.instance(id)?;
    let new = Instance {
        weight: weight.unwrap_or(old.weight),
        isolation_group: group.unwrap_or(&old.isolation_group).to_owned(),
        endpoint: endpoint.as_ref().unwrap_or(old).endpoint.clone(),
        ..Instance::default()
    };

    let Placement { instances, replicas, .. } = &session.placement;
    if group.is_some() {
        check_groups(instances.values().filter(|one| one.id != *id).chain([&new]), *replicas)?;
    }

    let Instance { weight, isolation_group: group, endpoint, .. } = new;
    print(&format!("new settings of {id}: group {group}, weight {weight}, endpoint {endpoint}\n"));
    let instance =
        json!({ "id": id, "weight": weight, "isolationGroup": group, "endpoint": endpoint });
    session.change("/update", json!({ "instances": [instance] }))
}
