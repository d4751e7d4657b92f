//! The progress of each forwarding target, in the node's own KV store (`cluster/FORMAT.md`).

use m3_cluster::Kv;
use m3_coordinator::forward::Target;
use m3_dbnode::downsample::Progress;
use m3_dbnode::forward::TargetId;
use m3_metric::Span;
use m3_status::problems::{Problems, Topic};
use std::rc::Rc;

const PREFIX: &str = "_m3ring/forwarded/";

pub(super) fn key(id: TargetId) -> String {
    format!("{PREFIX}{id:016x}")
}

fn decode(bytes: &[u8]) -> Option<Progress> {
    let mut words = std::str::from_utf8(bytes).ok()?.split_whitespace();
    Some(Progress { until_ns: words.next()?.parse().ok()?, is_made: words.next()?.parse().ok()? })
}

/// The recorded progress of each target. All other targets are forgotten, since their late
/// samples are not noted any more. A new one starts at `now_ns`; without a name it may be one
/// of those with a corrected URL, and continues the one that is furthest behind.
pub(in crate::node) async fn begin_forwarding(
    kv: &dyn Kv,
    targets: &[Rc<Target>],
    now_ns: i64,
    problems: &Problems,
) -> Vec<Progress> {
    let recorded = kv.list(PREFIX).await.unwrap_or_default();
    let is_gone = |old: &String| !targets.iter().any(|target| key(target.id) == *old);
    let gone: Vec<_> = recorded.iter().filter(|(old, _)| is_gone(old)).collect();
    let earliest = gone.iter().filter_map(|(_, found)| decode(&found.value));
    let earliest = earliest.min_by_key(|progress| progress.until_ns);

    let mut all = Vec::new();
    let mut heirs = 0;
    for target in targets {
        let found = recorded.iter().find(|(old, _)| *old == key(target.id));
        let found = found.and_then(|(_, found)| decode(&found.value));
        let inherited = earliest.filter(|_| found.is_none() && target.is_unnamed());
        if inherited.is_some() {
            let name = target.name();
            tracing::info!(name, "a new forwarding target continues one that was removed");
            heirs += 1;
        } else if let Some(removed) = earliest.filter(|_| found.is_none()) {
            let name = target.name();
            let text = format!(
                "the forwarding target {name} is new and starts at the present. If it is one \
                     that was renamed, it lacks the samples of the {} before the start of this \
                     node: import them there with m3ring import remote-read",
                Span::from_ms(Span(now_ns - removed.until_ns).to_ms() / 1000 * 1000 + 1000)
            );
            problems.note(Topic::Sites, &format!("renamed {name}"), text);
        }

        let progress = found.or(inherited);
        let progress = progress.unwrap_or(Progress { until_ns: now_ns, is_made: false });
        if found.is_none() {
            record_forwarded(kv, target.id, progress).await;
        }
        all.push(progress);
    }

    if gone.len() > heirs {
        tracing::warn!("a forwarding target was removed or renamed: its progress is dropped");
    }
    for (old, _) in gone {
        // If this fails, the next start tries again.
        let _ = kv.delete(old).await;
    }
    all
}

pub(in crate::node) async fn record_forwarded(
    kv: &dyn Kv,
    id: TargetId,
    Progress { until_ns, is_made }: Progress,
) {
    let line = format!("{until_ns} {is_made}\n");
    if let Err(error) = kv.set(&key(id), line.into_bytes()).await {
        tracing::warn!(%error, "cannot record how far samples are forwarded");
    }
}
