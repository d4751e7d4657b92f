//! The endpoints for topics and node-wide settings.

use serde_json::{Map, Value, json};

use m3_metric::quote::quote;

use super::{Admin, AdminError, AdminReply, AdminResult, Call};
use crate::documents::{NAMESPACES_SETTING, QUERY_LIMITS_SETTING};
use crate::documents::{parse, unreadable};
use crate::jsonpb::{self, Canonical};
use crate::limits::TOPIC_BYTES_MAX;
use crate::namespace::Registry;
use crate::query_limits::QueryLimits;
use crate::topic::{self, ADD_REQUEST, INIT_REQUEST, TOPIC, UPDATE_REQUEST, setting_message};
use crate::topology::level::{READ_LEVEL, ReadLevel, WRITE_LEVEL, WriteLevel};

fn reply(topic: &Map<String, Value>, version: u64) -> AdminReply {
    AdminReply::json(&json!({ "topic": topic, "version": version }))
}

/// The topic the request names, canonical, and its version.
async fn load(call: Call<'_>) -> Result<(Map<String, Value>, u64), AdminError> {
    let key = call.scope.topic_key(&call.request.topic);
    let stored = call.kv.get(&key).await?.ok_or_else(|| AdminError::not_found("key not found"))?;
    let topic =
        jsonpb::read(&parse(&key, &stored)?, &TOPIC).map_err(|error| unreadable(&key, &error))?;
    Ok((topic, stored.version))
}

/// Validates a topic and stores it if the current version is `version` (0: if there is none).
async fn store(call: Call<'_>, version: u64, topic: &Map<String, Value>) -> AdminResult {
    let document = serde_json::to_vec(topic).expect("a JSON map has only string keys");
    if document.len() > TOPIC_BYTES_MAX {
        return Err(AdminError::bad_request(format!(
            "the topic has {} bytes, and may have {TOPIC_BYTES_MAX}: use fewer consumers or filters",
            document.len()
        )));
    }
    topic::check(topic).map_err(AdminError::bad_request)?;

    let key = call.scope.topic_key(&call.request.topic);
    let version = call.kv.compare_and_set(&key, version, document).await?;
    Ok(reply(topic, version))
}

/// `GET /api/v1/topic`.
pub(super) async fn show(call: Call<'_>) -> AdminResult {
    let (topic, version) = load(call).await?;
    Ok(reply(&topic, version))
}

/// `POST /api/v1/topic/init`.
pub(super) async fn init(call: Call<'_>) -> AdminResult {
    let canonical = call.request.read(&INIT_REQUEST)?;
    let shards = canonical.uint("numberOfShards");
    let topic =
        json!({ "name": call.request.topic, "numberOfShards": shards, "consumerServices": [] });
    let topic = topic.as_object().expect("an object was just made");
    store(call, 0, topic).await
}

/// `POST /api/v1/topic`: adds a consumer.
pub(super) async fn add(call: Call<'_>) -> AdminResult {
    let canonical = call.request.read(&ADD_REQUEST)?;
    let added = canonical
        .object("consumerService")
        .ok_or_else(|| AdminError::bad_request("missing required field: consumerService"))?;
    let (mut topic, version) = load(call).await?;
    topic::add_consumer(&mut topic, added).map_err(AdminError::conflict)?;
    store(call, version, &topic).await
}

/// `PUT /api/v1/topic`: replaces the consumers.
pub(super) async fn update(call: Call<'_>) -> AdminResult {
    let canonical = call.request.read(&UPDATE_REQUEST)?;
    let (mut topic, _) = load(call).await?;
    let services = canonical.get("consumerServices").cloned().unwrap_or_else(|| json!([]));
    topic.insert("consumerServices".to_string(), services);
    let version = canonical.uint("version");
    if version == 0 {
        return Err(AdminError::bad_request("version: give the version that is replaced"));
    }
    store(call, u64::from(version), &topic).await
}

/// `DELETE /api/v1/topic`.
pub(super) async fn delete(call: Call<'_>) -> AdminResult {
    match call.kv.delete(&call.scope.topic_key(&call.request.topic)).await? {
        Some(_) => Ok(AdminReply::empty()),
        None => Err(AdminError::new(
            404,
            format!("error deleting service '{}': key not found", call.request.topic),
        )),
    }
}

/// What `POST /api/v1/kvstore` asks for.
struct SettingUpdate {
    key: String,
    value: Value,
    is_committed: bool,
}

impl SettingUpdate {
    /// Reads the body as Go does: field names are case-insensitive, and unknown ones are ignored.
    fn read(body: &[u8]) -> Result<Self, AdminError> {
        let Value::Object(fields) = jsonpb::parse(body)? else {
            return Err(AdminError::bad_request("the body is JSON, but not an object"));
        };

        let mut update = Self { key: String::new(), value: Value::Null, is_committed: false };
        let mut is_value_given = false;

        for (name, value) in fields {
            let expected = |what: &str| {
                AdminError::bad_request(format!(
                    "{name} is {what}, found {}",
                    quote(&value.to_string())
                ))
            };
            if name.eq_ignore_ascii_case("key") {
                update.key = value.as_str().ok_or_else(|| expected("a string"))?.to_string();
            } else if name.eq_ignore_ascii_case("commit") {
                let flag = if value.is_null() { Some(false) } else { value.as_bool() };
                update.is_committed = flag.ok_or_else(|| expected("true or false"))?;
            } else if name.eq_ignore_ascii_case("value") {
                update.value = value;
                is_value_given = true;
            }
        }

        if !is_value_given {
            return Err(AdminError::bad_request("value is missing: give the JSON to set"));
        }
        Ok(update)
    }
}

/// Rejects an unknown consistency level, since the nodes would silently fall back to their
/// configured one. An empty level asks for exactly that.
fn check_level(setting: &str, read: &Map<String, Value>) -> Result<(), AdminError> {
    let name = read.get("value").and_then(Value::as_str).filter(|name| !name.is_empty());
    let checked = match (setting, name) {
        (WRITE_LEVEL, Some(name)) => name.parse::<WriteLevel>().map(drop),
        (READ_LEVEL, Some(name)) => name.parse::<ReadLevel>().map(drop),
        _ => Ok(()),
    };
    checked.map_err(AdminError::bad_request)
}

impl Admin {
    /// `POST /api/v1/kvstore`: shows what a setting is and, if `commit` is true, sets it.
    pub(super) async fn write_setting(&self, call: Call<'_>) -> AdminResult {
        let SettingUpdate { key: setting, value, is_committed } =
            SettingUpdate::read(&call.request.body)?;
        let message = setting_message(&setting)
            .ok_or_else(|| AdminError::bad_request(format!("unsupported kvstore key {setting}")))?;
        let read = jsonpb::read(&value, message)?;
        if self.is_cluster {
            check_level(&setting, &read)?;
        }

        let is_registry = setting == NAMESPACES_SETTING;
        let is_limits = setting == QUERY_LIMITS_SETTING;
        if is_limits {
            QueryLimits::read(&read).map_err(AdminError::bad_request)?;
        }

        let document = if is_registry {
            Registry::from_json(&Value::Object(read)).map_err(AdminError::bad_request)?.to_json()
        } else {
            Value::Object(read)
        };

        let key = call.scope.setting_key(&setting);
        // A value that cannot be read is shown as none, so that it can be replaced.
        let old = call.kv.get(&key).await?.and_then(|stored| parse(&key, &stored).ok());
        let old = old.map_or(json!({}), |old| jsonpb::without_defaults(&old, message));
        let version = if is_committed {
            call.kv.set(&key, document.to_string().into_bytes()).await?
        } else {
            0
        };
        let shown = json!({ "key": setting, "old": old, "new": value, "version": version });
        let changed = is_committed && (is_registry || is_limits);
        Ok(AdminReply::json(&shown).changed(changed))
    }
}
