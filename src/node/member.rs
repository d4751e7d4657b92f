//! One core's part in a cluster: its links to the other nodes, and the listener for their requests.
//!
//! A core starts both as soon as the node knows which cluster it belongs to. That is before it
//! serves, unless its data directory is new and etcd cannot be reached.

use super::address::AddressCheck;
use super::candidates::LinkProbe;
use super::control_plane::ControlPlane;
use super::core::{Core, DRAIN};
use super::heartbeats::Heartbeats;
use m3_access::Rules;
use m3_cluster::admin::{AdminReply, AdminRequest};
use m3_config::ClientConfig;
use m3_coordinator::cluster::{Levels, Membership};
use m3_coordinator::rpc::{
    self, AwaitRevision, CallRuler, CancelQuery, ClaimHaTerm, Dispatcher, Document, Empty,
    GetEtcdCopy, GetReport, HeartbeatRequest, ListQueries, PutEtcdCopy, QueryCanceled, QueryList,
    RpcError,
};
use m3_io::net::tls::CurrentTls;
use m3_io::net::{Options as SocketOptions, TcpListener};
use m3_io::{CoreId, join_all, spawn, time};
use m3_peer::{
    ClusterId, LinkCounts, LinkError, Links, ListenerCounts, NodeIdentity, PeerListener, To,
};
use m3_state::message::NodeMessage;
use m3_status::ClusterView;
use m3_status::others::OtherNodes;
use std::net::SocketAddr;
use std::rc::Rc;
use std::sync::Arc;
use std::time::Duration;

/// How long another node may take to adopt a revision of etcd.
const REVISION_WITHIN: Duration = Duration::from_secs(6);
/// How long `namespace/ready` waits for the nodes, and how often it checks.
const READY_WITHIN: Duration = Duration::from_secs(30);
const READY_CHECKED_EVERY: Duration = Duration::from_millis(100);
/// How long a start waits for a node that does not respond.
const LINKED_WITHIN: Duration = Duration::from_secs(1);

/// Why a core cannot join its cluster.
#[derive(Debug, thiserror::Error)]
pub(super) enum JoinError {
    #[error(transparent)]
    Listen(#[from] m3_io::IoError),
    #[error("the core is closing")]
    Closing,
}

/// The errors of the nodes that have not adopted a revision.
#[derive(Debug, thiserror::Error)]
#[error("{}", .0.iter().map(ToString::to_string).collect::<Vec<_>>().join("; "))]
struct NotReady(Vec<RpcError>);

/// One core's part in a cluster.
pub(super) struct Member {
    links: Rc<Links>,
    listener: Rc<PeerListener>,
    pub(super) heartbeats: Heartbeats,
    pub(super) address: AddressCheck,
}

impl Member {
    /// The counts of the requests that the core has sent and received.
    pub(super) fn counts(&self) -> (LinkCounts, ListenerCounts) {
        (self.links.counts(), self.listener.counts())
    }

    /// Uses the certificates of `rules` for new links.
    pub(super) fn set_tls(&self, rules: &Rules) {
        if let Some(tls) = &rules.links {
            self.links.set_tls(Some(tls.connector.clone()));
            self.listener.set_tls(CurrentTls::new(Some(tls.acceptor.clone())));
        }
    }
}

/// The consistency levels: those of the configuration, unless they were set at run time.
fn levels(config: &ClientConfig, view: &ClusterView) -> Levels {
    const CHECKED: &str = "the configuration has one of M3's words";
    Levels {
        write: view.write_level.unwrap_or_else(|| config.write_level.parse().expect(CHECKED)),
        read: view.read_level.unwrap_or_else(|| config.read_level.parse().expect(CHECKED)),
        always_merges: config.read_merge == "raw",
        fetch_timeout: config.fetch_timeout,
        write_timeout: config.write_timeout,
    }
}

impl Core {
    /// Uses this view of the cluster from now on. With the first one, the core joins the cluster.
    pub(super) fn adopt_view(self: &Rc<Self>, view: &ClusterView) -> Result<(), JoinError> {
        let config = &self.shared.settings.config;
        let levels = levels(&config.client, view);
        let member = match self.member.get() {
            Some(member) => member,
            None => {
                let joined = self.join_cluster(view, levels)?;
                self.member.get_or_init(|| joined)
            }
        };

        let mut others = view.addresses.clone();
        if let Some(own) = others.remove(&*config.host.id)
            && self.control_plane.is_some()
            && self.node_addr.is_some()
        {
            member.address.check(&member.listener, (&config.host.id, &own), others.is_empty());
        }

        member.links.set_nodes(others);
        self.lines.statsd.adopt_view(view);
        self.node.set_loss_warning(view.has_unrecovered_loss.then(|| {
            let id = &config.host.id;
            format!("samples may be missing: node {id} has lost data; see m3ring cluster status")
        }));

        if let Some(cluster) = self.coordinator.cluster() {
            cluster.set_levels(levels);
            // First: nobody may read a node that lacks samples for a moment.
            cluster.set_incomplete(view.incomplete.clone());
            cluster.set_topologies(view.topology.clone(), view.tier.clone());
        }

        let me = config.host.id.as_str().into();
        let links = Rc::clone(&member.links);
        self.calls.membership.set_others(OtherNodes { me, view: view.clone(), links });
        self.calls.membership.set_membership(view.waits_for.clone());
        Ok(())
    }

    fn join_cluster(
        self: &Rc<Self>,
        view: &ClusterView,
        levels: Levels,
    ) -> Result<Member, JoinError> {
        let node: Arc<str> = self.shared.settings.config.host.id.as_str().into();
        let me = NodeIdentity {
            cluster: ClusterId::from(view.id.to_string().as_str()),
            node: Arc::clone(&node),
            incarnation: self.shared.incarnation,
            cores: self.shared.storage.shards.core_count,
        };

        let options = self.shared.settings.links;
        let links = Links::new(me.clone(), options);
        if let Some(control_plane) = &self.control_plane {
            let me = Arc::clone(&node);
            let membership = Rc::downgrade(&self.calls.membership);
            let windows = Rc::clone(&self.coordinator.windows);
            let probe = LinkProbe { links: Rc::clone(&links), me, membership, windows };
            control_plane.admin.probe.get_or_init(|| Rc::new(probe));
        }

        let owns_address = || Arc::clone(&self.shared.owns_address);
        self.coordinator.join(Membership {
            id: node,
            incarnation: me.incarnation,
            links: Rc::clone(&links),
            levels,
            owns_address: owns_address(),
            is_aggregator: view.is_aggregator,
        });

        if let Some(replica) = self.coordinator.replica().cloned() {
            spawn(replica.run_anti_entropy(self.shared.settings.config.repair.options()));
        }

        let mut rpcs = self.coordinator.dispatcher();
        self.serve_node_rpcs(&mut rpcs);
        self.lines.statsd.join((Arc::clone(&me.node), me.incarnation), &links, &mut rpcs);

        let port = Rc::clone(&self.port);
        let hand_over = move |core, handed| {
            // The other node connects again if the inbox is full.
            let _ = port.try_send(CoreId(core), NodeMessage::Adopt(handed));
        };

        let member = Member {
            links,
            listener: PeerListener::new(
                me,
                options,
                move |request| rpcs.dispatch(request),
                hand_over,
            ),
            heartbeats: Heartbeats::default(),
            address: AddressCheck::new(owns_address()),
        };

        member.listener.on_probe(owns_address());
        spawn(Rc::clone(self).run_heartbeats());
        if let Some(access) = &self.access {
            member.set_tls(&access.rules());
        }

        // A coordinator has no shards, so it gets no requests.
        if let Some(addr) = self.node_addr {
            self.listen_for_nodes(&member.listener, addr)?;
        }
        Ok(member)
    }

    fn listen_for_nodes(
        &self,
        listener: &Rc<PeerListener>,
        addr: SocketAddr,
    ) -> Result<(), JoinError> {
        let reused = SocketOptions { reuse_port: true, ..SocketOptions::default() };
        let socket = TcpListener::bind(addr, reused)?;
        let pass = self.served.enter().ok_or(JoinError::Closing)?;
        let serving = Rc::clone(listener);
        let stop = self.stop.clone();
        spawn(async move {
            let served = serving.listen(socket, DRAIN, stop).await;
            drop(pass);
            if let Err(error) = served {
                panic!("the listener for other nodes on {addr} broke: {error}");
            }
        });
        Ok(())
    }

    /// Waits a moment for the links of a core that has just started. Otherwise its first requests
    /// would find all other nodes down.
    pub(super) async fn wait_for_links(&self) {
        if let Some(member) = self.member.get() {
            let _ = time::timeout(LINKED_WITHIN, member.links.settled()).await;
        }
    }

    /// Takes over a connection that another core has accepted.
    pub(super) fn adopt_connection(&self, handed: m3_peer::HandedConnection) {
        if let Some(member) = self.member.get() {
            member.listener.adopt(handed);
        }
    }

    /// Responds to `namespace/ready`. Scripts send it right after `database/create`, while nodes
    /// may still be starting, so it waits for them.
    pub(super) async fn wait_until_ready(
        &self,
        control_plane: &ControlPlane,
        request: AdminRequest,
    ) -> AdminReply {
        let until = time::now().plus(READY_WITHIN);
        loop {
            let mut reply = control_plane.admin(&self.port, request.clone()).await;
            if reply.status == 200
                && let Err(why) = self.await_revision(control_plane.revision()).await
            {
                // M3's text begins like this, and scripts may search for it.
                reply = AdminReply::failed(&format!("not yet ready, err: {why}"));
            }

            let is_cluster = self.shared.settings.config.discovery.is_cluster();
            if reply.status != 500 || !is_cluster || time::now() >= until || self.stop.is_closed() {
                return reply;
            }

            time::sleep(READY_CHECKED_EVERY).await;
        }
    }

    /// Waits until all nodes have adopted the documents of `revision`. Those that are down do so
    /// before they serve; more than half of the storage nodes must be up.
    async fn await_revision(&self, revision: u64) -> Result<(), NotReady> {
        let view = self.control_plane.as_ref().and_then(|control_plane| control_plane.view());
        let Some((member, view)) = self.member.get().zip(view) else { return Ok(()) };
        let own = &self.shared.settings.config.host.id;
        let nodes = view.addresses.keys().filter(|node| ***node != **own);
        let calls = nodes.clone().map(|node| {
            rpc::call(&member.links, To::node(node), AwaitRevision { revision }, REVISION_WITHIN)
        });

        let mut down = Vec::new();
        for (node, response) in nodes.zip(join_all(calls).await) {
            match response {
                Ok(Empty {}) => {}
                Err(error @ RpcError::Link(LinkError::Rejected { .. })) => {
                    return Err(NotReady(vec![error]));
                }
                Err(_) if view.shard_sets.contains_key(node) => {}
                Err(error) => down.push(error),
            }
        }

        if down.len() * 2 >= (view.addresses.len() - view.shard_sets.len()).max(1) {
            return Err(NotReady(down));
        }
        Ok(())
    }

    /// Registers the handlers for requests about the node itself.
    fn serve_node_rpcs(self: &Rc<Self>, rpcs: &mut Dispatcher) {
        rpcs.on(self, async |core, AwaitRevision { revision }, _| {
            let message = |reply| NodeMessage::CatchUp(revision, reply);
            core.port.call(CoreId::FIRST, message).await?.map_err(RpcError::handler)?;
            Ok(Empty {})
        });

        rpcs.on(self, async |core, GetReport {}, _| {
            let report = core.calls.membership.report().await.map_err(|_| RpcError::Stopping)?;
            Ok(Document { bytes: serde_json::to_vec(&report).map_err(RpcError::handler)? })
        });
        rpcs.on(self, async |core, ListQueries {}, _| {
            Ok(QueryList {
                queries: core
                    .calls
                    .status
                    .local_active_queries()
                    .await
                    .map_err(|_| RpcError::Stopping)?,
            })
        });

        rpcs.on(self, async |core, CancelQuery { id }, _| {
            let was_running =
                core.calls.status.cancel_local_query(id).await.map_err(|_| RpcError::Stopping)?;
            Ok(QueryCanceled { was_running })
        });

        rpcs.on(self, async |core, request: HeartbeatRequest, incoming| {
            core.receive_heartbeat(&incoming.from, request).await.ok_or(RpcError::Stopping)
        });
        rpcs.on(self, async |core, ClaimHaTerm { bytes }, _| core.decide_for_other(&bytes).await);
        rpcs.on(self, async |core, request: CallRuler, _| {
            let manager = core.ruler().manager.as_ref();
            let manager = manager.ok_or_else(|| RpcError::handler("only core 0 manages rules"))?;
            manager.serve_peer(request).await
        });
        rpcs.on(self, async |core, GetEtcdCopy {}, _| {
            let copy = core.control_plane.as_ref().and_then(|plane| plane.export());
            Ok(Document { bytes: copy.ok_or(RpcError::NoEtcdCopy)? })
        });
        rpcs.on(self, async |core, PutEtcdCopy { bytes }, incoming| {
            let control_plane = core.control_plane.as_ref().ok_or(RpcError::NoEtcdCopy)?;
            control_plane.import(&bytes, &incoming.from);
            Ok(Empty {})
        });
    }
}
