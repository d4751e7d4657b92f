//! The trace of a query: its steps as a tree with durations (`trace=1`).

use super::fragments::awaited;
use crate::fan_out::NodeResults;
use crate::fetch::ReadContext;
use crate::remote::wire::FragmentResult;
use m3_dbnode::request::FragmentResponse;
use m3_dbnode::trace::FragmentSteps;
use m3_io::time::{self, Monotonic};
use m3_metric::trace::TraceSpan;
use m3_query::Fragment;
use std::time::Duration;

/// Where the time of each core of a node went, by its name; nothing unless the query is traced.
pub(super) fn traces_of(
    node: &NodeResults<FragmentResponse>,
) -> impl Iterator<Item = (String, FragmentSteps)> {
    let name = move |core: usize| match &node.node {
        Some(node) => format!("node {node}, core {core}"),
        None => format!("core {core}"),
    };
    let cores = node.responses.iter().enumerate();
    cores.filter_map(move |(core, one)| one.trace.as_deref().map(|steps| (name(core), *steps)))
}

/// Collects the spans of a query, if it is traced.
pub(super) struct TraceBuilder {
    /// When the query and its current span began.
    begun: Option<(Monotonic, Monotonic)>,
    parts: Vec<TraceSpan>,
}

impl TraceBuilder {
    pub(super) fn begin(is_wanted: bool) -> Self {
        let now = is_wanted.then(time::now);
        Self { begun: now.zip(now), parts: Vec::new() }
    }

    /// Ends the span that began with the previous call, and names it `what`.
    pub(super) fn note(&mut self, what: impl FnOnce() -> String) {
        self.note_with(|| TraceSpan { message: what(), ..TraceSpan::default() });
    }

    /// As [`Self::note`], for the fetch, with the traces of all cores and of the requests to other
    /// sites.
    pub(super) fn note_fetch(
        &mut self,
        fragments: &[Fragment],
        context: &ReadContext<'_>,
        results: &[FragmentResult],
        of_sites: Vec<TraceSpan>,
    ) {
        let reads = &context.reads;
        let each = fragments.iter().zip(results).enumerate().map(|(at, (planned, result))| {
            let awaited = awaited(reads, results, at);
            let mut span = match context.is_whole.borrow().get(at) {
                Some(true) => of_fragment(planned, &result.traces),
                _ => of_fragment(&reads.fragment(at, planned, awaited), &result.traces),
            };
            if reads.is_copy(at, awaited) {
                span.message += ", copied from an equal selector";
            }
            span
        });
        self.note_with(|| TraceSpan {
            message: match fragments.len() {
                1 => "fetch 1 selector".to_owned(),
                count => format!("fetch {count} selectors"),
            },
            took: Duration::ZERO,
            parts: each.chain(of_sites).collect(),
        });
    }

    /// As [`Self::note`], with the spans of `inner` as its children.
    pub(super) fn note_all(&mut self, what: impl FnOnce() -> String, inner: Self) {
        self.note_with(|| TraceSpan { message: what(), took: Duration::ZERO, parts: inner.parts });
    }

    fn note_with(&mut self, part: impl FnOnce() -> TraceSpan) {
        let Some((_, last)) = &mut self.begun else { return };
        let now = time::now();
        self.parts.push(TraceSpan { took: now.since(*last), ..part() });
        *last = now;
    }

    /// The root span, if the query is traced.
    pub(super) fn end(self, what: &str) -> Option<TraceSpan> {
        let (begun, _) = self.begun?;
        let took = time::now().since(begun);
        Some(TraceSpan { message: what.to_owned(), took, parts: self.parts })
    }
}

fn of_fragment(fragment: &Fragment, cores: &[(String, FragmentSteps)]) -> TraceSpan {
    let parts: Vec<TraceSpan> = cores.iter().map(of_core).collect();
    // The cores work at the same time.
    let took = parts.iter().map(|part| part.took).max().unwrap_or_default();
    TraceSpan { message: fragment.to_string(), took, parts }
}

fn of_core((core, steps): &(String, FragmentSteps)) -> TraceSpan {
    let plural = if steps.files == 1 { "" } else { "s" };
    let mut message = format!(
        "{core}: {} series, {} samples; {} block file{plural}, {} bytes from disk",
        steps.series, steps.samples, steps.files, steps.disk_bytes
    );
    if let FragmentSteps { bucket_requests: requests @ 1.., bucket_bytes, .. } = steps {
        let plural = if *requests == 1 { "" } else { "s" };
        message += &format!("; {requests} request{plural}, {bucket_bytes} bytes from the bucket");
    }

    let parts = [
        ("wait in the query queue", steps.waited),
        ("search", steps.searched),
        ("read and decode, including waits for other queries", steps.read),
        ("evaluate", steps.evaluated),
    ];
    let parts = parts.into_iter().map(|(what, took)| TraceSpan::new(what, took)).collect();
    TraceSpan { message, took: steps.total(), parts }
}
