//! Divides time into the periods that become objects.
//!
//! The periods of existing objects stay as they are, even if the retention or the block size has
//! changed. Replicas may have chosen different periods. Overlapping periods then count as one.

use crate::inventory::Inventory;
use m3_metric::btree;
use m3_shard::block::BlockName;
pub(super) use m3_shard::periods::Period;
use m3_shard::periods::{PERIOD_MAX, PeriodGrid};
use std::collections::{BTreeMap, BTreeSet};

/// Divides the time that has uploaded or local samples into periods, the time ranges that are
/// uploaded together, in order. A period that has no object yet is halved until no core has more
/// than `bytes_max` bytes in it.
pub(super) fn of(inventory: &Inventory, bytes_max: u64) -> BTreeSet<Period> {
    let taken = of_stubs(inventory);
    let files = inventory.local.iter().map(|one| (one.file.name.start_ns, one.file.name.last_ns));
    let blocks: BTreeSet<Period> = btree::set(files.chain(inventory.unflushed.iter().copied()));

    let mut periods = taken.clone();
    for (first_ns, last_ns) in blocks {
        let mut next = Some(first_ns);
        while let Some(at_ns) = next.filter(|at_ns| *at_ns <= last_ns) {
            let before = periods.range(..=(at_ns, i64::MAX)).next_back().copied();
            let period = before.filter(|period| period.1 >= at_ns);
            let period = period.unwrap_or_else(|| new_period(inventory, &taken, at_ns, bytes_max));
            periods.insert(period);
            next = period.1.checked_add(1);
        }
    }
    periods
}

fn of_stubs(inventory: &Inventory) -> BTreeSet<Period> {
    let ranges: BTreeSet<Period> =
        btree::set(inventory.stubs.iter().map(|one| one.stub.object.range_ns));
    let mut joined: Vec<Period> = Vec::new();
    for (first_ns, last_ns) in ranges {
        match joined.last_mut().filter(|before| before.1 >= first_ns) {
            Some(before) => before.1 = before.1.max(last_ns),
            None => joined.push((first_ns, last_ns)),
        }
    }
    joined.into_iter().collect()
}

/// A new period (range of blocks that are uploaded together) that contains `at_ns`. It overlaps
/// none of the `taken` periods, and is halved until no core has more than `bytes_max` bytes in it.
fn new_period(
    inventory: &Inventory,
    taken: &BTreeSet<Period>,
    at_ns: i64,
    bytes_max: u64,
) -> Period {
    let grid = PeriodGrid::new(inventory.block, inventory.retention, PERIOD_MAX);
    let (first_ns, last_ns) = grid.around(at_ns);

    let before = taken.range(..(at_ns, i64::MIN)).next_back().map_or(i64::MIN, |of| of.1 + 1);
    let after = taken.range((at_ns, i64::MIN)..).next().map_or(i64::MAX, |of| of.0 - 1);
    let free = (first_ns.max(before), last_ns.min(after));
    grid.shorten(free, at_ns, |period| largest_part(inventory, period) > bytes_max)
}

/// The largest number of bytes that the local files of any one shard range have in `period`.
fn largest_part(inventory: &Inventory, period: Period) -> u64 {
    let mut by_part = BTreeMap::new();
    for one in &inventory.local {
        *by_part.entry(one.file.name.part).or_default() +=
            share(&one.file.name, one.file.bytes, period);
    }
    by_part.into_values().max().unwrap_or_default()
}

/// The part of a file's `bytes` that belongs to a period, if its samples are spread evenly.
pub(super) fn share(name: &BlockName, bytes: u64, (first_ns, last_ns): Period) -> u64 {
    let len = |first_ns: i64, last_ns: i64| (i128::from(last_ns) - i128::from(first_ns) + 1).max(0);
    let within = len(name.start_ns.max(first_ns), name.last_ns.min(last_ns));
    (i128::from(bytes) * within / len(name.start_ns, name.last_ns).max(1)) as u64
}
