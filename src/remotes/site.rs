//! A remote over HTTP: m3ring, M3, or any server that has Prometheus' remote read.

use super::endpoint::Endpoint;
use super::read::{PATHS, RemoteReader, Wanted};
use super::response::{self, BODY_BYTES_MAX, is_unknown_endpoint};
use super::search;
use crate::config::RemoteConfig;
use m3_coordinator::remote::{
    RemoteCall, RemoteError, RemoteFuture, RemoteReply, RemoteSearch, RemoteSite, SeriesQuery,
};
use m3_dbnode::request::MetadataResponse;
use m3_http::client::ClientRequest;
use m3_http::reply::FRAGMENTS;
use m3_metric::value::Series;

pub(super) struct HttpSite {
    api: Endpoint,
    /// The endpoint of `remoteReadUrl`.
    remote_read: Option<Endpoint>,
    reader: RemoteReader,
}

impl HttpSite {
    pub(super) fn new(config: &RemoteConfig) -> Self {
        let RemoteConfig { urls, read_url, connection, .. } = config;
        let own = |url| Endpoint::new(std::slice::from_ref(url), connection);
        Self {
            api: Endpoint::new(urls, connection),
            remote_read: read_url.as_ref().map(own),
            reader: RemoteReader::new(if read_url.is_some() { &[""] } else { PATHS }),
        }
    }

    fn read_endpoint(&self) -> &Endpoint {
        self.remote_read.as_ref().unwrap_or(&self.api)
    }

    async fn send_fragments(
        &self,
        body: &[u8],
        call: &RemoteCall,
    ) -> Result<RemoteReply<Vec<u8>>, RemoteError> {
        let headers = &[("Content-Type", FRAGMENTS), ("Accept-Encoding", "gzip")];
        let request = ClientRequest { method: "POST", path: "/api/v1/fragment", headers, body };
        let mut response = match response::send(&self.api, request, call).await {
            Ok(response) if response.content_type() == FRAGMENTS => response,
            // A proxy may allow only the paths of Prometheus.
            Ok(_) | Err(RemoteError::Status { status: 403, .. }) => {
                return Err(RemoteError::Unsupported);
            }
            Err(error) if is_unknown_endpoint(&error) => return Err(RemoteError::Unsupported),
            Err(error) => return Err(error),
        };
        if response.ends_with_connection() {
            // A cut would go unnoticed, unlike one of remote read's samples.
            return Err(RemoteError::Unsupported);
        }
        let mut partials = Vec::new();
        response.read_all(&mut partials, BODY_BYTES_MAX).await?;
        Ok(response.reply(partials))
    }

    async fn search_or_read(
        &self,
        wanted: &RemoteSearch,
        call: &RemoteCall,
    ) -> Result<RemoteReply<MetadataResponse>, RemoteError> {
        match search::search(&self.api, wanted, call).await {
            Err(error) if is_unknown_endpoint(&error) => {}
            found => return found,
        }
        let RemoteSearch { start_ms, end_ms, .. } = *wanted;
        let selectors = search::some_selectors(wanted).into_iter();
        let queries: Vec<_> =
            selectors.map(|matchers| SeriesQuery { matchers, start_ms, end_ms }).collect();
        let read = self.reader.read(self.read_endpoint(), (&queries, Wanted::Labels), call).await?;
        let RemoteReply { value, warnings, limited } = read;
        let series = value.into_iter().flatten().map(|series| series.labels);
        Ok(RemoteReply { value: search::found_in(series, &wanted.target), warnings, limited })
    }
}

impl RemoteSite for HttpSite {
    fn read<'a>(
        &'a self,
        queries: &'a [SeriesQuery],
        call: &'a RemoteCall,
    ) -> RemoteFuture<'a, Vec<Vec<Series>>> {
        Box::pin(self.reader.read(self.read_endpoint(), (queries, Wanted::Samples), call))
    }

    fn evaluate<'a>(
        &'a self,
        request: &'a [u8],
        call: &'a RemoteCall,
    ) -> RemoteFuture<'a, Vec<u8>> {
        Box::pin(self.send_fragments(request, call))
    }

    fn search<'a>(
        &'a self,
        search: &'a RemoteSearch,
        call: &'a RemoteCall,
    ) -> RemoteFuture<'a, MetadataResponse> {
        Box::pin(self.search_or_read(search, call))
    }
}
