//! Fuzzy search of label names and values.

use super::Searcher;
use crate::CoordinatorError;
use crate::request::{NamesOutput, Notes, SearchRequest};
use m3_io::{boxed, time};
use m3_metric::fuzzy::{FuzzyQuery, Order};
use m3_metric::slices;

/// A fuzzy search.
#[derive(Clone, Debug)]
pub struct FindRequest {
    /// The label whose values are searched; `None` for names of labels.
    pub label: Option<String>,
    /// The search text.
    pub sought: FuzzyQuery,
    pub order: Order,
    /// The most results.
    pub most: usize,
    /// Where to search.
    pub search: SearchRequest,
}

/// The matches of a fuzzy search.
#[derive(Debug)]
pub struct FuzzyMatches {
    /// Names or values, each with its score.
    pub names: Vec<(String, f64)>,
    /// Whether there are more.
    pub has_more: bool,
    pub notes: Notes,
}

impl Searcher {
    /// Finds names of labels, or values of one.
    #[boxed]
    pub async fn find(&self, request: FindRequest) -> Result<FuzzyMatches, CoordinatorError> {
        let FindRequest { label, sought, order, most, search } = request;
        let deadline = search.fetch.deadline();
        let owner = self.fetcher.tenants(&search.fetch).owner(false);
        let NamesOutput { names, notes } = match label {
            Some(label) => self.label_values(label, search).await?,
            None => self.label_names(search).await?,
        };
        let mut found = Vec::with_capacity(names.len());
        let mut turn = self.node.turns().begin_for(owner.as_ref()).await;

        for name in names {
            if turn.is_over() {
                turn.next().await;
                if time::now() > deadline {
                    return Err(CoordinatorError::Timeout);
                }
            }
            if let Some(score) = sought.score(&name) {
                found.push((name, score));
            }
        }

        match order {
            // They are sorted by name already.
            Order::Name => {}
            Order::NameDown => found.reverse(),
            Order::Score => turn.run(slices::sort_by(&mut found, |a, b| b.1.total_cmp(&a.1))).await,
        }

        let has_more = found.len() > most;
        turn.run(slices::truncate(&mut found, most)).await;
        Ok(FuzzyMatches { names: found, has_more, notes })
    }
}
