//! The benchmarks, one module per subject.

mod aggregator;
mod formats;
mod index;
mod ingest;
mod io;
mod lines;
mod peer;
mod promql;
mod storage;
mod wire;

/// Measures the cases of one subject.
type Run = fn(&mut criterion::Criterion);

pub(crate) const ALL: [(&str, Run); 10] = [
    ("aggregator", aggregator::run),
    ("formats", formats::run),
    ("index", index::run),
    ("ingest", ingest::run),
    ("io", io::run),
    ("lines", lines::run),
    ("peer", peer::run),
    ("promql", promql::run),
    ("storage", storage::run),
    ("wire", wire::run),
];
