//! Checks the pages of the manual that are generated from the code.

#![allow(clippy::disallowed_methods, reason = "tests read and write the repository")]

use std::path::Path;

const COMMAND: &str = "M3RING_WRITE_DOCS=1 cargo test --lib reference";

/// Asserts that `docs/{name}` has the content `text`, or writes it if [`COMMAND`] runs the test.
pub fn check_page(name: &str, text: &str) {
    let path = Path::new(env!("CARGO_MANIFEST_DIR")).join("../../docs").join(name);
    let text = format!("{text}\n<!-- Generated from the code by: {COMMAND} -->\n");
    if std::env::var_os("M3RING_WRITE_DOCS").is_some() {
        std::fs::write(&path, &text).expect("the manual is writable");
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
