//! Graphite's endpoints: `render`, the searches for paths and tags, and those that need no data.
//!
//! An endpoint validates its parameters, and then evaluates and serializes inside one request to
//! the coordinator. So the timeout and the memory limits cover the response too.

mod params;

use super::ReadHandler;
use super::error::reject;
use super::read::{fetch_of, notes_of};
use m3_config::{GraphiteConfig, GraphiteLimits};
use m3_coordinator::CoordinatorError;
use m3_coordinator::queries::{QueryDetails, QueryGuard, QueryKind};
use m3_coordinator::request::GraphiteRequest;
use m3_formats::carbon::canonical_path;
use m3_graphite::functions::describe;
use m3_graphite::output::FindFormat;
use m3_graphite::tags::search;
use m3_graphite::{Glob, Range, Storage, find, output};
use m3_http::api::{ApiError, GraphiteCall, GraphiteEndpoint as Endpoint, Notes, Reply};
use m3_http::reply::TEXT;
use m3_metric::quote::quote;
use m3_metric::slices;
use params::Params;
use serde_json::{Map, Value, json};
use std::collections::BTreeSet;
use std::time::Duration;

/// The version of graphite-web whose API this is. Grafana enables tags and `/functions` by it.
const VERSION: &str = "1.1.10\n";

impl ReadHandler {
    pub(super) async fn graphite(
        &self,
        call: &GraphiteCall,
        listed: Option<&QueryGuard>,
    ) -> Result<Reply, ApiError> {
        let params = Params(call);
        let value = match call.endpoint {
            Endpoint::Render => {
                return self.render(call, listed.expect("every read is listed")).await;
            }
            Endpoint::Find => return self.find_nodes(call).await,
            Endpoint::Expand => return self.expand(call).await,
            Endpoint::Index => {
                let index = async |storage: &dyn Storage, range| {
                    json_array(storage, find::index(storage, range).await?).await
                };
                return self.search_json(call, index).await;
            }
            Endpoint::Tags
            | Endpoint::Tag
            | Endpoint::FindSeries
            | Endpoint::CompleteTags
            | Endpoint::CompleteValues => return self.search_tags(call).await,
            Endpoint::Version => return Ok(reply(TEXT, VERSION.into())),
            Endpoint::Events => json!([]),
            Endpoint::Functions => {
                describe::list(params.flag("grouped")?, call.params.filled("group"))
            }
            Endpoint::Function => describe::one(&call.name).ok_or_else(|| {
                let name = quote(&call.name);
                ApiError::not_found(format!("unknown function {name}; GET /functions lists all"))
            })?,
            Endpoint::TagSeries => canonical_name(&params.required("path")?[0])?,
            Endpoint::TagMultiSeries => {
                let paths = params.required("path")?;
                paths.iter().map(|path| canonical_name(path)).collect::<Result<_, _>>()?
            }
        };

        let json = params.json()?;
        Ok(reply(json.content_type(), json.write(&value)))
    }

    fn graphite_config(&self) -> &GraphiteConfig {
        &self.core.shared.settings.config.graphite
    }

    /// Evaluates the targets of a render request, and describes it in the list of running queries.
    async fn render(&self, call: &GraphiteCall, listed: &QueryGuard) -> Result<Reply, ApiError> {
        let params = Params(call);
        let config = self.graphite_config();
        let request = params.render()?;
        let format = params.render_format(&request.zone, config)?;
        let step_ms = params.storage_step_ms()?;
        listed.describe(QueryDetails {
            kind: QueryKind::Query,
            text: request.targets.join("\n"),
            start_ms: request.range.start_ms,
            end_ms: request.range.end_ms,
            step_ms: step_ms.unwrap_or(0),
            ..QueryDetails::default()
        });

        let work = async |storage: &dyn Storage| {
            let series = m3_graphite::render(storage, &config.engine, &request).await?;
            let bytes = series.iter().map(|one| size_of_val(one.values.as_slice()) as u64);
            listed.note_memory(bytes.sum());
            let body = output::render(storage, &format, &series).await;
            storage.in_slices(slices::drop_all(series)).await?;
            body
        };
        self.on_storage(call, step_ms, format.content_type(), work).await.map_err(reject)
    }

    async fn find_nodes(&self, call: &GraphiteCall) -> Result<Reply, ApiError> {
        let params = Params(call);
        let (glob, format) = params.find(self.graphite_config())?;
        let range = params.search_range()?;
        let leaves_only = params.flag("leavesOnly")?;

        let work = async |storage: &dyn Storage| {
            let mut nodes = match format {
                FindFormat::Tree { .. } => find::find(storage, &glob, range).await?,
                _ => find::paths(storage, &glob, range).await?,
            };
            if leaves_only {
                storage.in_slices(slices::retain(&mut nodes, |node| node.is_leaf)).await?;
                nodes.iter_mut().for_each(|node| node.is_branch = false);
            }
            let body = output::find(storage, &format, &nodes, range).await;
            storage.in_slices(slices::drop_all(nodes)).await?;
            body
        };
        self.on_storage(call, None, format.content_type(), work).await.map_err(reject)
    }

    async fn expand(&self, call: &GraphiteCall) -> Result<Reply, ApiError> {
        let params = Params(call);
        let queries = params.required("query")?;
        let globs: Vec<Glob> =
            queries.iter().map(|query| params::glob(query)).collect::<Result<_, _>>()?;
        let leaves_only = params.flag("leavesOnly")?;
        let is_grouped = params.flag("groupByExpr")?;

        let expand = async |storage: &dyn Storage, range| {
            let mut by_glob = Map::new();
            let mut all = BTreeSet::new();
            for glob in &globs {
                let paths = find::expand(storage, glob, leaves_only, range).await?;
                if is_grouped {
                    by_glob.insert(glob.text().to_owned(), json_array(storage, paths).await?);
                } else {
                    storage.in_slices(slices::for_each(paths, |path| _ = all.insert(path))).await?;
                }
            }

            let results =
                if is_grouped { Value::Object(by_glob) } else { json_array(storage, all).await? };
            Ok(Value::from_iter([("results", results)]))
        };
        self.search_json(call, expand).await
    }

    async fn search_tags(&self, call: &GraphiteCall) -> Result<Reply, ApiError> {
        let params = Params(call);
        let (exprs, tag) = match call.endpoint {
            Endpoint::FindSeries => (params.required("expr")?, String::new()),
            Endpoint::CompleteValues => {
                (params.list("expr"), params.required("tag")?.swap_remove(0))
            }
            _ => (params.list("expr"), call.name.clone()),
        };

        let limit = call.options.truncate.filter(|limit| *limit > 0);
        let limit = limit.map(|limit| usize::try_from(limit).unwrap_or(usize::MAX));
        let filter = params.text("filter");

        let search = async |storage: &dyn Storage, range| match call.endpoint {
            Endpoint::Tags => search::list(storage, range, filter, limit).await,
            Endpoint::Tag => search::details(storage, range, &tag, filter, limit).await,
            Endpoint::FindSeries => search::find_series(storage, range, &exprs).await,
            Endpoint::CompleteTags => {
                search::complete_tags(storage, range, &exprs, params.text("tagPrefix"), limit).await
            }
            _ => {
                let prefix = params.text("valuePrefix");
                search::complete_values(storage, range, &exprs, &tag, prefix, limit).await
            }
        };
        self.search_json(call, search).await
    }

    /// Runs a search over the request's range, and responds with its JSON.
    async fn search_json(
        &self,
        call: &GraphiteCall,
        search: impl AsyncFnOnce(&dyn Storage, Range) -> m3_graphite::Result<Value>,
    ) -> Result<Reply, ApiError> {
        let json = Params(call).json()?;
        let range = Params(call).search_range()?;
        let work = async |storage: &dyn Storage| {
            let found = search(storage, range).await?;
            let body = storage.in_slices(json.write_in_slices(found)).await?;
            storage.reserve(body.len())?;
            Ok(body)
        };
        self.on_storage(call, None, json.content_type(), work).await.map_err(reject)
    }

    /// Runs `work` on Graphite's view of the storage, within the request's limits, or else those
    /// configured for its endpoint. The bytes that `work` returns are the body of the response.
    async fn on_storage(
        &self,
        call: &GraphiteCall,
        step_ms: Option<i64>,
        content_type: &'static str,
        work: impl AsyncFnOnce(&dyn Storage) -> m3_graphite::Result<Vec<u8>>,
    ) -> Result<Reply, CoordinatorError> {
        let in_ms = |span: Duration| i64::try_from(span.as_millis()).unwrap_or(i64::MAX);
        let config = self.graphite_config();
        let GraphiteLimits { series_max, docs_max, range_max, require_exhaustive } =
            if call.endpoint == Endpoint::Render {
                config.render_limits
            } else {
                config.find_limits
            };

        let mut fetch = fetch_of(call.options.clone());
        fetch.series_max = fetch.series_max.or(series_max);
        fetch.docs_max = fetch.docs_max.or(docs_max);
        fetch.range_max_ms = fetch.range_max_ms.or(range_max.map(in_ms));
        fetch.require_exhaustive = fetch.require_exhaustive.or(require_exhaustive);
        if matches!(call.endpoint, Endpoint::CompleteTags | Endpoint::CompleteValues) {
            // A query editor needs some suggestions even if there are too many series to read them
            // all.
            fetch.require_exhaustive.get_or_insert(false);
        }

        let step_ms = step_ms.unwrap_or_else(|| in_ms(config.step));
        let request = GraphiteRequest {
            fetch,
            step_ms,
            all_data: config.has_all_data,
            lists_quiet_series: call.is_at_root,
            expects_totals: Params(call).render().is_ok_and(|render| render.expects_totals()),
        };
        let (body, notes) = self.core.coordinator.graphite.run(&request, work).await?;
        Ok(Reply::Graphite { content_type, body, notes: notes_of(notes) })
    }
}

fn reply(content_type: &'static str, body: Vec<u8>) -> Reply {
    Reply::Graphite { content_type, body, notes: Notes::default() }
}

/// The name that query results use for the series with the tagged `path`, such as `a.b;tag=value`.
/// Carbon sends such paths to have their tags indexed. No indexing is needed here, since tags are
/// indexed when the series' first sample is stored.
fn canonical_name(path: &str) -> Result<Value, ApiError> {
    let invalid = |why| ApiError::bad_data(format!("invalid 'path': {}: {why}", quote(path)));
    canonical_path(path).map(Value::String).map_err(invalid)
}

async fn json_array(
    storage: &dyn Storage,
    texts: impl IntoIterator<Item = String>,
) -> m3_graphite::Result<Value> {
    storage.in_slices(slices::collect(texts.into_iter().map(Value::String))).await.map(Value::Array)
}
