//! Labels from the attributes of points and resources.
#![warn(clippy::arithmetic_side_effects)]

use super::names::InvalidAttribute;
use super::values::pair;
use super::{Options, Translation};
use crate::sink::{CommonLabels, Rejection};
use m3_metric::LabelError;
use m3_metric::limits::LABELS_PER_SERIES_MAX;
use m3_metric::murmur3::murmur3_32;
use prost::bytes::Bytes;
use std::borrow::Cow;
use std::collections::BTreeMap;
use std::hash::BuildHasher;

/// The attributes that identify a resource.
const NAME: &str = "service.name";
const NAMESPACE: &str = "service.namespace";
const INSTANCE: &str = "service.instance.id";
/// An attribute that every SDK gives its resource. Only resources with it get an `instance` from
/// their host and process id. Others, such as those of a Collector that observes all processes of a
/// host, would create too many series.
const SDK: &str = "telemetry.sdk.name";
/// The attributes that identify a process.
const HOST: &str = "host.name";
const PID: &str = "process.pid";

/// A resource's part of the labels.
#[derive(Debug, Default)]
pub(super) struct ResourceLabels {
    /// `job` and `instance`, as far as the resource has them.
    identity: Vec<(&'static str, String)>,
    /// Attributes that become labels of every series.
    promoted: BTreeMap<String, String>,
    /// The labels of `target_info`; empty if the resource has only identifying attributes.
    others: BTreeMap<String, String>,
    translation: Translation,
    /// A hash of all attributes, which is the same on all nodes and in any order.
    pub(super) hash: u32,
    /// Why the resource's points are rejected, if they are.
    pub(super) invalid: Option<InvalidAttribute>,
}

impl ResourceLabels {
    /// Classifies the attributes of a resource.
    pub(super) fn new(attributes: &[Bytes], options: &Options) -> Self {
        let translation = options.translation;
        // A malformed attribute does not affect the resource's others.
        let mut pairs: Vec<_> =
            attributes.iter().filter_map(|bytes| pair(bytes, translation).ok()).collect();
        let invalid = pairs.iter().find_map(|(key, _)| check_of_resource(key, options).err());
        let mut target = Self { translation, invalid, ..Self::default() };
        pairs.retain(|(key, _)| !key.is_empty());

        for (key, value) in &pairs {
            target.hash = target.hash.wrapping_add(hash_of_pair(key, value));
            if options.promotes(key) {
                target.promoted.insert(translation.label(key).into_owned(), value.to_string());
            }
        }

        target.promoted.retain(|_, value| !value.is_empty());

        let value_of = |key: &str| pairs.iter().rfind(|pair| pair.0 == key).map(|pair| &*pair.1);
        let instance = match value_of(INSTANCE) {
            None | Some("") if options.identifies_processes => {
                match [SDK, HOST, PID].map(value_of) {
                    [Some(_), Some(host), Some(pid)] => format!("{host}:{pid}"),
                    _ => String::new(),
                }
            }
            None | Some("") => {
                let parts = options.instance_attributes.iter().filter_map(|key| value_of(key));
                parts.collect::<Vec<_>>().join(":")
            }
            Some(id) => id.to_owned(),
        };
        let job = match (value_of(NAMESPACE), value_of(NAME)) {
            (Some(namespace), Some(name)) => format!("{namespace}/{name}"),
            (_, name) => name.unwrap_or_default().to_owned(),
        };
        target.identity = vec![("instance", instance), ("job", job)];
        target.identity.retain(|(_, value)| !value.is_empty());

        let is_identifying = |key: &str| [NAME, NAMESPACE, INSTANCE].contains(&key);
        if !pairs.iter().all(|(key, _)| is_identifying(key)) {
            pairs.retain(|(key, _)| options.keeps_identifying || !is_identifying(key));
            target.others = joined(pairs, translation);
        }
        target
    }

    /// The label `job`; empty if there is none.
    pub(super) fn job(&self) -> &str {
        let job = self.identity.iter().find(|(name, _)| *name == "job");
        job.map_or("", |(_, value)| value)
    }

    /// A hash of what this resource adds to the labels of its points.
    pub(super) fn identify(&self, state: &impl BuildHasher) -> u64 {
        state.hash_one((&self.identity, &self.promoted))
    }

    /// What this resource and a scope add to labels, as a string that is unique to them.
    pub(super) fn describe(&self, scope: &[(String, String)]) -> String {
        format!("{:?}", (&self.identity, &self.promoted, scope))
    }

    /// Puts the labels of a point with these attributes into `labels`, and those of its `scope`.
    pub(super) fn labels_of(
        &self,
        attributes: &[Bytes],
        scope: &[(String, String)],
        labels: &mut CommonLabels,
    ) -> Result<(), Rejection> {
        let is_own =
            |name: &str| self.is_identity(name) || scope.iter().any(|(own, _)| own == name);
        labels.clear();
        for attribute in attributes {
            let (key, value) = pair(attribute, self.translation)?;
            let name = self.translation.label(key);
            if self.translation.escapes {
                self.translation.check_label(key, &name)?;
            }
            if !is_own(&name) {
                labels.push(&name, &value);
            }
        }

        scope.iter().for_each(|(name, value)| labels.push(name, value));
        self.finish(labels);
        match labels.seal() {
            Err(LabelError::Duplicate { .. }) => {}
            result => return Ok(result?),
        }

        let pairs = attributes.iter().map(|bytes| pair(bytes, self.translation));
        let joined = joined(pairs.collect::<Result<_, _>>()?, self.translation);
        labels.clear();
        joined.iter().filter(|(name, _)| !is_own(name)).for_each(|(name, value)| {
            labels.push(name, value);
        });
        scope.iter().for_each(|(name, value)| labels.push(name, value));
        self.finish(labels);
        Ok(labels.seal()?)
    }

    fn is_identity(&self, name: &str) -> bool {
        self.identity.iter().any(|(own, _)| *own == name)
    }

    /// Adds the resource's labels to those of a point. The point's own labels take precedence over
    /// the resource's promoted attributes.
    fn finish(&self, labels: &mut CommonLabels) {
        // A series with more labels than the limit is rejected anyway, so further ones need not be
        // added.
        for (name, value) in self.promoted.iter().take(LABELS_PER_SERIES_MAX + 1) {
            if !labels.has(name) && !self.is_identity(name) {
                labels.push(name, value);
            }
        }
        self.identity.iter().for_each(|(name, value)| labels.push(name, value));
    }

    /// Puts the labels of `target_info` into `labels`. Returns false if this resource has none:
    /// nothing identifies it, or it has no other attributes.
    pub(super) fn info(&self, labels: &mut CommonLabels) -> bool {
        if self.others.is_empty() {
            return false;
        }

        labels.clear();
        for (name, value) in &self.others {
            if !self.is_identity(name) {
                labels.push(name, value);
            }
        }

        self.identity.iter().for_each(|(name, value)| labels.push(name, value));
        (labels.has("job") || labels.has("instance")) && labels.seal().is_ok()
    }
}

/// Checks the name of a resource's attribute as Prometheus does. If names are not escaped, an
/// attribute that only goes into `target_info` may have any name that is not empty.
fn check_of_resource(key: &str, options: &Options) -> Result<(), InvalidAttribute> {
    let translation = options.translation;
    let is_checked = translation.escapes || key.is_empty() || options.promotes(key);
    if !translation.follows_prometheus || !is_checked {
        return Ok(());
    }
    translation.check_label(key, &translation.label(key))
}

/// The attributes by their label names. If several attributes translate to the same name, such as
/// `a.b` and `a_b`, their values are joined with `;`, as in Prometheus.
fn joined(
    mut pairs: Vec<(&str, Cow<'_, str>)>,
    translation: Translation,
) -> BTreeMap<String, String> {
    pairs.sort_by_key(|(key, _)| *key);

    let mut joined = BTreeMap::<String, String>::new();
    for (key, value) in pairs {
        let entry = joined.entry(translation.label(key).into_owned()).or_default();
        if !entry.is_empty() {
            entry.push(';');
        }
        entry.push_str(&value);
    }
    joined
}

pub(super) fn hash_of_pair(key: &str, value: &str) -> u32 {
    murmur3_32(murmur3_32(0, key.as_bytes()), value.as_bytes())
}
