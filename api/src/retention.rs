//! Retention rules: their dry run, the confirmation of a large change, and the backfill of windows.

use super::{AdminHandler, check_sees_all, not_ready, reject};
use m3_cluster::tenants::{Overrides, Tenancy};
use m3_config::{Config, RetentionProposal};
use m3_coordinator::Measurement;
use m3_coordinator::message::Message;
use m3_dbnode::catalog::{Catalog, IMPLICIT_RETENTION};
use m3_dbnode::read_range::range_ns;
use m3_dbnode::request::LateRequest;
use m3_dbnode::retention::{
    Change, Policy, Precision, Retentions, SizeReport, TenantRetentions, Usage, duration_text,
};
use m3_http::api::{ApiError, Reply, RetentionCall};
use m3_io::time;
use m3_metric::{Caller, Span};
use m3_state::message::{NodeMessage, NotInForce};
use serde_json::{Value, json};
use std::sync::Arc;

const NO_RULES: &str = "nothing is downsampled: add then to a retention rule or create a mapping \
    rule, and create the aggregated namespace that it names";
const NO_SAMPLES: &str = "this node stores no samples: send the request to a storage node";
const HAS_TIER: &str = "an aggregator tier computes the windows, and it has no old samples: a \
    backfill works only in a cluster without one";
const NO_TENANTS: &str = "the body is an overrides file, but the node has no tenants.label";
const IS_IDLE: &str = "retentions count back from the newest sample, which is old. The first \
    current sample will also hide soonHiddenBytes";
const UNCHANGED_RULES: &str = "this node has started with these retentionRules before, so its \
    restart leaves the cluster's rules as they are. To try them anyway, send only their list";
const SEVERAL_FILES: &str = "this node has several configuration files, and the body stands for \
    all of them: send their settings of retention and of tenants together";

/// The retentions that a node would have after a start with a [`RetentionProposal`].
struct Proposed {
    policy: Policy,
    /// The retention of the unaggregated namespace.
    base: Span,
    warnings: Vec<String>,
}

impl Proposed {
    fn of(
        proposal: RetentionProposal,
        catalog: &Catalog,
        running: &Config,
    ) -> Result<Self, ApiError> {
        let in_force = catalog.retention_policy();
        let policy = Policy::clone(catalog.wanted_retention.as_ref().unwrap_or(&in_force));
        let base = catalog.unaggregated().options.retention;
        let mut proposed = Self { policy, base, warnings: Vec::new() };

        match proposal {
            RetentionProposal::Configured => {}
            RetentionProposal::Rules(rules) => proposed.policy.rules = rules,
            RetentionProposal::Overrides(file) => {
                let label = catalog.tenant_label().ok_or_else(|| ApiError::bad_data(NO_TENANTS))?;
                let file = Overrides { label: label.to_owned(), ..file };
                proposed.set_tenants(Some(file), running.tenants.is_enforced);
            }
            RetentionProposal::Config(config) => proposed.set_config(*config, catalog, running),
        }
        Ok(proposed)
    }

    fn set_tenants(&mut self, file: Option<Overrides>, is_enforced: bool) {
        let tenancy = file.map(|file| Tenancy::new(file, is_enforced));
        self.policy.tenants = TenantRetentions::of_limits(tenancy.as_ref(), self.base);
    }

    fn set_config(&mut self, config: Config, catalog: &Catalog, running: &Config) {
        let raw = catalog.unaggregated();
        let retention = i64::try_from(config.retention.as_nanos()).ok().filter(|ns| *ns > 0);
        if !raw.registered {
            self.base = retention.map_or(IMPLICIT_RETENTION, Span);
        } else if retention.is_some() {
            let name = &raw.name;
            self.warnings
                .push(format!("retention has no effect: the namespace {name} has its own"));
        }

        // What the file of a cluster's node leaves out stays as the other nodes have it.
        let is_cluster = running.discovery.is_cluster();
        let is_changed = config.retention_rules != running.retention_rules;
        match config.retention_rules {
            rules if !is_cluster => self.policy.rules = rules.unwrap_or_default(),
            Some(rules) if is_changed => self.policy.rules = rules,
            Some(rules) if rules != self.policy.rules => self.warnings.push(UNCHANGED_RULES.into()),
            _ => {}
        }
        if running.files.len() > 1 {
            self.warnings.push(SEVERAL_FILES.to_owned());
        }

        let tenants = config.tenants;
        if let Some(path) = &tenants.file
            && !running.tenants.file.as_ref().is_some_and(|own| own.ends_with(path))
        {
            self.warnings.push(format!(
                "{} is not read, and the tenants keep their retentions: send it as the body of \
                 another dry run",
                path.display()
            ));
        }
        let tenancy = catalog.tenants.as_ref().filter(|_| tenants.file.is_some() || is_cluster);
        let mut file = tenancy.map(|tenancy| tenancy.file.clone());
        if let Some(file) = file.as_mut().filter(|_| !tenants.label.is_empty()) {
            file.label = tenants.label;
        }
        self.set_tenants(file, tenants.is_enforced);
    }
}

impl AdminHandler {
    pub(super) async fn retention(
        &self,
        call: RetentionCall,
        caller: &Caller,
    ) -> Result<Reply, ApiError> {
        check_sees_all(caller)?;
        self.membership.check_joined()?;

        match call {
            RetentionCall::DryRun(text) => self.try_retention(text).await,
            RetentionCall::Force => {
                match self.core.call_first_core(NodeMessage::ForceRetention).await? {
                    Ok(()) => Ok(Reply::Done),
                    Err(why @ NotInForce::Unchanged) => Err(ApiError::conflict(why.to_string())),
                    Err(why) => Err(not_ready(why.to_string())),
                }
            }
            RetentionCall::Backfill(range_ms) => self.backfill(range_ms).await,
        }
    }

    async fn try_retention(&self, text: String) -> Result<Reply, ApiError> {
        let shared = Arc::clone(&self.core.shared);
        let parse = move |text: String| {
            let proposal = RetentionProposal::parse(&text, &shared.settings.config);
            proposal.map_err(|why| ApiError::bad_data(why.to_string()))
        };
        let proposal = self.core.parse_rules(text, parse).await?;
        let size = self.try_size(&proposal).await?;

        let catalog = self.core.coordinator.catalog();
        let raw = catalog.unaggregated();
        let Proposed { policy, base, mut warnings } =
            Proposed::of(proposal, &catalog, &self.core.shared.settings.config)?;
        let mut change = catalog.change_to(policy.clone());
        change.after.namespaces.insert(raw.id.0, base.0);

        let Measurement { report, failures } = self.measure(&change, Precision::Series).await?;
        let retentions = Retentions::new(Arc::new(policy.clone()), base, &catalog.namespaces);
        warnings.extend(failures.into_iter().chain(retentions.warnings()));
        warnings.extend((report.total().soon_hidden_bytes > 0).then(|| IS_IDLE.to_owned()));

        // The namespace's retention takes effect at once, and the policy is checked after that.
        let is_in_force = change.before == change.after;
        let needs_force = if base == raw.options.retention {
            report.needs_force(&policy)
        } else {
            change.before.namespaces.clone_from(&change.after.namespaces);
            self.measure(&change, Precision::Estimate).await?.report.needs_force(&policy)
        };
        if needs_force && base < raw.options.retention {
            warnings.push(format!(
                "the retention of {} takes effect at once, while the rules wait for confirmation. \
                 Until then it also hides samples that these rules keep: confirm the rules first",
                duration_text(base)
            ));
        }

        let rules = policy.rules.iter().enumerate().map(|(index, rule)| {
            with_usage(json!(rule), report.rules.get(&index).copied().unwrap_or_default())
        });
        let tenants = report.tenants.iter().map(|(tenant, usage)| {
            let keep = policy.tenants.of(tenant).map(duration_text);
            with_usage(json!({ "tenant": tenant, "keep": keep }), *usage)
        });
        let namespace = json!({ "name": raw.name, "keep": duration_text(base) });

        let mut data = json!({
            "rules": rules.collect::<Value>(),
            "tenants": tenants.collect::<Value>(),
            "namespace": with_usage(namespace, report.namespace),
            "total": report.total(),
            "inForce": is_in_force,
            "needsForce": needs_force,
            "warnings": warnings,
        });
        if let Some(size) = size {
            data["size"] = json!(size);
            data["needsForce"] = (needs_force || size.needs_force()).into();
            data["inForce"] = (is_in_force && size.deleted_bytes == 0).into();
        }
        Ok(Reply::Data(data.to_string()))
    }

    /// What `retentionSize` would delete, if the proposed configuration has it.
    async fn try_size(&self, proposal: &RetentionProposal) -> Result<Option<SizeReport>, ApiError> {
        let config = match proposal {
            RetentionProposal::Config(config) => config,
            _ => &self.core.shared.settings.config,
        };
        let Some(limit) = config.retention_size else { return Ok(None) };

        let message = |back| NodeMessage::TrySize(limit, config.retention_size_keep, back);
        let report = self.core.call_first_core(message).await?;
        report.map(Some).map_err(|error| ApiError::internal(error.to_string()))
    }

    async fn measure(
        &self,
        change: &Change,
        precision: Precision,
    ) -> Result<Measurement, ApiError> {
        let change = Arc::new(change.clone());
        self.core.coordinator.deleter.measure_retention(&change, precision).await.map_err(reject)
    }

    async fn backfill(&self, range_ms: Option<(i64, i64)>) -> Result<Reply, ApiError> {
        let catalog = self.core.coordinator.catalog();
        let has_windows =
            self.core.coordinator.cluster().is_none_or(|cluster| cluster.has_windows());
        let request = match range_ms.map(|(start_ms, end_ms)| range_ns(start_ms, end_ms)) {
            None => LateRequest::Look,
            Some(_) if catalog.tier.is_some() => return Err(ApiError::conflict(HAS_TIER)),
            Some(_) if !has_windows => return Err(ApiError::conflict(NO_SAMPLES)),
            Some(_) if !catalog.downsampling.is_used() => return Err(ApiError::conflict(NO_RULES)),
            Some((from_ns, to_ns)) => LateRequest::Backfill(from_ns, to_ns),
        };

        let cores =
            self.core.coordinator.call_all(|back| Message::LateWindows(request, back)).await;
        let cores = cores.map_err(reject)?;
        // Not all dirty windows, since late samples may never cease.
        let windows = cores.iter().map(|core| core.waiting.of_all_series).max();
        let mut data = json!({ "windows": windows });
        if let LateRequest::Backfill(from_ns, _) = request
            && let Some(warning) = backfill_warning(&catalog, from_ns)
        {
            data["warnings"] = json!([warning]);
        }
        Ok(Reply::Data(data.to_string()))
    }
}

/// Says so if a short retention may keep a backfill from `from_ns` on from computing rollups.
fn backfill_warning(catalog: &Catalog, from_ns: i64) -> Option<String> {
    let retentions = catalog.cutoffs(catalog.unaggregated().id, from_ns, time::wall_ns)?.retentions;
    let differ = retentions.shortest() < retentions.longest();
    (differ && !catalog.downsampling.rules.is_empty()).then(|| {
        format!(
            "rollups are computed only for the last {}, the shortest retention of a rule or \
             tenant. Those that group by tenants.label go back as far as their tenant's retention",
            duration_text(retentions.shortest())
        )
    })
}

fn with_usage(mut object: Value, usage: Usage) -> Value {
    if let (Value::Object(fields), Value::Object(more)) = (&mut object, json!(usage)) {
        fields.extend(more);
    }
    object
}
