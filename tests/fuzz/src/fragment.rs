//! Messages between nodes: a fragment of a query, and the response to one. The first byte chooses
//! the query, the rest is the message.

use m3_metric::slices;
use m3_query::{Evaluation, Fragment, Partial, Plan, QueryParams, Step, promql};

/// One for each way in which a response can look.
pub const QUERIES: [&str; 8] = [
    "c",
    "sum by (j) (rate(c[2m]))",
    "avg(n)",
    "topk(2, c)",
    "quantile_over_time(0.3, c[3m])",
    "increase(c[2m] smoothed)",
    "max_over_time(c[3m:1m])",
    "max_over_time(c[3m]) / c",
];

/// Most memory of a message.
pub(crate) const MEMORY_MAX: usize = 1 << 20;
/// Most steps of about a millisecond that a response takes.
const STEPS_MAX: usize = 10_000;

/// A range query over the times that the targets have samples for.
pub(crate) const PARAMS: QueryParams = QueryParams {
    start_ms: 600_000,
    end_ms: 900_000,
    step_ms: 60_000,
    instant: false,
    lookback_ms: 300_000,
    samples_max: 100_000,
    default_step_ms: 60_000,
    closed_windows: false,
    delays_names: false,
    uses_starts: false,
    keeps_metric_names: false,
};

/// The plan of one of [`QUERIES`].
#[must_use]
pub fn plan(query: &str) -> Plan {
    promql::plan(promql::parse(query).expect("PromQL"), PARAMS).expect("it can be planned")
}

fn bytes_of(write: impl FnOnce(&mut Vec<u8>)) -> Vec<u8> {
    let mut bytes = Vec::new();
    write(&mut bytes);
    bytes
}

/// Reads `data` as a message of another node.
///
/// # Panics
/// If what was read is not written and read again the same, or if a response cannot be used.
pub fn run(data: &[u8]) {
    let Some((query, message)) = data.split_first() else { return };
    if let Ok(fragment) = Fragment::decode(message, MEMORY_MAX) {
        let bytes = bytes_of(|out| fragment.encode(out));
        let again = Fragment::decode(&bytes, MEMORY_MAX).expect("it was written here");
        assert_eq!(bytes_of(|out| again.encode(out)), bytes);
    }

    let plan = plan(QUERIES[usize::from(*query) % QUERIES.len()]);
    let fragment = &plan.fragments()[0];
    let Ok(partial) = Partial::decode(fragment, message, MEMORY_MAX) else { return };
    let bytes = bytes_of(|out| slices::complete(partial.encode(out)));
    let again = Partial::decode(fragment, &bytes, MEMORY_MAX).expect("it was written here");
    assert_eq!(bytes_of(|out| slices::complete(again.encode(out))), bytes);

    let mut partials = vec![vec![partial, again]];
    partials.resize(plan.fragments().len(), Vec::new());
    evaluate(plan, partials);
}

/// Asserts that an evaluation ends, with a result or an error.
pub(crate) fn evaluate(plan: Plan, partials: Vec<Vec<Partial>>) {
    let mut evaluation = Evaluation::new(plan, partials);
    let is_done = (0..STEPS_MAX).any(|_| matches!(evaluation.step(), Step::Done(_)));
    assert!(is_done, "the evaluation ends");
}
