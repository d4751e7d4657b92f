//! The RPCs between nodes: their table, the client's [`call`] and the server's [`Dispatcher`].
//!
//! `m3_peer` carries the bodies, and `messages` defines them (decision 0039).
//!
//! Invariant: a kind never changes and is never reused.

mod cause;
mod class;
mod job;
mod messages;
mod statsd;
mod tenants;

pub use cause::Cause;
pub use class::Class;
pub use job::Job;
pub use messages::*;
pub use statsd::*;
pub use tenants::*;

use m3_dbnode::forward::BacklogRequest;
use m3_dbnode::replica::BlockList;
use m3_dbnode::replica::files::FileOffer;
use m3_dbnode::request::{
    EvaluateFragment, FindExemplars, ForwardSamples, LateSamplesRequest, ReadRaw, ReadSeries,
    SearchLabels, StoreExemplars, SumWindows,
};
use m3_dbnode::wire::{DataRequest, read_results, write_results};
use m3_io::{Gone, in_slices, spawn};
use m3_metric::slices;
use m3_metric::wire::{Reader, Wire, WireError};
use m3_peer::{IncomingRequest, LinkError, Links, OutdatedRelease, To};
use m3_shard::PackedSeries;
use std::collections::BTreeMap;
use std::pin::pin;
use std::rc::Rc;
use std::sync::Arc;
use std::time::Duration;

/// The most memory that a decoded request or response may take.
const DECODED_BYTES_MAX: usize = 1 << 30;
/// The kind by which only outdated releases write. Their coordinators show by nothing else.
const OUTDATED_WRITE_KIND: u8 = 21;

/// A request that one node sends to another.
pub trait Rpc: Body<()> + 'static {
    /// Identifies the request in its frame.
    const KIND: u8;
    const CLASS: Class;
    type Response: Body<Self>;

    /// The class whose lane the request takes.
    fn class(&self) -> Class {
        Self::CLASS
    }

    /// Frees what is not needed to decode the response, once the request is encoded.
    fn release(&mut self) {}
}

/// Something to do for every RPC, such as fuzzing it.
pub trait Visitor {
    fn visit<R: Rpc>(&mut self);
}

/// A data request that reads. It is sent behind a [`ReadHeader`], and served by all cores.
pub trait ReadRpc: DataRequest {
    const KIND: u8;
    const CLASS: Class;
}

impl<R: ReadRpc> Rpc for (ReadHeader, R) {
    const KIND: u8 = R::KIND;
    const CLASS: Class = R::CLASS;
    type Response = ReadResponse<R>;

    /// Rules do not wait behind the queries of clients.
    fn class(&self) -> Class {
        let ReadHeader { is_internal, tenant, .. } = &self.0;
        let is_for_rule = *is_internal || tenant.as_ref().is_some_and(|tenant| tenant.is_for_rule);
        if is_for_rule && R::CLASS == Class::Read { Class::Window } else { R::CLASS }
    }
}

macro_rules! table {
    (reads { $($read_kind:literal $read_class:ident: $read:ty;)+ }
     $($kind:literal $class:ident: $request:ty => $response:ty $({ $($method:item)+ })?;)+) => {
        $(impl ReadRpc for $read {
            const KIND: u8 = $read_kind;
            const CLASS: Class = Class::$read_class;
        })+

        $(impl Rpc for $request {
            const KIND: u8 = $kind;
            const CLASS: Class = Class::$class;
            type Response = $response;
            $($($method)+)?
        })+

        /// Calls `visitor` for every RPC.
        pub fn for_each(visitor: &mut impl Visitor) {
            $(visitor.visit::<(ReadHeader, $read)>();)+
            $(visitor.visit::<$request>();)+
        }
    };
}

table! {
    reads {
        16 Read: EvaluateFragment;
        17 Read: ReadSeries;
        18 Read: SearchLabels;
        19 Read: FindExemplars;
        22 SecondRead: ReadRaw;
        90 Window: SumWindows;
        94 Window: ForwardSamples;
    }
    // Writes and deletions.
    20 Write: StoreExemplars => ExemplarsStored;
    23 Write: AdmitSeries => SeriesAdmitted;
    24 Write: NodeWrite => NodeWriteAcks {
        fn release(&mut self) {
            self.shares = Vec::new();
        }
    };
    64 Repair: ForgetOrdinals => Empty;
    65 Status: GetChanges => LastChanges;
    66 Admin: DeleteSeries => Empty;
    67 Admin: CleanTombstones => Empty;
    // Anti-entropy.
    70 Repair: (CoreHeader, ReadJournal) => JournalPage;
    71 Repair: (CoreHeader, ListBlocks) => BlockList;
    72 Repair: (CoreHeader, GetChecksums) => Checksums;
    73 Repair: (CoreHeader, PullSeries) => PackedSeries;
    74 SecondRead: ReadDigest => Option<JournalDigest>;
    75 Repair: (CoreHeader, ListFiles) => FileList;
    76 Repair: (CoreHeader, OfferFiles) => Option<FileOffer>;
    77 Repair: (CoreHeader, ReadPiece) => FilePiece;
    78 Control: GetJournalState => JournalState;
    80 SecondRead: ListDeletions => DeletionList;
    // Downsampling.
    91 Control: GetWindowStatus => Option<WindowStatus>;
    92 Admin: Recompute => Recomputed;
    93 Repair: GetLateWindows => LateWindows;
    // Write forwarding.
    95 Control: GetTargetStatus => Option<WindowStatus>;
    96 Repair: LateSamplesRequest => LateSampleSets;
    97 Repair: BacklogRequest => TenantBacklogs;
    98 Status: ProbeTarget => Empty;
    // StatsD.
    102 Write: AggregateStatsd => StatsdRejections;
    103 Control: GetStatsdStatus => StatsdStatus;
    // Tenants.
    104 Write: ReportTenants => TenantsReported;
    105 Status: GetTenantUsage => TenantUsageList;
    // Retention rules.
    110 Admin: MeasureRetention => Document;
    // The node itself.
    200 Admin: AwaitRevision => Empty;
    201 Status: GetReport => Document;
    202 Status: ListQueries => QueryList;
    203 Status: CancelQuery => QueryCanceled;
    204 Control: HeartbeatRequest => HeartbeatResponse;
    205 Control: GetEtcdCopy => Document;
    218 Control: PutEtcdCopy => Empty;
    219 Control: ClaimHaTerm => Document;
    220 Status: CallRuler => Document;
    221 Status: CallScraper => Document;
    222 Admin: FetchTarget => FetchedTarget;
}

/// Why an RPC failed. A server sends the text and the [`Cause`] of its error, which reach the
/// client inside [`Self::Link`].
#[derive(Debug, thiserror::Error)]
pub enum RpcError {
    #[error(transparent)]
    Link(#[from] LinkError),
    #[error(transparent)]
    Malformed(#[from] WireError),
    #[error(transparent)]
    Outdated(#[from] OutdatedRelease),
    #[error("the response of node {node} cannot be read: {error}")]
    BadDocument { node: Arc<str>, error: serde_json::Error },
    #[error("this release does not know requests of kind {0}")]
    UnknownKind(u8),
    #[error("the node is stopping")]
    Stopping,
    #[error("the request was canceled")]
    Canceled,
    #[error("stale placement: node {node} has another one; see that all nodes reach etcd")]
    StalePlacement { node: Arc<str> },
    #[error("the node has other cores than before")]
    CoreCountChanged,
    #[error(
        "node {node} has samples in a bucket: a replica of its shards needs this release or a later \
         one, and the same --bucket"
    )]
    NeedsBucket { node: Arc<str> },
    #[error("this core has no copy of etcd")]
    NoEtcdCopy,
    /// The requested work failed.
    #[error(transparent)]
    Handler(Box<dyn std::error::Error + Send + Sync>),
}

impl RpcError {
    pub fn handler(error: impl Into<Box<dyn std::error::Error + Send + Sync>>) -> Self {
        Self::Handler(error.into())
    }

    /// The cause of an error of this node, or of another one's rejection.
    #[must_use]
    pub fn cause(&self) -> Cause {
        match self {
            Self::StalePlacement { .. } => Cause::StalePlacement,
            Self::Link(LinkError::Rejected { code, .. }) => Cause::of_code(*code),
            _ => Cause::Other,
        }
    }
}

/// A core that does not respond has closed.
impl From<Gone> for RpcError {
    fn from(Gone: Gone) -> Self {
        Self::Stopping
    }
}

/// The body of a request, or of the response to a request of type `R`.
#[expect(async_fn_in_trait, reason = "the futures stay on their core")]
pub trait Body<R>: Sized {
    fn encode(&self) -> Vec<u8>;

    /// Decodes what [`Self::encode`] returned.
    ///
    /// # Errors
    /// The bytes are no such body, or it would take too much memory.
    fn decode(request: &R, from: &mut Reader<'_>) -> Result<Self, RpcError>;

    /// Encodes and frees a response. One that may be large does so in [`slices`].
    async fn encode_in_slices(self) -> Vec<u8> {
        self.encode()
    }

    /// Decodes a response. One that may be large does so in [`slices`].
    async fn decode_in_slices(request: &R, from: &mut Reader<'_>) -> Result<Self, RpcError> {
        Self::decode(request, from)
    }
}

impl<R, T: Wire> Body<R> for T {
    fn encode(&self) -> Vec<u8> {
        let mut out = Vec::new();
        self.write(&mut out);
        out
    }

    fn decode(_: &R, from: &mut Reader<'_>) -> Result<Self, RpcError> {
        Ok(Self::read(from)?)
    }
}

/// The results follow the status, since a partial can only be decoded with its fragment.
impl<R: DataRequest> Body<(ReadHeader, R)> for ReadResponse<R> {
    fn encode(&self) -> Vec<u8> {
        slices::complete(encode_read(self))
    }

    fn decode(request: &(ReadHeader, R), from: &mut Reader<'_>) -> Result<Self, RpcError> {
        slices::complete(Self::decode_in_slices(request, from))
    }

    async fn encode_in_slices(self) -> Vec<u8> {
        let out = encode_read(&self).await;
        for result in self.results {
            R::free_result(result).await;
        }
        out
    }

    async fn decode_in_slices(
        (_, request): &(ReadHeader, R),
        from: &mut Reader<'_>,
    ) -> Result<Self, RpcError> {
        let status = ReadStatus::decode(&(), from)?;
        let results =
            if status.error.is_none() { read_results(request, from).await? } else { vec![] };
        Ok(Self { status, results })
    }
}

async fn encode_read<R: DataRequest>(response: &ReadResponse<R>) -> Vec<u8> {
    let mut out = Body::<()>::encode(&response.status);
    if response.status.error.is_none() {
        write_results::<R>(&response.results, &mut out).await;
    }
    out
}

/// Sends a request and waits for the response. Dropping the future cancels the request.
///
/// # Errors
/// The node is down, rejects the request, does not respond in time, or sends a malformed response.
pub async fn call<R: Rpc>(
    links: &Links,
    to: To<'_>,
    mut request: R,
    timeout: Duration,
) -> Result<R::Response, RpcError> {
    let to = To { lane: request.class().lane(), ..to };
    let encode = || {
        let body = request.encode();
        request.release();
        body
    };
    let body = links.call(to, R::KIND, encode, timeout).await?;
    let mut from = Reader::new(&body, DECODED_BYTES_MAX);
    in_slices(Box::pin(R::Response::decode_in_slices(&request, &mut from))).await
}

/// Passes each request of another node to the handler of its kind.
#[derive(Default)]
pub struct Dispatcher {
    handlers: BTreeMap<u8, Box<dyn Fn(IncomingRequest)>>,
}

impl Dispatcher {
    /// Has `handle` respond to requests of type `R`, each in a task of its own. The dispatcher does
    /// not keep `server` alive.
    pub fn on<S: 'static, R: Rpc>(
        &mut self,
        server: &Rc<S>,
        handle: impl AsyncFn(Rc<S>, R, &IncomingRequest) -> Result<R::Response, RpcError>
        + Copy
        + 'static,
    ) {
        let server = Rc::downgrade(server);
        let start = move |mut incoming: IncomingRequest| {
            let server = server.upgrade();
            spawn(async move {
                let body = incoming.take_body();
                let request = R::decode(&(), &mut Reader::new(&body, DECODED_BYTES_MAX));
                drop(body);

                let response = match (server, request) {
                    (Some(server), Ok(request)) => {
                        R::CLASS.serve(pin!(handle(server, request, &incoming))).await
                    }
                    (Some(_), Err(error)) => Err(error),
                    (None, _) => Err(RpcError::Stopping),
                };
                match response {
                    Ok(response) => incoming.respond(in_slices(response.encode_in_slices()).await),
                    Err(error) => incoming.reject_with(error.cause() as u8, error.to_string()),
                }
            });
        };

        let previous = self.handlers.insert(R::KIND, Box::new(start));
        assert!(previous.is_none(), "kind {} has two handlers", R::KIND);
    }

    /// Starts handling a request. Does not wait.
    pub fn dispatch(&self, incoming: IncomingRequest) {
        let kind = incoming.kind;
        match self.handlers.get(&kind) {
            Some(start) => start(incoming),
            None if kind == OUTDATED_WRITE_KIND => {
                let error = OutdatedRelease(Arc::clone(&incoming.from));
                incoming.reject(error.to_string());
            }
            None => incoming.reject(RpcError::UnknownKind(kind).to_string()),
        }
    }
}
