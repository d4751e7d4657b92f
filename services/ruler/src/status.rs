//! `/api/v1/rules`, `/api/v1/alerts` and `/api/v1/alertmanagers`, for the groups of all nodes.
//!
//! The memory for the rules and the JSON of a response is charged to the caller, who gets 503 if it
//! does not fit. The memory for alerts is charged to the tenant that owns them, and alerts that do
//! not fit are left out with a warning. So a tenant with too many alerts can still see why its
//! rules fail, and the operator sees the alerts of all other tenants.

use crate::alertmanagers::Found;
use crate::leaders::PeerRequest;
use crate::manager::Manager;
use crate::memory::reject;
use crate::store::digest;
use m3_http::api::ApiError;
use m3_http::api::ruler::RulesFilter;
use m3_http::client::Url;
use m3_http::reply::JSON;
use m3_io::Gone;
use m3_metric::Tenant;
use m3_metric::btree;
use m3_query::promql::parse_selector;
use m3_ruler::file::RuleKind;
use m3_ruler::id::GroupId;
use m3_ruler::memory::Charge;
use m3_ruler::status::{Filter, GroupStatus, Health, Selector};
use m3_state::message::NodeMessage;
use m3_state::ruler::{RulerMessage, RulerReply, StatusRequest};
use m3_status::problems::{Topic, texts};
use serde::{Deserialize, Serialize};
use serde_json::json;
use std::collections::{BTreeMap, BTreeSet};
use std::io;
use std::sync::Arc;

/// The memory of a peer's parsed status, for each byte of its JSON.
const PARSED_PER_BYTE: usize = 8;

/// What a node reports of the groups that it leads.
#[derive(Default, Serialize, Deserialize)]
#[serde(default)]
struct NodeStatus {
    groups: Vec<(GroupId, GroupStatus)>,
    problems: Vec<String>,
    /// The number of rules whose alerts are left out for lack of memory.
    rules_without_alerts: usize,
}

/// The state of the groups that a request selects.
struct Gathered {
    groups: BTreeMap<GroupId, Listed>,
    warnings: Vec<String>,
    memory: ResponseMemory,
}

struct ResponseMemory {
    of_caller: Charge,
    of_alerts: Vec<Charge>,
}

/// A writer that discards its input, and counts the bytes.
struct Length(usize);

impl io::Write for Length {
    fn write(&mut self, bytes: &[u8]) -> io::Result<usize> {
        self.0 += bytes.len();
        Ok(bytes.len())
    }

    fn flush(&mut self) -> io::Result<()> {
        Ok(())
    }
}

/// A group in the response: Prometheus' fields, and two of ours.
#[derive(Serialize)]
struct Listed {
    #[serde(flatten)]
    status: GroupStatus,
    /// The node that evaluates the group. It is set only in a cluster.
    #[serde(skip_serializing_if = "Option::is_none")]
    leader: Option<String>,
    #[serde(skip_serializing_if = "Tenant::is_operator")]
    tenant: Tenant,
}

#[derive(Default, Serialize)]
#[serde(rename_all = "camelCase")]
struct Page {
    groups: Vec<Listed>,
    #[serde(skip_serializing_if = "Option::is_none")]
    group_next_token: Option<String>,
}

#[derive(Serialize)]
struct Envelope<T> {
    status: &'static str,
    data: T,
    #[serde(skip_serializing_if = "Vec::is_empty")]
    warnings: Vec<String>,
}

impl ResponseMemory {
    /// Serializes `value` after counting its length against the memory limit of the requesting
    /// tenant. The JSON may have many megabytes, so call this on a helper thread.
    fn encode(mut self, value: impl Serialize) -> Result<Vec<u8>, ApiError> {
        let mut length = Length(0);
        serde_json::to_writer(&mut length, &value).expect("texts and numbers are JSON");
        self.of_caller.grow(length.0).map_err(reject)?;

        let mut json = Vec::with_capacity(length.0);
        serde_json::to_writer(&mut json, &value).expect("texts and numbers are JSON");
        Ok(json)
    }

    fn reply(self, data: impl Serialize, warnings: Vec<String>) -> Result<RulerReply, ApiError> {
        let json = self.encode(Envelope { status: "success", data, warnings })?;
        let body = String::from_utf8(json).expect("JSON is UTF-8");
        Ok(RulerReply { status: 200, content_type: JSON, body })
    }
}

impl Gathered {
    fn into_rules(self, wanted: &RulesFilter) -> Result<RulerReply, ApiError> {
        let Self { groups, warnings, memory } = self;
        let filter = filter_of(wanted)?;

        let mut page = Page::default();
        for (id, listed) in groups {
            let status = filter.apply(listed.status);
            let status =
                status.map_err(|why| ApiError::bad_parameter("match[]", &why.to_string()))?;
            let Some(status) = status else { continue };

            if wanted.groups_max == Some(page.groups.len()) {
                page.group_next_token = Some(digest(&id));
                break;
            }
            page.groups.push(Listed { status, ..listed });
        }
        memory.reply(page, warnings)
    }

    fn into_alerts(self) -> Result<RulerReply, ApiError> {
        let Self { groups, mut warnings, memory } = self;
        let rules = groups.values().flat_map(|listed| &listed.status.rules);
        let failing = rules.filter(|rule| rule.alerting.is_some() && rule.health == Health::Err);
        if let count @ 1.. = failing.count() {
            warnings.push(format!("alerts may be missing: {count} alerting rules are failing"));
        }

        let rules = groups.into_values().flat_map(|listed| listed.status.rules);
        let alerts: Vec<_> = rules.filter_map(|rule| rule.alerting?.alerts).flatten().collect();
        memory.reply(BTreeMap::from([("alerts", alerts)]), warnings)
    }
}

impl Manager {
    pub(crate) async fn list_rules(
        &self,
        tenant: &Tenant,
        wanted: RulesFilter,
    ) -> Result<RulerReply, ApiError> {
        let gathered = self.gather(tenant, &wanted).await?;
        self.offload_response(move || gathered.into_rules(&wanted)).await
    }

    pub(crate) async fn list_alerts(&self, tenant: &Tenant) -> Result<RulerReply, ApiError> {
        let gathered = self.gather(tenant, &RulesFilter::default()).await?;
        self.offload_response(move || gathered.into_alerts()).await
    }

    /// Responds to `/api/v1/alertmanagers`. A tenant gets empty lists, since the URLs may name
    /// other tenants.
    pub(crate) fn list_alertmanagers(&self, tenant: &Tenant) -> RulerReply {
        let all = self.alertmanagers.borrow();
        let list = |urls_of: fn(&Found) -> &[Url]| {
            let urls = all.iter().filter(|_| tenant.is_operator()).flat_map(urls_of);
            let urls = btree::set(urls.map(Url::to_string));
            Vec::from_iter(urls.iter().map(|url| json!({ "url": url })))
        };
        let data = json!({
            "activeAlertmanagers": list(|found| &found.active),
            "droppedAlertmanagers": list(|found| &found.dropped),
        });

        let body =
            serde_json::to_string(&Envelope { status: "success", data, warnings: Vec::new() });
        RulerReply { status: 200, content_type: JSON, body: body.expect("texts are JSON") }
    }

    /// For a peer's request: the status of those `groups` that this node evaluates, as the JSON of
    /// a [`NodeStatus`].
    pub(crate) async fn status_for_peer(
        &self,
        groups: BTreeSet<GroupId>,
    ) -> Result<Vec<u8>, ApiError> {
        // The response counts against the memory of the tenant whose API request the peer is
        // serving, but the peer does not name that tenant. So it is inferred: it is the tenant to
        // which all the groups belong, or else the administrator, who alone can list several
        // tenants' groups.
        let ends =
            groups.first().zip(groups.last()).filter(|(first, last)| first.tenant == last.tenant);
        let caller = ends.map(|(first, _)| first.tenant.clone()).unwrap_or_default();

        let mut memory = self.charge_rules(&caller, &groups)?;
        let status =
            self.local_status(StatusRequest { groups, alerts_of: None }, &mut memory).await?;
        self.offload_response(move || memory.encode(status)).await
    }

    fn charge_rules(
        &self,
        caller: &Tenant,
        wanted: &BTreeSet<GroupId>,
    ) -> Result<ResponseMemory, ApiError> {
        let groups = self.groups.borrow();
        let bytes = wanted.iter().filter_map(|id| Some(groups.get(id)?.status_bytes())).sum();
        Ok(ResponseMemory {
            of_caller: self.pools.charge_request(caller, bytes)?,
            of_alerts: Vec::new(),
        })
    }

    async fn local_status(
        &self,
        wanted: StatusRequest,
        memory: &mut ResponseMemory,
    ) -> Result<NodeStatus, ApiError> {
        let wanted = Arc::new(wanted);
        let message =
            |reply| NodeMessage::Ruler(Box::new(RulerMessage::Status(Arc::clone(&wanted), reply)));
        let by_core = self.env.core.port.call_all(message).await;
        let by_core = by_core.map_err(|Gone| ApiError::unavailable("the node is stopping", 1))?;

        let problems = texts(&self.env.core.problems.lasting(), Topic::Rules);
        let mut status = NodeStatus { problems, ..NodeStatus::default() };
        for (id, listing) in by_core.into_iter().flatten() {
            status.groups.push((id, listing.status));
            status.rules_without_alerts += listing.rules_without_alerts;
            memory.of_alerts.push(listing.memory);
        }
        Ok(status)
    }

    /// Asks all peers for the status of the `wanted` groups. A response that exceeds the requesting
    /// tenant's memory limit is treated like a peer that does not respond.
    async fn peers_status(
        &self,
        wanted: &BTreeSet<GroupId>,
        memory: &mut ResponseMemory,
    ) -> Vec<(Arc<str>, NodeStatus)> {
        let mut nodes = Vec::new();
        if wanted.is_empty() {
            return nodes;
        }

        let mut responses = self.ask_peers(&PeerRequest::Status(wanted.clone())).await;
        responses.retain(|(_, json)| memory.of_caller.grow(PARSED_PER_BYTE * json.len()).is_ok());
        for (node, json) in responses {
            let status = self.offload_response(move || serde_json::from_slice(&json).ok()).await;
            nodes.extend(status.map(|status| (node, status)));
        }
        nodes
    }

    /// The groups that a request selects by their names.
    fn select(&self, tenant: &Tenant, filter: &RulesFilter) -> Result<BTreeSet<GroupId>, ApiError> {
        let allows = |names: &[String], name| names.is_empty() || names.contains(name);
        let groups = self.groups.borrow();
        let own = groups.keys().filter(|id| tenant.is_operator() || id.tenant == *tenant);
        let named =
            own.filter(|id| allows(&filter.files, &id.file) && allows(&filter.groups, &id.name));

        let is_earlier =
            |id: &&GroupId| filter.token.as_ref().is_some_and(|token| digest(id) != *token);
        let selected = btree::set(named.skip_while(is_earlier).cloned());
        if filter.token.is_some() && selected.is_empty() {
            let why = "its group does not exist any more: begin with the first page";
            return Err(ApiError::bad_parameter("group_next_token", why));
        }
        Ok(selected)
    }

    /// Collects the status of the groups that `filter` selects from the nodes that evaluate them,
    /// with the warnings for the API response.
    async fn gather(&self, tenant: &Tenant, filter: &RulesFilter) -> Result<Gathered, ApiError> {
        let definitions = Arc::clone(&self.groups.borrow());
        let mut wanted = self.select(tenant, filter)?;
        let mut memory = self.charge_rules(tenant, &wanted)?;
        let mut nodes = self.peers_status(&wanted, &mut memory).await;

        let wants_alerts = !filter.excludes_alerts && filter.is_alerting != Some(false);
        let named = (!filter.rules.is_empty()).then(|| filter.rules.iter().cloned().collect());
        let alerts_of = if wants_alerts { named } else { Some(BTreeSet::new()) };
        let request = StatusRequest { groups: wanted.clone(), alerts_of };
        nodes.push((self.me().into(), self.local_status(request, &mut memory).await?));

        let mut warnings = Vec::new();
        let left_out: usize = nodes.iter().map(|(_, status)| status.rules_without_alerts).sum();
        if wants_alerts && left_out > 0 {
            warnings.push(format!(
                "the alerts of {left_out} rules are left out for lack of memory: select fewer \
                 rules, or raise memory.limit"
            ));
        }

        let mut groups = BTreeMap::<GroupId, Listed>::new();
        for (node, NodeStatus { groups: led, problems, .. }) in nodes {
            warnings.extend(problems.into_iter().filter(|_| tenant.is_operator()));
            for (id, status) in led {
                // Two nodes may report the same group. One of them may be cut off from the cluster
                // or may have just taken the group over, so the report with fewer errors is used,
                // or else the newer one.
                if groups.get(&id).is_none_or(|other| rank(&other.status) < rank(&status)) {
                    let leader = self.node.shared_store().map(|_| node.to_string());
                    groups.insert(id.clone(), Listed { status, leader, tenant: id.tenant });
                }
            }
        }

        wanted.retain(|id| !groups.contains_key(id));
        if let Some(first) = wanted.first() {
            warnings.push(format!(
                "the state and the alerts of {} rule groups, such as {:?}, are missing: they are \
                 starting, or their leaders do not respond",
                wanted.len(),
                first.name
            ));
        }

        let interval_ms = self.env.settings.interval_ms;
        let add_unknown = move || {
            for id in wanted {
                let status = GroupStatus::unknown(&definitions[&id], &id.file, interval_ms);
                groups.insert(id.clone(), Listed { status, leader: None, tenant: id.tenant });
            }
            Gathered { groups, warnings, memory }
        };
        Ok(self.offload_response(add_unknown).await)
    }
}

/// Higher for the report with fewer errors, and then for the more recent one.
fn rank(status: &GroupStatus) -> (usize, &str) {
    (status.rules.iter().filter(|rule| rule.last_error.is_empty()).count(), &status.last_evaluation)
}

fn filter_of(wanted: &RulesFilter) -> Result<Filter, ApiError> {
    let invalid = |why: String| ApiError::bad_parameter("match[]", &why);
    let selector = |text: &String| {
        let matchers = parse_selector(text).map_err(|why| invalid(why.to_string()))?;
        Selector::new(&matchers).map_err(|why| invalid(why.to_string()))
    };

    let kind = |is_alerting| if is_alerting { RuleKind::Alerting } else { RuleKind::Recording };
    Ok(Filter {
        kind: wanted.is_alerting.map(kind),
        rule_names: wanted.rules.clone(),
        selectors: wanted.selectors.iter().map(selector).collect::<Result<_, _>>()?,
        exclude_alerts: wanted.excludes_alerts,
        ..Filter::default()
    })
}
