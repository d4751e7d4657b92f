//! What all reads have in common: the choice of sites and namespaces, and the limits.

use crate::CoordinatorError;
use crate::cluster::ClusterCell;
use crate::fan_out::RequestLimits;
use crate::fan_out::outbox::FragmentOutbox;
use crate::message::Message;
use crate::read::Reader;
use crate::read_permit::ReadPermit;
use crate::remote::fan_out::SiteFanOut;
use crate::remote::{RemoteLimits, Remotes};
use crate::request::{FetchOptions, Notes};
use crate::result_cache::Origin;
use crate::shared::{Dialect, Shared};
use crate::tenants::reads::RequestTenants;
use m3_dbnode::DbNode;
use m3_dbnode::catalog::Source;
use m3_dbnode::namespace::Namespace;
use m3_dbnode::query_memory::{QueryMemory, Reservation};
use m3_io::mesh::Port;
use m3_io::time::Monotonic;
use m3_metric::fetch::StorageRestriction;
use m3_metric::limits::QUERY_SERIES_MAX;
use m3_metric::{Matcher, Span};
use m3_query::Reads;
use std::cell::{OnceCell, RefCell};
use std::rc::Rc;
use std::sync::Arc;

/// Limits of one fetch with the defaults applied; `u64::MAX` means none.
pub(crate) struct Limits {
    pub series: u64,
    pub docs: u64,
    pub exhaustive: bool,
}

/// What the parts of one read have in common.
pub(crate) struct ReadContext<'a> {
    pub fetch: &'a FetchOptions,
    pub limits: Limits,
    pub tenants: RequestTenants,
    pub deadline: Monotonic,
    /// The memory of the results.
    pub memory: Arc<QueryMemory>,
    pub is_traced: bool,
    /// Whether the query has one step. No result of it is cached, so any replica may evaluate it.
    pub is_instant: bool,
    /// How the fragments of a query are read.
    pub reads: Reads,
    /// For each fragment that was read: whether it was read as originally planned, and not narrowed
    /// by the other side of a join.
    pub is_whole: RefCell<Vec<bool>>,
    /// Whether the cores of each node aggregate one after the other, to save memory.
    pub is_serial: bool,
    /// See [`RequestLimits::metrics`].
    pub metrics: Vec<String>,
    /// For each fragment, the namespaces to read instead of those that its range calls for.
    pub sources: &'a [Vec<Source>],
    /// Which nodes served the fragments, for the result cache.
    pub origin: RefCell<Origin>,
    /// The memory of the raw series that a query has read from this site.
    pub raw: RefCell<Vec<Reservation>>,
}

impl ReadContext<'_> {
    /// The number of series at which a core may stop reading, because the limit of the request or
    /// of its tenant is exceeded.
    pub(crate) fn series_max(&self) -> u64 {
        self.limits.series.min(self.tenants.series_read_max())
    }

    /// The deadline for a request to the cores, with the read's memory account only if the read
    /// belongs to a tenant.
    pub(crate) fn tenant_limits(&self) -> RequestLimits {
        let budget = self.memory.owner().map(|_| Arc::clone(&self.memory));
        RequestLimits { deadline: self.deadline, budget, metrics: Vec::new() }
    }

    /// Counts `bytes` of raw series against the read's memory, until the read ends.
    pub(crate) fn hold_raw(&self, bytes: u64) -> Result<(), CoordinatorError> {
        let mut held = self.memory.hold();
        held.grow_to(bytes)?;
        self.raw.borrow_mut().push(held);
        Ok(())
    }
}

/// What a read returns. That decides which of the configured filters selects the sites to ask.
#[derive(Clone, Copy)]
pub(crate) enum ReadKind {
    /// Series, with or without samples.
    Series,
    /// Label names or values.
    Labels,
}

/// Prepares the reads of one core.
pub(crate) struct Fetcher {
    pub node: Rc<DbNode>,
    pub port: Rc<Port<Message>>,
    pub shared: Arc<Shared>,
    pub cluster: ClusterCell,
    pub remotes: OnceCell<Remotes>,
    pub outbox: Rc<FragmentOutbox>,
}

/// The namespace that a restriction names; the unaggregated one without a restriction.
pub(crate) fn namespace(
    node: &DbNode,
    storage: Option<&StorageRestriction>,
) -> Result<Namespace, CoordinatorError> {
    let catalog = node.catalog();
    match storage {
        None | Some(StorageRestriction::Unaggregated) => Ok(catalog.unaggregated().clone()),
        Some(StorageRestriction::Aggregated(policy)) => catalog
            .aggregated(Span(policy.resolution_ns), Span(policy.retention_ns))
            .cloned()
            .ok_or(CoordinatorError::NoSuchPolicy(*policy)),
    }
}

impl Fetcher {
    /// Checks that the node has memory for another read, and starts the request's timeout. At the
    /// memory limit it may first wait for a flush to free some.
    pub(crate) async fn admit(&self, fetch: &FetchOptions) -> Result<ReadPermit, CoordinatorError> {
        ReadPermit::acquire(&self.node, &self.shared.storage.memory, fetch.timeout).await
    }

    /// The context of a read that begins, with the limits of its request.
    pub(crate) fn context<'a>(
        &self,
        fetch: &'a FetchOptions,
        permit: ReadPermit,
    ) -> ReadContext<'a> {
        let deadline = permit.deadline();
        let limits = self.limits(fetch);
        let tenants = self.tenants(fetch);
        let memory = self.shared.storage.queries_memory.begin_for(tenants.owner(fetch.is_for_rule));
        let raw = RefCell::default();
        ReadContext {
            fetch,
            limits,
            tenants,
            deadline,
            memory,
            is_traced: false,
            is_instant: false,
            reads: Reads::default(),
            is_whole: RefCell::default(),
            is_serial: false,
            metrics: Vec::new(),
            sources: &[],
            origin: RefCell::default(),
            raw,
        }
    }

    pub(crate) fn tenants(&self, fetch: &FetchOptions) -> RequestTenants {
        let Some(scope) = &fetch.caller.tenants else { return RequestTenants::default() };
        RequestTenants::new(&self.shared.tenants, &self.node.catalog(), &scope.names)
    }

    /// Starts counting the memory of a read. The result also names the read's tenant, to whom its
    /// CPU time is charged.
    pub(crate) fn memory(&self, fetch: &FetchOptions) -> Arc<QueryMemory> {
        self.shared.storage.queries_memory.begin_for(self.tenants(fetch).owner(fetch.is_for_rule))
    }

    /// Plans which sites (this cluster and the configured remotes) a read of `selectors` asks;
    /// `None` if it asks only this cluster. As in M3, the limits of a fetch apply to each site by
    /// itself.
    pub(crate) fn sites<'a>(
        &self,
        kind: ReadKind,
        selectors: impl Iterator<Item = &'a [Matcher]>,
        ReadContext { fetch, limits, deadline, memory, .. }: &ReadContext<'_>,
    ) -> Option<SiteFanOut<'_>> {
        let remotes = self.remotes.get().filter(|_| fetch.fans_out)?;
        let filter = match kind {
            ReadKind::Series => remotes.filters.read,
            ReadKind::Labels => remotes.filters.complete_tags,
        };
        let sent = |limit: u64| Some(if limit == u64::MAX { 0 } else { limit });
        let limits = RemoteLimits {
            storage: fetch.storage.clone(),
            series_max: sent(limits.series),
            docs_max: sent(limits.docs),
            require_exhaustive: Some(limits.exhaustive),
            samples_max: self.shared.query.samples_max,
            may_lack_storage: fetch.is_for_graphite,
        };

        let selectors = selectors.collect::<Vec<_>>();
        let storage = &self.shared.storage;
        SiteFanOut::plan((remotes, filter), &selectors, (limits, *deadline), storage, memory)
    }

    /// Whether clients' reads are configured to ask only the remotes, and to leave out the series
    /// stored here.
    pub(crate) fn reads_only_remotes(&self) -> bool {
        self.remotes.get().is_some_and(|all| all.filters.read == crate::remote::Filter::RemoteOnly)
    }

    /// A reader of this node's cores and, in a cluster, of the other nodes.
    pub(crate) fn reader(&self) -> Reader {
        let cluster = self.cluster.get().cloned();
        Reader {
            node: Rc::clone(&self.node),
            port: Rc::clone(&self.port),
            shared: Arc::clone(&self.shared),
            cluster,
            layout: None,
            small: None,
            outbox: Some(Rc::clone(&self.outbox)),
        }
    }

    /// The namespaces that serve a read of `range`, in milliseconds, the finest resolution first:
    /// those that the request names, or else those that suit the range.
    pub(crate) fn sources(
        &self,
        fetch: &FetchOptions,
        range: (i64, i64),
    ) -> Result<Vec<Source>, CoordinatorError> {
        self.sources_of(fetch, &[], range)
    }

    /// Chooses the namespaces that serve a read of `range`, like [`Self::sources`]. The choice also
    /// considers the tenant that `matchers` may select.
    pub(crate) fn sources_of(
        &self,
        fetch: &FetchOptions,
        matchers: &[Matcher],
        range: (i64, i64),
    ) -> Result<Vec<Source>, CoordinatorError> {
        let mut sources = self.choose_sources(fetch, matchers, range)?;
        if fetch.is_for_graphite {
            // Hide the resolution. PromQL keeps a sample valid for twice its resolution, which
            // would fill gaps that Graphite must show.
            sources.iter_mut().for_each(|one| one.resolution_ms = one.resolution_ms.min(1));
        }
        Ok(sources)
    }

    /// Like [`Self::sources_of`], but keeps the true resolutions for Graphite too.
    pub(crate) fn choose_sources(
        &self,
        fetch: &FetchOptions,
        matchers: &[Matcher],
        (start_ms, end_ms): (i64, i64),
    ) -> Result<Vec<Source>, CoordinatorError> {
        if fetch.storage.is_empty() {
            let start_ms = fetch.related_from_ms.map_or(start_ms, |related| related.min(start_ms));
            let catalog = self.node.catalog();
            let tenants = catalog.tenants_read(&fetch.caller, matchers);
            return Ok(catalog.sources_with_samples(
                &tenants,
                start_ms,
                end_ms,
                self.node.now_ns(),
            ));
        }

        let named = fetch.storage.iter().map(|storage| namespace(&self.node, Some(storage)));
        let mut sources = named
            .map(|named| Ok(Source::whole(&named?)))
            .collect::<Result<Vec<_>, CoordinatorError>>()?;
        sources.sort_by_key(|source| (source.resolution_ms, source.namespace));
        sources.dedup();
        Ok(self.node.catalog().with_others(sources, start_ms, end_ms))
    }

    /// Whether a read has M3's semantics rather than those of Prometheus 3.
    pub(crate) fn is_for_m3(&self, fetch: &FetchOptions) -> Result<bool, CoordinatorError> {
        if fetch.is_for_rule {
            return Ok(false);
        }

        let of_namespace = namespace(&self.node, fetch.storage.first())?.has_m3_dialect;
        Ok(match self.shared.query.dialect {
            Dialect::Auto => of_namespace,
            Dialect::Prometheus => false,
            Dialect::M3 => true,
        })
    }

    /// The names of namespaces, each once.
    pub(crate) fn names(&self, sources: impl Iterator<Item = Source>) -> Vec<String> {
        let catalog = self.node.catalog();
        let mut names: Vec<String> = Vec::new();
        for source in sources {
            let namespace = catalog.namespaces.iter().find(|n| n.id == source.namespace);
            if let Some(namespace) = namespace.filter(|n| !names.contains(&n.name)) {
                names.push(namespace.name.clone());
            }
        }
        names
    }

    /// The limit on series that the request or the configuration sets.
    pub(crate) fn series_max(&self, fetch: &FetchOptions) -> Option<u64> {
        fetch.series_max.or(self.shared.query.series_max)
    }

    pub(crate) fn limits(&self, fetch: &FetchOptions) -> Limits {
        let unless_zero = |limit: u64| if limit == 0 { u64::MAX } else { limit };
        let defaults = &self.shared.query;
        Limits {
            series: unless_zero(self.series_max(fetch).unwrap_or(QUERY_SERIES_MAX)),
            docs: unless_zero(fetch.docs_max.unwrap_or(defaults.docs_max)),
            exhaustive: fetch.require_exhaustive.unwrap_or(defaults.require_exhaustive),
        }
    }

    /// Checks a range of `matched` milliseconds against the limit on ranges. Returns `None` if it
    /// is within the limit, and otherwise the length to cut it to. Fails instead of cutting if the
    /// request requires exhaustive results.
    pub(crate) fn range_limit(
        &self,
        fetch: &FetchOptions,
        matched: i64,
    ) -> Result<Option<i64>, CoordinatorError> {
        let limit_ms = fetch.range_max_ms.unwrap_or(self.shared.query.range_max_ms);
        if limit_ms == 0 || matched <= limit_ms {
            return Ok(None);
        }
        if !self.limits(fetch).exhaustive {
            return Ok(Some(limit_ms));
        }

        Err(CoordinatorError::Invalid(format!(
            "query exceeded limit: require_exhaustive=true, range_limit={}, range_matched={}: ask \
             for a shorter range, raise M3-Limit-Max-Range, or accept the latest part of it with \
             M3-Limit-Require-Exhaustive: false",
            Span::from_ms(limit_ms),
            Span::from_ms(matched)
        )))
    }

    /// Whether to report that a read waited for M3's query permits. m3ring has no such permits, so
    /// this is true only if `m3db.query.limits` has `forceWaited`, which M3's users set to test
    /// their clients. Fails if the request forbids waiting then.
    pub(crate) fn waits(&self, fetch: &FetchOptions) -> Result<bool, CoordinatorError> {
        let limits = self.node.catalog().query_limits;
        let waits = limits.series.is_some_and(|limit| limit.is_wait_forced);
        if waits && fetch.require_no_wait {
            return Err(CoordinatorError::Invalid(
                "operation waited for permits when requiring no waiting: m3db.query.limits has \
                 forceWaited, and M3-Limit-Require-No-Wait is true"
                    .to_owned(),
            ));
        }

        Ok(waits)
    }

    /// Reserves memory for a response of about `bytes` until `notes` is dropped.
    pub(crate) fn hold(&self, notes: &mut Notes, bytes: u64) -> Result<(), CoordinatorError> {
        notes.held = Some(self.shared.storage.memory.admit_response(bytes)?);
        Ok(())
    }
}
