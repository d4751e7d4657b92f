//! Messages between sites: the request to evaluate fragments, and the response. For a response the
//! first byte chooses the query.

use crate::fragment::{MEMORY_MAX, QUERIES, evaluate, plan};
use m3_coordinator::remote::wire::{FragmentsRequest, FragmentsResponse};
use m3_metric::slices;
use m3_metric::wire::Reader;
use m3_query::Fragment;

const SAMPLES_MAX: u64 = 100_000;

pub fn run(data: &[u8]) {
    request(data);
    if let Some((query, message)) = data.split_first() {
        response(QUERIES[usize::from(*query) % QUERIES.len()], message);
    }
}

fn request(data: &[u8]) {
    let Ok(Some(mut request)) = FragmentsRequest::decode(data) else { return };
    assert_eq!(FragmentsRequest::decode(&request.encode()).ok().flatten(), Some(request.clone()));
    if let Ok(Some(plan)) = request.plan(SAMPLES_MAX) {
        assert!(request.fragments.iter().all(|(number, _)| *number < plan.fragments().len()));
    }

    // A fuzzer does not find digests, but a client can compute them.
    request.fragments.clear();
    if let Ok(Some(plan)) = request.plan(SAMPLES_MAX) {
        for fragment in plan.fragments() {
            let mut bytes = Vec::new();
            fragment.encode(&mut bytes);
            assert!(Fragment::decode(&bytes, usize::MAX).is_ok(), "the site's nodes accept it");
        }
    }
}

fn response(query: &str, message: &[u8]) {
    let plan = plan(query);
    let decode = |bytes| {
        slices::complete(FragmentsResponse::decode(
            plan.fragments(),
            &mut Reader::new(bytes, MEMORY_MAX),
        ))
    };
    let Ok(Some(response)) = decode(message) else { return };
    let bytes = slices::complete(response.encode());
    let again = decode(&bytes).expect("it was written here").expect("it has results");
    assert_eq!(slices::complete(again.encode()), bytes);

    let response = decode(message).ok().flatten().expect("it was decoded before");
    evaluate(plan, response.results.into_iter().map(|result| result.partials).collect());
}
