//! `m3ring completion`: scripts for shells, from the same tables as `--help`.
//!
//! A script finds the command in the words that were typed, and looks up the words that may follow.

use super::args::{Invocation, UsageError};
use super::commands::Command;
use super::{Outcome, help, show};
use std::collections::{BTreeMap, BTreeSet};

pub(super) fn run(invocation: &Invocation) -> Outcome {
    let case = |name: &str, words: &str| format!("    '{name}') echo '{words}' ;;\n");
    let (script, entry): (_, fn(&str, &str) -> String) = match invocation.args[0].as_str() {
        "bash" => (include_str!("completion/m3ring.bash"), case),
        "zsh" => (include_str!("completion/m3ring.zsh"), case),
        "fish" => (include_str!("completion/m3ring.fish"), |name, words| {
            format!("    case '{name}'; printf '%s\\n' {words}\n")
        }),
        other => {
            let what = "the shell".to_owned();
            let expected = "bash, zsh or fish";
            return Err(UsageError::BadValue { what, given: other.to_owned(), expected }.into());
        }
    };

    let entries = next_words().into_iter();
    let table = entries.map(|(name, words)| entry(&name, &Vec::from_iter(words).join(" ")));
    show(&script.replace("    # TABLE\n", &String::from_iter(table)))
}

/// The subcommands and flags after each command, and the values after each flag that takes one. A
/// value that is not from a list has no words, and the shell offers files.
fn next_words() -> BTreeMap<String, BTreeSet<String>> {
    let mut next = BTreeMap::<_, BTreeSet<_>>::new();
    for command in Command::under("") {
        let mut typed = "m3ring".to_owned();
        for word in command.name.split_whitespace() {
            next.entry(typed.clone()).or_default().insert(word.to_owned());
            typed.extend([" ", word]);
        }

        let mut words = Vec::from_iter(choices(command.args));
        // A paragraph that begins with the first argument lists its values, one in a line.
        let first = command.args.split(' ').next().filter(|first| !first.is_empty());
        let list =
            first.and_then(|first| command.details.iter().find(|one| one.starts_with(first)));
        let lines = list.into_iter().flat_map(|list| list.lines().skip(1));
        words.extend(lines.filter_map(|line| line.split(' ').next()).map(str::to_owned));

        for [usage, _] in help::flags_of(command) {
            let long = usage.rsplit(", ").next().unwrap_or_default();
            let (flag, value) = long.split_once(' ').unwrap_or((long, ""));
            words.push(flag.to_owned());
            if !value.is_empty() {
                next.entry(flag.to_owned()).or_default().extend(choices(value));
            }
        }
        next.entry(typed).or_default().extend(words);
    }

    next.entry("m3ring".to_owned()).or_default().insert("--config.file".to_owned());
    next.entry("--config.file".to_owned()).or_default();

    // The scripts skip a word without an entry, and so complete the command after this one.
    next.remove("m3ring help");
    next
}

/// The literal words of a placeholder such as `text|json`.
fn choices(placeholder: &str) -> impl Iterator<Item = String> {
    let is_literal = |c: char| c.is_ascii_lowercase() || c.is_ascii_digit() || c == '_';
    let placeholder = match placeholder {
        "LEVEL" => "error|warn|info|debug",
        other => other,
    };
    let words = placeholder.split_terminator('|');
    words.filter(move |word| word.chars().all(is_literal)).map(str::to_owned)
}
