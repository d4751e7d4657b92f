//! Makes the responses of a node's cores as small as that of a single core.
//!
//! Always holds: the responses keep their number and their statistics, so a coordinator need not
//! know whether they were merged.

use super::Reader;
use crate::compute::Cores;
use crate::fan_out::{RequestLimits, send_each};
use m3_dbnode::error::FetchError;
use m3_dbnode::query_memory::{QueryMemory, Reservation};
use m3_dbnode::replica_merge::SecondReplica;
use m3_dbnode::request::{
    EvaluateFragment, FragmentResponse, MetadataResponse, Request, SearchLabels,
};
use m3_io::{CoreId, Gone};
use m3_metric::slices::union;
use m3_query::{FragmentEval, Partial};
use std::sync::Arc;

/// Nearly every core has nearly every group of an aggregation.
pub(super) async fn merge_groups(
    responses: &mut [FragmentResponse],
    reader: &Reader,
    limits: &RequestLimits,
) -> Result<(), FetchError> {
    let partials = responses.iter_mut().map(|response| response.partial.as_mut().ok());
    let Some(partials) = partials.collect() else { return Ok(()) };

    let cores = Cores { node: &reader.node, port: &reader.port, owner: limits.owner() };
    let pool = reader.shared.pool();
    let sizes = cores.run(Partial::merge_groups(partials, &pool), &pool).await?;
    for (response, bytes) in responses.iter_mut().zip(sizes.unwrap_or_default()) {
        response.held_bytes = bytes;
    }
    Ok(())
}

/// Nearly every core has nearly every value of a target's labels. It works in slices.
pub(crate) async fn merge_names(responses: &mut [<SearchLabels as Request>::Response]) {
    let mut lists = Vec::from_iter(responses.iter_mut().filter_map(|response| match response {
        Ok((MetadataResponse::Names(names), _)) => Some(names),
        _ => None,
    }));
    if lists.len() > 1 {
        let all = lists.iter_mut().map(|names| std::mem::take(*names)).collect();
        *lists[0] = union(all).await;
    }
}

/// Has one core after the other evaluate a fragment, and merges each result at once. That takes
/// the time of a single core, and is charged its memory.
pub(super) async fn read_serially(
    requests: Vec<(CoreId, EvaluateFragment)>,
    reader: &Reader,
    limits: &RequestLimits,
    second: Option<&Arc<SecondReplica>>,
) -> Result<Vec<FragmentResponse>, Gone> {
    let mut merged = FragmentEval::new(&requests[0].1.fragment);
    let mut responses = Vec::<FragmentResponse>::new();
    let mut held = None;

    for request in requests {
        if let Some(Err(error)) = responses.last().map(|last| &last.partial)
            && *error != FetchError::TooManySeries
        {
            responses.push(FragmentResponse::new(0, Err(error.clone())));
            continue;
        }

        // The next result has mostly the same groups, which a single core would hold only once.
        drop(held);
        let mut response = send_each(&reader.port, [request], limits, second).await?.remove(0);
        let bytes = std::mem::take(&mut response.held_bytes);
        limits.budget.iter().for_each(|budget| budget.free_left(bytes));
        held = limits.budget.as_ref().map(QueryMemory::hold);

        if let Ok(partial) = &mut response.partial {
            let taken = reader.node.turns().run(limits.owner(), merged.take_from(partial)).await;
            let charge =
                |()| held.as_mut().map_or(Ok(()), |held| held.grow_to(merged.held_bytes()));
            if let Err(error) = taken.map_err(FetchError::Query).and_then(charge) {
                response.partial = Err(error);
            }
        }
        responses.push(response);
    }

    let last = responses.last_mut().expect("a node asks at least one core");
    last.held_bytes = held.map_or(0, Reservation::leave);
    if let Ok(partial) = &mut last.partial {
        merged.finish_into(partial);
    }
    Ok(responses)
}
