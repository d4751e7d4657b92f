//! What the disks of the nodes have of the bucket. Reading them here takes no simulated time.

use crate::cluster::Simulation;
use crate::cluster::machine::Machine;
use crate::cluster::outages::files_below;
use m3_io::blocking;
use m3_metric::wire::{Reader, Wire};
use m3_shard::block::{BlockName, ObjectId, Stub};
use std::collections::BTreeSet;
use std::path::{Path, PathBuf};

pub(super) const BLOCKS: &str = "/data/blocks";
pub(super) const SNAPSHOTS: &str = "/data/snapshots";
/// The pages of a block file, and their bytes before the checksum (BLOCKS.md).
pub(super) const PAGE_BYTES: usize = 4096;
const PAYLOAD_BYTES: usize = PAGE_BYTES - 4;
/// The record of a stub follows the header and its own length.
const RECORD_AT: usize = 80 + 8;
const STUB_BYTES_MAX: usize = 1 << 20;

/// The block files and stubs below `dir`.
pub(super) fn files(sim: &Simulation, node: &Machine, dir: &str) -> Vec<(PathBuf, BlockName)> {
    let named = |path: PathBuf| {
        let name = BlockName::parse(path.file_name()?.to_str()?)?;
        Some((path, name))
    };
    sim.world.on(node.id, || files_below(Path::new(dir))).into_iter().filter_map(named).collect()
}

/// The stubs of a node, those of its snapshots too.
pub(super) fn stubs(sim: &Simulation, node: &Machine) -> Vec<(PathBuf, Stub)> {
    let read = |(path, _): (PathBuf, BlockName)| {
        let bytes = sim.world.on(node.id, || blocking::read_file(&path, STUB_BYTES_MAX as u64));
        let bytes = bytes.expect("it was listed");
        let stream = Vec::from_iter(bytes.chunks(PAGE_BYTES).map(|page| &page[..PAYLOAD_BYTES]));
        let stub = Stub::read(&mut Reader::new(&stream.concat()[RECORD_AT..], STUB_BYTES_MAX));
        (path, stub.expect("a stub has a record"))
    };
    let all = [BLOCKS, SNAPSHOTS].into_iter().flat_map(|dir| files(sim, node, dir));
    all.filter(|(_, name)| name.is_stub()).map(read).collect()
}

pub(super) fn objects(sim: &Simulation, node: &Machine) -> BTreeSet<ObjectId> {
    stubs(sim, node).iter().map(|(_, stub)| stub.object.id).collect()
}

pub(super) fn has_tombstones(sim: &Simulation, node: &Machine) -> bool {
    let files = sim.world.on(node.id, || files_below(Path::new(BLOCKS)));
    files.iter().any(|path| path.ends_with(m3_shard::tombstones::FILE_NAME))
}

/// Fails the run if a disk has the stub of an object that is gone or unclaimed.
pub(super) fn check(sim: &Simulation) {
    let storage = sim.bucket.storage.borrow();
    for node in &sim.machines {
        for (path, stub) in stubs(sim, node) {
            let object = stub.object.id;
            assert!(storage.has(object), "{node:?} has {path:?}, but {object} is gone");
            assert!(storage.is_claimed(object), "{node:?} has {path:?}, but no claim of {object}");
        }
    }
}
