//! Finds the files that a pattern names, as in `rule_files` and `file_sd_configs`.

use glob::Pattern;
use m3_io::{blocking, external};
use std::io::{self, ErrorKind};
use std::path::{Path, PathBuf};

/// The paths that match `pattern`, sorted. Any of its parts may have `*`, `?` and `[…]`. A pattern
/// without them is returned as it is, so that a missing file is noticed when it is read.
///
/// # Errors
/// The pattern is malformed, a directory cannot be listed, or the files were unmounted.
pub fn expand_glob(pattern: &Path) -> io::Result<Vec<PathBuf>> {
    let mut paths = vec![PathBuf::new()];
    let mut has_wildcard = false;

    for part in pattern.components() {
        let text = part.as_os_str().to_string_lossy();
        has_wildcard |= text.contains(['*', '?', '[']);
        if !has_wildcard {
            paths[0].push(part);
            continue;
        }

        // Prometheus' globs negate a character class as `[^…]`, and the `glob` crate as `[!…]`.
        let names = Pattern::new(&text.replace("[^", "[!"));
        let names =
            names.map_err(|why| io::Error::other(format!("{}: {why}", pattern.display())))?;
        let found = paths.iter().map(|directory| matches_in(directory, &names));
        paths = found.collect::<io::Result<Vec<_>>>()?.concat();
    }

    external::check_mounted(pattern, &paths)?;
    Ok(paths)
}

fn matches_in(directory: &Path, names: &Pattern) -> io::Result<Vec<PathBuf>> {
    let entries = match blocking::list_dir(Path::new(".").join(directory)) {
        Err(error) if matches!(error.kind(), ErrorKind::NotFound | ErrorKind::NotADirectory) => {
            Vec::new()
        }
        listed => listed?,
    };

    // Wildcards do not match names that begin with a dot: those are the temporary files of editors,
    // and Kubernetes' copies of a ConfigMap.
    let options =
        glob::MatchOptions { require_literal_leading_dot: true, ..glob::MatchOptions::new() };
    let matching = entries.iter().filter(|entry| names.matches_with(&entry.name, options));
    Ok(matching.map(|entry| directory.join(&entry.name)).collect())
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn any_part_of_a_pattern_may_have_wildcards() {
        let root = Path::new(env!("CARGO_MANIFEST_DIR"));
        let expand = |pattern| expand_glob(&root.join(pattern)).unwrap();
        assert_eq!(expand("s?c/*/alertmanagers.rs"), [root.join("src/ruler/alertmanagers.rs")]);
        assert_eq!(expand("src/ruler/[^ab]*.rs"), [root.join("src/ruler/tests.rs")]);
        assert_eq!(expand("missing.yml"), [root.join("missing.yml")]);
        assert!(expand("missing/*.yml").is_empty());
    }
}
