//! Instrumentation scopes: the libraries of a program that emit metrics.
//!
//! Two scopes can have a metric of the same name, and points with the same attributes. Only the
//! labels `otel_scope_name`, `otel_scope_version`, `otel_scope_schema_url` and those of the scope's
//! attributes distinguish these. Prometheus adds them to all series or, by default, to none. Here
//! they are added where they are needed: to the points that several scopes of a request share. So
//! nothing is overwritten, and all other series are unchanged. `otlp.promoteScopeMetadata` adds
//! them to all (decision 0027).
#![warn(clippy::arithmetic_side_effects)]

use super::attributes::hash_of_pair;
use super::values::pair;
use super::{Export, POINT_BYTES_MAX, Translation, malformed, messages, names};
use crate::FormatError;
use crate::sink::CommonLabels;
use foldhash::fast::RandomState;
use prost::bytes::Bytes;
use std::collections::{HashMap, HashSet};
use std::hash::{BuildHasher, Hasher};

/// The most metrics of a request that are searched for points that several scopes share. A larger
/// request is not searched, and its overwritten samples are counted as in other formats.
const METRICS_MAX: usize = 1 << 16;
/// The most points of a request that are searched for points that several scopes share.
const POINTS_MAX: usize = 1 << 20;

/// A scope as labels.
#[derive(Clone, Debug, Default, PartialEq, Eq, Hash)]
pub(super) struct Scope {
    labels: Vec<(String, String)>,
    has_name: bool,
    /// Whether it is the Collector's count connector.
    is_count_connector: bool,
    /// Whether it is the Collector's StatsD receiver.
    is_statsd_receiver: bool,
    /// A hash of the labels, which is the same on all nodes.
    pub(super) hash: u32,
}

impl Scope {
    /// Reads the scope of an encoded `ScopeMetrics`: `InstrumentationScope` has 1 name, 2 version,
    /// 3 attributes.
    pub(super) fn read(frame: &[u8], translation: Translation) -> Result<Self, FormatError> {
        let text =
            |bytes| std::str::from_utf8(bytes).map_err(|_| malformed("a scope is not UTF-8"));
        let mut scope = Self::default();

        for field in messages(frame) {
            let (number, bytes) = field?;
            match number {
                1 => {
                    for field in messages(bytes) {
                        match field? {
                            (1, name) => {
                                scope.has_name = !name.is_empty();
                                scope.is_count_connector = name.ends_with(b"/countconnector");
                                scope.is_statsd_receiver = name.ends_with(b"/statsdreceiver");
                                scope.set("otel_scope_name", text(name)?);
                            }
                            (2, version) => scope.set("otel_scope_version", text(version)?),
                            // As with a resource, an invalid attribute does not affect the others.
                            (3, attribute) => {
                                if let Ok((key, value)) = pair(attribute, translation)
                                    && !["name", "version", "schema_url"].contains(&key)
                                {
                                    scope.set(
                                        &translation.label(&format!("otel_scope_{key}")),
                                        &value,
                                    );
                                }
                            }
                            _ => {}
                        }
                    }
                }
                3 => scope.set("otel_scope_schema_url", text(bytes)?),
                _ => {}
            }
        }

        scope.labels.sort();
        let hashes = scope.labels.iter().map(|(name, value)| hash_of_pair(name, value));
        scope.hash = hashes.fold(0, u32::wrapping_add);
        Ok(scope)
    }

    /// Whether this instrumentation scope may send an OTLP export that equals an earlier one but
    /// has new events, and so is no retry. The argument is the start and the time of the export's
    /// first delta point.
    ///
    /// The Collector's count connector takes those times from the first and last log record of a
    /// batch. If the records' clock is coarse, two batches of equal size give equal exports. The
    /// StatsD receiver exports each counter of each client separately, all with the same times.
    pub(super) const fn may_repeat(&self, (start_ns, time_ns): (u64, u64)) -> bool {
        let unit_ns = if start_ns == time_ns { 1_000_000 } else { 1_000_000_000 };
        self.is_statsd_receiver || self.is_count_connector && time_ns.is_multiple_of(unit_ns)
    }

    fn set(&mut self, name: &str, value: &str) {
        self.labels.retain(|(own, _)| own != name);
        if !value.is_empty() {
            self.labels.push((name.to_owned(), value.to_owned()));
        }
    }

    pub(super) fn labels(&self) -> &[(String, String)] {
        &self.labels
    }

    /// The labels for `otlp.promoteScopeMetadata`: as in Prometheus, none if the scope has no name.
    pub(super) fn promoted(&self) -> &[(String, String)] {
        if self.has_name { &self.labels } else { &[] }
    }
}

/// The points that several scopes of a request have, by a hash of the metric's name and the
/// labels.
#[derive(Debug, Default)]
pub(super) struct SharedPoints {
    points: HashSet<u64>,
    state: RandomState,
}

impl SharedPoints {
    pub(super) fn is_empty(&self) -> bool {
        self.points.is_empty()
    }

    /// Whether several instrumentation scopes of the request have a data point of the metric `name`
    /// with these `labels`.
    pub(super) fn has(&self, name: &str, labels: &CommonLabels) -> bool {
        !self.points.is_empty() && self.points.contains(&self.point(self.metric(name), labels))
    }

    /// Hashes a metric name. Names that differ only in characters that Prometheus turns into an
    /// underscore, such as `a.b` and `a_b`, get the same hash.
    fn metric(&self, name: &str) -> u64 {
        let mut hasher = self.state.build_hasher();
        for word in names::words(name) {
            hasher.write(word.as_bytes());
            hasher.write_u8(b'_');
        }
        hasher.finish()
    }

    fn point(&self, metric: u64, labels: &CommonLabels) -> u64 {
        self.state.hash_one((metric, labels.as_bytes()))
    }
}

fn name_of(metric: &[u8]) -> Result<&str, FormatError> {
    let mut name = "";
    for field in messages(metric) {
        if let (1, bytes) = field? {
            name = std::str::from_utf8(bytes).map_err(|_| malformed("a name is not UTF-8"))?;
            break;
        }
    }
    Ok(name)
}

impl Export<'_> {
    /// Finds the points that occur in several scopes of a request. Usually the metric names alone
    /// show that there are none, and no point is decoded.
    pub(super) fn shared_points(&mut self, request: &[u8]) -> Result<SharedPoints, FormatError> {
        let mut shared = SharedPoints::default();
        let mut frames = Vec::new();
        let mut scopes = HashMap::new();

        for field in messages(request) {
            let (1, resource) = field? else { continue };
            for field in messages(resource) {
                if let (2, frame) = field? {
                    if frames.len() >= METRICS_MAX {
                        return Ok(shared);
                    }
                    // Number the scopes by their labels, so that a scope that is split over several
                    // messages counts once, even if those are under separate messages of the same
                    // resource.
                    let next = scopes.len();
                    let number = *scopes
                        .entry(Scope::read(frame, self.options.translation)?)
                        .or_insert(next);
                    frames.push((resource, number, frame));
                }
            }
        }

        if scopes.len() < 2 {
            return Ok(shared);
        }

        let mut metrics = Vec::new();
        let mut last: Option<(&[u8], u64)> = None;

        for (resource, scope, frame) in frames {
            let identity = match last.filter(|last| std::ptr::eq(last.0, resource)) {
                Some((_, identity)) => identity,
                None => self.target_of(resource)?.identify(&shared.state),
            };
            last = Some((resource, identity));

            for field in messages(frame) {
                if let (2, metric) = field? {
                    if metrics.len() >= METRICS_MAX {
                        return Ok(shared);
                    }
                    let name = shared.metric(name_of(metric)?);
                    metrics.push(((identity, name), scope, resource, metric));
                }
            }
        }

        metrics.sort_unstable_by_key(|(key, scope, ..)| (*key, *scope));
        let mut seen = HashMap::new();

        for equal in metrics.chunk_by(|a, b| a.0 == b.0) {
            if equal.first().map(|first| first.1) == equal.last().map(|last| last.1) {
                continue;
            }
            for ((_, name), scope, resource, metric) in equal {
                self.target = self.target_of(resource)?;
                self.each_point(metric, |labels| {
                    let point = shared.point(*name, labels);
                    if seen.len() < POINTS_MAX && *seen.entry(point).or_insert(*scope) != *scope {
                        shared.points.insert(point);
                    }
                })?;
            }
        }

        Ok(shared)
    }

    /// Calls `look` with the labels of each point of an encoded metric.
    fn each_point(
        &mut self,
        metric: &[u8],
        mut look: impl FnMut(&CommonLabels),
    ) -> Result<(), FormatError> {
        for field in messages(metric) {
            let (number @ (5 | 7 | 9 | 10 | 11), data) = field? else { continue };
            let (at, _) = super::series::fields_of(number);

            for field in messages(data) {
                let (1, point) = field? else { continue };
                if point.len() > POINT_BYTES_MAX {
                    continue;
                }

                let mut attributes: Vec<Bytes> = Vec::new();
                for field in messages(point) {
                    let (number, attribute) = field?;
                    if number == at {
                        attributes.push(self.body.slice_ref(attribute));
                    }
                }

                // A point with invalid labels is rejected when it is decoded.
                if self.target.labels_of(&attributes, &[], &mut self.labels).is_ok() {
                    look(&self.labels);
                }
            }
        }
        Ok(())
    }
}
