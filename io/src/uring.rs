//! Probes io_uring: creates as many rings as the cores will use, of the same size, and checks that
//! they support what the runtime needs.
//!
//! A smaller probe would mislead: ring memory counts against RLIMIT_MEMLOCK per user, so the fifth
//! ring can be rejected although the first was granted.
#![expect(unsafe_code, reason = "pushing an entry into a submission queue is unsafe by design")]

use std::io;
use std::time::Duration;

use io_uring::{IoUring, Probe, opcode};

use crate::blocking;

/// The step that failed, and the kernel's error.
#[derive(Debug)]
pub(crate) struct ProbeFailure {
    pub(crate) step: &'static str,
    /// Rings that were granted before this one.
    pub(crate) granted: usize,
    pub(crate) error: io::Error,
}

/// Rings that the kernel grants.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) struct Granted {
    /// Whether they accept the cooperative flags (Linux 5.19).
    pub(crate) cooperative: bool,
    /// Submission entries of each.
    pub(crate) entries: u32,
}

/// The smallest rings that are worth having. A full ring costs one more system call.
const ENTRIES_MIN: u32 = 64;
/// How often rings of one size are tried if there is too little memory.
const TRIES: u32 = 5;
const FREED_AFTER: Duration = Duration::from_millis(20);

/// Creates `rings` rings of `entries` entries, runs one no-op through each, and drops them all. If
/// there is too little memory for them, it tries smaller ones.
pub(crate) fn probe(rings: usize, entries: u32) -> Result<Granted, ProbeFailure> {
    let is_short = |failure: &ProbeFailure| failure.error.raw_os_error() == Some(libc::ENOMEM);
    let first = match probe_cooperative(rings, entries) {
        Err(failure) if is_short(&failure) => failure,
        other => return other,
    };
    let mut smaller = entries / 2;

    while smaller >= ENTRIES_MIN {
        for _ in 0..TRIES {
            // The kernel frees the locked memory of the rings that were granted with a short delay.
            blocking::sleep(FREED_AFTER);
            match probe_cooperative(rings, smaller) {
                Err(failure) if is_short(&failure) => {}
                other => return other,
            }
        }
        smaller /= 2;
    }

    Err(first)
}

fn probe_cooperative(rings: usize, entries: u32) -> Result<Granted, ProbeFailure> {
    match probe_with(rings, entries, true) {
        Err(failure) if failure.error.raw_os_error() == Some(libc::EINVAL) => {
            probe_with(rings, entries, false).map(|()| Granted { cooperative: false, entries })
        }
        other => other.map(|()| Granted { cooperative: true, entries }),
    }
}

fn probe_with(rings: usize, entries: u32, cooperative: bool) -> Result<(), ProbeFailure> {
    let mut held = Vec::with_capacity(rings);
    for granted in 0..rings {
        let failed = |step| move |error| ProbeFailure { step, granted, error };
        let mut builder: io_uring::Builder = IoUring::builder();
        builder.dontfork();
        if cooperative {
            builder.setup_coop_taskrun().setup_taskrun_flag();
        }

        let mut ring = builder.build(entries).map_err(failed("io_uring_setup"))?;
        if granted == 0
            && let Some(lacking) = Capabilities::of(&ring).lacking()
        {
            let error = io::Error::new(io::ErrorKind::Unsupported, lacking);
            return Err(failed("io_uring")(error));
        }

        let nop = opcode::Nop::new().build();
        // SAFETY: a no-op refers to no memory.
        let pushed = unsafe { ring.submission().push(&nop) };
        pushed.map_err(|_| ProbeFailure {
            step: "io_uring submission queue",
            granted,
            error: io::Error::from_raw_os_error(libc::EINVAL),
        })?;
        ring.submit_and_wait(1).map_err(failed("io_uring_enter"))?;
        held.push(ring);
    }

    // The runtime creates one more small ring, to probe the supported operations.
    let small = IoUring::new(2);
    small.map(drop).map_err(|error| ProbeFailure { step: "io_uring_setup", granted: rings, error })
}

/// The kernel's support for the features that the runtime requires. Other operations fall back to
/// its threads.
#[derive(Clone, Debug, PartialEq, Eq)]
struct Capabilities {
    /// Waiting with a timeout in one call (`IORING_FEAT_EXT_ARG`, Linux 5.11). Without it the
    /// runtime fails at its first timer.
    waits_with_timeout: bool,
    /// Polling a descriptor repeatedly with one entry. The kernel has no flag for this; it came
    /// with `IORING_FEAT_RSRC_TAGS` (Linux 5.13). Without it a core never sleeps.
    polls_repeatedly: bool,
    /// The operations of [`NEEDED`] that the kernel lacks.
    absent: Vec<&'static str>,
}

/// Operations that cannot be handed to a thread.
const NEEDED: [(u8, &str); 8] = [
    (opcode::PollAdd::CODE, "poll"),
    (opcode::AsyncCancel::CODE, "cancel"),
    (opcode::Accept::CODE, "accept"),
    (opcode::Connect::CODE, "connect"),
    (opcode::Recv::CODE, "recv"),
    (opcode::Send::CODE, "send"),
    (opcode::RecvMsg::CODE, "recvmsg"),
    (opcode::SendMsg::CODE, "sendmsg"),
];

impl Capabilities {
    fn of(ring: &IoUring) -> Self {
        let mut probe = Probe::new();
        // A kernel that cannot tell has none of the operations that came after 5.5.
        let _ = ring.submitter().register_probe(&mut probe);
        let absent = NEEDED.iter().filter(|(code, _)| !probe.is_supported(*code));
        Self {
            waits_with_timeout: ring.params().is_feature_ext_arg(),
            polls_repeatedly: ring.params().is_feature_resource_tagging(),
            absent: absent.map(|(_, name)| *name).collect(),
        }
    }

    /// What is missing, if anything is.
    fn lacking(&self) -> Option<String> {
        match self {
            Self { absent, .. } if !absent.is_empty() => {
                Some(format!("it has no operation {}", absent.join(", ")))
            }
            Self { waits_with_timeout: false, .. } => {
                Some("it cannot wait with a timeout".to_owned())
            }
            Self { polls_repeatedly: false, .. } => {
                Some("it cannot poll a descriptor repeatedly".to_owned())
            }
            _ => None,
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn missing_kernel_features_are_detected() {
        let whole =
            Capabilities { waits_with_timeout: true, polls_repeatedly: true, absent: Vec::new() };
        assert_eq!(whole.lacking(), None);
        let linux_5_12 = Capabilities { polls_repeatedly: false, ..whole.clone() };
        assert!(linux_5_12.lacking().unwrap().contains("repeatedly"));
        let linux_5_10 = Capabilities { waits_with_timeout: false, ..linux_5_12 };
        assert!(linux_5_10.lacking().unwrap().contains("timeout"));
        let linux_5_4 = Capabilities { absent: vec!["recv", "send"], ..linux_5_10 };
        assert_eq!(linux_5_4.lacking().unwrap(), "it has no operation recv, send");
    }
}
