//! Write forwarding, with storage as its queue (decision 0045).

mod target;

pub use target::{
    Backoff, ForwardSettings, ForwardTarget, SendError, Sending, Shadow, ShadowHash,
    TargetSettings, TargetStats,
};
