//! The manifest of a backup, which lists its files and their paths in the data directory.
//!
//! A manifest is text, a line for each file, and ends with its own checksum (`FORMAT.md`). Always
//! holds: a decoded manifest has only paths that stay inside the directory they are restored to,
//! whoever wrote the manifest.

use crate::error::BackupError;
use m3_bucket::BucketUrl;
use m3_metric::Hex;
use m3_shard::block::ObjectRef;
use sha2::{Digest, Sha256};
use std::collections::BTreeSet;
use std::fmt::{self, Write};
use std::str::FromStr;

const HEAD: &str = "m3ring backup ";
/// The latest version. Only a backup with stubs has it, which earlier programs must not restore.
const VERSION: u32 = 3;
/// Bytes of a manifest, enough for a million files.
pub(crate) const BYTES_MAX: u64 = 256 << 20;
/// The most components of a path.
const DEPTH_MAX: usize = 8;
/// Bytes of a name, as file systems have it.
const NAME_BYTES_MAX: usize = 255;

/// How a stored file is identified and verified.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub enum Kind {
    /// A block file, whose pages have checksums. Its hash is that of its name and its last page.
    Block,
    /// Any other file. Its hash is that of its bytes.
    Bytes,
}

impl Kind {
    const fn word(self) -> &'static str {
        match self {
            Self::Block => "block",
            Self::Bytes => "bytes",
        }
    }
}

/// The identity of a stored file, which is also its name at the destination.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub struct FileId {
    /// What is hashed.
    pub kind: Kind,
    /// SHA-256.
    pub hash: [u8; 32],
}

impl fmt::Display for FileId {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{}-{}", self.kind.word(), Hex(&self.hash))
    }
}

impl FromStr for FileId {
    type Err = ();

    fn from_str(text: &str) -> Result<Self, ()> {
        let (word, hex) = text.split_once('-').ok_or(())?;
        let kind = [Kind::Block, Kind::Bytes].into_iter().find(|kind| kind.word() == word);
        let id = Self { kind: kind.ok_or(())?, hash: read_hex(hex).ok_or(())? };
        // Each identity has exactly one spelling.
        if id.to_string() == text { Ok(id) } else { Err(()) }
    }
}

fn read_hex(text: &str) -> Option<[u8; 32]> {
    let mut hash = [0; 32];
    // A capital letter is one flipped bit away from the one that was written.
    let is_digit = |byte| matches!(byte, b'0'..=b'9' | b'a'..=b'f');
    if text.len() != 2 * hash.len() || !text.bytes().all(is_digit) {
        return None;
    }

    for (byte, at) in hash.iter_mut().zip((0..).step_by(2)) {
        *byte = u8::from_str_radix(&text[at..at + 2], 16).ok()?;
    }

    Some(hash)
}

/// A file of a backup.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Entry {
    /// The path in the data directory, separated by slashes.
    pub path: String,
    pub bytes: u64,
    /// The identity of the stored file.
    pub id: FileId,
}

impl Entry {
    /// The error that says why its stored file is unusable.
    pub(crate) fn corrupt(&self, why: String) -> BackupError {
        BackupError::Corrupt { file: format!("{} ({})", self.path, self.id), why }
    }
}

/// Where a backup comes from. All texts are printable ASCII.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Origin {
    /// The id of the data directory. It alone decides which backups belong together.
    pub directory: String,
    /// The node's name.
    pub node: String,
    /// The host on which the backup was made.
    pub host: String,
    /// The path of the data directory there.
    pub path: String,
    /// `DIRECTORY/NAME` of the backup that the directory was restored from; `partial` if it has
    /// only a part of one, `copy` if it was copied.
    pub restored_from: Option<String>,
}

/// The content of a backup.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Manifest {
    /// The time up to which the backup has samples, in nanoseconds since 1970.
    pub taken_ns: i64,
    /// The version of the program that made it.
    pub program: String,
    /// The generation of the data directory, if a node has begun one ([`crate::origin`]).
    pub generation: Option<String>,
    /// The data directory that was backed up; absent in version 1.
    pub origin: Option<Origin>,
    /// Orders the backups of one data directory, whatever its clock did. 0 in version 1.
    pub number: u64,
    /// The last stored file that this backup verified. The next backup continues there.
    pub checked: Option<FileId>,
    /// The URL of the bucket in which it has claimed its objects; `None` if it needs no bucket.
    pub bucket: Option<String>,
    /// The objects of its stubs, whether they are claimed or copied.
    pub objects: BTreeSet<ObjectRef>,
    /// The files, sorted by path.
    pub files: Vec<Entry>,
}

impl Manifest {
    /// The total size of the files.
    #[must_use]
    pub fn bytes(&self) -> u64 {
        self.files.iter().map(|file| file.bytes).sum()
    }

    /// The manifest as it is stored.
    #[must_use]
    pub fn encode(&self) -> Vec<u8> {
        let version = match &self.origin {
            None => 1,
            Some(_) if self.objects.is_empty() => 2,
            Some(_) => VERSION,
        };
        let mut text = format!("{HEAD}{version}\n");
        let mut line = |line: fmt::Arguments<'_>| {
            writeln!(text, "{line}").expect("a string takes everything");
        };
        line(format_args!("taken {}", self.taken_ns));

        // Earlier readers of version 2 reject unknown lines, but accept any text in this one.
        let generation = self.generation.as_ref().map(|one| format!(" {one}")).unwrap_or_default();
        line(format_args!("program {}{generation}", self.program));
        if let Some(Origin { directory, node, host, path, restored_from }) = &self.origin {
            line(format_args!("directory {directory}\nnumber {}", self.number));
            line(format_args!("node {node}\nhost {host}\npath {path}"));
            restored_from.iter().for_each(|from| line(format_args!("restored-from {from}")));
            self.checked.iter().for_each(|id| line(format_args!("checked {id}")));
        }

        self.bucket.iter().for_each(|url| line(format_args!("bucket {url}")));
        for ObjectRef { id, bytes } in &self.objects {
            line(format_args!("object {id} {bytes}"));
        }
        for Entry { path, bytes, id } in &self.files {
            line(format_args!("file {id} {bytes} {path}"));
        }

        let sum = Sha256::digest(text.as_bytes());
        let _ = writeln!(text, "sum {}", Hex(&sum));
        text.into_bytes()
    }

    /// Reads the manifest of the backup `name`.
    ///
    /// # Errors
    /// The manifest is corrupt, of a later version, or has paths that no data directory has.
    pub fn decode(name: &str, bytes: &[u8]) -> Result<Self, BackupError> {
        let corrupt = |why: &str| BackupError::Corrupt {
            file: format!("the manifest of {name}"),
            why: why.to_owned(),
        };
        let text = std::str::from_utf8(bytes).map_err(|_| corrupt("it is not UTF-8"))?;
        let unfinished = || corrupt("its end is missing");
        let body = text.strip_suffix('\n').and_then(|text| text.rsplit_once('\n'));
        let (body, last) = body.ok_or_else(unfinished)?;
        let sum = last.strip_prefix("sum ").and_then(read_hex).ok_or_else(unfinished)?;
        if Sha256::digest(format!("{body}\n"))[..] != sum {
            return Err(corrupt("its checksum is wrong"));
        }

        let version = text.strip_prefix(HEAD).and_then(|rest| rest.lines().next());
        let version = version.ok_or_else(|| corrupt("it has no manifest header"))?;
        if !version.parse().is_ok_and(|version| (1..=VERSION).contains(&version)) {
            return Err(BackupError::LaterFormat {
                name: name.to_owned(),
                version: version.to_owned(),
                max: VERSION,
            });
        }

        let mut manifest = Self::default();
        let mut paths = BTreeSet::new();
        match body.lines().skip(1).find(|line| manifest.read_line(line, &mut paths).is_none()) {
            Some(line) => Err(corrupt(&format!("it has an invalid line {line:?}"))),
            None => Ok(manifest),
        }
    }

    /// Recovers the readable lines of a corrupt manifest. Each file's line has the hash of the
    /// file, so a changed line is noticed when the file is read.
    pub(crate) fn salvage(bytes: &[u8]) -> Self {
        let mut manifest = Self::default();
        let mut paths = BTreeSet::new();
        for line in String::from_utf8_lossy(bytes).lines() {
            manifest.read_line(line, &mut paths);
        }
        manifest
    }

    /// Parses one line; `None` if it is invalid. `paths` are those of the files so far.
    fn read_line(&mut self, line: &str, paths: &mut BTreeSet<String>) -> Option<()> {
        // A prefix may have any letters, but no control characters.
        if let Some(url) = line.strip_prefix("bucket ") {
            self.bucket = Some(url.parse::<BucketUrl>().ok()?.to_string());
            return Some(());
        }

        // The values are printed on terminals.
        let is_printable = line.bytes().all(|byte| (b' '..=b'~').contains(&byte));
        let (key, value) = line.split_once(' ').filter(|_| is_printable)?;

        match key {
            "taken" => self.taken_ns = value.parse().ok()?,
            "program" => {
                let mut words = value.splitn(2, ' ').map(str::to_owned);
                self.program = words.next()?;
                self.generation = words.next();
            }
            "directory" if is_name(value) => {
                self.origin = Some(Origin { directory: value.to_owned(), ..Origin::default() });
            }
            "number" => self.number = value.parse().ok()?,
            "node" => self.origin.as_mut()?.node = value.to_owned(),
            "host" => self.origin.as_mut()?.host = value.to_owned(),
            "path" => self.origin.as_mut()?.path = value.to_owned(),
            "restored-from" => self.origin.as_mut()?.restored_from = Some(value.to_owned()),
            "checked" => self.checked = Some(value.parse().ok()?),
            "object" => {
                let (id, bytes) = value.split_once(' ')?;
                self.objects.insert(ObjectRef { id: id.parse().ok()?, bytes: bytes.parse().ok()? });
            }
            "file" => {
                let entry = read_entry(value).filter(|entry| paths.insert(entry.path.clone()))?;
                self.files.push(entry);
            }
            _ => return None,
        }
        Some(())
    }
}

fn read_entry(text: &str) -> Option<Entry> {
    let mut words = text.splitn(3, ' ');
    let id = words.next()?.parse().ok()?;
    let bytes = words.next()?.parse().ok()?;
    let path = words.next()?.to_owned();
    is_inside(&path).then_some(Entry { path, bytes, id })
}

/// Whether the path is one of a data directory's files: it leads neither out of the directory nor
/// to a hidden file, and has no character that means something elsewhere.
#[must_use]
pub(crate) fn is_inside(path: &str) -> bool {
    let count = path.split('/').count();
    count <= DEPTH_MAX && path.split('/').all(is_name)
}

/// Whether `name` can be the name of a file or a backup.
#[must_use]
pub fn is_name(name: &str) -> bool {
    let is_plain = |c: char| c.is_ascii_alphanumeric() || "._-".contains(c);
    !name.is_empty()
        && name.len() <= NAME_BYTES_MAX
        && !name.starts_with('.')
        && name.chars().all(is_plain)
}

#[cfg(test)]
mod tests {
    use super::*;

    fn manifest(path: &str) -> Manifest {
        let file = |path: &str, kind, byte| Entry {
            path: path.to_owned(),
            bytes: 4096,
            id: FileId { kind, hash: [byte; 32] },
        };
        Manifest {
            taken_ns: 1_766_467_451_000_000_000,
            program: "0.1.0".to_owned(),
            generation: Some("fedcba9876543210".to_owned()),
            origin: Some(Origin {
                directory: "0123456789abcdef".to_owned(),
                path: "/var/lib/my data".to_owned(),
                restored_from: Some("partial".to_owned()),
                ..Origin::default()
            }),
            number: 3,
            checked: Some(FileId { kind: Kind::Block, hash: [7; 32] }),
            bucket: None,
            objects: BTreeSet::new(),
            files: vec![file(path, Kind::Block, 7), file("kv/store.kv", Kind::Bytes, 0xfe)],
        }
    }

    fn error_text(bytes: &[u8]) -> String {
        Manifest::decode("b", bytes).unwrap_err().to_string()
    }

    /// The examples in `FORMAT.md`.
    #[test]
    fn format_md_matches_the_encoding() {
        let page = include_str!("../FORMAT.md");
        for version in 1..=VERSION {
            let head = format!("{HEAD}{version}\n");
            let (_, example) = page.split_once(&format!("```text\n{head}")).unwrap();
            let example = format!("{head}{}", example.split("```").next().unwrap());
            let read = Manifest::decode("example", example.as_bytes()).unwrap();
            assert_eq!(String::from_utf8(read.encode()).unwrap(), example);
            assert_eq!((read.files.len(), read.origin.is_some()), (3, version > 1));
        }
    }

    #[test]
    fn every_flipped_byte_is_noticed() {
        let written = manifest("blocks/00000000/a.block");
        let bytes = written.encode();
        assert_eq!(Manifest::decode("b", &bytes).unwrap(), written);

        for at in 0..bytes.len() {
            for bit in 0..8 {
                let mut flipped = bytes.clone();
                flipped[at] ^= 1 << bit;
                assert!(Manifest::decode("b", &flipped).is_err(), "byte {at}, bit {bit}");
                let salvaged = Manifest::salvage(&flipped).files;
                assert!(salvaged.iter().all(|file| is_inside(&file.path)));
            }
            assert!(Manifest::decode("b", &bytes[..at]).is_err(), "cut at {at}");
        }
    }

    #[test]
    fn a_later_version_is_reported() {
        let text = format!("{HEAD}4\nsomething new\n");
        let later = format!("{text}sum {}\n", Hex(&Sha256::digest(&text)));
        let message = error_text(later.as_bytes());
        assert!(message.contains("format 4") && message.contains("later version"), "{message}");
    }

    /// Write access to the destination must not allow writing outside the data directory on the
    /// restoring machine.
    #[test]
    fn hostile_paths_are_rejected() {
        let deep = "a/".repeat(DEPTH_MAX) + "a";
        let long = "a".repeat(NAME_BYTES_MAX + 1);

        for path in [
            "../etc/passwd",
            "blocks/../../x",
            "/etc/passwd",
            "blocks//x",
            "blocks/./x",
            "..",
            ".",
            "",
            "blocks/",
            "~/x",
            "a\\..\\b",
            "a b",
            ".ssh/authorized_keys",
            "kv/\u{202e}x",
            "a\0b",
            "C:x",
            "blocks/\tx",
            &deep,
            &long,
        ] {
            assert!(!is_inside(path), "{path:?}");
            let message = error_text(&manifest(path).encode());
            assert!(message.contains("corrupt"), "{path:?}: {message}");
        }

        let twice = manifest("kv/store.kv").encode();
        assert!(error_text(&twice).contains("kv/store.kv"), "the same path twice");
    }

    #[test]
    fn file_ids_have_one_canonical_spelling() {
        let id = FileId { kind: Kind::Block, hash: [0xab; 32] };
        assert_eq!(id.to_string().parse(), Ok(id));

        for name in [
            id.to_string().to_uppercase(),
            format!("block-{}", "+a".repeat(32)),
            format!("other-{}", "ab".repeat(32)),
            "block-".to_owned(),
        ] {
            assert_eq!(name.parse::<FileId>(), Err(()), "{name}");
        }
    }
}
