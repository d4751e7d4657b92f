//! No import cycles between the modules of a crate.

use crate::tidy::{files, none};
use std::collections::{BTreeMap, BTreeSet};
use std::path::Path;

/// The groups of modules that may import each other, by crate. A comment gives each group's reason.
const ALLOWED_CYCLES: &[(&str, &[&str])] = &[
    // Every system call has a simulated twin, and the simulated world uses the same types.
    (
        "io",
        &[
            "blocking",
            "descriptors",
            "driver",
            "external",
            "file",
            "kernel",
            "log",
            "net",
            "pool",
            "process_wide",
            "runtime",
            "sim",
            "task",
            "time",
            "uring",
        ],
    ),
    // A route reads a request and chooses the form of its response, so requests, replies and their
    // errors refer to each other's types.
    ("http", &["api", "ingest", "reply"]),
    // The load generator's options describe its writes and its concurrent queries.
    ("perf", &["client", "load", "options", "queries", "workload"]),
];

/// The modules that each module of a crate imports.
type Imports = BTreeMap<String, BTreeSet<String>>;

/// The identifiers that directly follow `before` in `text`, including those in braces. With
/// `crate::` as `before`, `crate::{one, other::Name}` gives `one` and `other`.
fn words_behind(text: &str, before: &str) -> BTreeSet<String> {
    let word = |text: &str| -> String {
        text.trim_start().chars().take_while(|c| c.is_alphanumeric() || *c == '_').collect()
    };
    let mut words = BTreeSet::new();
    for (at, _) in text.match_indices(before) {
        let rest = &text[at + before.len()..];
        match rest.strip_prefix('{').and_then(|list| list.split_once(';')) {
            Some((list, _)) => words.extend(list.split([',', '{']).map(word)),
            None => {
                words.insert(word(rest));
            }
        }
    }

    words
}

/// For each crate, the modules that each of its top-level modules imports. Test code is left out.
fn imports() -> BTreeMap<String, Imports> {
    let mut crates: BTreeMap<String, Imports> = BTreeMap::new();
    for (path, text) in files("rs") {
        let parts: Vec<_> = path.iter().map(|part| part.to_string_lossy().into_owned()).collect();
        let Some(src) = parts.iter().position(|part| part == "src") else { continue };
        let home = parts[..src.max(1)].join("/");
        let inside = &parts[src + 1..];
        let is_test = inside.iter().any(|part| part.starts_with("test"));
        let module = Path::new(&inside[0]).file_stem().unwrap().to_string_lossy().into_owned();
        if is_test || ["lib", "main"].contains(&module.as_str()) {
            continue;
        }

        let code = text.split("#[cfg(test)]\nmod tests {").next().unwrap();
        let code: Vec<_> =
            code.lines().filter(|line| !line.trim_start().starts_with("//")).collect();
        let code = code.join("\n");
        let mut found = words_behind(&code, "crate::");
        if inside.len() == 1 {
            found.extend(words_behind(&code, "super::"));
        }
        crates.entry(home).or_default().entry(module).or_default().extend(found);
    }

    crates
}

/// Everything that `from` imports, directly or through others.
fn reached(imports: &Imports, from: &str) -> BTreeSet<String> {
    let mut reached = BTreeSet::new();
    let mut open = vec![from.to_owned()];
    while let Some(module) = open.pop() {
        for next in imports.get(&module).into_iter().flatten() {
            if next != &module && imports.contains_key(next) && reached.insert(next.clone()) {
                open.push(next.clone());
            }
        }
    }

    reached
}

#[test]
fn modules_import_in_one_direction() {
    let crates = imports();
    assert!(crates["coordinator"]["write"].contains("cluster"), "imports are found");

    let mut broken = Vec::new();
    for (home, imports) in &crates {
        let known =
            ALLOWED_CYCLES.iter().find(|(name, _)| name == home).map_or(&[][..], |one| one.1);
        for module in imports.keys().filter(|module| !known.contains(&module.as_str())) {
            let back = reached(imports, module);
            if back.contains(module) {
                let with: Vec<_> =
                    back.iter().filter(|other| reached(imports, other).contains(module)).collect();
                broken.push(format!("{home}: {module} is in a cycle with {with:?}"));
            }
        }
    }

    none(&broken);
}
