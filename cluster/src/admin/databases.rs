//! Databases for InfluxDB clients. They have no effect, but a client that has created one looks for
//! it in the list, and some write only if it is there.

use super::{AdminError, AdminReply, AdminRequest, AdminResult};
use crate::documents::unreadable;
use crate::kv::Kv;
use serde_json::json;

/// The key of the names, a JSON array.
pub const KEY: &str = "_m3ring/influx-databases";
const DATABASES_MAX: usize = 1000;
/// Bytes of a database's name.
const NAME_BYTES_MAX: usize = 256;

async fn load(kv: &dyn Kv) -> Result<(Vec<String>, u64), AdminError> {
    let Some(stored) = kv.get(KEY).await? else { return Ok((Vec::new(), 0)) };
    let names = serde_json::from_slice(&stored.value).map_err(|error| unreadable(KEY, &error))?;
    Ok((names, stored.version))
}

/// `CREATE DATABASE`: remembers the name in the request's `id`. Idempotent.
pub(super) async fn create(kv: &dyn Kv, request: &AdminRequest) -> AdminResult {
    let name = request.id.as_deref().filter(|name| !name.is_empty());
    let name = name.ok_or_else(|| AdminError::bad_request("the database has no name"))?;
    if name.len() > NAME_BYTES_MAX {
        let message = format!("the database's name is over {NAME_BYTES_MAX} bytes long");
        return Err(AdminError::bad_request(message));
    }

    let (mut names, version) = load(kv).await?;
    if !names.iter().any(|known| known == name) {
        if names.len() >= DATABASES_MAX {
            let message =
                format!("there are {DATABASES_MAX} databases, and no more can be created");
            return Err(AdminError::bad_request(message));
        }
        names.push(name.to_owned());
        kv.compare_and_set(KEY, version, json!(names).to_string().into_bytes()).await?;
    }
    Ok(AdminReply::json(&json!({ "results": [{ "statement_id": 0 }] })))
}

/// `SHOW DATABASES`.
pub(super) async fn show(kv: &dyn Kv) -> AdminResult {
    let (names, _) = load(kv).await?;
    let values: Vec<[String; 1]> = names.into_iter().map(|name| [name]).collect();
    let series = json!({ "name": "databases", "columns": ["name"], "values": values });
    Ok(AdminReply::json(&json!({ "results": [{ "statement_id": 0, "series": [series] }] })))
}

#[cfg(test)]
mod tests {
    use super::super::tests::execute;
    use super::*;
    use crate::admin::AdminRoute;
    use crate::kv::memory::MemoryKv;

    #[test]
    fn what_was_created_is_listed_once() {
        let kv = MemoryKv::default();
        let create = |name: &str| {
            let mut request = AdminRequest::new(AdminRoute::InfluxCreate);
            request.id = Some(name.to_owned());
            execute(&kv, request).status
        };

        let list = || {
            let body = execute(&kv, AdminRequest::new(AdminRoute::InfluxShow)).body;
            let response: serde_json::Value = serde_json::from_str(&body).unwrap();
            response["results"][0]["series"][0]["values"].clone()
        };
        assert_eq!(list(), json!([]));
        assert_eq!(["plant", "b", "plant"].map(create), [200; 3]);
        assert_eq!(list(), json!([["plant"], ["b"]]));
        assert_eq!((create(""), create(&"x".repeat(257))), (400, 400));

        (2..DATABASES_MAX).for_each(|number| assert_eq!(create(&number.to_string()), 200));
        assert_eq!((create("one too many"), create("b")), (400, 200));
    }
}
