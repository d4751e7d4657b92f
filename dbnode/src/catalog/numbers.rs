//! The numbers that identify namespaces in files, commit logs and messages.
//!
//! A deleted namespace keeps its number while its data is on disk. If it is recreated with the same
//! name and kind, it gets the number and the data back. After that the number is never reused, so
//! the commit log cannot resurrect the data.

use super::{IMPLICIT_BLOCK, resolution};
use m3_cluster::namespace::NamespaceMetadata;
use m3_metric::Span;
use std::collections::BTreeMap;
use std::fmt::Write;

/// The key of the numbers in the KV store.
pub const NUMBERS_KEY: &str = "_m3ring/namespace-numbers";

/// The assigned numbers; kept in the KV store beside the registry.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct NamespaceNumbers {
    /// All numbers below this have been assigned.
    pub next: u32,
    /// The implicit namespace's number, as long as there is one.
    pub implicit: Option<u32>,
    /// The number of the hidden namespace for samples that rules drop, and the number of the
    /// unaggregated namespace that they were dropped from. `None` until there is an aggregated
    /// namespace.
    pub inputs: Option<(u32, u32)>,
    /// Numbers of registered namespaces.
    pub by_name: BTreeMap<String, u32>,
    /// The kind of each registered namespace by number, needed once it is deleted.
    pub kinds: BTreeMap<u32, NamespaceKind>,
    /// Deleted namespaces whose data is on disk, in the order of their deletion.
    pub deleted: Vec<DeletionRecord>,
}

/// What a recreated namespace must share with a deleted one to get its data, and what storage needs
/// to keep that data.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct NamespaceKind {
    pub is_aggregated: bool,
    pub block: Span,
}

/// A deleted namespace whose data is on disk.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct DeletionRecord {
    pub name: String,
    pub number: u32,
    pub kind: NamespaceKind,
    /// The number of the namespace with its inputs, if it had one.
    pub inputs: Option<u32>,
    /// The node's uptime at the deletion ([`crate::grace_period::GracePeriods`]), in milliseconds.
    pub since_ms: u64,
}

impl Default for NamespaceNumbers {
    fn default() -> Self {
        Self {
            next: 1,
            implicit: Some(0),
            inputs: Default::default(),
            by_name: BTreeMap::default(),
            kinds: BTreeMap::default(),
            deleted: Vec::new(),
        }
    }
}

impl NamespaceKind {
    fn of(namespace: &NamespaceMetadata) -> Self {
        let block = Span(namespace.options.retention.block_size_ns);
        Self { is_aggregated: resolution(namespace).is_some(), block }
    }

    /// The kind of a namespace that was deleted before its kind was recorded.
    const UNKNOWN: Self = Self { is_aggregated: false, block: IMPLICIT_BLOCK };

    const fn word(self) -> &'static str {
        if self.is_aggregated { "aggregated" } else { "unaggregated" }
    }

    fn parse(word: &str, block: &str) -> Option<Self> {
        let is_aggregated = match word {
            "aggregated" => true,
            "unaggregated" => false,
            _ => return None,
        };
        Some(Self { is_aggregated, block: Span(block.parse().ok()?) })
    }
}

impl NamespaceNumbers {
    /// Assigns a number to every registered namespace that has none, and records deleted ones.
    /// `uptime_ms` is the node's uptime. Returns whether anything changed.
    pub fn reconcile(&mut self, registered: &[NamespaceMetadata], uptime_ms: u64) -> bool {
        let before = self.clone();
        self.note_deleted(registered, uptime_ms);

        for namespace in registered {
            let kind = NamespaceKind::of(namespace);
            let number = match self.by_name.get(&namespace.name) {
                Some(number) => *number,
                None => self.number_for(&namespace.name, kind.is_aggregated),
            };
            self.by_name.insert(namespace.name.clone(), number);
            self.kinds.insert(number, kind);
        }

        let any = registered.iter().any(|n| resolution(n).is_none());
        if !any && self.implicit.is_none() {
            self.implicit = Some(self.give());
        }
        self.choose_inputs(registered);
        *self != before
    }

    fn note_deleted(&mut self, registered: &[NamespaceMetadata], since_ms: u64) {
        let is_there = |name: &String| registered.iter().any(|n| n.name == *name);
        let gone: Vec<_> = self.by_name.extract_if(.., |name, _| !is_there(name)).collect();
        for (name, number) in gone {
            let kind = self.kinds.remove(&number).unwrap_or(NamespaceKind::UNKNOWN);
            let inputs = self.inputs.filter(|(_, of)| *of == number).map(|(inputs, _)| inputs);
            self.deleted.push(DeletionRecord { name, number, kind, inputs, since_ms });
        }
    }

    /// The number for a namespace that has none: that of a deleted one with its name, or else that
    /// of the implicit one, or else a new one.
    fn number_for(&mut self, name: &str, is_aggregated: bool) -> u32 {
        let is_same = |deleted: &DeletionRecord| {
            deleted.name == name && deleted.kind.is_aggregated == is_aggregated
        };
        if let Some(at) = self.deleted.iter().rposition(is_same) {
            let DeletionRecord { number, inputs, .. } = self.deleted.remove(at);
            self.inputs = inputs.map(|inputs| (inputs, number)).or(self.inputs);
            return number;
        }

        let adopted = if is_aggregated { None } else { self.implicit.take() };
        adopted.unwrap_or_else(|| self.give())
    }

    /// Assigns the inputs namespace. A new unaggregated namespace does not inherit its
    /// predecessor's.
    fn choose_inputs(&mut self, registered: &[NamespaceMetadata]) {
        let unaggregated = registered.iter().filter(|n| resolution(n).is_none());
        let source = unaggregated.map(|n| self.by_name[&n.name]).chain(self.implicit).min();
        self.inputs = self.inputs.filter(|(_, of)| Some(*of) == source);
        if self.inputs.is_none() && registered.iter().any(|n| resolution(n).is_some()) {
            self.inputs = source.map(|source| (self.give(), source));
        }
    }

    /// Retires the numbers of namespaces that were deleted at least `free_after_ms` ago. Returns
    /// whether there were any.
    pub fn forget_deleted(&mut self, uptime_ms: u64, free_after_ms: u64) -> bool {
        let before = self.deleted.len();
        self.deleted.retain(|deleted| uptime_ms.saturating_sub(deleted.since_ms) < free_after_ms);
        self.deleted.len() < before
    }

    /// The numbers as a document for the KV store, one line each.
    #[must_use]
    pub fn encode(&self) -> Vec<u8> {
        let mut text = format!("next {}\n", self.next);
        let mut line = |line: std::fmt::Arguments<'_>| {
            writeln!(text, "{line}").expect("a string takes everything");
        };
        if let Some(implicit) = self.implicit {
            line(format_args!("implicit {implicit}"));
        }
        if let Some((inputs, source)) = self.inputs {
            line(format_args!("inputs {inputs} {source}"));
        }

        for (name, number) in &self.by_name {
            line(format_args!("namespace {number} {name}"));
        }

        for (number, kind) in &self.kinds {
            line(format_args!("kind {number} {} {}", kind.word(), kind.block.0));
        }

        for DeletionRecord { name, number, kind, inputs, since_ms } in &self.deleted {
            let word = kind.word();
            let block_ns = kind.block.0;
            line(format_args!("deleted {number} {word} {block_ns} {since_ms} {name}"));
            if let Some(inputs) = inputs {
                line(format_args!("deleted-inputs {inputs} {number}"));
            }
        }

        text.into_bytes()
    }

    /// Reads what [`Self::encode`] wrote, in any version.
    #[must_use]
    pub fn decode(bytes: &[u8]) -> Option<Self> {
        let text = std::str::from_utf8(bytes).ok()?;
        let mut numbers = Self { next: 0, implicit: None, ..Self::default() };
        for line in text.lines() {
            numbers.read_line(line)?;
        }
        (numbers.next > 0).then_some(numbers)
    }

    fn read_line(&mut self, line: &str) -> Option<()> {
        let (word, rest) = line.split_once(' ')?;
        match word {
            "next" => self.next = rest.parse().ok()?,
            "implicit" => self.implicit = Some(rest.parse().ok()?),
            "inputs" => {
                let (inputs, source) = rest.split_once(' ')?;
                self.inputs = Some((inputs.parse().ok()?, source.parse().ok()?));
            }
            "namespace" => {
                let (number, name) = rest.split_once(' ')?;
                self.by_name.insert(name.to_owned(), number.parse().ok()?);
            }
            "kind" => {
                let words: Vec<_> = rest.split(' ').collect();
                let [number, word, block] = words[..] else { return None };
                self.kinds.insert(number.parse().ok()?, NamespaceKind::parse(word, block)?);
            }
            "deleted" => {
                let words: Vec<_> = rest.splitn(5, ' ').collect();
                let [number, word, block, since_ms, name] = words[..] else { return None };
                self.deleted.push(DeletionRecord {
                    name: name.to_owned(),
                    number: number.parse().ok()?,
                    kind: NamespaceKind::parse(word, block)?,
                    inputs: None,
                    since_ms: since_ms.parse().ok()?,
                });
            }
            "deleted-inputs" => {
                let (inputs, _) = rest.split_once(' ')?;
                self.deleted.last_mut()?.inputs = Some(inputs.parse().ok()?);
            }
            _ => return None,
        }
        Some(())
    }

    fn give(&mut self) -> u32 {
        let number = self.next;
        self.next += 1;
        number
    }
}
