//! Gets the response of a target, if necessary through another node.
//!
//! If the node that owns a target cannot reach it, it asks peers to send the request. If a peer
//! succeeds, the scrape succeeds, and the next scrapes go through that peer for a while.
//!
//! Invariant: a failure that may be specific to this node sets `up` to 0 only if the node has a
//! quorum, and a peer that knows the target, if there is one, has failed too. So a network
//! partition does not change `up`.

use crate::client::{Connections, Page, Request};
use crate::environment::{Environment, LocalPool};
use crate::error::ScrapeError;
use crate::memory::Allowance;
use m3_coordinator::rpc::{self, FetchTarget, FetchedTarget, RpcError};
use m3_io::time::{self, Monotonic};
use m3_io::try_join_all;
use m3_peer::To;
use m3_state::scrape::Target;
use std::rc::Rc;
use std::sync::Arc;
use std::time::Duration;

/// The most that `body_size_limit` allows.
pub(crate) const BODY_BYTES_MAX: usize = 1 << 30;
/// How many peers are asked to try after one failure. The next failure asks other peers.
const PEERS_ASKED_MAX: usize = 2;
/// Once peers have failed to reach a target too, further failures count as the target's for this
/// long, without asking peers again.
const CONFIRMED_FOR: Duration = Duration::from_secs(60);
/// How long requests go through a peer until the owner tries by itself again.
const DETOUR_FOR: Duration = Duration::from_secs(300);
/// The time that is added to the scrape timeout for the round trip to a peer.
const PEER_MARGIN: Duration = Duration::from_secs(2);

pub(crate) struct Fetched {
    pub page: Result<Page, ScrapeError>,
    /// When the request that gave this result was sent. The next field is how long it took.
    pub begun: Monotonic,
    pub duration: Duration,
    pub through: Option<Arc<str>>,
    /// Whether the failure may be this node's and not the target's, since no peer has confirmed it.
    pub is_in_doubt: bool,
}

/// Fetches the responses of one target, and remembers its connections and any detour through a
/// peer.
#[derive(Default)]
pub(crate) struct Fetcher {
    connections: Option<(Rc<LocalPool>, Connections)>,
    usual_bytes: usize,
    /// The peer that reaches the target, and until when it is preferred.
    detour: Option<(Arc<str>, Monotonic)>,
    confirmed_until: Option<Monotonic>,
    /// Whether the last successful scrape went through a peer. This node's own failures then say
    /// nothing, so peers are asked every time to find out whether the target is back.
    needs_peer: bool,
    peers_asked: usize,
}

impl Fetcher {
    pub(crate) async fn fetch(
        &mut self,
        env: &Environment,
        target: &Target,
        memory: &mut Allowance,
    ) -> Fetched {
        if let Some((peer, until)) = self.detour.take().filter(|(_, until)| time::now() < *until)
            && let Ok(Some(fetched)) = Box::pin(through_peer(env, &peer, target)).await
        {
            self.detour = Some((peer, until));
            return fetched;
        }

        let begun = time::now();
        let page = self.request(env, target, memory).await;
        let mut own = Fetched {
            page,
            begun,
            duration: time::now().since(begun),
            through: None,
            is_in_doubt: false,
        };
        if !own.page.as_ref().is_err_and(ScrapeError::may_be_local) {
            self.confirmed_until = None;
            self.needs_peer = false;
            return own;
        }

        if self.needs_peer || self.confirmed_until.is_none_or(|until| time::now() >= until) {
            match Box::pin(self.ask_peers(env, target)).await {
                Ok(Some(fetched)) => return fetched,
                Ok(None) => {}
                Err(_) => own.is_in_doubt = true,
            }
        }
        own.is_in_doubt |= !env.has_quorum();
        own
    }

    /// Asks a few peers to scrape the target, and returns the first successful response. `Ok(None)`
    /// means that a peer has failed to reach it too, or that there is no peer to ask. An error
    /// means that none of the asked peers has answered.
    async fn ask_peers(
        &mut self,
        env: &Environment,
        target: &Target,
    ) -> Result<Option<Fetched>, RpcError> {
        let peers = env.peers_with(target.id);
        let count = peers.len().min(PEERS_ASKED_MAX);
        let asked = peers.iter().cycle().skip(self.peers_asked % peers.len().max(1)).take(count);
        self.peers_asked += count;
        self.confirmed_until = None;

        // `try_join_all` stops at the first `Err`. So a success is returned as `Err`, to end the
        // wait for the other peers.
        let ask = async |peer| match through_peer(env, peer, target).await {
            Ok(Some(fetched)) => Err(Box::new(fetched)),
            failed => Ok(failed.err()),
        };
        match try_join_all(PEERS_ASKED_MAX, asked.map(ask)).await {
            Err(fetched) => {
                self.needs_peer = true;
                self.detour =
                    fetched.through.clone().map(|peer| (peer, time::now().plus(DETOUR_FOR)));
                Ok(Some(*fetched))
            }
            Ok(errors) if errors.iter().any(Option::is_none) => {
                self.confirmed_until = Some(time::now().plus(CONFIRMED_FOR));
                Ok(None)
            }
            Ok(mut errors) => errors.pop().flatten().map_or(Ok(None), Err),
        }
    }

    /// Sends the request from this node.
    pub(crate) async fn request(
        &mut self,
        env: &Environment,
        target: &Target,
        memory: &mut Allowance,
    ) -> Result<Page, ScrapeError> {
        let url = target.url.as_ref().map_err(|why| ScrapeError::Target(why.clone()))?;
        let job = &target.pool.job;
        let pool = env.pool_of(target);
        let kept = self.connections.take().filter(|(of, _)| Rc::ptr_eq(of, &pool));
        let mut connections = kept.map(|(_, connections)| connections).unwrap_or_default();

        let timeout_s = target.timeout.as_secs_f64().to_string();
        let of_node = (env.config().body_decoded_bytes_max, "http.bodyDecodedBytesMax");
        let request = Request {
            url,
            headers: &[
                ("Accept", &job.accept),
                ("Accept-Encoding", if job.accepts_gzip { "gzip" } else { "identity" }),
                ("X-Prometheus-Scrape-Timeout-Seconds", &timeout_s),
            ],
            deadline: time::now().plus(target.timeout),
            usual_bytes: self.usual_bytes,
            limit: job
                .limits
                .body_bytes
                .map_or(of_node, |bytes| (bytes.min(BODY_BYTES_MAX), "body_size_limit")),
        };
        let page =
            time::timeout(target.timeout, pool.client.get(&mut connections, &request, memory))
                .await;

        // Connections are kept open only if the core has few enough targets, so that file
        // descriptors remain for the node's clients.
        let targets = env.assignment.borrow().by_core[env.core.port.core().index()].len();
        if targets < env.core.shared.settings.shares.connections / 2 {
            self.connections = Some((pool, connections));
        }

        let page = page.map_err(|_| ScrapeError::Timeout(target.timeout))??;
        self.usual_bytes = page.body.len();
        Ok(page)
    }
}

/// Has `peer` scrape the target. Returns `Ok(None)` if the peer has answered, but could not reach
/// it.
async fn through_peer(
    env: &Environment,
    peer: &Arc<str>,
    target: &Target,
) -> Result<Option<Fetched>, RpcError> {
    let others = (env.core.others)().ok_or(RpcError::Stopping)?;
    let _permit = env.peer_fetches.acquire(1).await;

    let begun = time::now();
    let call = rpc::call(
        &others.links,
        To::node(peer),
        FetchTarget { id: target.id },
        target.timeout + PEER_MARGIN,
    );
    let FetchedTarget { is_reached, content_type, body } = call.await?;
    Ok(is_reached.then(|| Fetched {
        page: Ok(Page { content_type, body }),
        begun,
        duration: time::now().since(begun),
        through: Some(Arc::clone(peer)),
        is_in_doubt: false,
    }))
}
