//! Shards move between real nodes: nodes are added, replaced and removed.

mod contents;
