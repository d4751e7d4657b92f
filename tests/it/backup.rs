//! Backups, by the commands that a person types: made, read back, pruned and restored.

mod authentication;
mod consistency;
mod corruption;
mod credentials;
mod directories;
pub mod mock;
mod origins;
pub mod s3;
mod schedule;

use crate::harness::{Node, Random, TempDir, now_ms, program, wait_until, write_body};
use std::collections::BTreeSet;
use std::fs;
use std::path::{Path, PathBuf};
use std::process::Command;
use std::sync::Arc;

/// Options of a node that often writes block files.
const FLUSHING: [&str; 4] = ["--cores", "0", "--commitlog.flushBytes", "64KiB"];
/// Series that have samples here.
const SERIES: usize = 20;
/// Samples of each after which such a node certainly writes block files.
const FLUSHED: i64 = 500;
/// An endpoint on loopback that nothing can listen on.
pub const NOWHERE: &str = "http://127.0.0.1:0";

/// The output of a command, and whether it succeeded.
#[derive(Debug)]
pub struct CommandOutput {
    is_good: bool,
    text: String,
    error: String,
}

impl CommandOutput {
    /// Returns the standard output if the command succeeded, otherwise panics.
    #[track_caller]
    pub fn good(self) -> String {
        assert!(self.is_good, "{self:?}");
        self.text
    }

    /// Returns both output streams if the command failed, otherwise panics.
    #[track_caller]
    pub fn bad(self) -> String {
        assert!(!self.is_good, "{self:?}");
        self.text + &self.error
    }

    /// The number that stands before `unit`.
    #[track_caller]
    fn number(&self, unit: &str) -> u64 {
        let (before, _) =
            self.text.split_once(&format!(" {unit}")).unwrap_or_else(|| panic!("{self:?}"));
        let word = before.rsplit(' ').next().unwrap();
        word.parse().unwrap_or_else(|_| panic!("{word:?} before {unit:?}: {self:?}"))
    }
}

/// An `m3ring` command with the arguments `words`. It ignores this machine's AWS and proxy
/// settings, and cannot reach a real AWS service even if a test sets no endpoint.
pub fn command(words: &[&str]) -> Command {
    let mut command = Command::new(program());
    // Run outside the repository, where `cargo run` may have left a default data directory that the
    // command would use.
    command.args(words).current_dir("/");
    for (name, _) in std::env::vars() {
        if name.starts_with("AWS_") || name.to_lowercase().ends_with("_proxy") {
            command.env_remove(name);
        }
    }

    command.env("AWS_EC2_METADATA_DISABLED", "true");
    for name in ["AWS_ENDPOINT_URL", "AWS_ENDPOINT_URL_STS"] {
        command.env(name, NOWHERE);
    }

    command.env("AWS_EC2_METADATA_SERVICE_ENDPOINT", NOWHERE);
    command
        .envs(["AWS_CONFIG_FILE", "AWS_SHARED_CREDENTIALS_FILE"].map(|name| (name, "/dev/null")));
    command
}

pub fn output(command: &mut Command) -> CommandOutput {
    let output = command.output().expect("the program can be run");
    let text = |bytes: &[u8]| String::from_utf8_lossy(bytes).into_owned();
    CommandOutput {
        is_good: output.status.success(),
        text: text(&output.stdout),
        error: text(&output.stderr),
    }
}

/// Runs `m3ring` with the arguments `words`.
fn m3ring(words: &[&str]) -> CommandOutput {
    output(&mut command(words))
}

pub fn text(path: &Path) -> &str {
    path.to_str().unwrap()
}

/// Writes `count` samples of each series, a second apart, starting with sample number `first`. If
/// `count` is at least [`FLUSHED`], also waits until the node has flushed some to block files.
fn fill(node: &Node, first: i64, count: i64) {
    let mut client = node.client();
    let begin = (now_ms() - 3_600_000) / 3_600_000 * 3_600_000;
    for part in (first..first + count).collect::<Vec<_>>().chunks(100) {
        for series in 0..SERIES {
            let number = series.to_string();
            let labels = [("__name__", "backed_up"), ("job", "test"), ("number", &number)];
            // Square roots do not compress, so each value takes about eight bytes on disk.
            let value = |at: i64| (at as f64 + series as f64).sqrt();
            let samples: Vec<_> = part.iter().map(|at| (begin + at * 1000, value(*at))).collect();
            client.remote_write(&write_body(&[(&labels, &samples)])).expect(200);
        }
    }

    if count >= FLUSHED {
        // Wait for the counter of finished flushes, not for a block file, which appears before its
        // flush has released the commit log.
        let flushes = || node.metric("m3ring_flushes_total");
        wait_until("a flush", || flushes() > 0.0);
    }
}

/// The node's warnings about corrupt, missing or ignored data.
fn data_warnings(node: &Node) -> Vec<String> {
    let log = node.stderr();
    let is_warning = |line: &&str| [" WARN ", "ERROR"].iter().any(|level| line.contains(level));
    let is_of_data = |line: &&str| {
        ["corrupt", "damage", "missing", "ignored"].iter().any(|word| line.contains(word))
    };
    log.lines().filter(is_warning).filter(is_of_data).map(str::to_owned).collect()
}

/// All files below a directory.
fn files(dir: &Path) -> Vec<PathBuf> {
    let mut found = Vec::new();
    for entry in fs::read_dir(dir).unwrap() {
        let path = entry.unwrap().path();
        if path.is_dir() { found.append(&mut files(&path)) } else { found.push(path) }
    }
    found.sort();
    found
}

/// How many samples the node has, and their sum.
fn content(node: &Node) -> (f64, f64) {
    let at_ms = now_ms() + 3_600_000;
    let value = |query: &str| -> f64 {
        let value = node.client().value(query, at_ms);
        value.as_str().unwrap_or_else(|| panic!("no {query}")).parse().unwrap()
    };
    (
        value("sum(count_over_time({job=\"test\"}[1d]))"),
        value("sum(sum_over_time({job=\"test\"}[1d]))"),
    )
}

/// The directory of a stopped node with `samples` per series, and its [`content`].
fn stopped(samples: i64) -> (Arc<TempDir>, (f64, f64)) {
    let mut node = Node::start(&FLUSHING);
    fill(&node, 0, samples);
    let content = content(&node);
    assert!(node.terminate().0.success());
    (Arc::clone(node.dir()), content)
}

/// Backs up the data directory of a node that has stopped.
fn back_up(to: &str, dir: &TempDir) -> CommandOutput {
    m3ring(&["backup", to, "--data-dir", text(&dir.path().join("data"))])
}

/// The names of the backups in a directory, in the order of their times.
fn names(to: &str) -> Vec<String> {
    let listed = m3ring(&["backup", "list", to]).good();
    listed.lines().filter_map(|line| Some(line.split_once("  ")?.0.to_owned())).collect()
}

/// Restores into a new directory, on which [`Node`] can start.
fn restore(words: &[&str]) -> (Arc<TempDir>, CommandOutput) {
    let dir = Arc::new(TempDir::new("restored"));
    let data = dir.path().join("data");
    let outcome = m3ring(&[&["restore"], words, &["--data-dir", text(&data)]].concat());
    (dir, outcome)
}

/// Restores, and returns the [`content`] of a node on that directory.
#[track_caller]
fn restored_content(words: &[&str]) -> (f64, f64) {
    let (dir, outcome) = restore(words);
    outcome.good();
    content(&Node::start_in(&dir, &FLUSHING))
}

#[test]
fn a_stopped_node_is_backed_up_twice_and_restored() {
    let (dir, first) = stopped(1000);
    let data = dir.path().join("data");
    let place = TempDir::new("backups");
    let to = place.path().join("new/place");
    let backup = || m3ring(&["backup", text(&to), "--data-dir", text(&data)]);
    let one = backup();
    assert!(one.is_good && one.number("bytes are new") == one.number("bytes, of"), "{one:?}");
    let source = format!("no node runs on {}:", text(&data.canonicalize().unwrap()));
    assert!(one.error.contains(&source), "{one:?}");

    // A second backup of the unchanged directory stores no new bytes.
    let two = backup();
    assert_eq!((two.is_good, two.number("bytes are new")), (true, 0), "{two:?}");
    let mut node = Node::start_in(&dir, &FLUSHING);
    fill(&node, 1000, 300);
    let second = content(&node);
    assert!(second.0 > first.0);
    assert!(node.terminate().0.success());
    let three = backup();
    let new = three.number("bytes are new");
    let all = three.number("bytes, of");
    assert!(new > 0 && new < all, "{three:?}");

    let names = m3ring(&["backup", "list", text(&to)]).good();
    let names: Vec<_> = names.lines().filter_map(|line| line.split_once("  ")).collect();
    assert_eq!(names.len(), 3, "{names:?}");
    let verified = m3ring(&["backup", "verify", text(&to)]).good();
    let file = dir.path().join("backup.yml");
    fs::write(&file, format!("backup: {{to: {}}}", text(&to))).unwrap();
    assert_eq!(m3ring(&["backup", "verify", "-f", text(&file)]).good(), verified);
    assert!(
        verified.starts_with("3 backups") && verified.ends_with(" 0 are corrupt\n"),
        "{verified}"
    );
    for (name, expected) in [(Some(names[0].0), first), (None, second)] {
        let dir = Arc::new(TempDir::new("restored"));
        let data = dir.path().join("data");
        let words = ["restore", text(&to)].into_iter().chain(name);
        let words: Vec<_> = words.chain(["--data-dir", text(&data)]).collect();
        let outcome = m3ring(&words).good();
        assert!(outcome.contains("all samples that were stored before 20"), "{outcome}");
        m3ring(&["inspect", "verify", "--data-dir", text(&data)]).good();
        let again = m3ring(&words).bad();
        assert!(again.contains("not empty") && again.contains("--data-dir"), "{again}");
        let node = Node::start_in(&dir, &FLUSHING);
        assert_eq!(content(&node), expected, "{name:?}");
        assert_eq!(data_warnings(&node), Vec::<String>::new());
    }
}

#[test]
fn a_flipped_byte_in_any_stored_file_is_found() {
    let (dir, _) = stopped(500);
    let mut random = Random::new("a_flipped_byte");
    let place = TempDir::new("backups");
    let to = text(place.path());
    let data = dir.path().join("data");
    m3ring(&["backup", to, "--data-dir", text(&data)]).good();

    let stored = files(place.path());
    let stored = stored.iter().filter(|path| path.file_name().unwrap() != "LOCK");
    let mut count = 0;

    for path in stored {
        let bytes = fs::read(path).unwrap();
        if bytes.is_empty() {
            continue;
        }

        let mut flipped = bytes.clone();
        flipped[random.below(bytes.len())] ^= 1 << random.below(8u8);

        let cut = bytes[..random.below(bytes.len())].to_vec();
        for changed in [flipped, cut] {
            fs::write(path, changed).unwrap();
            let outcome = m3ring(&["backup", "verify", to]).bad();
            assert!(outcome.contains("corrupt"), "{}: {outcome}", path.display());
            let into = TempDir::new("rejected");
            let restore = ["restore", to, "--data-dir", text(into.path())];
            let outcome = m3ring(&restore).bad();
            assert!(outcome.contains("corrupt"), "{}: {outcome}", path.display());
        }

        fs::write(path, bytes).unwrap();
        count += 1;
    }

    assert!(count > 4, "a manifest, block files, the log and the KV");
    m3ring(&["backup", "verify", to]).good();
}

#[test]
fn an_interrupted_restore_is_not_taken_for_a_whole_one() {
    let (dir, expected) = stopped(500);
    let place = TempDir::new("backups");
    let to = text(place.path());
    let data = dir.path().join("data");
    m3ring(&["backup", to, "--data-dir", text(&data)]).good();

    // Corrupt the backup's last block file. The restore then fails so late that the incomplete
    // directory looks like a valid data directory.
    let blocks = files(&place.path().join("files"));
    let is_block = |path: &&PathBuf| path.to_string_lossy().contains("/block-");
    let last = blocks.iter().rfind(is_block).unwrap();
    let whole = fs::read(last).unwrap();
    let mut corrupt = whole.clone();
    corrupt[100] ^= 1;
    fs::write(last, corrupt).unwrap();

    let restored = Arc::new(TempDir::new("restored"));
    let data = restored.path().join("data");
    let restore = || m3ring(&["restore", to, "--data-dir", text(&data)]);
    assert!(restore().bad().contains("wrong checksum"));

    let rejected = Node::try_start_in(&restored, &FLUSHING).unwrap_err().stderr;
    assert!(rejected.contains("restore") && rejected.contains("again"), "{rejected}");
    fs::write(last, whole).unwrap();
    restore().good();
    assert_eq!(content(&Node::start_in(&restored, &FLUSHING)), expected);
}

#[test]
fn pruning_leaves_what_kept_backups_need() {
    let (dir, _) = stopped(500);
    let place = TempDir::new("backups");
    let to = text(place.path());
    let data = dir.path().join("data");
    let backup = || m3ring(&["backup", to, "--data-dir", text(&data)]).good();
    let prune = |keep: &str, age: &str| {
        m3ring(&["backup", "prune", to, "--backup.keep", keep, "--backup.keepFor", age])
    };
    let note = data.join("note.txt");
    for round in 0..4 {
        fs::write(&note, format!("only in backup {round}")).unwrap();
        backup();
    }
    let outcome = prune("1", "1h").good();
    assert!(outcome.starts_with("4 backups are left, 0 files"), "all are young: {outcome}");
    let outcome = prune("2", "0s").good();
    assert_eq!(outcome.matches("removed 20").count(), 2, "{outcome}");
    assert!(outcome.contains("2 backups are left, 2 files"), "two notes: {outcome}");
    assert!(m3ring(&["backup", "verify", to]).good().starts_with("2 backups"));
    assert!(!prune("0", "0s").is_good, "one always stays");

    // Simulate the leftovers of a killed backup. The next backup removes those that it does not
    // need.
    let left = place.path().join("files").join(format!("bytes-{}", "ab".repeat(32)));
    fs::write(&left, "nobody needs this").unwrap();
    fs::write(place.path().join("unfinished"), "").unwrap();
    backup();
    assert!(!left.exists() && !place.path().join("unfinished").exists());
}

#[test]
fn one_namespace_is_restored_without_the_others() {
    let mut node = Node::start(&FLUSHING);
    let options = |name: &str| {
        format!(
            r#"{{"name":"{name}","options":{{"coldWritesEnabled":true,"retentionOptions":{{
            "retentionPeriodDuration":"48h","blockSizeDuration":"2h","bufferFutureDuration":"2m"}}}}}}"#
        )
    };

    let mut client = node.client();
    client.post_json("/api/v1/services/m3db/namespace", &options("first")).expect(200);
    client.post_json("/api/v1/services/m3db/namespace", &options("second")).expect(200);
    fill(&node, 0, 1000);

    let expected = content(&node);
    assert!(node.terminate().0.success());
    let place = TempDir::new("backups");
    let to = text(place.path());
    let data = node.dir().path().join("data");
    m3ring(&["backup", to, "--data-dir", text(&data)]).good();

    let restored = Arc::new(TempDir::new("restored"));
    let data = restored.path().join("data");
    let restore =
        |name: &str| m3ring(&["restore", to, "--namespace", name, "--data-dir", text(&data)]);
    let outcome = restore("third").bad();
    assert!(outcome.contains("it has first, second"), "{outcome}");
    restore("first").good();

    let node = Node::start_in(&restored, &FLUSHING);
    let shown = node.client().get("/api/v1/services/m3db/namespace").expect(200).json();
    let names = shown["registry"]["namespaces"].as_object().unwrap().keys().cloned();
    assert_eq!(names.collect::<BTreeSet<_>>(), BTreeSet::from(["first".to_owned()]), "{shown}");
    assert_eq!(content(&node), expected);
    assert_eq!(data_warnings(&node), Vec::<String>::new());
}

#[test]
fn mistakes_are_explained() {
    let (dir, _) = stopped(100);
    let data = dir.path().join("data");
    let place = TempDir::new("backups");
    fs::write(place.path().join("letter.txt"), "mine").unwrap();

    let inside = data.join("backups");
    for (words, expected) in [
        (vec!["backup", text(place.path())], "letter.txt"),
        (vec!["backup", text(&inside)], "outside"),
        (vec!["backup", "list", text(place.path())], "there is no backup"),
        (vec!["restore", "/no/such/place"], "there is no backup"),
        (vec!["backup", "list"], "usage"),
        (vec!["backup"], "usage"),
        (vec!["backup", "ls"], "write ./ls"),
        (vec!["backup", "status"], "no subcommand"),
        (vec!["backup", "verfy"], "no subcommand"),
        (vec!["backup", "s3://bucket/x"], "AWS_ACCESS_KEY_ID"),
        (vec!["backup", "s3://"], "s3://BUCKET/PREFIX"),
        (vec!["backup", "gs://bucket/x"], "not supported"),
        (vec!["backup", "prune", text(&inside)], "there is no backup"),
        (vec!["backup", text(place.path()), "--partial"], "for m3ring restore"),
    ] {
        let outcome = m3ring(&[&words[..], &["--data-dir", text(&data)]].concat()).bad();
        assert!(outcome.contains(expected), "{words:?}: {outcome}");
    }

    assert!(!inside.exists() && files(place.path()).len() == 1, "nothing was made there");
}

#[test]
fn a_backup_names_a_missing_commit_log() {
    let (dir, _) = stopped(100);
    let [data, to] = ["data", "backups"].map(|name| dir.path().join(name));
    fs::remove_dir_all(data.join("commitlog")).unwrap();
    let made = output(&mut command(&["backup", text(&to), "--data-dir", text(&data)]));
    assert!(made.bad().contains("there is no commitlog/"));
}

#[test]
fn a_prune_keeps_the_last_backup_of_a_lost_commit_log() {
    for (is_whole_folder, is_started) in
        [(true, false), (true, true), (false, false), (false, true)]
    {
        let (dir, before) = stopped(100);
        let [data, to] = ["data", "backups"].map(|name| dir.path().join(name));
        let to = text(&to);
        // Restart the node, so that it records the existing commit log segments in its list of
        // expected files. Only then can their loss be detected.
        assert!(Node::start_in(&dir, &["--cores", "0,1"]).terminate().0.success());
        back_up(to, &dir).good();
        back_up(to, &dir).good();

        let log_dir = data.join("commitlog");
        let is_segment = |path: &PathBuf| path.extension().is_some_and(|end| end == "log");
        for segment in files(&log_dir).into_iter().filter(is_segment) {
            fs::remove_file(segment).unwrap();
        }
        if is_whole_folder {
            fs::remove_dir_all(&log_dir).unwrap();
        }
        if is_started {
            assert!(Node::start_in(&dir, &FLUSHING).terminate().0.success());
        }
        for _ in 0..2 {
            let made = back_up(to, &dir);
            drop(if is_started { made.good() } else { made.bad() });
        }

        let all = names(to);
        let pruned = m3ring(&["backup", "prune", to, "--backup.keep", "1"]).good();
        assert!(pruned.contains("the last intact copy of the commit log"), "{pruned}");
        assert_eq!(names(to), [&*all[1], &*all[3]]);
        assert_eq!(restored_content(&[to, &all[1]]), before);
        assert_eq!(restore(&[to]).1.good().contains("is partial"), !is_started);
    }
}

#[test]
fn a_prune_removes_nothing_from_a_copy_that_lacks_its_manifests() {
    let (dir, before) = stopped(100);
    let [to, aside] = ["backups", "aside"].map(|name| dir.path().join(name));
    back_up(text(&to), &dir).good();
    let manifest = files(&to.join("backups")).remove(0);

    fs::rename(&manifest, &aside).unwrap();
    assert!(m3ring(&["backup", "prune", text(&to)]).bad().contains("lists no manifest"));
    fs::rename(&aside, &manifest).unwrap();
    assert_eq!(restored_content(&[text(&to)]), before);
}
