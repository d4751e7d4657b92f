//! Three real nodes under load, while processes, the network, etcd and the power fail.
//!
//! Every test is a number of short rounds, and `M3RING_CLUSTER_SCALE` multiplies that number. In
//! all of them nothing that was acknowledged may be missing from a majority read, and the replicas
//! must become equal afterwards. Times are printed, not asserted.

mod etcd;
mod kills;
pub mod load;
mod network;
pub mod prometheus;
pub mod proxy;
mod rig;

/// The rounds of a test that has `usual` of them in the gate.
pub fn rounds(usual: usize) -> usize {
    usual * crate::harness::setting("M3RING_CLUSTER_SCALE", 1) as usize
}
