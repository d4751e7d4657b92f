//! Graphite's directory of whisper files, as a source. Each file is a part.
//!
//! Format: the series `a.b.c` is in `a/b/c.wsp`. A series with tags is in `_tagged/XXX/YYY/`, where
//! XXXYYY begins the SHA-256 of its name. Its file is named by the whole hash, or else by the name
//! with `_DOT_` for each dot.
//!
//! Always holds: a series has the labels that the carbon listener gives to its name.

mod file;
#[cfg(test)]
mod tests;

pub use file::whisper_points;

use crate::error::{MigrationError, io_error};
use crate::source::{Part, Selection, Sink, Source};
use hashbrown::HashMap;
use m3_formats::carbon::labels_of;
use m3_io::{blocking, helper};
use m3_metric::{Hex, Labels, Span};
use sha2::{Digest, Sha256};
use std::io::{self, Read};
use std::os::unix::fs::MetadataExt;
use std::path::{Path, PathBuf};

/// Bytes of a whisper file, and of the list of names. A point for each second of a year takes a
/// third of it.
const FILE_BYTES_MAX: u64 = 1 << 30;
const TAGGED: &str = "_tagged";
const NAME_UNKNOWN: &str = "a series with tags has a hash as its file name: list its name in the \
                            file of --tagged-names";

/// How the files of a directory are named as series.
#[derive(Clone, Debug, Default)]
pub struct WhisperOptions {
    /// The path of the directory in Graphite's tree; empty for the root.
    pub prefix: String,
    /// A file with the names of series with tags: one a line, or a JSON array.
    pub tagged_names: Option<PathBuf>,
    /// Whether paths are cleaned as by `coordinator.carbon.ingester.rewrite.cleanup`.
    pub cleanup: bool,
    pub now_s: i64,
}

#[derive(Debug)]
pub struct WhisperSource {
    root: PathBuf,
    options: WhisperOptions,
    /// Names of series with tags, by their hashes in hex.
    tagged: HashMap<String, String>,
    /// The path of each part from the root.
    files: Vec<String>,
    /// The step with which the node renders the series.
    step_ms: Option<i64>,
}

impl WhisperSource {
    pub fn new(dir: &Path, options: WhisperOptions) -> Result<Self, MigrationError> {
        let names = options.tagged_names.as_deref().map(read_names).transpose()?;
        let tagged = names.into_iter().flatten().map(|name| (hash(&name), name)).collect();
        Ok(Self { root: dir.to_owned(), options, tagged, files: Vec::new(), step_ms: None })
    }

    /// The labels of the series in `file`, or why it has none.
    fn labels(&self, file: &str) -> Result<Labels, String> {
        let stem = stem(file).unwrap_or(file);
        let tagged = stem.split_once(&format!("{TAGGED}/"));
        let tagged = tagged.filter(|(above, _)| above.is_empty() || above.ends_with('/'));
        let is_hash = |text: &str| text.len() == 64 && text.bytes().all(|b| b.is_ascii_hexdigit());

        // A slash in the value of a tag makes a directory.
        let name = match tagged.and_then(|(_, below)| below.splitn(3, '/').nth(2)) {
            Some(name) if name.contains(';') => name.replace("_DOT_", "."),
            Some(hash) if is_hash(hash) => self.tagged.get(hash).ok_or(NAME_UNKNOWN)?.clone(),
            _ => match self.options.prefix.trim_end_matches('.') {
                "" => stem.replace('/', "."),
                prefix => format!("{prefix}.{}", stem.replace('/', ".")),
            },
        };
        labels_of(name.as_bytes(), self.options.cleanup).map_err(|error| error.to_string())
    }
}

/// The search for whisper files.
struct Walk<'a> {
    source: &'a WhisperSource,
    selection: &'a Selection<'a>,
    sink: &'a mut dyn Sink,
    /// The device and inode of the open directories, so that a link to one of them is not followed.
    above: Vec<(u64, u64)>,
    parts: Vec<Part>,
    has_files: bool,
}

impl Walk<'_> {
    /// Adds the files below `within`, which is empty or ends with a slash. Like Graphite, it
    /// follows symbolic links.
    fn add(&mut self, within: &str) -> Result<(), MigrationError> {
        let dir = self.source.root.join(within);
        let entries = blocking::list_dir(&dir).map_err(io_error("list", &dir))?;

        for entry in entries.iter().filter(|entry| !entry.name.starts_with('.')) {
            let name = format!("{within}{}", entry.name);
            let path = dir.join(&entry.name);
            let found = match helper::metadata(&path) {
                Err(error) if error.kind() == io::ErrorKind::NotFound => {
                    self.sink.warn(&format!(
                        "{name} is left out: it is a broken link, or its name is not UTF-8"
                    ));
                    continue;
                }
                found => found.map_err(io_error("open", &path))?,
            };
            let id = (found.dev(), found.ino());

            if found.is_dir() && !self.above.contains(&id) {
                self.above.push(id);
                self.add(&format!("{name}/"))?;
                self.above.pop();
            } else if found.is_file() && stem(&name).is_some() {
                self.has_files = true;
                let labels = self.source.labels(&name);
                if labels
                    .as_ref()
                    .is_ok_and(|labels| !(self.selection.has_series)(labels.as_bytes()))
                {
                    continue;
                }

                // Other options can make another series of the same file.
                let series = labels.map_or(0, |labels| crc32c::crc32c(labels.as_bytes()));
                let size = found.len();
                let s = found.mtime();
                let ns = found.mtime_nsec();
                let version = Some(format!("{size}-{s}.{ns}-{series:x}"));
                self.parts.push(Part { name, version, size, times_ms: None });
            }
        }

        Ok(())
    }
}

impl Source for WhisperSource {
    fn set_graphite_step(&mut self, step_ms: i64) {
        self.step_ms = Some(step_ms);
    }

    fn parts(
        &mut self,
        selection: &Selection<'_>,
        sink: &mut dyn Sink,
    ) -> Result<Vec<Part>, MigrationError> {
        let root = helper::metadata(&self.root).map_err(io_error("open", &self.root))?;
        let above = vec![(root.dev(), root.ino())];
        let mut walk =
            Walk { source: self, selection, sink, above, parts: Vec::new(), has_files: false };
        if root.is_dir() {
            walk.add("")?;
        }
        if !walk.has_files {
            let why = "it is no directory with whisper files (*.wsp). Name carbon's LOCAL_DATA_DIR, \
                       such as /var/lib/graphite/whisper";
            let name = self.root.display().to_string();
            return Err(MigrationError::Unsuitable { name, why: why.to_owned() });
        }

        let parts = walk.parts;
        self.files = parts.iter().map(|part| part.name.clone()).collect();
        Ok(parts)
    }

    fn read(
        &mut self,
        part: usize,
        _: &Selection<'_>,
        sink: &mut dyn Sink,
    ) -> Result<(), MigrationError> {
        let file = &self.files[part];
        let path = self.root.join(file);
        let name = path.display().to_string();
        let mut bytes = read_file(&path)?;
        if file.ends_with(".gz") {
            bytes = gunzip(&name, &bytes)?;
        }

        let points = whisper_points(&name, &bytes, self.options.now_s)?;
        if let Some((step_s, node_ms)) = file::step_s(&bytes).zip(self.step_ms)
            && 1000 * step_s != node_ms
        {
            sink.warn(&format!(
                "files have a step of {step_s}s, and the node renders them with {}, so functions \
                 such as nonNegativeDerivative and scaleToSeconds give other results than \
                 graphite-web. Set coordinator.carbon.step to {step_s}s, or import them into a \
                 --namespace with that resolution",
                Span::from_ms(node_ms)
            ));
        }

        drop(bytes);
        match self.labels(file) {
            Ok(labels) if !points.is_empty() => {
                let in_ms = points.into_iter().map(|(time_s, value)| (1000 * time_s, value));
                let (times_ms, values): (Vec<_>, Vec<_>) = in_ms.unzip();
                sink.floats(labels.as_bytes(), &times_ms, &values)?;
            }
            Ok(_) => {}
            Err(why) => sink.reject(points.len() as u64, &why),
        }
        Ok(())
    }
}

/// The name of a whisper file without its extension. graphite-web also reads compressed ones.
fn stem(file: &str) -> Option<&str> {
    file.strip_suffix(".wsp").or_else(|| file.strip_suffix(".wsp.gz"))
}

fn hash(name: &str) -> String {
    Hex(&Sha256::digest(name)).to_string()
}

fn read_names(path: &Path) -> Result<Vec<String>, MigrationError> {
    let bytes = read_file(path)?;
    if !bytes.trim_ascii_start().starts_with(b"[") {
        return Ok(String::from_utf8_lossy(&bytes).lines().map(str::to_owned).collect());
    }
    serde_json::from_slice(&bytes).map_err(|error| MigrationError::Unsuitable {
        name: path.display().to_string(),
        why: format!("it should be a JSON array of names, or have one name a line: {error}"),
    })
}

fn read_file(path: &Path) -> Result<Vec<u8>, MigrationError> {
    blocking::read_file(path, FILE_BYTES_MAX).map_err(io_error("read", path))
}

fn gunzip(name: &str, compressed: &[u8]) -> Result<Vec<u8>, MigrationError> {
    let name = name.to_owned();
    let mut rest = compressed;
    let mut bytes = Vec::new();
    let decoder = flate2::bufread::MultiGzDecoder::new(&mut rest);
    let read = decoder.take(FILE_BYTES_MAX + 1).read_to_end(&mut bytes);

    match read {
        Ok(len) if len as u64 <= FILE_BYTES_MAX => Ok(bytes),
        Ok(_) => {
            let why = format!("it holds more than the {FILE_BYTES_MAX} bytes allowed");
            Err(MigrationError::Unsuitable { name, why })
        }
        Err(error) => {
            let offset = (compressed.len() - rest.len()) as u64;
            Err(MigrationError::Corrupt { name, offset, why: format!("gzip: {error}") })
        }
    }
}
