//! Which cluster a store belongs to.
//!
//! The first node writes a random id under `_cluster/`, and every data directory remembers it. So a
//! node notices when it is pointed at the store of another cluster, or at an empty one.

use std::fmt;
use std::str::FromStr;

use m3_io::{blocking, boxed, time};
use m3_metric::Timestamp;
use serde_json::{Value, json};

use super::{Change, Compare, Kv, Versioned};
use crate::Error;

pub const ENVIRONMENT: &str = "default_env";

/// The random id of a cluster. Written as 32 hexadecimal digits.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash, PartialOrd, Ord)]
pub struct ClusterId(pub [u8; 16]);

impl fmt::Display for ClusterId {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{:032x}", u128::from_be_bytes(self.0))
    }
}

impl FromStr for ClusterId {
    type Err = std::num::ParseIntError;

    fn from_str(text: &str) -> Result<Self, Self::Err> {
        u128::from_str_radix(text, 16).map(|number| Self(number.to_be_bytes()))
    }
}

/// The key of an environment's cluster id.
#[must_use]
pub fn key_of(environment: &str) -> String {
    format!("_cluster/{environment}")
}

/// The id in the document.
pub(super) fn parse(key: &str, stored: &Versioned) -> Result<ClusterId, Error> {
    let document: Option<Value> = serde_json::from_slice(&stored.value).ok();
    let id = document.as_ref().and_then(|document| document["id"].as_str()?.parse().ok());
    if document.is_some_and(|document| document["restoring"].is_string()) {
        let reason = "m3ring kv restore has not finished; run it again if it failed".to_owned();
        return Err(Error::Rejected { reason });
    }

    id.ok_or_else(|| Error::BadDocument {
        key: key.to_owned(),
        reason: "the cluster id is missing".to_owned(),
    })
}

/// The cluster id in the store; `None` if no cluster was founded yet. Fails with
/// [`Error::OtherCluster`] if it differs from `known`.
#[boxed]
pub async fn find(
    kv: &dyn Kv,
    environment: &str,
    known: Option<ClusterId>,
) -> Result<Option<ClusterId>, Error> {
    let key = key_of(environment);
    let found = kv.get(&key).await?.map(|stored| parse(&key, &stored)).transpose()?;
    match known {
        Some(known) if found != Some(known) => Err(Error::OtherCluster { known, found }),
        _ => Ok(found),
    }
}

/// The cluster id. Generates one if the store has none, unless `known` shows that it had one.
pub(super) async fn decide(
    kv: &dyn Kv,
    environment: &str,
    known: Option<ClusterId>,
) -> Result<ClusterId, Error> {
    let key = key_of(environment);
    loop {
        if let Some(found) = find(kv, environment, known).await? {
            return Ok(found);
        }

        let random = blocking::random()
            .map_err(|error| Error::io("/dev/urandom".as_ref(), "read", error))?;
        let (id, rest) = random.split_first_chunk().expect("there are 32 bytes");
        let rest = rest.first_chunk().expect("there are 32 bytes");
        let document = json!({
            "id": ClusterId(*id).to_string(),
            "digestKey": ClusterId(*rest).to_string(),
            "created": Timestamp(time::wall_ns()).to_string(),
        });
        let then = vec![Change::set(key.as_str(), document.to_string())];

        // If another node wins the race, the next iteration reads its id.
        match kv.txn(vec![Compare::version(key.as_str(), 0)], then).await {
            Ok(_) | Err(Error::InDoubt { .. }) => {}
            Err(error) => return Err(error),
        }
    }
}
