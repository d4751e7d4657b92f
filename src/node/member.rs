//! One core's part in a cluster: its links to the other nodes, and the listener for their requests.
//!
//! A core starts both as soon as the node knows which cluster it belongs to. That is before it
//! serves, unless its data directory is new and etcd cannot be reached.

use super::candidates::LinkProbe;
use super::heartbeats::Heartbeats;
use super::worker::Worker;
use m3_access::Rules;
use m3_config::ClientConfig;
use m3_coordinator::cluster::{Levels, Membership};
use m3_coordinator::rpc::{
    AwaitRevision, CallRuler, CancelQuery, ClaimHaTerm, Dispatcher, Document, Empty, GetEtcdCopy,
    GetReport, HeartbeatRequest, ListQueries, PutEtcdCopy, QueryCanceled, QueryList, RpcError,
};
use m3_io::net::tls::CurrentTls;
use m3_io::net::{Options as SocketOptions, TcpListener};
use m3_io::{CoreId, IoError, spawn, time};
use m3_peer::{ClusterId, LinkCounts, Links, ListenerCounts, NodeIdentity, PeerListener};
use m3_state::message::NodeMessage;
use m3_status::ClusterView;
use m3_status::others::OtherNodes;
use std::net::SocketAddr;
use std::rc::Rc;
use std::sync::Arc;
use std::time::Duration;

/// How long a start waits for a node that does not respond.
const LINKED_WITHIN: Duration = Duration::from_secs(1);

/// One core's part in a cluster.
pub(super) struct Member {
    links: Rc<Links>,
    listener: Rc<PeerListener>,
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

/// The consistency levels in force: those that were set at run time, or else those of the
/// configuration.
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

impl Worker {
    /// Uses this view of the cluster from now on. With the first view that it gets, the core joins
    /// the cluster.
    pub(super) fn adopt_view(self: &Rc<Self>, view: &ClusterView) -> Result<(), IoError> {
        let config = &self.core.shared.settings.config;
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
            && let Some(first) = &self.first
            && !self.node_addrs.is_empty()
        {
            first.heartbeats.address.check(
                &member.listener,
                (&config.host.id, &own),
                others.is_empty(),
            );
        }

        member.links.set_nodes(others);
        self.lines.statsd.adopt_view(view);
        self.core.node.set_loss_warning(view.has_unrecovered_loss.then(|| {
            let id = &config.host.id;
            format!("samples may be missing: node {id} has lost data; see m3ring cluster status")
        }));

        if let Some(cluster) = self.core.coordinator.cluster() {
            cluster.set_levels(levels);
            // Mark the incomplete replicas before the new shard assignments apply, so that no read
            // goes to a replica that lacks samples, not even for a moment.
            cluster.set_incomplete(view.incomplete.clone());
            cluster.set_topologies(view.topology.clone(), view.tier.clone());
        }

        let me = config.host.id.as_str().into();
        let links = Rc::clone(&member.links);
        self.core.membership.set_others(OtherNodes { me, view: view.clone(), links });
        self.core.membership.set_membership(view.waits_for.clone());
        Ok(())
    }

    fn join_cluster(
        self: &Rc<Self>,
        view: &ClusterView,
        levels: Levels,
    ) -> Result<Member, IoError> {
        let node: Arc<str> = self.core.shared.settings.config.host.id.as_str().into();
        let me = NodeIdentity {
            cluster: ClusterId::from(view.id.to_string().as_str()),
            node: Arc::clone(&node),
            incarnation: self.core.shared.incarnation,
            cores: self.core.shared.storage.shards.core_count,
        };

        let options = self.core.shared.settings.links;
        let links = Links::new(me.clone(), options);
        if let Some(first) = &self.first {
            let me = Arc::clone(&node);
            let membership = Rc::downgrade(&self.core.membership);
            let windows = Rc::clone(&self.core.coordinator.windows);
            let probe = LinkProbe { links: Rc::clone(&links), me, membership, windows };
            first.control_plane.admin.probe.get_or_init(|| Rc::new(probe));
        }

        let owns_address = || Arc::clone(&self.core.shared.owns_address);
        self.core.coordinator.join(Membership {
            id: node,
            incarnation: me.incarnation,
            links: Rc::clone(&links),
            levels,
            owns_address: owns_address(),
            is_aggregator: view.is_aggregator,
        });

        if let Some(replica) = self.core.coordinator.replica() {
            let options = self.core.shared.settings.config.repair.options();
            self.core.tasks.spawn("anti-entropy", replica, async move |replica| {
                replica.run_anti_entropy(options).await
            });
        }

        let mut rpcs = self.core.coordinator.dispatcher();
        self.serve_node_rpcs(&mut rpcs);
        self.scraper.serve_peers(&mut rpcs);
        self.lines.statsd.join((Arc::clone(&me.node), me.incarnation), &links, &mut rpcs);

        let port = Rc::clone(&self.core.port);
        let hand_over = move |core, handed| {
            // If that core's inbox is full, the connection is dropped, and the other node connects
            // again.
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
        };

        member.listener.on_probe(owns_address());
        if let Some(first) = &self.first {
            self.core.tasks.spawn("heartbeats", &first.heartbeats, Heartbeats::run_heartbeats);
        }
        if let Some(access) = &self.access {
            member.set_tls(&access.rules());
        }

        // A coordinator has no shards, so it gets no requests.
        for addr in &self.node_addrs {
            self.listen_for_nodes(&member.listener, *addr)?;
        }
        Ok(member)
    }

    fn listen_for_nodes(
        &self,
        listener: &Rc<PeerListener>,
        addr: SocketAddr,
    ) -> Result<(), IoError> {
        let reused = SocketOptions { reuse_port: true, ..SocketOptions::default() };
        let socket = TcpListener::bind(addr, reused)?;
        // If the node is already stopping, do not listen. That can happen, since this runs only
        // when the first placement arrives.
        let Some(pass) = self.core.served.enter() else { return Ok(()) };
        let serving = Rc::clone(listener);
        let stop = self.core.stop.clone();
        let drain = self.core.shared.settings.config.http.drain_timeout;
        spawn(async move {
            let served = serving.listen(socket, drain, stop).await;
            drop(pass);
            if let Err(error) = served {
                panic!("the listener for other nodes on {addr} broke: {error}");
            }
        });
        Ok(())
    }

    /// Waits a moment until a core that has just started is connected to the other nodes. Otherwise
    /// its first requests would find them all down.
    pub(super) async fn wait_for_links(&self) {
        if let Some(member) = self.member.get() {
            let _ = time::timeout(LINKED_WITHIN, member.links.connection_attempted()).await;
        }
    }

    /// Takes over a connection that another core has accepted.
    pub(super) fn adopt_connection(&self, handed: m3_peer::HandedConnection) {
        if let Some(member) = self.member.get() {
            member.listener.adopt(handed);
        }
    }

    /// Registers the handlers for requests about the node itself.
    fn serve_node_rpcs(self: &Rc<Self>, rpcs: &mut Dispatcher) {
        rpcs.on(self, async |this, AwaitRevision { revision }, _| {
            let message = |reply| NodeMessage::CatchUp(revision, reply);
            this.core.port.call(CoreId::FIRST, message).await?.map_err(RpcError::handler)?;
            Ok(Empty {})
        });

        rpcs.on(self, async |this, GetReport {}, _| {
            let report = this.core.membership.report().await.map_err(|_| RpcError::Stopping)?;
            Ok(Document { bytes: serde_json::to_vec(&report).map_err(RpcError::handler)? })
        });
        rpcs.on(self, async |this, ListQueries {}, _| {
            Ok(QueryList {
                queries: this
                    .calls
                    .status
                    .local_active_queries()
                    .await
                    .map_err(|_| RpcError::Stopping)?,
            })
        });

        rpcs.on(self, async |this, CancelQuery { id }, _| {
            let was_running =
                this.calls.status.cancel_local_query(id).await.map_err(|_| RpcError::Stopping)?;
            Ok(QueryCanceled { was_running })
        });

        // The following requests are sent by the other node's core 0, and so arrive on core 0 here.
        if let Some(manager) = &self.ruler.manager {
            rpcs.on(manager, async |manager, request: CallRuler, _| {
                manager.serve_peer(request).await
            });
        }
        let Some(first) = &self.first else { return };
        rpcs.on(&first.heartbeats, async |heartbeats, request: HeartbeatRequest, incoming| {
            heartbeats.receive_heartbeat(&incoming.from, request).await.ok_or(RpcError::Stopping)
        });
        rpcs.on(&first.ha, async |ha, ClaimHaTerm { bytes }, _| ha.decide_for_other(&bytes).await);
        rpcs.on(&first.control_plane, async |control_plane, GetEtcdCopy {}, _| {
            Ok(Document { bytes: control_plane.export().ok_or(RpcError::NoEtcdCopy)? })
        });
        rpcs.on(&first.control_plane, async |control_plane, PutEtcdCopy { bytes }, incoming| {
            control_plane.import(&bytes, &incoming.from);
            Ok(Empty {})
        });
    }
}
