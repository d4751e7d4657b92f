//! Shards move between real nodes under load: nodes are added, replaced and removed.
//!
//! Most tests run on three shapes of cluster. In all of them every acknowledged sample must be in
//! every successful read, and afterwards on every replica of its shard. With three replicas no
//! request may fail either, unless a fault leaves a shard without a majority. With one replica,
//! requests fail while an owner is down or a freeze cannot end. Times are printed, not asserted.
//!
//! `M3RING_CLUSTER_SCALE` multiplies the rounds.

/// Declares the test `$name` for each shape. It runs the function of that name.
macro_rules! test_each_shape {
    ($name:ident) => {
        mod $name {
            use crate::cluster::moves::rig::Shape;

            #[test]
            #[ignore = "long"]
            fn three_nodes() {
                super::$name(Shape::THREE_NODES);
            }

            #[test]
            #[ignore = "long"]
            fn five_nodes() {
                super::$name(Shape::FIVE_NODES);
            }

            #[test]
            #[ignore = "long"]
            fn one_replica() {
                super::$name(Shape::ONE_REPLICA);
            }
        }
    };
}

mod clients;
mod contents;
mod disks;
mod downsampling;
mod etcd;
pub mod etcd_proxy;
mod kills;
mod prometheus;
pub mod restarts;
pub mod rig;
mod stale;
