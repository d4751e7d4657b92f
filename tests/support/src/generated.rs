//! Checks the pages of the manual that are generated from the code.

#![allow(clippy::disallowed_methods, reason = "tests read and write the repository")]

use std::path::{Path, PathBuf};

const COMMAND: &str = "M3RING_WRITE_DOCS=1 cargo test --lib reference";

/// Asserts that `docs/{name}` consists of `text` and a note that the page is generated. Writes the
/// page instead if `M3RING_WRITE_DOCS` is set.
pub fn check_page(name: &str, text: &str) {
    check_file(name, &format!("{text}\n<!-- Generated from the code by: {COMMAND} -->\n"));
}

/// Asserts that the page `docs/{name}` contains the generated `table`, or updates the table if
/// `M3RING_WRITE_DOCS` is set. The table is found in the page by its first line.
pub fn check_table(name: &str, table: &str) {
    let page = std::fs::read_to_string(path_of(name)).expect("the page exists");
    let head = table.lines().next().expect("a table has a head");
    let (before, rest) = page.split_once(head).expect("the page has the head of the table");
    let after = rest.find("\n\n").map_or("", |end| &rest[end + 1..]);
    check_file(name, &format!("{before}{table}{after}"));
}

fn path_of(name: &str) -> PathBuf {
    Path::new(env!("CARGO_MANIFEST_DIR")).join("../../docs").join(name)
}

fn check_file(name: &str, text: &str) {
    let path = path_of(name);
    if std::env::var_os("M3RING_WRITE_DOCS").is_some() {
        std::fs::write(&path, text).expect("the manual is writable");
    }
    let is_current = std::fs::read_to_string(path).is_ok_and(|page| page == text);
    assert!(is_current, "docs/{name} is out of date. Regenerate it with: {COMMAND}");
}

/// Asserts that a help text is a sentence that does not refer to the text beside it, since Grafana
/// and `--help` show each alone.
pub fn check_help(name: &str, help: &str) {
    assert!(help.starts_with(char::is_uppercase) && help.ends_with('.'), "{name}: {help}");
    let first = help.split(['.', ';', ':']).next().unwrap_or_default().to_lowercase();
    for words in ["those", "these", "such", "of them", "of that", "for that", "do so", "the same"] {
        assert!(!format!(" {first}").contains(&format!(" {words}")), "{name}: {help}");
    }
}
