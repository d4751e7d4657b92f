//! Why a placement cannot be changed as requested.

use super::BadPlacement;

/// Why a change is rejected, in M3's words where M3 has the same check.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
pub enum BadChange {
    #[error(transparent)]
    Invalid(#[from] BadPlacement),
    #[error("instance not found: {0}")]
    NotFound(String),
    #[error("the request names no instance in {field}")]
    NoneNamed { field: &'static str },
    #[error("no new instances found in the valid zone")]
    OtherZone,
    #[error("instances do not have all shards available: [{}]", ids.join(", "))]
    NotAvailable { ids: Vec<String> },
    #[error(
        "shard {shard} of instance {id} would move together with another of its replicas, and \
         only one may move at a time: change one instance after the other, and wait for the \
         moves to finish or cancel them"
    )]
    SecondMove { shard: u32, id: String },
    #[error("instance {id} would be left without a shard: remove it instead")]
    NoShardLeft { id: String },
    #[error(
        "the replication factor is {replicas} and can only be raised by one at a time, to {}, \
         not changed to {requested}",
        replicas + 1
    )]
    NotNextFactor { replicas: u32, requested: i64 },
    #[error("the replication factor is {replicas} and cannot be lowered to {requested}")]
    LowerFactor { replicas: u32, requested: i64 },
    #[error("the replication factor cannot be raised while shards move: wait or cancel the moves")]
    RaiseDuringMoves,
    #[error("no instance serves shard {shard} yet, so it cannot be copied: start the instances")]
    NotServed { shard: u32 },
    #[error(
        "{finished} of {shards} shards already have the higher replication factor, which cannot \
         be lowered again: let the others finish, or replace the new instance with force"
    )]
    RaiseHasProgressed { finished: usize, shards: usize },
    #[error(
        "all shards have the same replication factor, so raising it can only be canceled as a \
         whole: cancel without naming instances, or replace the new instance with force"
    )]
    PartOfRaise,
    #[error(
        "no valid instance for mirror placement in the candidate list: a shard set is added as a \
         whole, as {replicas} instances of equal weight in different isolation groups"
    )]
    NoWholeSet { replicas: u32 },
    #[error(
        "found {named} count of shard set id {set}, expecting {}: a shard set is removed as a \
         whole, so name all of [{}], or replace one of them",
        members.len(), members.join(", ")
    )]
    PartOfSet { set: u32, named: usize, members: Vec<String> },
    #[error(
        "no shard set would be left: delete the placement instead, with m3ring placement delete \
         --service m3aggregator"
    )]
    LastSet,
    #[error(
        "the shard set of instance {id} would get none of the {shards} shards: use more shards, \
         fewer sets or a higher weight"
    )]
    IdleSet { id: String, shards: u32 },
    #[error(
        "could not replace {leaving} instances with {candidates} instances for mirrored replace"
    )]
    TooFewCandidates { leaving: usize, candidates: usize },
    #[error("could not find instances with weight {weight} in the candidate list")]
    OtherWeight { weight: u32 },
    #[error(
        "no valid instance for mirror placement in the candidate list: the replacement of {id} \
         must not be in an isolation group of the other members, [{}]",
        groups.join(", ")
    )]
    NoSuccessor { id: String, groups: Vec<String> },
    #[error("shard sets cannot be added or changed while shards move: wait or cancel the moves")]
    SetsDuringMoves,
    #[error(
        "the shards that still move have a replica in their new shard set already: let them \
         finish, or use force to remove that set or to replace a member that is down"
    )]
    SetMoveHasProgressed,
    #[error(
        "the replacement has taken over some shards, and the members of a shard set must own the \
         same ones: let it finish, or replace the new instance with force"
    )]
    ReplaceHasProgressed,
    #[error(
        "the replication factor of a mirrored placement cannot be changed: delete the placement \
         and create it again"
    )]
    RaiseOfSets,
    #[error("shard {shard} has more than one move, and only one replica may move at a time")]
    TwoMoves { shard: u32 },
    #[error("instance {id} would copy shard {shard} from {from}, which does not have it")]
    SourceLacksShard { id: String, shard: u32, from: String },
    #[error(
        "shard {shard} is LEAVING on instance {id}, but no INITIALIZING replica has that sourceId"
    )]
    NoJoiner { id: String, shard: u32 },
    #[error(
        "instances {} and {} would both own shard {shard} in the isolation group {group:?}; the \
         owners of a shard must be in different groups",
        ids[0], ids[1]
    )]
    SameGroup { shard: u32, ids: [String; 2], group: String },
    #[error("the placement has {shards} shards, and their number cannot be changed")]
    OtherShardCount { shards: u32 },
    #[error("isSharded and isMirrored of a placement cannot be changed")]
    OtherKind,
    #[error(
        "instance {id} does not have the data of shard {shard}. To move the shard, make it \
         INITIALIZING with a sourceId; the instance makes it AVAILABLE once it has copied it"
    )]
    LacksData { id: String, shard: u32 },
    #[error(
        "instance {id} has the data of shard {shard} and must keep it, as AVAILABLE or LEAVING, \
         until another instance has copied it. Use remove or replace, or start a lost instance \
         with an empty directory"
    )]
    DropsHolder { id: String, shard: u32 },
    #[error(
        "cutoverTime is {requested}, but the placement's epoch is {epoch} and cannot be lowered: \
         get the placement again and change that"
    )]
    LowerEpoch { epoch: i64, requested: i64 },
    #[error(
        "cutoverNanos of shard {shard} on instance {id} must be {expected}: only the nodes freeze \
         and thaw a move"
    )]
    AltersFreeze { id: String, shard: u32, expected: i64 },
}
