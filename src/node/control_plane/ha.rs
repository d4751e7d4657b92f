//! Where the elections of HA pairs are kept (`cluster/FORMAT.md`).

use super::cluster_store::ClusterStore;
use m3_cluster::kv::file::FileKv;
use m3_cluster::{Error, Scope};
use m3_config::Config;
use m3_ha::arbiter::{Arbiter, Store};
use m3_ha::election::Timing;

/// The arbiter of a node; `None` if HA pairs are off.
pub(super) async fn open(
    config: &Config,
    shared: Option<&ClusterStore>,
) -> Result<Option<Box<Arbiter>>, Error> {
    if !config.ha.is_enabled {
        return Ok(None);
    }

    let store = match shared {
        Some(shared) => Store {
            kv: Box::new(shared.etcd().uncounted()),
            copy: Some(Box::new(shared.store.clone())),
            prefix: shared.scope.ha_prefix(),
        },
        // A file of their own, since each renewal rewrites it and the node's store may be large.
        None => Store {
            kv: Box::new(FileKv::open(config.data_dir.join("kv").join("ha.kv")).await?),
            copy: None,
            prefix: Scope::default().ha_prefix(),
        },
    };

    let timing = Timing::new(config.ha.failover_timeout);
    Ok(Some(Box::new(Arbiter::new(store, timing, config.ha.pairs_max))))
}
