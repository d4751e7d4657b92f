//! Merges the responses of all cores and sites to a search, in [`slices`].
//!
//! Responses may be unsorted and longer than the limit, as those of other sites and of earlier
//! releases are. The limits of M3 and of tenants apply to each site by itself.

use super::Searcher;
use crate::CoordinatorError;
use crate::request::{FetchOptions, NamesOutput, Notes, SeriesOutput, TagsOutput};
use m3_dbnode::request::MetadataResponse;
use m3_metric::slices::{self, Keyed, Pace, union};

/// A label's name and values.
type Tag = (String, Vec<String>);

impl Searcher {
    /// Merges the values of `label`, or else the names of labels.
    pub(super) async fn merge_names(
        &self,
        fetch: &FetchOptions,
        label: Option<&String>,
        sites: Vec<Vec<MetadataResponse>>,
        mut notes: Notes,
    ) -> Result<NamesOutput, CoordinatorError> {
        let strip = self.strip(fetch);
        let mut of_sites = Vec::new();

        for responses in sites {
            let lists = responses.into_iter().map(|response| match response {
                MetadataResponse::Names(names) => names,
                MetadataResponse::Series(_) | MetadataResponse::Tags(_) => Vec::new(),
            });
            let mut names = union(lists.collect()).await;
            if !strip.is_empty() {
                slices::retain(&mut names, |name| !strip.contains(label.unwrap_or(name))).await;
            }

            // M3 counts the label's name too, except in a find.
            let size = names.len() + usize::from(label.is_some() && !fetch.is_for_graphite);
            self.check_size(fetch, size, &mut notes)?;
            of_sites.push(names);
        }

        let names = first_results(fetch, of_sites).await;
        count(&mut notes, names.len() as u64);
        Ok(NamesOutput { names, notes })
    }

    /// Merges at most `most` series of each site.
    pub(super) async fn merge_series(
        &self,
        fetch: &FetchOptions,
        most: u64,
        sites: Vec<Vec<MetadataResponse>>,
        mut notes: Notes,
    ) -> Result<SeriesOutput, CoordinatorError> {
        let strip = self.strip(fetch);
        let tenants = self.fetcher.tenants(fetch);
        let mut of_sites = Vec::new();

        for responses in sites {
            let lists = responses.into_iter().map(|response| match response {
                MetadataResponse::Series(series) => series,
                MetadataResponse::Names(_) | MetadataResponse::Tags(_) => Vec::new(),
            });
            let mut series = slices::concat(lists.collect()).await;
            if !strip.is_empty() {
                let is_kept = |name: &str| !strip.iter().any(|other| other == name);
                slices::for_each(&mut series, |labels| *labels = labels.filtered(is_kept)).await;
            }

            if fetch.is_for_graphite {
                // Graphite sorts by name, and bytes are much faster to compare than labels.
                slices::sort_by(&mut series, |a, b| a.as_bytes().cmp(b.as_bytes())).await;
                slices::dedup_by(&mut series, |a, b| a == b).await;
            } else {
                slices::sort_distinct(&mut series).await;
            }

            let size = series.len();
            slices::truncate(&mut series, most.try_into().unwrap_or(usize::MAX)).await;
            self.check_size(fetch, size, &mut notes)?;
            tenants.check_series(series.len() as u64)?;
            of_sites.push(series);
        }

        let series = first_results(fetch, of_sites).await;
        let labels = slices::sum(series.iter().map(|labels| labels.iter().count() as u64)).await;
        count(&mut notes, labels);
        Ok(SeriesOutput { series, notes })
    }

    pub(super) async fn merge_tags(
        &self,
        fetch: &FetchOptions,
        sites: Vec<Vec<MetadataResponse>>,
        mut notes: Notes,
    ) -> Result<TagsOutput, CoordinatorError> {
        let strip = self.strip(fetch);
        let mut of_sites = Vec::new();

        for responses in sites {
            let lists = responses.into_iter().map(|response| match response {
                MetadataResponse::Tags(tags) => tags,
                MetadataResponse::Names(_) | MetadataResponse::Series(_) => Vec::new(),
            });
            let mut tags = union_of_tags(lists.collect()).await;
            tags.retain(|(name, _)| !strip.contains(name));

            let size = tags.iter().map(|(_, values)| values.len() + 1).sum();
            self.check_size(fetch, size, &mut notes)?;
            of_sites.push(tags);
        }

        let tags =
            if of_sites.len() == 1 { of_sites.remove(0) } else { union_of_tags(of_sites).await };
        count(&mut notes, tags.iter().map(|(_, values)| values.len().max(1) as u64).sum());
        Ok(TagsOutput { tags, notes })
    }
}

async fn union_of_tags(lists: Vec<Vec<Tag>>) -> Vec<Tag> {
    let mut all = slices::concat(lists).await;
    slices::sort_by(&mut all, |a, b| a.0.cmp(&b.0)).await;

    let mut all = all.into_iter().peekable();
    let mut tags = Vec::new();
    let mut pace = Pace::default();
    while let Some((name, values)) = all.next() {
        let mut lists = vec![values];
        while let Some((_, more)) = all.next_if(|(other, _)| *other == name) {
            lists.push(more);
        }
        pace.count(lists.iter().map(|list| 1 + list.len()).sum()).await;
        tags.push((name, union(lists).await));
    }
    tags
}

/// As many of the sites' merged results as the request wants.
async fn first_results<T: Keyed>(fetch: &FetchOptions, mut of_sites: Vec<Vec<T>>) -> Vec<T> {
    let mut all = if of_sites.len() == 1 { of_sites.remove(0) } else { union(of_sites).await };
    let most = fetch.results_max.and_then(|most| most.try_into().ok());
    slices::truncate(&mut all, most.unwrap_or(usize::MAX)).await;
    all
}

fn count(notes: &mut Notes, metadata: u64) {
    if let Some(fetched) = &mut notes.fetched {
        fetched.metadata = metadata;
    }
}
