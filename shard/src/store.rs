//! All namespaces of one core.

use crate::block::{BlockName, ObjectReader};
use crate::exemplars::Exemplars;
use crate::extent::Extent;
use crate::listing::BlockListing;
use crate::namespace::{NamespaceStore, StoreOptions};
use crate::owner::ShardMap;
use crate::register::NamespaceFile;
use crate::tombstones::{self, Tombstones};
use crate::volumes::VolumeFile;
use m3_io::file;
use m3_io::{CoreId, boxed};
use m3_metric::NamespaceId;
use m3_metric::labels::LabelLimits;
use std::collections::{BTreeMap, BTreeSet};
use std::io;
use std::path::{Path, PathBuf};
use std::rc::Rc;
use std::sync::Arc;

/// The data of one core.
pub struct CoreStore {
    core: CoreId,
    shards: ShardMap,
    series_max: u32,
    label_limits: LabelLimits,
    blocks_dir: PathBuf,
    namespaces: BTreeMap<NamespaceId, NamespaceStore>,
    exemplars: Exemplars,
    is_replica: bool,
    objects: Option<Rc<dyn ObjectReader>>,
}

impl CoreStore {
    /// A core without namespaces, whose block files are in `blocks_dir`.
    #[must_use]
    pub fn new(core: CoreId, shards: ShardMap, blocks_dir: PathBuf) -> Self {
        let label_limits = LabelLimits::default();
        let series_max = u32::MAX;
        Self {
            core,
            shards,
            series_max,
            label_limits,
            blocks_dir,
            namespaces: BTreeMap::default(),
            exemplars: Exemplars::default(),
            is_replica: false,
            objects: None,
        }
    }

    /// Sets the reader through which stubs (local indexes of objects) load their samples from the
    /// bucket. Call this before the first namespace is added.
    pub fn set_objects(&mut self, objects: Rc<dyn ObjectReader>) {
        debug_assert!(self.namespaces.is_empty(), "no stub is known yet");
        self.objects = Some(objects);
    }

    /// Makes this store a replica, where the write times of samples ([`crate::stamps`]) resolve
    /// conflicts. Call this before the first write.
    pub fn become_replica(&mut self) {
        self.is_replica = true;
        self.namespaces.values_mut().for_each(|store| store.volumes_mut().set_replica(true));
    }

    #[must_use]
    pub const fn core(&self) -> CoreId {
        self.core
    }

    /// The directory of all block files.
    #[must_use]
    pub fn blocks_dir(&self) -> &Path {
        &self.blocks_dir
    }

    /// Sets the samples written so far aside for a flush, in every namespace
    /// ([`NamespaceStore::freeze`]).
    pub fn freeze(&mut self) {
        self.namespaces.values_mut().for_each(NamespaceStore::freeze);
    }

    /// From now on each namespace on this core rejects new series beyond `series_max`.
    pub fn set_series_max(&mut self, series_max: u32) {
        self.series_max = series_max;
        self.namespaces.values_mut().for_each(|store| store.set_series_max(series_max));
    }

    /// From now on each namespace rejects new series whose labels exceed `limits`.
    pub fn set_label_limits(&mut self, limits: LabelLimits) {
        self.label_limits = limits;
        self.namespaces.values_mut().for_each(|store| store.set_label_limits(limits));
    }

    /// Makes these the only namespaces: new ones are added, others changed, missing ones dropped
    /// with all their data.
    ///
    /// # Panics
    /// If a block size is under a minute; callers check options first.
    pub fn set_namespaces(&mut self, wanted: &[(NamespaceId, StoreOptions)]) {
        let is_wanted = |id: NamespaceId| wanted.iter().any(|(wanted, _)| *wanted == id);
        self.namespaces.retain(|id, _| is_wanted(*id));
        self.exemplars.keep_namespaces(is_wanted);

        for &(id, options) in wanted {
            match self.namespaces.get_mut(&id) {
                Some(store) => store.set_options(options),
                None => {
                    let shards = self.shards;
                    let core = self.core;
                    let mut store =
                        NamespaceStore::in_dir(id, options, shards, core, &self.blocks_dir);
                    store.set_series_max(self.series_max);
                    store.set_label_limits(self.label_limits);
                    store.volumes_mut().set_replica(self.is_replica);
                    store.volumes_mut().set_objects(self.objects.clone());
                    self.namespaces.insert(id, store);
                }
            }
        }
    }

    /// The exemplars of all namespaces. None are kept until [`Exemplars::set_count_max`] allows it.
    #[must_use]
    pub const fn exemplars(&self) -> &Exemplars {
        &self.exemplars
    }

    pub const fn exemplars_mut(&mut self) -> &mut Exemplars {
        &mut self.exemplars
    }

    /// Whether the series with these canonical labels belongs to this core.
    #[must_use]
    pub fn owns(&self, canonical: &[u8]) -> bool {
        self.shards.local_core(self.shards.shard_of(canonical)) == Some(self.core)
    }

    #[must_use]
    #[inline]
    pub fn namespace(&self, id: NamespaceId) -> Option<&NamespaceStore> {
        self.namespaces.get(&id)
    }

    pub fn namespace_mut(&mut self, id: NamespaceId) -> Option<&mut NamespaceStore> {
        self.namespaces.get_mut(&id)
    }

    pub fn namespaces(&self) -> impl Iterator<Item = &NamespaceStore> {
        self.namespaces.values()
    }

    /// At startup, takes this core's block files from `listing`, reads the tombstones, and removes
    /// unfinished files. Returns the highest epoch (number of a run) that a file or tombstone
    /// names.
    ///
    /// # Errors
    /// If the tombstones cannot be read, or a file cannot be removed.
    #[boxed]
    pub async fn find_volumes(&mut self, listing: &BlockListing) -> io::Result<u32> {
        let core = self.core;
        let shards = self.shards;
        let mut last_epoch = 0;

        for store in self.namespaces.values_mut() {
            let dir = Rc::clone(store.volumes().dir());
            let Some(listed) = listing.0.get(&store.id()) else { continue };
            let epochs = listed.finished.iter().map(|file| file.name.volume.epoch);
            last_epoch = epochs.fold(last_epoch, u32::max);

            let is_ours = |name: &BlockName| name.part.concerns(core, shards);
            let found = listed.finished.iter().copied().filter(|file| is_ours(&file.name));
            let found: Vec<_> = found.collect();
            let corrupt: Vec<_> = listed.corrupt.iter().copied().filter(is_ours).collect();
            for name in listed.unfinished.iter().filter(|name| name.part.is_owned_by(core, shards))
            {
                file::remove(dir.join(name.unfinished_name())).await?;
            }

            let each = tombstones::read(&dir, store.id()).await?;
            let files = each.iter().flat_map(|tombstone| &tombstone.last_files);
            last_epoch = files.map(|file| file.epoch).fold(last_epoch, u32::max);

            let tombstones = Tombstones::new(Arc::new(each)).map_err(io::Error::other)?;
            store.volumes_mut().set_tombstones(Rc::new(tombstones));
            // Reads skip times outside the namespace's recorded time range. So include corrupt
            // files in that range, or reads would not warn of them.
            for name in found.iter().map(|file| &file.name).chain(&corrupt) {
                store.extent().add(name.start_ns, name.last_ns);
            }
            store.volumes_mut().found(found);
            store.volumes_mut().found_corrupt(corrupt);
        }

        self.apply_tombstones()?;
        Ok(last_epoch)
    }

    /// On a node of a cluster, applies the node's tombstones to memory, to remove deleted samples
    /// that the replay of the commit log has brought back. [`Self::find_volumes`] calls this too,
    /// so it is needed only for samples that are replayed afterwards.
    ///
    /// # Errors
    /// If memory is corrupt.
    pub fn apply_tombstones(&mut self) -> io::Result<()> {
        let applied = self.namespaces.values_mut().try_for_each(NamespaceStore::apply_tombstones);
        applied.map_err(|_| io::Error::other("a stream in memory cannot be decoded"))
    }

    /// The block files of all namespaces that this core is responsible for ([`Self::keeps`]).
    #[must_use]
    pub fn own_files(&self) -> BTreeSet<NamespaceFile> {
        let files = self.namespaces.values().flat_map(|store| {
            let files = store.volumes().all().filter(|name| self.keeps(name));
            files.map(|name| (store.id(), *name)).collect::<Vec<_>>()
        });
        files.collect()
    }

    /// Shares the record of each namespace's time range with the other cores of the node.
    pub fn share_extents(&mut self, extents: &BTreeMap<NamespaceId, Arc<Extent>>) {
        for (id, store) in &mut self.namespaces {
            if let Some(extent) = extents.get(id) {
                store.share_extent(extent);
            }
        }
    }

    /// Whether this core is responsible for the file `name`: it alone rewrites and removes the
    /// file. Other cores may read it too, if a run with another number of cores wrote it.
    #[must_use]
    pub fn keeps(&self, name: &BlockName) -> bool {
        name.part.is_owned_by(self.core, self.shards)
    }

    /// Drops what is older than each namespace's retention: samples from memory, and block files
    /// from their lists. With `is_held`, drops only what is also past the grace period
    /// ([`Extent::free_before`]). Returns the bytes freed in memory, and the files that the caller
    /// must remove from the disk.
    pub fn expire(&mut self, now_ns: i64, is_held: bool) -> (u64, Vec<Rc<VolumeFile>>) {
        let mut bytes = 0;
        let mut expired = Vec::new();
        for store in self.namespaces.values_mut() {
            let held_ns = if is_held { store.extent().free_before() } else { i64::MAX };
            let limit_ns = store.kept_from(now_ns).min(held_ns);
            // Expire memory and files without an await in between, so that no file is unlisted
            // before its samples have left memory.
            bytes += store.expire(limit_ns);
            expired.extend(store.volumes_mut().expire(limit_ns));
        }

        let core = self.core;
        let shards = self.shards;
        expired.retain(|file| file.name.part.is_owned_by(core, shards));
        (bytes, expired)
    }

    /// Takes expired block files off the lists before their grace period has ended, oldest first in
    /// each namespace, until they total about `bytes`. Only files that `may_go` accepts are taken.
    /// The caller must remove them from the disk.
    pub fn take_hidden(
        &mut self,
        now_ns: i64,
        mut bytes: u64,
        may_go: impl Fn(&NamespaceFile) -> bool,
    ) -> Vec<Rc<VolumeFile>> {
        let core = self.core;
        let shards = self.shards;
        let mut taken = Vec::new();
        for store in self.namespaces.values_mut() {
            let id = store.id();
            let limit_ns = store.kept_from(now_ns);
            let may_go =
                |name: &BlockName| name.part.is_owned_by(core, shards) && may_go(&(id, *name));
            let files = store.volumes_mut().take_oldest(limit_ns, bytes, may_go);
            bytes = bytes.saturating_sub(files.iter().map(|file| file.bytes).sum());
            taken.extend(files);
        }

        taken
    }
}
