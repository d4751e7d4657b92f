//! What a discovery finds: targets that come and go together, and their labels before relabeling.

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
    /// One target of a list, so that a change of the list leaves its other targets alone.
    Listed(Arc<ListedTarget>),
    Kubernetes(Arc<m3_kubernetes::Group>),
}

#[derive(Debug)]
pub struct ListedTarget {
    address: String,
    labels: Arc<LabelMap>,
    labels_hash: u64,
}

/// A group with the labels that all its targets have. They take memory only while this exists.
pub struct Expanded<'a> {
    group: &'a Group,
    shared: Cow<'a, LabelMap>,
}

impl Group {
    pub(crate) fn of_list(list: Vec<TargetGroup>) -> Vec<Self> {
        let mut groups = Vec::new();
        for TargetGroup { addresses, mut labels } in list {
            // The address of each target replaces it, even an empty one.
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

    /// Gives the targets of lists keys that follow from their contents. Those with one address
    /// keep their order, since the first of equal targets is scraped.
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

    /// Why some of its targets are missing.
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
    /// Whether the rules are sure to drop all targets. Most jobs want few of all groups.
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

    /// Calls `visit` for each target, until that breaks. Its own labels include its address.
    pub fn for_each_target(&self, visit: &mut Visit<'_>) {
        match self.group {
            Group::Listed(target) => {
                let _ = visit(&|| LabelMap::from([(ADDRESS.to_owned(), target.address.clone())]));
            }
            Group::Kubernetes(group) => group.for_each_target(visit),
        }
    }

    /// All labels of a target. Its `own` override the shared ones, and both the `defaults`.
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
