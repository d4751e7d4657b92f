//! Chooses the claims that the ID argument of `m3ring bucket attach` stands for. A claim lists the
//! objects that one data directory needs. The ID names a store (the folder of a node or cluster in
//! the bucket), a data directory, or a claim.
//!
//! Invariant: nothing is guessed. A store may have the claims of an original and of its copies,
//! such as a rehearsal or a staging system, and only the operator knows which is which. A copy of a
//! cluster has the cluster's id, so it is detected only by *rivals*: claims that cannot belong to
//! the same cluster, such as two claims of the same node.

use crate::claim::{self, ClaimKey, HolderKind, StoredClaim};
use crate::error::BucketError;
use m3_metric::Timestamp;
use m3_metric::btree;
use m3_s3::client::Client;
use m3_shard::block::RandomId;
use std::collections::{BTreeMap, BTreeSet};

/// The ID `STORE/cluster` stands for all replicas of the cluster with the id `STORE`.
const CLUSTER_SUFFIX: &str = "/cluster";
/// In the ID `STORE/cluster+CLAIM+CLAIM`, each `+` names a claim to choose over its rivals.
const WITH: char = '+';

/// The latest claim (list of needed objects) of each data directory that the operator's `id` stands
/// for, the newest claim last.
pub(super) async fn find_claims(
    client: &Client,
    id: &str,
) -> Result<Vec<StoredClaim>, BucketError> {
    let named_store = id.split_once(CLUSTER_SUFFIX).map_or(id, |(store, _)| store);
    let mut claims = Vec::new();

    let stores = claim::list_stores(client).await?;
    for &store in &stores {
        let is_store = store.to_string() == named_store;
        let is_named = |(key, _): &(String, _)| claim::is_named(key, id);
        if is_store || claim::list(client, store).await?.iter().any(is_named) {
            let all = claim::read_all(client, store).await?.into_iter();
            claims.extend(all.filter(|one| is_store || claim::is_named(&one.key, id)));
        }
    }

    // Also look in the bucket's other stores (top-level folders) for later claims of the same
    // nodes. A node that was restored without stubs, or came back empty, continues in a new store.
    let is_store = |store: &RandomId| store.to_string() == id;
    if stores.iter().any(is_store) {
        let is_successor = |one: &StoredClaim| {
            let precedes = |own: &StoredClaim| {
                own.claim.name == one.claim.name && own.written_ns <= one.written_ns
            };
            let is_known = claims.iter().any(|own| own.holder() == one.holder());
            !is_known && !one.claim.objects.is_empty() && claims.iter().any(precedes)
        };

        let mut successors = Vec::new();
        for store in stores.into_iter().filter(|store| !is_store(store)) {
            // Ignore errors: the stores of other systems may be unreadable.
            let all = claim::read_all(client, store).await.unwrap_or_default();
            successors.extend(all.into_iter().filter(is_successor));
        }
        claims.append(&mut successors);
    }
    choose(claims, id)
}

fn choose(mut claims: Vec<StoredClaim>, id: &str) -> Result<Vec<StoredClaim>, BucketError> {
    claims.retain(|one| one.claim.kind != HolderKind::Backup);
    let mut last: Vec<StoredClaim> = Vec::new();
    claims.sort_by_key(|one| (one.written_ns, one.key.clone()));

    for one in claims.iter().filter(|one| !claims.iter().any(|other| other.replaces(one))) {
        // A data directory writes the same claim to each of its stores, so keep only one copy.
        last.retain(|other| claim::name_of(&other.key) != claim::name_of(&one.key));
        last.push(one.clone());
    }

    let (id, choices) = id.split_at(id.find(WITH).unwrap_or(id.len()));
    let chosen = btree::set(choices.split(WITH).skip(1));
    let last = apply_choices(last, &chosen)?;

    let mut candidates: BTreeMap<String, Vec<StoredClaim>> = BTreeMap::new();
    let mut undecided = BTreeSet::new();
    for one in &last {
        let has_clone = last.iter().filter(|other| other.holder() == one.holder()).count() > 1;
        let needs_choice = !chosen.contains(claim::name_of(&one.key))
            && last.iter().any(|other| are_rivals(one, other));
        let is_in_cluster = one.claim.kind == HolderKind::Replica && !claim::is_named(&one.key, id);
        let name = if is_in_cluster && needs_choice {
            undecided.insert(cluster_of(one));
            format!("{}{choices}{WITH}{}", cluster_of(one), claim::name_of(&one.key))
        } else if is_in_cluster {
            cluster_of(one)
        } else if has_clone {
            claim::name_of(&one.key).to_owned()
        } else {
            one.holder().to_owned()
        };
        candidates.entry(name).or_default().push(one.clone());
    }

    candidates.retain(|name, _| !undecided.contains(name));
    if id.ends_with(CLUSTER_SUFFIX) && !undecided.contains(id) {
        return candidates.remove(id).ok_or_else(|| BucketError::NoSuchClaim(id.to_owned()));
    }

    // A cluster with another id is never chosen implicitly: only some of its replicas may have
    // claims in this store.
    let is_elsewhere = |name: &String| name.strip_suffix(CLUSTER_SUFFIX).is_some_and(|of| of != id);
    if candidates.len() > 1 || candidates.keys().any(is_elsewhere) {
        let candidates = candidates.iter().map(|(name, claims)| describe(name, claims)).collect();
        return Err(BucketError::SeveralCandidates { id: id.to_owned(), candidates });
    }
    candidates.into_values().next().ok_or_else(|| BucketError::NoSuchClaim(id.to_owned()))
}

/// Applies the operator's choice of the claims `names`. Removes their rivals, which are claims from
/// another copy of the same node or cluster. Also removes the claims of nodes that are in a rival's
/// placement but not in that of a chosen claim.
fn apply_choices(
    claims: Vec<StoredClaim>,
    names: &BTreeSet<&str>,
) -> Result<Vec<StoredClaim>, BucketError> {
    let mut chosen = Vec::new();
    for name in names {
        let found = claims.iter().find(|one| claim::name_of(&one.key) == *name).cloned();
        chosen.push(found.ok_or_else(|| BucketError::NoSuchClaim((*name).to_owned()))?);
    }

    let is_chosen = |one: &StoredClaim| names.contains(claim::name_of(&one.key));
    let is_rejected =
        |one: &StoredClaim| !is_chosen(one) && chosen.iter().any(|other| are_rivals(one, other));
    let (rejected, mut kept): (Vec<_>, Vec<_>) = claims.into_iter().partition(is_rejected);

    // A node that is in no claim's placement may have joined the cluster later. Its claim is kept,
    // unless it has no objects.
    chosen.retain(|one| !members_of(one).is_empty());
    let is_foreign = |one: &StoredClaim| {
        let has_it = |other: &StoredClaim| members_of(other).contains(node_of(one));
        chosen.iter().any(|other| are_of_one_cluster(one, other))
            && !chosen.iter().any(has_it)
            && (rejected.iter().any(has_it) || one.claim.objects.is_empty())
    };
    kept.retain(|one| is_chosen(one) || !is_foreign(one));
    Ok(kept)
}

/// Whether two claims may come from a node or cluster and from a copy of it, such as a restored
/// backup. That is so if they are of the same data directory, or have the same cluster id and
/// either the same node id or placements without a common node.
fn are_rivals(one: &StoredClaim, other: &StoredClaim) -> bool {
    let are_apart = || {
        let [own, others] = [one, other].map(members_of);
        !own.is_empty() && !others.is_empty() && own.is_disjoint(&others)
    };
    let is_copy = one.holder() == other.holder()
        || are_of_one_cluster(one, other) && (node_of(one) == node_of(other) || are_apart());
    one.key != other.key && is_copy
}

fn are_of_one_cluster(one: &StoredClaim, other: &StoredClaim) -> bool {
    [one, other].iter().all(|of| of.claim.kind == HolderKind::Replica)
        && cluster_of(one) == cluster_of(other)
}

/// The id of the node that wrote a claim, escaped. It is taken from the claim's name,
/// `ID at HOST:PATH`, which all releases write.
fn node_of(one: &StoredClaim) -> &str {
    one.claim.name.split_once(" at ").map_or(&one.claim.name, |(node, _)| node)
}

/// The ids of the cluster's nodes, as the claim `one` lists them, escaped as by [`node_of`].
fn members_of(one: &StoredClaim) -> BTreeSet<String> {
    let members = one.claim.lineage.iter().flat_map(|lineage| &lineage.members);
    members.map(|id| id.escape_default().to_string()).collect()
}

/// The ID `STORE/cluster` for the cluster that wrote a claim, where `STORE` is the cluster's folder
/// in the bucket. Claims of earlier releases do not name their cluster, so the store in the claim's
/// key is used for them.
fn cluster_of(one: &StoredClaim) -> String {
    let stated = one.claim.lineage.as_ref().map(|lineage| lineage.store.0);
    let store = stated.or_else(|| Some(ClaimKey::parse(&one.key)?.store));
    store.map_or_else(|| one.holder().to_owned(), |store| format!("{store}{CLUSTER_SUFFIX}"))
}

/// A line for the error message that lists the candidates. It begins with the ID that chooses this
/// candidate.
fn describe(name: &str, claims: &[StoredClaim]) -> String {
    let nodes = Vec::from_iter(claims.iter().map(|one| one.claim.name.as_str())).join(", ");
    let objects = btree::set(claims.iter().flat_map(|one| &one.claim.objects)).len();
    let written_ns = claims.iter().filter_map(|one| one.written_ns).max().unwrap_or_default();
    format!(
        "\n  {name}: {objects} objects, last seen {}, of {nodes}",
        Timestamp(written_ns).second()
    )
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::claim::{Claim, Lineage};
    use crate::text::Text;
    use m3_shard::block::ObjectId;

    const STORE: u8 = 1;

    fn id(number: u8) -> RandomId {
        RandomId([number; 16])
    }

    /// A claim in [`STORE`] of a node that uploads to `home`. `counter` also serves as the time
    /// when the claim was written.
    fn claim(
        (kind, home): (HolderKind, u8),
        (holder, run, counter): (&str, u8, u64),
        earlier_runs: &[(u8, u64)],
    ) -> StoredClaim {
        let key = ClaimKey { store: id(STORE), holder: holder.to_owned(), counter, run: id(run) };
        let earlier_runs = earlier_runs.iter().map(|(run, last)| (Text(id(*run)), *last)).collect();

        let mut claim = Claim::new(kind, holder.to_owned(), std::iter::empty());
        claim.lineage =
            Some(Lineage { store: Text(id(home)), earlier_runs, members: BTreeSet::new() });
        StoredClaim { key: key.to_string(), written_ns: Some(counter as i64), claim }
    }

    fn standalone(run: (&str, u8, u64), earlier_runs: &[(u8, u64)]) -> StoredClaim {
        claim((HolderKind::Standalone, STORE), run, earlier_runs)
    }

    fn replica(home: u8, run: (&str, u8, u64)) -> StoredClaim {
        claim((HolderKind::Replica, home), run, &[])
    }

    /// The write times of the claims that [`choose`] picks for the store's id plus `suffix`, or the
    /// error. These tests identify a claim by its write time.
    fn chosen(claims: &[StoredClaim], suffix: &str) -> Result<Vec<i64>, String> {
        let chosen = choose(claims.to_vec(), &format!("{}{suffix}", id(STORE)));
        Ok(chosen
            .map_err(|error| error.to_string())?
            .iter()
            .flat_map(|one| one.written_ns)
            .collect())
    }

    #[test]
    fn the_last_run_of_a_directory_and_all_replicas_of_a_cluster_are_no_choice() {
        let runs = [standalone(("a", 1, 5), &[]), standalone(("a", 2, 9), &[(1, 5)])];
        assert_eq!(chosen(&runs, ""), Ok(vec![9]));

        let replicas = [replica(STORE, ("a", 1, 5)), replica(STORE, ("b", 2, 3))];
        assert_eq!(chosen(&replicas, ""), Ok(vec![3, 5]));
    }

    #[test]
    fn a_clone_with_the_same_id_does_not_stand_in_for_the_original() {
        let both = [standalone(("a", 1, 7), &[]), standalone(("a", 2, 9), &[(1, 5)])];
        let error = chosen(&both, "").unwrap_err();
        assert!(both.iter().all(|one| error.contains(claim::name_of(&one.key))), "{error}");
    }

    #[test]
    fn a_cluster_is_attached_whole_after_a_choice_for_each_replica_with_a_clone() {
        let runs = [("a", 1, 1), ("b", 2, 2), ("b", 3, 3), ("c", 4, 4), ("c", 5, 5)];
        let claims = runs.map(|run| replica(STORE, run));
        let with_b = format!("{CLUSTER_SUFFIX}+{}", claim::name_of(&claims[1].key));
        let with_both = format!("{with_b}+{}", claim::name_of(&claims[4].key));

        for (suffix, offered) in [("", &with_b), (CLUSTER_SUFFIX, &with_b), (&with_b, &with_both)] {
            let error = chosen(&claims, suffix).unwrap_err();
            assert!(
                error.contains(&format!("{offered}: ")) && !error.contains("cluster: "),
                "{error}"
            );
        }
        assert_eq!(chosen(&claims, &with_both), Ok(vec![1, 2, 5]));
    }

    /// The claim of `node` in its own data directory. `members` has a letter for each node.
    fn member(node: char, number: u8, members: &str) -> StoredClaim {
        let mut one = replica(STORE, (&format!("directory-{number}"), number, number.into()));
        one.claim.name = format!("{node} at host-{number}:/data");
        one.claim.objects.insert(Text(ObjectId { store: id(STORE), id: id(number) }));
        one.claim.lineage.as_mut().unwrap().members = members.chars().map(String::from).collect();
        one
    }

    /// The suffix for the ID argument of `m3ring bucket attach` that chooses the claims at
    /// `positions`.
    fn with(claims: &[StoredClaim], positions: &[usize]) -> String {
        let names = positions.iter().map(|at| claim::name_of(&claims[*at].key));
        format!("{CLUSTER_SUFFIX}+{}", Vec::from_iter(names).join("+"))
    }

    #[test]
    fn a_restored_copy_of_a_cluster_is_not_mixed_with_the_original() {
        // Claims of earlier releases have no members.
        for members in ["ab", ""] {
            let nodes = [('a', 1), ('b', 2), ('a', 3), ('b', 4)];
            let claims = nodes.map(|(node, number)| member(node, number, members));

            for suffix in ["", CLUSTER_SUFFIX, &with(&claims, &[0])] {
                let error = chosen(&claims, suffix).unwrap_err();
                assert!(error.contains("of b at host-2") && error.contains("of b at host-4"));
            }
            assert_eq!(chosen(&claims, &with(&claims, &[0, 1])), Ok(vec![1, 2]));
            assert_eq!(chosen(&claims, &with(&claims, &[2, 3])), Ok(vec![3, 4]));
        }
    }

    #[test]
    fn nodes_that_only_one_copy_of_a_cluster_has_go_with_that_copy() {
        let mut spare = member('s', 5, "ay");
        spare.claim.objects.clear();
        let original = [member('a', 1, "ax"), member('x', 2, "ax")];
        let copy = [member('a', 3, "ay"), member('y', 4, "ay"), spare];
        let claims = [&original[..], &copy].concat();
        assert_eq!(chosen(&claims, &with(&claims, &[0])), Ok(vec![1, 2]));
        assert_eq!(chosen(&claims, &with(&claims, &[2])), Ok(vec![3, 4]));

        let all_replaced = [member('x', 1, "xy"), member('y', 2, "xy"), member('a', 3, "a")];
        assert!(chosen(&all_replaced, "").is_err());
        assert_eq!(chosen(&all_replaced, &with(&all_replaced, &[1])), Ok(vec![1, 2]));
    }

    #[test]
    fn a_replaced_node_is_no_choice_and_both_disks_of_a_node_can_be_chosen() {
        let replaced = [member('a', 1, "ab"), member('b', 2, "bx"), member('x', 3, "bx")];
        assert_eq!(chosen(&replaced, ""), Ok(vec![1, 2, 3]));

        let disks = [member('a', 1, "ab"), member('a', 2, "ab"), member('b', 3, "abx")];
        let claims = [&disks[..], &[member('x', 4, "abx")]].concat();
        assert_eq!(chosen(&claims, &with(&claims, &[1])), Ok(vec![2, 3, 4]));
        assert_eq!(chosen(&claims, &with(&claims, &[0, 1])), Ok(vec![1, 2, 3, 4]));
    }

    #[test]
    fn a_rehearsal_does_not_stand_in_for_the_original() {
        let cluster_of_a_copy = [standalone(("real", 1, 5), &[]), replica(2, ("copy", 2, 9))];
        let error = chosen(&cluster_of_a_copy, "").unwrap_err();
        assert!(error.contains("\n  real: ") && error.contains(&format!("{}/cluster", id(2))));

        let recovered = [replica(STORE, ("real", 1, 5)), standalone(("copy", 2, 9), &[])];
        assert!(chosen(&recovered, "").is_err());
        assert_eq!(chosen(&recovered, CLUSTER_SUFFIX), Ok(vec![5]));

        let two_clusters = [replica(STORE, ("real", 1, 5)), replica(2, ("copy", 2, 9))];
        assert!(chosen(&two_clusters, "").is_err());
        assert_eq!(chosen(&two_clusters, CLUSTER_SUFFIX), Ok(vec![5]));
    }
}
