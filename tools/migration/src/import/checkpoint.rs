//! The file that says how far an interrupted import got.
//!
//! Always holds: it covers only samples that the node has responded to, and applies only to the
//! same command, the same target and unchanged parts. Otherwise the import starts over, which is
//! always correct. A finished import leaves no file.

use super::{Counts, SelectedPart};
use m3_io::{blocking, helper};
use m3_metric::{Hex, RejectedSamples};
use serde_json::{Value, json};
use sha2::{Digest, Sha256};
use std::io;
use std::path::{Path, PathBuf};

const FILE_BYTES_MAX: u64 = 1 << 20;

/// A place in an import, with the counts up to it.
#[derive(Clone, Debug, Default)]
pub(super) struct Position {
    /// An index of the selected parts. Those before it are done.
    pub(super) part: usize,
    /// How many selected samples of that part are done.
    pub(super) samples: u64,
    pub(super) counts: Counts,
}

#[derive(Debug)]
pub struct Checkpoint {
    path: PathBuf,
    /// For each part, a digest of its name and version and those of all before it. It ends before
    /// the first part without a version.
    digests: Vec<String>,
}

impl Checkpoint {
    /// The checkpoint in `dir` of the import that `identity` describes: its source, selection and
    /// target.
    #[must_use]
    pub fn new(dir: &Path, identity: &str) -> Self {
        let name = format!("import-{}.json", digest(identity));
        Self { path: dir.join(name), digests: Vec::new() }
    }

    /// Removes the file, so that the import starts over.
    pub fn remove(&self) -> io::Result<()> {
        helper::remove(&self.path)
    }

    /// Where an earlier run over these parts ended.
    pub(super) fn resume(&mut self, parts: &[SelectedPart]) -> Option<Position> {
        let chain = parts.iter().scan(String::new(), |before, SelectedPart { part, .. }| {
            *before = digest(&format!("{before}\0{}\0{}", part.name, part.version.as_ref()?));
            Some(before.clone())
        });
        self.digests = chain.collect();

        let bytes = blocking::read_file(&self.path, FILE_BYTES_MAX).ok()?;
        let saved: Value = serde_json::from_slice(&bytes).ok()?;
        let number = |key: &str| saved[key].as_u64();
        let part = self.digests.iter().position(|digest| saved["parts"] == **digest)?;
        let last = saved["reason"].as_str().map(str::to_owned);
        let rejected = RejectedSamples { count: number("rejected")?, last };

        let counts = Counts {
            read: number("read")?,
            stored: number("stored")?,
            rejected,
            deduplicated: number("deduplicated")?,
            relabeled: number("relabeled")?,
            discarded: number("discarded").unwrap_or_default(),
            hidden: number("hidden").unwrap_or_default(),
            unaggregated: number("unaggregated").unwrap_or_default(),
        };
        Some(Position { part, samples: number("samples")?, counts })
    }

    pub(super) fn save(&self, position: &Position) -> io::Result<()> {
        let Position { part, samples, counts } = position;
        let (Some(parts), Some(dir)) = (self.digests.get(*part), self.path.parent()) else {
            return Ok(());
        };

        let saved = json!({
            "parts": parts,
            "samples": samples,
            "read": counts.read,
            "stored": counts.stored,
            "rejected": counts.rejected.count,
            "deduplicated": counts.deduplicated,
            "relabeled": counts.relabeled,
            "discarded": counts.discarded,
            "hidden": counts.hidden,
            "unaggregated": counts.unaggregated,
            "reason": counts.rejected.last,
        });

        blocking::create_dir_all(dir)?;
        helper::write_file(&self.path, format!("{saved}\n").as_bytes())
    }
}

fn digest(text: &str) -> String {
    Hex(&Sha256::digest(text)[..16]).to_string()
}
