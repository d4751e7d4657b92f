//! The document in each namespace's directory of block files: its number, name and options.
//!
//! The KV is authoritative. But if it is lost, the numbered directories would go to whichever
//! namespaces are created next, and months be taken for years. So a node that finds documents and
//! no KV restores the namespaces from them (shard/BLOCKS.md, "The namespace's document").

use super::NUMBERS_KEY;
use super::retention_rules::assume_downsampled;
use m3_bucket::directory::Record;
use m3_cluster::admin::restore_registry;
use m3_cluster::{Error, Kv, NamespaceMetadata, Registry};
use m3_dbnode::catalog::{DeletionRecord, NamespaceKind, NamespaceNumbers};
use m3_io::{Semaphore, file};
use m3_metric::{NamespaceId, Span};
use m3_shard::block;
use m3_shard::volumes::NAMESPACE_FILE;
use serde_json::{Value, json};
use std::cell::RefCell;
use std::collections::BTreeMap;
use std::path::{Path, PathBuf};

/// The version of the documents.
const VERSION: u64 = 1;
/// Larger documents are not read.
const BYTES_MAX: u64 = 1 << 20;

/// The documents of all numbers that are in use.
fn documents(registered: &[NamespaceMetadata], numbers: &NamespaceNumbers) -> BTreeMap<u32, Value> {
    let document = |number: u32, state: &str, more: Value| {
        let mut document = json!({ "version": VERSION, "number": number, "state": state });
        let all = document.as_object_mut();
        let more = more.as_object();
        if let Some((all, more)) = all.zip(more) {
            all.extend(more.clone());
        }
        (number, document)
    };

    let mut all = BTreeMap::new();
    for namespace in registered {
        let Some(number) = numbers.by_name.get(&namespace.name) else { continue };
        let more = json!({ "name": namespace.name, "options": namespace.options.to_canonical() });
        all.extend([document(*number, "registered", more)]);
    }

    all.extend(numbers.implicit.map(|number| document(number, "implicit", json!({}))));
    let inputs = |(inputs, of)| document(inputs, "inputs", json!({ "of": of }));
    all.extend(numbers.inputs.map(inputs));

    for deleted in &numbers.deleted {
        let DeletionRecord { name, number, kind, .. } = deleted;
        let is_aggregated = kind.is_aggregated;
        let block_ns = kind.block.0;
        let more = json!({ "name": name, "aggregated": is_aggregated, "blockSizeNanos": block_ns });
        all.extend([document(*number, "deleted", more)]);
        all.extend(deleted.inputs.map(|number| inputs((number, deleted.number))));
    }

    all
}

/// The namespaces that are recovered from their documents.
#[derive(Debug, Default)]
struct Recovered {
    namespaces: serde_json::Map<String, Value>,
    numbers: NamespaceNumbers,
}

impl Recovered {
    /// Adds a document; `None` if it cannot be understood.
    fn add(&mut self, document: &Value) -> Option<()> {
        let number = |name: &str| u32::try_from(document[name].as_u64()?).ok();
        let own = number("number")?;
        let name = || document["name"].as_str().map(str::to_owned);

        match document["state"].as_str()? {
            "registered" => {
                self.namespaces.insert(name()?, document["options"].clone());
                self.numbers.by_name.insert(name()?, own);
            }
            "implicit" => self.numbers.implicit = Some(own),
            "inputs" => {
                let of = number("of")?;
                let deleted = self.numbers.deleted.iter_mut().find(|deleted| deleted.number == of);
                match deleted {
                    Some(deleted) => deleted.inputs = Some(own),
                    None => self.numbers.inputs = Some((own, of)),
                }
            }
            "deleted" => {
                let block = Span(document["blockSizeNanos"].as_i64()?);
                let kind =
                    NamespaceKind { is_aggregated: document["aggregated"].as_bool()?, block };
                let deleted =
                    DeletionRecord { name: name()?, number: own, kind, inputs: None, since_ms: 0 };
                self.numbers.deleted.push(deleted);
            }
            _ => return None,
        }

        self.numbers.next = self.numbers.next.max(own.checked_add(1)?);
        Some(())
    }
}

/// Restores the namespaces of a node without KV from the documents below `blocks`.
pub(super) async fn restore(kv: &dyn Kv, blocks: &Path) -> Result<(), Error> {
    let mut found = Recovered {
        numbers: NamespaceNumbers { implicit: None, ..NamespaceNumbers::default() },
        ..Recovered::default()
    };
    for (path, document) in read_all(blocks).await.map_err(|error| unreadable(blocks, error))? {
        let is_known = document["version"].as_u64() == Some(VERSION);
        if !is_known || found.add(&document).is_none() {
            tracing::warn!(path, "the namespace's document cannot be understood and is ignored");
        }
    }

    let Recovered { namespaces, numbers } = found;
    if numbers.by_name.is_empty() && numbers.deleted.is_empty() {
        return Ok(());
    }

    let names: Vec<_> = namespaces.keys().cloned().collect();
    let registry = Registry::from_json(&json!({ "namespaces": namespaces }));
    let registry = registry.map_err(|error| Error::BadDocument {
        key: format!("{}/*/{NAMESPACE_FILE}", blocks.display()),
        reason: format!("{error}; remove the document to begin without its namespace"),
    })?;

    // Numbers first: without them the registry would give the directories to others.
    kv.set(NUMBERS_KEY, numbers.encode()).await?;
    restore_registry(kv, &registry).await?;
    if is_attached(blocks).await {
        assume_downsampled(kv, numbers.by_name.values().copied()).await?;
    }
    tracing::warn!(
        namespaces = names.join(", "),
        "the KV (kv/store.kv) is missing: the namespaces are restored from the documents beside \
         their block files. Placements, topics and rules are lost. Each namespace can be created \
         again, with other options, and keeps its data"
    );
    Ok(())
}

/// Whether `m3ring bucket attach` has made the data directory with these `blocks`.
async fn is_attached(blocks: &Path) -> bool {
    let Some(data_dir) = blocks.parent() else { return false };
    matches!(Record::read(data_dir).await, Ok(Some(record)) if !record.attached.is_empty())
}

fn unreadable(path: &Path, reason: std::io::Error) -> Error {
    Error::Io { path: path.to_owned(), action: "list the namespaces in", reason }
}

/// The documents below `blocks` with their paths, those of deleted namespaces before all others.
async fn read_all(blocks: &Path) -> std::io::Result<Vec<(String, Value)>> {
    let mut all = Vec::new();
    if !file::exists(blocks).await? {
        return Ok(all);
    }

    for entry in file::list_dir(blocks).await? {
        let Ok(number) = entry.name.parse().map(NamespaceId) else { continue };
        let path = block::directory(blocks, number).join(NAMESPACE_FILE);
        if file::exists(&path).await? {
            let bytes = file::read_file(&path, BYTES_MAX).await?;
            let document: Value = serde_json::from_slice(&bytes).unwrap_or_default();
            let is_own = document["number"].as_u64() == Some(number.0.into());
            let document = if is_own { document } else { Value::Null };
            all.push((path.display().to_string(), document));
        }
    }

    all.sort_by_key(|(path, document)| (document["state"] != "deleted", path.clone()));
    Ok(all)
}

pub(super) struct DocumentWriter {
    blocks_dir: PathBuf,
    /// The documents that are known to be on disk.
    written: RefCell<BTreeMap<u32, Value>>,
    /// Held during a write, because writers of a file share its temporary name.
    writing: Semaphore,
}

impl DocumentWriter {
    pub(super) fn new(blocks_dir: PathBuf) -> Self {
        Self { blocks_dir, written: RefCell::default(), writing: Semaphore::new(1) }
    }

    /// Writes the changed documents durably. Nothing depends on them while the KV exists, so a
    /// failure is only logged, and the next call retries.
    pub(super) async fn write(
        &self,
        registered: &RefCell<Vec<NamespaceMetadata>>,
        numbers: &RefCell<NamespaceNumbers>,
    ) {
        let _one = self.writing.acquire(1).await;
        let wanted = documents(&registered.borrow(), &numbers.borrow());
        for (number, document) in &wanted {
            if self.written.borrow().get(number) == Some(document) {
                continue;
            }
            if let Err(error) = self.write_document(NamespaceId(*number), document).await {
                tracing::warn!(number, %error, "the document of a namespace is not written yet");
                return;
            }
            self.written.borrow_mut().insert(*number, document.clone());
        }

        self.written.borrow_mut().retain(|number, _| wanted.contains_key(number));
    }

    async fn write_document(&self, number: NamespaceId, document: &Value) -> std::io::Result<()> {
        let dir = block::directory(&self.blocks_dir, number);
        let path = dir.join(NAMESPACE_FILE);
        let bytes = format!("{document:#}\n").into_bytes();
        if file::exists(&path).await? && file::read_file(&path, BYTES_MAX).await? == bytes {
            return Ok(());
        }
        file::create_dir_all(&dir).await?;
        let written = file::replace_file(path, bytes).await;
        written.map_err(|error| std::io::Error::other(error.to_string()))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn registered() -> Vec<NamespaceMetadata> {
        let options = |aggregations: Value| {
            json!({
                "retentionOptions": { "retentionPeriodNanos": "172800000000000",
                    "blockSizeNanos": "7200000000000", "bufferFutureNanos": "120000000000",
                    "bufferPastNanos": "600000000000" },
                "aggregationOptions": { "aggregations": [aggregations] },
            })
        };

        let aggregated =
            json!({ "aggregated": true, "attributes": { "resolutionNanos": "60000000000" } });
        let all = json!({ "namespaces": {
            "a b": options(json!({ "aggregated": false })), "agg": options(aggregated) } });
        let registry = Registry::from_json(&all).unwrap();
        let metadata = |(name, options)| NamespaceMetadata { name, options };
        registry.namespaces.into_iter().map(metadata).collect()
    }

    /// Whatever is there when the KV is lost comes back, with its number.
    #[test]
    fn namespaces_come_back_from_their_documents() {
        let all = registered();
        let mut numbers = NamespaceNumbers::default();

        for registered in [&all[..], &all[1..], &all[..1], &all[..], &[]] {
            numbers.reconcile(registered, 0);
            let mut documents: Vec<_> = documents(registered, &numbers).into_values().collect();
            documents.sort_by_key(|document| document["state"] != "deleted");

            let mut found = Recovered {
                numbers: NamespaceNumbers { implicit: None, ..NamespaceNumbers::default() },
                ..Recovered::default()
            };
            documents.iter().for_each(|document| found.add(document).unwrap());

            let registry = Registry::from_json(&json!({ "namespaces": found.namespaces })).unwrap();
            let names: Vec<_> = registry.namespaces.keys().collect();
            assert_eq!(names, registered.iter().map(|n| &n.name).collect::<Vec<_>>());

            // The kinds follow from the registry. The last number may be of inputs that are gone.
            found.numbers.kinds.clone_from(&numbers.kinds);
            assert!((numbers.next - 1..=numbers.next).contains(&found.numbers.next));

            found.numbers.next = numbers.next;
            found.numbers.deleted.sort_by_key(|deleted| deleted.number);
            numbers.deleted.sort_by_key(|deleted| deleted.number);
            assert_eq!(found.numbers, numbers);
        }
    }

    /// The document that shard/BLOCKS.md describes, as version 1 has it.
    #[test]
    fn documents_of_version_1_are_read() {
        let text = r#"{ "version": 1, "number": 7, "state": "deleted", "name": "default",
            "aggregated": false, "blockSizeNanos": 7200000000000, "something": "new" }"#;
        let mut found = Recovered::default();
        found.add(&serde_json::from_str(text).unwrap()).unwrap();
        assert_eq!((found.numbers.next, found.numbers.deleted[0].number), (8, 7));
        assert_eq!(found.add(&json!({ "number": 7, "state": "other" })), None);
    }
}
