//! What a discovery finds: groups of targets that are added and removed together, and their labels
//! before relabeling.

use m3_config::scrape::TargetGroup;
use m3_coordinator::relabel::{RelabelError, Rules, raw_labels};
use m3_kubernetes::{LabelMap, Visit};
use m3_metric::Labels;
use std::borrow::Cow;
use std::collections::BTreeMap;
use std::sync::Arc;
use twox_hash::XxHash64;

pub(crate) const ADDRESS: &str = "__address__";

/// Identifies a group within its discovery.
pub(crate) type Key = Arc<str>;
/// The groups of one discovery.
pub type Found = BTreeMap<Key, Group>;

#[derive(Clone, Debug)]
pub enum Group {
    /// One target from a static, file, DNS or HTTP list. Each such target is a group of its own, so
    /// that a change of the list does not affect its other targets.
    Listed(Arc<ListedTarget>),
    Kubernetes(Arc<m3_kubernetes::Group>),
}

#[derive(Debug)]
pub struct ListedTarget {
    address: String,
    labels: Arc<LabelMap>,
    labels_hash: u64,
}

/// A group together with the labels that all its targets share. For Kubernetes, those labels are
/// computed on demand, and take memory only while this value exists.
pub struct Expanded<'a> {
    group: &'a Group,
    shared: Cow<'a, LabelMap>,
}

impl Group {
    pub(crate) fn of_list(list: Vec<TargetGroup>) -> Vec<Self> {
        let mut groups = Vec::new();
        for TargetGroup { addresses, mut labels } in list {
            // A group's `__address__` label is ignored: each target's own address replaces it, even
            // if that is empty.
            labels.remove(ADDRESS);
            let texts = labels.iter().flat_map(|(name, value)| [name, value]);
            let labels_hash = texts.map(String::as_bytes).fold(0, XxHash64::oneshot);
            let labels = Arc::new(labels);
            groups.extend(addresses.into_iter().map(|address| {
                let labels = Arc::clone(&labels);
                Self::Listed(Arc::new(ListedTarget { address, labels, labels_hash }))
            }));
        }
        groups
    }

    /// Gives each listed target a key that follows from its address and labels, so an unchanged
    /// target keeps its key. Targets with the same address sort in their original order, since the
    /// first of several equal targets is the one that is scraped.
    pub(crate) fn by_contents<'a>(groups: impl IntoIterator<Item = &'a Self>) -> Found {
        let mut repetitions = BTreeMap::new();
        let with_key = |group: &'a Self| {
            let Self::Listed(target) = group else { unreachable!("objects have names") };
            let ListedTarget { address, labels_hash, .. } = &**target;
            let count = repetitions.entry(address).or_insert(0_usize);
            *count += 1;
            (format!("{address} {count:06} {labels_hash:x}").into(), group.clone())
        };
        groups.into_iter().map(with_key).collect()
    }

    /// The number of its targets.
    pub(crate) fn count(&self) -> usize {
        match self {
            Self::Listed(_) => 1,
            Self::Kubernetes(group) => group.count(),
        }
    }

    /// A warning that explains why some of the group's targets are missing, if they are.
    pub(crate) fn warning(&self) -> Option<String> {
        match self {
            Self::Listed(_) => None,
            Self::Kubernetes(group) => group.warning(),
        }
    }

    #[must_use]
    pub fn expand(&self) -> Expanded<'_> {
        let shared = match self {
            Self::Listed(target) => Cow::Borrowed(&*target.labels),
            Self::Kubernetes(group) => Cow::Owned(group.shared_labels()),
        };
        Expanded { group: self, shared }
    }
}

impl Expanded<'_> {
    /// Whether the relabeling `rules` are certain to drop all targets of this target group, judging
    /// only by the labels that its targets share. This saves much work, since most jobs keep few of
    /// all groups.
    #[must_use]
    pub fn is_dropped_by(&self, rules: &Rules) -> bool {
        rules.drops_all(|name| {
            let may_have_default =
                name == "job" || name.starts_with("__") && !name.starts_with("__meta_");
            match self.group {
                Group::Listed(target) if name == ADDRESS => Some(&target.address),
                _ if may_have_default => None,
                Group::Listed(_) => Some(self.shared.get(name).map_or("", String::as_str)),
                Group::Kubernetes(group) => group.shared_value(&self.shared, name),
            }
        })
    }

    /// Calls `visit` for each target, until it returns `Break`. `visit` gets a function that
    /// computes the labels that the target does not share with its group, including `__address__`.
    pub fn for_each_target(&self, visit: &mut Visit<'_>) {
        match self.group {
            Group::Listed(target) => {
                let _ = visit(&|| LabelMap::from([(ADDRESS.to_owned(), target.address.clone())]));
            }
            Group::Kubernetes(group) => group.for_each_target(visit),
        }
    }

    /// All labels of a target before relabeling. Its `own` labels override the group's shared
    /// labels, which override the job's `defaults`.
    pub fn labels_of(&self, own: &LabelMap, defaults: &LabelMap) -> Result<Labels, RelabelError> {
        let mut all = Vec::with_capacity(own.len() + self.shared.len() + defaults.len());
        for labels in [own, &self.shared, defaults] {
            let filled = labels.iter().filter(|(_, value)| !value.is_empty());
            all.extend(filled.map(|(name, value)| (name.as_str(), value.as_str())));
        }

        // The sort is stable, so the first label of each name remains.
        all.sort_by_key(|(name, _)| *name);
        all.dedup_by_key(|(name, _)| *name);
        raw_labels(all)
    }
}
