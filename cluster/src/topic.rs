//! Topics and node-wide settings: small documents that are stored and shown. Pure.
//!
//! A topic tells a producer which services consume its data. The settings are the keys that
//! operators may write through M3's `kvstore` endpoint.

use serde_json::{Map, Value};

use crate::documents::{NAMESPACES_SETTING, QUERY_LIMITS_SETTING};
use crate::jsonpb::Kind::{Bool, Double, Enum, Int64, List, Text, Texts, UInt32};
use crate::jsonpb::{Canonical, Kind, MessageSchema, field};
use crate::namespace::REGISTRY;

/// The topic if no `Topic-Name` is given.
pub const TOPIC_DEFAULT: &str = "aggregated_metrics";

/// `POST /api/v1/topic/init`.
pub const INIT_REQUEST: MessageSchema =
    MessageSchema { name: "admin.TopicInitRequest", fields: &[field("numberOfShards", UInt32)] };

/// `POST /api/v1/topic`.
pub const ADD_REQUEST: MessageSchema = MessageSchema {
    name: "admin.TopicAddRequest",
    fields: &[field("consumerService", Kind::MessageSchema(&CONSUMER_SERVICE))],
};

/// `PUT /api/v1/topic`.
pub const UPDATE_REQUEST: MessageSchema = MessageSchema {
    name: "admin.TopicUpdateRequest",
    fields: &[field("consumerServices", List(&CONSUMER_SERVICE)), field("version", UInt32)],
};

/// The document in the store.
pub const TOPIC: MessageSchema = MessageSchema {
    name: "topicpb.Topic",
    fields: &[
        field("name", Text),
        field("numberOfShards", UInt32),
        field("consumerServices", List(&CONSUMER_SERVICE)),
    ],
};

/// The consumption type of a consumer that gives none; M3 rejects it.
const UNKNOWN: &str = "UNKNOWN";

const CONSUMER_SERVICE: MessageSchema = MessageSchema {
    name: "topicpb.ConsumerService",
    fields: &[
        field("serviceId", Kind::MessageSchema(&SERVICE_ID)),
        field("consumptionType", Enum(&[UNKNOWN, "SHARED", "REPLICATED"])),
        field("messageTtlNanos", Int64),
        field("filters", Kind::MessageSchema(&FILTERS)),
    ],
};

const SERVICE_ID: MessageSchema = MessageSchema {
    name: "topicpb.ServiceID",
    fields: &[field("name", Text), field("environment", Text), field("zone", Text)],
};

const FILTERS: MessageSchema = MessageSchema {
    name: "topicpb.Filters",
    fields: &[
        field("storagePolicyFilter", Kind::MessageSchema(&STORAGE_POLICY_FILTER)),
        field("percentageFilter", Kind::MessageSchema(&PERCENTAGE_FILTER)),
        field("shardSetFilter", Kind::MessageSchema(&SHARD_SET_FILTER)),
        field("routingPolicyFilter", Kind::MessageSchema(&ROUTING_POLICY_FILTER)),
    ],
};

const STORAGE_POLICY_FILTER: MessageSchema = MessageSchema {
    name: "topicpb.StoragePolicyFilter",
    fields: &[field("storagePolicies", Texts)],
};

const PERCENTAGE_FILTER: MessageSchema =
    MessageSchema { name: "topicpb.PercentageFilter", fields: &[field("percentage", Double)] };

const SHARD_SET_FILTER: MessageSchema =
    MessageSchema { name: "topicpb.ShardSetFilter", fields: &[field("shardSet", Text)] };

const ROUTING_POLICY_FILTER: MessageSchema = MessageSchema {
    name: "topicpb.RoutingPolicyFilter",
    fields: &[field("allowedTrafficTypes", Texts), field("isDefault", Bool)],
};

const TEXT_SETTING: MessageSchema =
    MessageSchema { name: "commonpb.StringProto", fields: &[field("value", Text)] };

const INTEGER_SETTING: MessageSchema =
    MessageSchema { name: "commonpb.Int64Proto", fields: &[field("value", Int64)] };

const QUERY_LIMITS: MessageSchema = MessageSchema {
    name: "kvpb.QueryLimits",
    fields: &[
        field("maxRecentlyQueriedSeriesBlocks", Kind::MessageSchema(&QUERY_LIMIT)),
        field("maxRecentlyQueriedSeriesDiskBytesRead", Kind::MessageSchema(&QUERY_LIMIT)),
        field("maxRecentlyQueriedSeriesDiskRead", Kind::MessageSchema(&QUERY_LIMIT)),
        field("maxRecentlyQueriedMetadataRead", Kind::MessageSchema(&QUERY_LIMIT)),
    ],
};

const QUERY_LIMIT: MessageSchema = MessageSchema {
    name: "kvpb.QueryLimit",
    fields: &[
        field("limit", Int64),
        field("lookbackSeconds", Int64),
        field("forceExceeded", Bool),
        field("forceWaited", Bool),
    ],
};

/// The message of the setting's value, if M3 knows the setting.
#[must_use]
pub fn setting_message(key: &str) -> Option<&'static MessageSchema> {
    Some(match key {
        NAMESPACES_SETTING => &REGISTRY,
        "m3db.node.encoders-per-block-limit" | "m3db.node.cluster-new-series-insert-limit" => {
            &INTEGER_SETTING
        }
        "m3db.client.write-consistency-level"
        | "m3db.client.read-consistency-level"
        | "m3db.client.bootstrap-consistency-level" => &TEXT_SETTING,
        QUERY_LIMITS_SETTING => &QUERY_LIMITS,
        _ => return None,
    })
}

/// A service as M3 writes it in its texts, e.g. `[name: a, env: default_env, zone: embedded]`.
fn service_name(id: &Map<String, Value>) -> String {
    let name = id.text("name");
    let environment = id.text("environment");
    let zone = id.text("zone");
    format!("[name: {name}, env: {environment}, zone: {zone}]")
}

/// Why a topic is invalid, in M3's words. Consumers are named as M3 prints a service id.
#[derive(Debug, thiserror::Error)]
pub enum BadTopic {
    #[error("service {consumer} is already consuming the topic")]
    ConsumerExists { consumer: String },
    #[error("invalid topic: zero shards")]
    NoShards,
    #[error("invalid topic: a consumer service has no serviceId")]
    NoServiceId,
    #[error(
        "invalid consumption type in protobuf: {UNKNOWN}; {consumer} is to be SHARED or REPLICATED"
    )]
    ConsumptionType { consumer: String },
    #[error("invalid topic: duplicated consumer {consumer}")]
    DuplicateConsumer { consumer: String },
    #[error("invalid topic: {problem} for consumer {consumer}")]
    Filter { consumer: String, problem: &'static str },
}

/// Adds a canonical consumer to a canonical topic.
pub fn add_consumer(
    topic: &mut Map<String, Value>,
    service: &Map<String, Value>,
) -> Result<(), BadTopic> {
    let id = service.object("serviceId");
    if let Some(id) = id
        && topic.objects("consumerServices").any(|there| there.object("serviceId") == Some(id))
    {
        return Err(BadTopic::ConsumerExists { consumer: service_name(id) });
    }

    if let Some(services) = topic.get_mut("consumerServices").and_then(Value::as_array_mut) {
        services.push(Value::Object(service.clone()));
    }
    Ok(())
}

/// Validates a canonical topic as M3 does before it stores one.
pub fn check(topic: &Map<String, Value>) -> Result<(), BadTopic> {
    if topic.uint("numberOfShards") == 0 {
        return Err(BadTopic::NoShards);
    }

    let mut seen = Vec::new();
    for service in topic.objects("consumerServices") {
        let Some(id) = service.object("serviceId") else {
            return Err(BadTopic::NoServiceId);
        };

        let consumer = service_name(id);
        if service.text("consumptionType") == UNKNOWN {
            return Err(BadTopic::ConsumptionType { consumer });
        }
        if seen.contains(&id) {
            return Err(BadTopic::DuplicateConsumer { consumer });
        }

        seen.push(id);
        if let Some(problem) = service.object("filters").and_then(problem_of_filters) {
            return Err(BadTopic::Filter { consumer, problem });
        }
    }

    Ok(())
}

fn problem_of_filters(filters: &Map<String, Value>) -> Option<&'static str> {
    if filters.object("shardSetFilter").is_some_and(|filter| filter.text("shardSet").is_empty()) {
        return Some("empty shard set in filter");
    }

    let percentage = filters.object("percentageFilter").map(|filter| {
        let given = filter.get("percentage").and_then(Value::as_f64);
        given.unwrap_or(0.0)
    });
    if percentage.is_some_and(|percentage| percentage <= 0.0 || percentage >= 100.0) {
        return Some("invalid percentage in filter");
    }

    let policies = filters.object("storagePolicyFilter")?.texts("storagePolicies");
    if policies.is_empty() {
        return Some("empty storage policy filter");
    }
    policies.iter().any(String::is_empty).then_some("empty storage policy in filter")
}
