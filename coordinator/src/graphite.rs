//! Graphite requests: [`m3_graphite`] evaluates them on this core, over the coordinator's reads and
//! searches (decision 0046).
//!
//! A request may fetch many times. All of its fetches share one deadline, one memory account and
//! one set of notes, which [`session`] keeps.

mod list;
mod read;
mod selectors;
mod session;
mod tiers;

use crate::CoordinatorError;
use crate::fetch::Fetcher;
use crate::query::QueryEngine;
use crate::request::{GraphiteRequest, Notes};
use crate::search::Searcher;
use list::Lister;
use m3_graphite::{Error, Fetch, Fetched, LocalFuture, Range, Result, Selection, Storage};
use m3_metric::Labels;
use m3_metric::labels::is_delta;
use session::Session;
use std::rc::Rc;

const NO_TOTALS: &str = "series of deltas have the count of each step and no running total: leave \
    out derivative() and nonNegativeDerivative(), and replace perSecond(x) by \
    scaleToSeconds(transformNull(x, 0), 1)";

/// Runs the Graphite requests of one core's clients.
pub struct GraphiteEngine {
    engine: Rc<QueryEngine>,
    searcher: Searcher,
    fetcher: Rc<Fetcher>,
}

impl GraphiteEngine {
    pub(crate) fn new(engine: Rc<QueryEngine>, fetcher: Rc<Fetcher>) -> Self {
        Self { engine, searcher: Searcher::new(Rc::clone(&fetcher)), fetcher }
    }

    /// Runs `work` as one query: it starts once the node has memory for it, and fails at the
    /// request's deadline.
    pub async fn run<T>(
        &self,
        request: &GraphiteRequest,
        work: impl AsyncFnOnce(&dyn Storage) -> Result<T>,
    ) -> std::result::Result<(T, Notes), CoordinatorError> {
        let run = async |permit| {
            let session = Session::begin(&self.fetcher, request, permit).await;
            let lister = Lister::new(&session, &self.searcher);
            let result =
                work(&NodeStorage { session: &session, lister, engine: &self.engine }).await;
            session.finish(result)
        };
        self.engine.run(&request.fetch, run).await
    }
}

/// The node, as one request sees it.
struct NodeStorage<'a> {
    session: &'a Session<'a>,
    lister: Lister<'a>,
    engine: &'a QueryEngine,
}

impl Storage for NodeStorage<'_> {
    fn step_ms(&self, range: Range) -> Result<i64> {
        let tiers = tiers::of_paths(self.session, range)?;
        tiers.first().map(|tier| tier.step_ms).ok_or(Error::Storage)
    }

    fn fetch<'a>(&'a self, fetch: &'a Fetch<'a>) -> LocalFuture<'a, Result<Fetched>> {
        Box::pin(async move {
            let listing = self.lister.list(fetch.selection, fetch.range).await?;
            let session = self.session;
            if session.request.expects_totals
                && listing.series().any(|labels| is_delta(labels.as_bytes()))
            {
                session.note(Notes { warnings: vec![NO_TOTALS.to_owned()], ..Notes::default() });
            }

            let engine = self.engine;
            read::Read { session, engine, listing: &listing, fetch }.run().await
        })
    }

    fn series<'a>(
        &'a self,
        selection: &'a Selection,
        range: Range,
        limit: usize,
    ) -> LocalFuture<'a, Result<Vec<Labels>>> {
        Box::pin(self.lister.series(selection, range, limit))
    }

    fn label_names<'a>(
        &'a self,
        selection: &'a Selection,
        range: Range,
    ) -> LocalFuture<'a, Result<Vec<String>>> {
        Box::pin(self.lister.texts(selection, None, range))
    }

    fn label_values<'a>(
        &'a self,
        selection: &'a Selection,
        label: &'a str,
        range: Range,
    ) -> LocalFuture<'a, Result<Vec<String>>> {
        Box::pin(self.lister.texts(selection, Some(label), range))
    }

    fn reserve(&self, bytes: usize) -> Result<()> {
        self.session.reserve(bytes)
    }

    fn release(&self, bytes: usize) {
        self.session.release(bytes);
    }

    fn yield_now(&self) -> LocalFuture<'_, Result<()>> {
        Box::pin(self.session.yield_now())
    }
}
