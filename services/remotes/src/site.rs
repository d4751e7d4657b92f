//! A remote over HTTP: m3ring, M3, or any server that has Prometheus' remote read.

use super::endpoint::Endpoint;
use super::profile::Profile;
use super::read::{PATHS, RemoteReader, Wanted};
use super::response::{self, BODY_BYTES_MAX, is_unknown_endpoint};
use super::search;
use m3_config::{HaConfig, RemoteConfig};
use m3_coordinator::remote::{
    ExternalLabels, RemoteCall, RemoteError, RemoteFuture, RemoteReply, RemoteSearch, RemoteSite,
    SeriesQuery,
};
use m3_dbnode::request::MetadataResponse;
use m3_http::client::ClientRequest;
use m3_http::reply::FRAGMENTS;
use m3_io::boxed;
use m3_io::time::{self, Monotonic};
use m3_metric::value::Series;
use std::cell::RefCell;
use std::rc::Rc;
use std::time::Duration;

/// How long a remote's profile is used, and how long a read waits for a new one.
const PROFILE_KEPT_FOR: Duration = Duration::from_secs(60);
const PROFILE_WITHIN: Duration = Duration::from_secs(5);

pub(super) struct HttpSite {
    api: Endpoint,
    /// The endpoint of `remoteReadUrl`.
    remote_read: Option<Endpoint>,
    reader: RemoteReader,
    /// The same servers as `api`. A failure of the request for the profile is none of theirs.
    status: Endpoint,
    /// The remote's external labels, and when to ask again.
    external: RefCell<(Rc<ExternalLabels>, Monotonic)>,
    /// `None` unless HA pairs are enabled.
    ha: Option<HaConfig>,
}

/// The requests by which a remote's settings are checked. They count for no read.
pub struct RemoteCheck(Endpoint);

impl RemoteCheck {
    #[must_use]
    pub fn new(config: &RemoteConfig) -> Self {
        Self(Endpoint::new(&config.urls, &config.connection))
    }

    /// `None` if the remote is unavailable.
    #[boxed]
    pub async fn profile(&self) -> Option<Profile> {
        Profile::fetch(&self.0, time::now().plus(PROFILE_WITHIN)).await
    }

    /// Searches label names or values; `None` if that fails.
    #[boxed]
    pub async fn names(
        &self,
        profile: &Profile,
        wanted: &RemoteSearch,
        call: &RemoteCall,
    ) -> Option<Vec<String>> {
        match search::search(&self.0, (wanted, &profile.external), call).await.ok()?.value {
            MetadataResponse::Names(names) => Some(names),
            _ => None,
        }
    }
}

impl HttpSite {
    pub(super) fn new(config: &RemoteConfig, ha: &HaConfig) -> Self {
        let RemoteConfig { urls, read_url, connection, .. } = config;
        let own = |url| Endpoint::new(std::slice::from_ref(url), connection);
        Self {
            api: Endpoint::new(urls, connection),
            remote_read: read_url.as_ref().map(own),
            reader: RemoteReader::new(if read_url.is_some() { &[""] } else { PATHS }),
            status: Endpoint::new(urls, connection),
            external: RefCell::new((Rc::default(), time::now())),
            ha: ha.is_enabled.then(|| ha.clone()),
        }
    }

    /// The remote's external labels. If it does not respond, the last ones are used.
    async fn external_labels(&self, call: &RemoteCall) -> Rc<ExternalLabels> {
        let now = time::now();
        let (known, due) = self.external.borrow().clone();
        if now < due {
            return known;
        }

        let within = PROFILE_WITHIN.min(call.deadline.since(now) / 2);
        let fetched = time::timeout(within, Profile::fetch(&self.status, now.plus(within))).await;
        let Ok(Some(Profile { mut external, .. })) = fetched else { return known };
        // The series that a replica of a pair has written here are without its replica label.
        if let Some(ha) = &self.ha
            && HaConfig::names(&ha.cluster_labels).any(|name| external.0.contains_key(name))
        {
            for name in HaConfig::names(&ha.replica_labels) {
                external.0.entry(name.to_owned()).and_modify(String::clear);
            }
        }

        let external = Rc::new(external);
        self.external.replace((Rc::clone(&external), now.plus(PROFILE_KEPT_FOR)));
        external
    }

    async fn read_series(
        &self,
        queries: &[SeriesQuery],
        call: &RemoteCall,
    ) -> Result<RemoteReply<Vec<Vec<Series>>>, RemoteError> {
        let external = self.external_labels(call).await;
        let sent = |query: &SeriesQuery| SeriesQuery {
            matchers: external.for_read(&query.matchers),
            ..*query
        };
        let queries: Vec<_> = queries.iter().map(sent).collect();
        let mut reply =
            self.reader.read(self.read_endpoint(), (&queries, Wanted::Samples), call).await?;

        if external.0.values().any(String::is_empty) {
            for series in reply.value.iter_mut().flatten() {
                series.labels = external.apply(&series.labels);
            }
        }
        Ok(reply)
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
        let external = self.external_labels(call).await;
        match search::search(&self.api, (wanted, &external), call).await {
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
        Box::pin(self.read_series(queries, call))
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
