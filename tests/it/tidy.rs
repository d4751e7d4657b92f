//! Rules of this repository that no other tool checks, as tests.

use std::collections::BTreeMap;
use std::fs;
use std::path::{Path, PathBuf};

/// Most lines of a file.
const FILE_LINES_MAX: usize = 800;
/// Most characters of a line of Rust. Lines with text in quotes may be longer, since texts are
/// searched for, and so may rows of tables. `rustfmt` limits everything else but comments.
const LINE_CHARS_MAX: usize = 100;

/// Most characters of a line of ARCHITECTURE.md.
const MAP_LINE_CHARS_MAX: usize = 120;

/// Directories that builds make; so are hidden ones.
const BUILT: [&str; 2] = ["target", "node_modules"];

/// The folders of the top level, from the lowest layer to the highest. A crate may use those of
/// lower layers, and those of its own folder. `src` may use all.
const LAYERS: &[&[&str]] = &[
    &["metric", "macros", "yaml"],
    &["io", "index", "query", "graphite", "aggregator"],
    &["protocols", "peer", "shard", "cluster", "ruler"],
    &["http"],
    &["s3"],
    &["bucket", "tools"],
    &["dbnode", "backup"],
    &["coordinator"],
    &["config"],
    &["services"],
    &["api"],
];

/// The services that each service may use.
const SERVICES: &[(&str, &[&str])] = &[
    ("status", &[]),
    ("ha", &[]),
    ("access", &[]),
    ("kubernetes", &[]),
    ("remotes", &["status"]),
    ("telemetry", &["status", "ha", "access"]),
    ("state", &["status", "ha", "access", "remotes", "telemetry"]),
    ("listeners", &["status", "telemetry", "state"]),
    ("scrape", &["status", "ha", "kubernetes", "remotes", "telemetry", "state"]),
    ("ruler", &["status", "remotes", "telemetry", "state", "scrape"]),
];

/// The crates that may use less than their layer allows, and what they may use.
const DEPENDENCIES: &[(&str, &[&str])] = &[
    ("metric", &[]),
    ("io", &["macros"]),
    ("index", &["metric"]),
    ("query", &["metric"]),
    ("graphite", &["metric"]),
    ("protocols/formats", &["metric"]),
    ("ruler", &["metric", "yaml", "query", "formats"]),
    ("http", &["metric", "io", "formats", "query"]),
    ("shard", &["metric", "io", "index"]),
    ("protocols/lines", &["metric", "io", "formats"]),
    ("peer", &["io"]),
    ("aggregator", &["metric"]),
    ("cluster", &["metric", "io", "aggregator"]),
    ("s3", &["metric", "io", "http"]),
    ("bucket", &["metric", "io", "s3", "shard"]),
    ("dbnode", &["metric", "io", "index", "query", "shard", "aggregator", "cluster", "bucket"]),
    // Other protocols, rules and other nodes call the same coordinator as HTTP does.
    (
        "coordinator",
        &[
            "metric", "io", "index", "query", "graphite", "shard", "peer", "cluster", "dbnode",
            "bucket",
        ],
    ),
    ("tools/client", &["metric", "io", "s3"]),
    ("backup", &["metric", "io", "s3", "shard", "bucket"]),
    ("tools/migration", &["metric", "io", "formats", "shard", "client"]),
    ("tests/support", &[]),
];

fn root() -> &'static Path {
    Path::new(env!("CARGO_MANIFEST_DIR"))
}

/// All files with the extension `extension`, except in hidden and build directories.
pub(crate) fn files(extension: &str) -> Vec<(PathBuf, String)> {
    let mut found = Vec::new();
    let mut open = vec![root().to_path_buf()];

    while let Some(dir) = open.pop() {
        for entry in fs::read_dir(&dir).unwrap() {
            let path = entry.unwrap().path();
            let name = path.file_name().unwrap().to_string_lossy().into_owned();
            if path.is_dir() {
                if !BUILT.contains(&name.as_str()) && !name.starts_with('.') {
                    open.push(path);
                }
            } else if path.extension().is_some_and(|found| found == extension) {
                let text = fs::read_to_string(&path).unwrap();
                found.push((path.strip_prefix(root()).unwrap().to_path_buf(), text));
            }
        }
    }

    assert!(!found.is_empty());
    found.sort();
    found
}

pub(crate) fn none(broken: &[String]) {
    assert!(broken.is_empty(), "\n{}", broken.join("\n"));
}

#[test]
fn every_file_has_a_header() {
    let bare = files("rs").into_iter().filter(|(_, text)| !text.starts_with("//!"));
    let broken = bare.map(|(path, _)| format!("{}: no //! at its start", path.display()));
    none(&broken.collect::<Vec<_>>());
}

#[test]
fn files_and_lines_are_short() {
    let mut broken = Vec::new();
    for (path, text) in files("rs") {
        let path = path.display();
        let lines = text.lines().count();
        if lines > FILE_LINES_MAX {
            broken.push(format!("{path}: {lines} lines"));
        }

        let mut is_in_text = false;
        for (number, line) in text.lines().enumerate() {
            let chars = line.chars().count();
            let may = is_in_text || line.contains('"') || line.starts_with("//! |");
            is_in_text = line.ends_with('\\');
            if chars > LINE_CHARS_MAX && !may {
                broken.push(format!("{path}:{}: {chars} characters", number + 1));
            }
        }
    }

    none(&broken);
}

/// A `let` may destructure an existing tuple, but must not build one only to bind several variables
/// in one line, as in `(a, b) = (1, 2)`.
#[test]
fn a_let_has_one_binding() {
    let nested = r"(?:[^();]|\((?:[^();]|\((?:[^();]|\([^();]*\))*\))*\))*";
    let packed = format!(r"(?m)^ *let \([^=;]*=\s+(?:\({nested}\)|Default::default\(\));");
    let packed = regex::Regex::new(&packed).unwrap();

    let mut broken = Vec::new();
    for (path, text) in files("rs") {
        let found = packed.find_iter(&text);
        broken.extend(found.map(|one| format!("{}: {}", path.display(), one.as_str().trim())));
    }
    none(&broken);
}

#[test]
fn nothing_is_left_for_later() {
    // The forbidden words are assembled from parts, so that this test does not find them in its own
    // file.
    let words =
        ["FIX", "TO"].map(|start| format!("{start}{}", if start == "TO" { "DO" } else { "ME" }));
    let macros = ["todo", "unimplemented", "dbg"].map(|name| format!("{name}!("));
    let mut broken = Vec::new();
    for (path, text) in files("rs") {
        for (number, line) in text.lines().enumerate() {
            if words.iter().chain(&macros).any(|word| line.contains(word.as_str())) {
                broken.push(format!("{}:{}: {}", path.display(), number + 1, line.trim()));
            }
        }
    }

    none(&broken);
}

/// Without `-g`, curl takes brackets in an address for a range and sends no request.
#[test]
fn what_readers_may_copy_is_taken_by_curl() {
    let mut broken = Vec::new();
    for (path, text) in files("md") {
        for line in text.lines().filter(|line| line.starts_with("curl ")) {
            let url = line.split_whitespace().find(|word| word.contains("http://"));
            if url.is_some_and(|url| url.contains(['[', '{'])) && !line.contains(" -g ") {
                broken.push(format!("{}: curl -g for {line}", path.display()));
            }
        }
    }

    none(&broken);
}

/// The query crate parses PromQL into a plan, and then evaluates the plan. The evaluation must work
/// for plans from any query language, so it must not refer to the `promql` module.
#[test]
fn the_evaluation_knows_no_language() {
    let is_language =
        |path: &Path| ["promql", "promql.rs", "lib.rs"].iter().any(|name| path.starts_with(name));

    // Tests are exempt, since they write their queries in PromQL.
    let is_evaluation = |path: &Path| {
        path.strip_prefix("query/src").is_ok_and(|path| !is_language(path))
            && !path.ends_with("tests.rs")
    };
    let names_it = |line: &str| {
        let is_comment = line.trim_start().starts_with("//");
        !is_comment && line.split(|c: char| c != '_' && !c.is_alphanumeric()).any(|w| w == "promql")
    };
    let mut broken = Vec::new();
    let mut seen = 0;

    for (path, text) in files("rs").into_iter().filter(|(path, _)| is_evaluation(path)) {
        seen += 1;
        let lines = text.lines().enumerate().filter(|(_, line)| names_it(line));
        broken.extend(lines.map(|(n, line)| format!("{}:{}: {line}", path.display(), n + 1)));
    }

    assert!(seen > 20, "the evaluation is elsewhere");
    none(&broken);
}

/// Only the `io` crate may name the async runtime, so that the runtime can be replaced without
/// changes elsewhere.
#[test]
fn only_io_names_the_runtime() {
    let may = |path: &Path| ["io", "benches"].iter().any(|dir| path.starts_with(dir));
    let mut broken = Vec::new();
    for (path, text) in files("rs") {
        let names = ["compio::", "io_uring::", "extern crate compio"];
        if !may(&path) && path != Path::new("tests/it/tidy.rs") {
            let lines = text.lines().enumerate();
            let named = lines.filter(|(_, line)| names.iter().any(|name| line.contains(name)));
            broken.extend(named.map(|(n, line)| format!("{}:{}: {line}", path.display(), n + 1)));
        }
    }

    for (path, text) in files("toml") {
        let is_root = path == Path::new("Cargo.toml");
        // `tests/support` is exempt: it lists these dependencies only to enable their Cargo
        // features.
        let may = may(&path) || path.starts_with("tests/support");
        let is_manifest = path.ends_with("Cargo.toml") && !is_root && !may;

        // The load generator in `perf` may use `libc`: it is a separate program, and needs that to
        // read its CPU time.
        let is_load = path.starts_with("perf");
        let names = ["compio", "io-uring", "socket2", "flume", "libc"];
        let named = |line: &&str| {
            names.iter().any(|name| line.starts_with(name) && !(is_load && *name == "libc"))
        };
        if is_manifest {
            let lines = text.lines().filter(named);
            broken.extend(lines.map(|line| format!("{}: {line}", path.display())));
        }
    }

    none(&broken);
}

/// The files that these crates read are outside the data directory, and may be on a mount where a
/// read never returns. So they must be read through `m3_io::external`, which tolerates that, and
/// not with `file::read_file`.
#[test]
fn files_that_settings_name_are_read_by_external_calls() {
    let mut broken = Vec::new();
    for (path, text) in files("rs") {
        if ["config", "services", "s3"].iter().any(|dir| path.starts_with(dir)) {
            let lines = text.lines().enumerate();
            let reading = lines.filter(|(_, line)| line.contains("file::read_file("));
            broken.extend(reading.map(|(n, line)| format!("{}:{}: {line}", path.display(), n + 1)));
        }
    }
    none(&broken);
}

/// `ARCHITECTURE.md` must be readable without wrapping, and the paths that it and other pages name
/// must stay valid when files move.
#[test]
fn the_lines_of_the_map_are_short_and_its_paths_exist() {
    let mut broken = Vec::new();
    // Skip the pages inside crates, whose paths are relative to the crate, and the changelog, which
    // names files that no longer exist.
    let is_ours = |path: &Path| path.starts_with("docs") || path.components().count() == 1;
    let pages = files("md").into_iter().filter(|(path, _)| is_ours(path));

    for (path, text) in pages.filter(|(path, _)| path != Path::new("CHANGELOG.md")) {
        let name = path.display();
        let is_map = path == Path::new("ARCHITECTURE.md");
        for (number, line) in text.lines().enumerate() {
            if is_map && line.chars().count() > MAP_LINE_CHARS_MAX {
                broken.push(format!("{name}:{}: over {MAP_LINE_CHARS_MAX} chars", number + 1));
            }
            // After a split at backticks, every second part is a word in backticks. Such a word
            // counts as a path in this repository if it begins with one of its top-level folders.
            for word in line.split('`').skip(1).step_by(2) {
                let is_path = word.contains('/') && !word.contains([' ', '*', '{', ':']);
                let folder = word.split('/').next().unwrap();
                // What is outside the repository or is built need not exist in a fresh clone.
                let is_tracked = !["", ".."].contains(&folder) && !BUILT.contains(&folder);
                let is_ours = is_path && is_tracked && root().join(folder).is_dir();

                // Skip the table rows that list folders of M3's repository, which also begin with
                // `src/`.
                let is_row = line.starts_with("| `src/");
                if is_ours && !is_row && !root().join(word).exists() {
                    broken.push(format!("{name}:{}: no {word}", number + 1));
                }
            }
        }
    }

    none(&broken);
}

/// A heading's name in a link: small letters and digits, and a dash for each blank.
fn anchor(heading: &str) -> String {
    let kept = heading.trim().chars().filter(|c| c.is_alphanumeric() || " -_".contains(*c));
    kept.collect::<String>().to_lowercase().replace(' ', "-")
}

#[test]
fn links_between_pages_lead_somewhere() {
    let mut broken = Vec::new();
    for (path, text) in files("md") {
        let links = text.split("](").skip(1).filter_map(|rest| rest.split(')').next());
        for link in links.filter(|link| !link.starts_with("http")) {
            let (page, heading) = link.split_once('#').unwrap_or((link, ""));
            let beside = root().join(&path);
            let page = if page.is_empty() { beside } else { beside.parent().unwrap().join(page) };
            let has_heading = || {
                let text = fs::read_to_string(&page).unwrap_or_default();
                let headings = text.lines().filter(|line| line.starts_with('#'));
                headings
                    .map(|line| anchor(line.trim_start_matches('#')))
                    .any(|name| name == heading)
            };

            let is_inside = |page: PathBuf| page.starts_with(root().canonicalize().unwrap());
            if !page.canonicalize().is_ok_and(is_inside) || !heading.is_empty() && !has_heading() {
                broken.push(format!("{}: {link}", path.display()));
            }
        }
    }

    none(&broken);
}

/// The manual must not link to the design decisions in `docs/decisions`. The web UI contains only
/// the manual, so such links would be broken there.
#[test]
fn the_manual_links_to_no_decision() {
    let is_manual = |path: &Path| {
        path.parent() == Some(Path::new("docs"))
            || ["README.md", "CHANGELOG.md", "perf/README.md"].map(Path::new).contains(&path)
    };

    let mut broken = Vec::new();
    for (path, text) in files("md").into_iter().filter(|(path, _)| is_manual(path)) {
        let links = text.split("](").skip(1).filter_map(|rest| rest.split(')').next());
        let to_records = links.filter(|link| link.contains("decisions/0"));
        broken.extend(to_records.map(|link| format!("{}: {link}", path.display())));
    }
    none(&broken);
}

#[test]
fn every_decision_is_listed() {
    let folder = root().join("docs/decisions");
    let list = fs::read_to_string(folder.join("README.md")).unwrap();
    let names = fs::read_dir(&folder).unwrap().map(|entry| entry.unwrap().file_name());
    let names = names.map(|name| name.into_string().unwrap()).filter(|name| name != "README.md");
    let mut broken = Vec::new();
    for name in names {
        let text = fs::read_to_string(folder.join(&name)).unwrap();
        let has_parts = ["## Question", "## Choice", "## What would change it"]
            .iter()
            .all(|part| text.contains(part));
        if !list.contains(&format!("({name})")) || !has_parts {
            broken.push(format!("{name}: not in the list, or a part is missing"));
        }
    }

    none(&broken);
}

/// The folder of each crate but the root, with the folders of our crates that it uses.
fn crates() -> BTreeMap<PathBuf, Vec<PathBuf>> {
    let mut manifests = files("toml");
    manifests.retain(|(path, _)| path.ends_with("Cargo.toml") && path != Path::new("Cargo.toml"));
    let folder_of = |name: &String| {
        let package = format!("[package]\nname = \"{name}\"");
        let (path, _) = manifests.iter().find(|(_, text)| text.contains(&package))?;
        Some(path.parent()?.to_owned())
    };

    let entry = |(path, text): &(PathBuf, String)| {
        let used = sections(text).0.remove("dependencies").unwrap_or_default();
        (path.parent().unwrap().to_owned(), used.iter().filter_map(folder_of).collect())
    };
    manifests.iter().map(entry).collect()
}

#[test]
fn no_crate_lies_inside_another() {
    let crates = crates();
    let is_crate = |folder: &Path| crates.contains_key(folder) || folder == Path::new("src");
    let nested = crates.keys().filter(|folder| folder.ancestors().skip(1).any(is_crate));
    none(&Vec::from_iter(nested.map(|folder| format!("{} is in a crate", folder.display()))));
}

#[test]
fn folders_are_layers() {
    let layer_of = |folder: &Path| {
        let layer = LAYERS.iter().position(|tops| tops.iter().any(|top| folder.starts_with(top)));
        layer.unwrap_or_else(|| panic!("{} is in no layer", folder.display()))
    };
    let mut crates = crates();
    crates.retain(|folder, _| {
        !["tests", "benches", "perf"].iter().any(|top| folder.starts_with(top))
    });
    assert!(crates[Path::new("api")].contains(&PathBuf::from("services/state")));

    let mut broken = Vec::new();
    for (folder, used) in &crates {
        let layer = layer_of(folder);
        let outside = used.iter().filter(|other| other.iter().next() != folder.iter().next());
        let above = outside.filter(|other| layer_of(other) >= layer);
        broken.extend(above.map(|other| format!("{} uses {}", folder.display(), other.display())));
    }
    none(&broken);
}

#[test]
fn crates_keep_their_order() {
    let crates = crates();
    let mut broken = Vec::new();
    for (group, rules) in [("", DEPENDENCIES), ("services", SERVICES)] {
        for (name, allowed) in rules {
            let used =
                crates[&Path::new(group).join(name)].iter().filter(|of| of.starts_with(group));
            let others = used.filter(|other| !allowed.iter().any(|name| other.ends_with(name)));
            broken.extend(others.map(|other| format!("{name} uses {}", other.display())));
        }
    }
    none(&broken);
}

/// Released programs must not contain test helpers, so `m3-testing` may only be a dev-dependency,
/// except in crates that exist for testing.
#[test]
fn only_tests_use_the_testing_crate() {
    let may = |path: &Path| {
        ["tests/fuzz", "benches", "tests/simulator"].iter().any(|dir| path.starts_with(dir))
    };
    let manifests = files("toml").into_iter().filter(|(path, _)| path.ends_with("Cargo.toml"));
    let mut broken = Vec::new();
    for (path, text) in manifests.filter(|(path, _)| !may(path)) {
        let (section, _) = sections(&text);
        if section.get("dependencies").into_iter().flatten().any(|name| name == "m3-testing") {
            broken.push(format!("{}: m3-testing is for dev-dependencies", path.display()));
        }
    }

    none(&broken);
}

/// The simulator's I/O backend is compiled into every build with debug assertions. So the release
/// profile must not enable them.
#[test]
fn released_programs_have_no_simulated_world() {
    let manifest = fs::read_to_string(root().join("Cargo.toml")).unwrap();
    let (_, release) = manifest.split_once("\n[profile.release]\n").unwrap();
    let release = release.split("\n[").next().unwrap();
    assert!(!release.contains("debug-assertions"), "{release}");
    let facade = fs::read_to_string(root().join("io/src/lib.rs")).unwrap();
    assert!(facade.contains("#[cfg(debug_assertions)]\npub mod sim;"), "io/src/lib.rs");
}

/// Tests must get random numbers, temporary directories, and external files and programs from
/// `m3_testing`, so that `SEED`, `M3RING_KEEP` and `M3RING_REQUIRE_PEERS` mean the same in every
/// test.
#[test]
fn tests_share_their_plumbing() {
    let may = |path: &Path| {
        ["tests/support", "benches", "perf"].iter().any(|dir| path.starts_with(dir))
            || path == Path::new("tests/it/tidy.rs")
    };
    let own =
        ["temp_dir()", "\"SEED\"", "\"M3RING_SHARED\"", "\"M3RING_REQUIRE_PEERS\"", "struct Rng"];
    let mut broken = Vec::new();
    for (path, text) in files("rs").into_iter().filter(|(path, _)| !may(path)) {
        let is_world = path == Path::new("io/src/sim/rng.rs");
        let found = own.iter().filter(|word| text.contains(**word) && !is_world);
        broken.extend(found.map(|word| format!("{}: {word} belongs to testing", path.display())));
    }

    none(&broken);
}

/// Tests may run only programs of the base system by name. They must find any other with
/// `m3_testing::peer`, which skips the test if it is not installed. This check does not see shell
/// scripts; the restricted `PATH` of the full test run covers those.
#[test]
fn tests_run_only_the_base_system_by_name() {
    let base = ["bash", "cp", "mkfifo", "sh", "timeout", "/proc/self/fd/0"];
    let is_tool = |path: &Path| {
        ["benches", "perf", "tests/support/examples"].iter().any(|dir| path.starts_with(dir))
    };
    let by_name =
        regex::Regex::new(r#"(?:Command::new|Program::run\(Path::new)\("([^"]+)""#).unwrap();
    let mut broken = Vec::new();
    for (path, text) in files("rs").into_iter().filter(|(path, _)| !is_tool(path)) {
        let names = by_name.captures_iter(&text).map(|found| found[1].to_owned());
        let others = names.filter(|name| !base.contains(&name.as_str()));
        broken.extend(others.map(|name| format!("{}: ask for {name} with peer", path.display())));
    }

    none(&broken);
}

/// A test must skip itself only through `m3_testing::outside`, which records the skip. A mere
/// message would be hidden by the test harness, and the test would seem to have passed.
#[test]
fn no_test_skips_silently() {
    let may =
        |path: &Path| path.starts_with("tests/support") || path == Path::new("tests/it/tidy.rs");
    let mut broken = Vec::new();
    for (path, text) in files("rs").into_iter().filter(|(path, _)| !may(path)) {
        let words = ["SKIPPED", "println!(\"skip", "\"../shared"];
        let found = words.into_iter().filter(|word| text.contains(word));
        broken.extend(found.map(|word| format!("{}: {word}: use outside", path.display())));
    }

    none(&broken);
    let manifest = fs::read_to_string(root().join("Cargo.toml")).unwrap();
    let names = manifest.split("[[test]]\n").skip(1).filter_map(|table| table.split('"').nth(1));
    assert_eq!(names.max(), Some("skipped"), "the list of skipped tests must run last");
}

/// A crate with few unit tests has `test = false`, so that `cargo test` compiles it only once. A
/// test in it would never run.
#[test]
fn crates_that_are_not_tested_have_no_tests() {
    let is_untested = |text: &str| {
        let mut tables = text.split("\n[");
        tables.any(|table| table.starts_with("lib]") && table.contains("\ntest = false"))
    };
    let manifests = files("toml").into_iter().filter(|(_, text)| is_untested(text));
    let mut sources = Vec::from_iter(manifests.map(|(path, _)| path.with_file_name("src")));
    assert!(sources.contains(&PathBuf::from("api/src")), "{sources:?}");
    sources.push("src/main.rs".into());

    let mut broken = Vec::new();
    for (path, text) in files("rs") {
        if text.contains("#[test]") && sources.iter().any(|source| path.starts_with(source)) {
            broken.push(format!("{}: its tests never run; move them to tests/it", path.display()));
        }
    }
    none(&broken);
}

/// The short gate leaves out the long tests, so each area that has some needs other tests too. An
/// area is a module of `tests/it` or `tests/sim`, or one of `tests/it/cluster`.
#[test]
fn every_area_has_a_test_in_the_short_gate() {
    let mut short_by_area: BTreeMap<PathBuf, usize> = BTreeMap::new();
    for (path, text) in files("rs") {
        let long = text.matches("#[ignore = \"long\"]").count();
        let tests = text.matches("#[test]").count();
        if tests > 0 && (path.starts_with("tests/it") || path.starts_with("tests/sim")) {
            let depth = if path.starts_with("tests/it/cluster") { 4 } else { 3 };
            let area = PathBuf::from_iter(path.iter().take(depth)).with_extension("");
            *short_by_area.entry(area).or_default() += tests - long;
        }
    }

    assert!(short_by_area.contains_key(Path::new("tests/it/cluster/moves")));
    short_by_area.retain(|_, short| *short == 0);
    none(&Vec::from_iter(short_by_area.keys().map(|area| format!("{}: all long", area.display()))));
}

#[test]
fn the_workflow_has_every_step_of_the_gate() {
    let gate = fs::read_to_string(root().join(".ci/run")).unwrap();
    let workflow = fs::read_to_string(root().join(".github/workflows/ci.yml")).unwrap();
    let started = gate.lines().filter_map(|line| line.trim_start().strip_prefix("start "));
    let steps =
        started.flat_map(str::split_whitespace).filter(|word| !word.starts_with(['-', '"']));
    let mut steps = Vec::from_iter(steps.map(str::to_owned));
    assert!(steps.len() > 10, "{steps:?}");

    steps.retain(|step| !workflow.split_whitespace().any(|word| word == step));
    none(&steps);
}

#[test]
fn every_dependency_has_its_reason() {
    // These crates are separate workspaces, so they declare their own dependencies instead of using
    // those of the root `Cargo.toml`.
    let apart = ["tests/libfuzzer/Cargo.toml", "benches/runtimes/Cargo.toml"].map(Path::new);
    let mut broken = Vec::new();

    for (path, section) in [(Path::new("Cargo.toml"), "[workspace.dependencies]")]
        .into_iter()
        .chain(apart.map(|path| (path, "[dependencies]")))
    {
        let text = fs::read_to_string(root().join(path)).unwrap();
        let mut before = "";
        let mut is_inside = false;
        for line in text.lines() {
            if line.starts_with('[') {
                is_inside = line == section;
            } else if is_inside && line.contains('=') && !line.starts_with('#') {
                let is_ours = line.starts_with("m3");
                if !is_ours && !before.starts_with("# ") {
                    broken.push(format!("{}: no reason above: {line}", path.display()));
                }
            }
            before = line;
        }
    }

    none(&broken);
    for (path, text) in files("toml") {
        if path.ends_with("Cargo.toml")
            && path != Path::new("Cargo.toml")
            && !apart.contains(&path.as_path())
        {
            let (_, versioned) = sections(&text);
            broken.extend(versioned.iter().map(|line| format!("{}: {line}", path.display())));
        }
    }

    none(&broken);
}

/// The keys of every section like `[dependencies]`, and the lines in them that do not come from the
/// workspace.
fn sections(text: &str) -> (BTreeMap<String, Vec<String>>, Vec<String>) {
    let mut keys: BTreeMap<String, Vec<String>> = BTreeMap::new();
    let mut versioned = Vec::new();
    let mut section = String::new();

    for line in text.lines() {
        if let Some(name) = line.strip_prefix('[') {
            section = name.trim_end_matches(']').to_owned();
        } else if section.ends_with("dependencies")
            && !line.starts_with('#')
            && let Some((key, value)) = line.split_once('=')
        {
            let name = key.trim().trim_end_matches(".workspace").to_owned();
            let is_shared = key.contains(".workspace") || value.contains("workspace = true");
            if !is_shared {
                versioned.push(line.to_owned());
            }
            keys.entry(section.clone()).or_default().push(name);
        }
    }

    (keys, versioned)
}
