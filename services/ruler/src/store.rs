//! The rule groups in the KV store (`cluster/FORMAT.md`): a document for each namespace of the
//! configuration API, and in a cluster one for all rule files, so that they change together.

use flate2::Compression;
use flate2::read::{GzDecoder, GzEncoder};
use m3_cluster::Kv;
use m3_cluster::kv::{Change, Compare};
use m3_cluster::limits::CAS_ATTEMPTS_MAX;
use m3_io::run_blocking;
use m3_metric::{Hex, Tenant};
use m3_ruler::file::{written_groups, written_name};
use m3_ruler::limits::FILE_BYTES_MAX;
use m3_state::settings::rule_files::{Namespace, RuleFilesError};
use serde::{Deserialize, Serialize};
use sha2::{Digest, Sha256};
use std::collections::BTreeMap;
use std::io::Read;

/// The name of the document of the rule files.
pub(crate) const FILES: &str = "files";
/// A compressed document must fit into a request to etcd.
const DOCUMENT_BYTES_MAX: usize = 1 << 20;
/// JSON takes at most six bytes for one of YAML.
const JSON_BYTES_MAX: u64 = 8 * FILE_BYTES_MAX as u64;

#[derive(Debug, thiserror::Error)]
pub(crate) enum StoreError {
    #[error(transparent)]
    Kv(#[from] m3_cluster::Error),
    #[error(transparent)]
    Rules(#[from] RuleFilesError),
    #[error("a stored document of rule groups cannot be read: {0}")]
    Document(#[from] std::io::Error),
    #[error(
        "the groups have {0} bytes when compressed. The limit is {DOCUMENT_BYTES_MAX} for a \
         namespace, and for all rule files of a cluster"
    )]
    TooLarge(usize),
    #[error("others keep changing these groups: try again")]
    Conflict,
}

#[derive(Clone, Debug, Default, PartialEq, Serialize, Deserialize)]
#[serde(default)]
pub(crate) struct Document {
    pub(crate) tenant: Tenant,
    pub(crate) namespaces: Vec<Namespace>,
    /// For the rule files: the nodes that have any, each with a digest of its own.
    pub(crate) nodes: BTreeMap<String, String>,
}

/// A digest that users cannot make collide.
pub(crate) fn digest(value: &impl Serialize) -> String {
    let json = serde_json::to_vec(value).expect("texts are JSON");
    Hex(&Sha256::digest(json)[..16]).to_string()
}

/// The name of a file without its directory, in which nodes may differ.
pub(crate) fn base_name(file: &Namespace) -> &str {
    file.name.rsplit_once('/').map_or(&file.name, |(_, name)| name)
}

/// A digest of the names and contents of files, wherever a node keeps them.
pub(crate) fn digest_of_texts(files: &[Namespace]) -> String {
    digest(&Vec::from_iter(files.iter().map(|file| (base_name(file), &file.yaml))))
}

impl Document {
    pub(crate) fn decode(bytes: &[u8]) -> Result<Self, StoreError> {
        let mut json = Vec::with_capacity(JSON_BYTES_MAX.min(decoded_bytes(bytes).into()) as usize);
        GzDecoder::new(bytes).take(JSON_BYTES_MAX).read_to_end(&mut json)?;
        Ok(serde_json::from_slice(&json).map_err(std::io::Error::other)?)
    }

    /// `None` for a document without groups, which is not stored.
    fn encode(&self) -> Result<Option<Vec<u8>>, StoreError> {
        let json = serde_json::to_vec(self).expect("texts are JSON");
        let mut bytes = Vec::new();
        GzEncoder::new(&json[..], Compression::default()).read_to_end(&mut bytes)?;

        if bytes.len() > DOCUMENT_BYTES_MAX {
            return Err(StoreError::TooLarge(bytes.len()));
        }
        Ok((!self.namespaces.is_empty()).then_some(bytes))
    }

    /// Deletes the rule files if no node has any.
    pub(crate) fn delete_if_unclaimed(&mut self) {
        if self.nodes.is_empty() {
            self.namespaces.clear();
        }
    }
}

/// The length of a stored document's JSON, with which gzip ends.
pub(crate) fn decoded_bytes(stored: &[u8]) -> u32 {
    stored.last_chunk().copied().map_or(0, u32::from_le_bytes)
}

/// The name and the text of each group in a namespace of the configuration API.
pub(crate) fn named_groups(namespace: &Namespace) -> Result<Vec<(String, String)>, StoreError> {
    let texts = written_groups(&namespace.yaml);
    let named =
        texts.and_then(|texts| texts.map(|text| Some((written_name(&text)?, text))).collect());
    named.ok_or_else(|| std::io::Error::other("its YAML has an unknown layout").into())
}

/// Applies `edit` to the document at `key`, on a helper thread and without losing the changes of
/// other nodes. Returns the document as it is now, and whether it has changed.
pub(crate) async fn change(
    kv: &dyn Kv,
    key: &str,
    edit: impl Fn(&mut Document) -> Result<(), StoreError> + Clone + Send + 'static,
) -> Result<(Document, bool), StoreError> {
    for _ in 0..CAS_ATTEMPTS_MAX {
        let stored = kv.get(key).await?;
        let unchanged = Compare::version(key, stored.as_ref().map_or(0, |one| one.version));
        let bytes = stored.map(|one| one.value.to_vec());

        let edit = edit.clone();
        let edited = run_blocking(move || {
            let before =
                bytes.map(|bytes| Document::decode(&bytes)).transpose()?.unwrap_or_default();
            let mut after = before.clone();
            edit(&mut after)?;
            let is_changed = after != before;
            drop(before);
            let encoded = is_changed.then(|| after.encode()).transpose()?;
            Ok::<_, StoreError>((after, encoded))
        });

        let (document, encoded) = edited.await?;
        let Some(encoded) = encoded else { return Ok((document, false)) };
        let change = encoded.map_or_else(|| Change::delete(key), |bytes| Change::set(key, bytes));
        if kv.txn(vec![unchanged], vec![change]).await?.is_done {
            return Ok((document, true));
        }
    }
    Err(StoreError::Conflict)
}
