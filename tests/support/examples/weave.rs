//! Puts all mutants of the simulator into one source tree, so that one build serves them all.
//!
//! `weave PATCH...` runs in the root of a clone, and changes its files. A function that patches
//! change gets one body for each of them, and the variable `MUTANT` names the one that runs. So a
//! patch may change nothing but the bodies of functions. These are found by their indentation,
//! which `rustfmt` has made.

#![allow(clippy::disallowed_methods, reason = "a tool, which runs on no core of a node")]

use std::collections::BTreeMap;
use std::fs;
use std::ops::Range;
use std::path::Path;
use std::process::{Command, ExitCode};

/// A file as one patch leaves it.
struct Mutated {
    mutant: String,
    text: String,
}

fn main() -> ExitCode {
    match weave_all(std::env::args().skip(1)) {
        Ok(()) => ExitCode::SUCCESS,
        Err(text) => {
            eprintln!("weave: {text}");
            ExitCode::FAILURE
        }
    }
}

fn weave_all(patches: impl Iterator<Item = String>) -> Result<(), String> {
    let read = |path: &str| fs::read_to_string(path).map_err(|error| format!("{path}: {error}"));
    let mut files: BTreeMap<String, Vec<Mutated>> = BTreeMap::new();
    for patch in patches {
        let mutant = Path::new(&patch).file_stem().unwrap_or_default().to_string_lossy();
        git(&["apply", &patch])?;
        for path in read(&patch)?.lines().filter_map(|line| line.strip_prefix("+++ b/")) {
            let mutated = Mutated { mutant: mutant.to_string(), text: read(path)? };
            files.entry(path.to_owned()).or_default().push(mutated);
        }
        git(&["apply", "--reverse", &patch])?;
    }

    for (path, all) in files {
        let woven = weave(&read(&path)?, &all).map_err(|text| format!("{path}: {text}"))?;
        fs::write(&path, woven).map_err(|error| format!("{path}: {error}"))?;
    }
    Ok(())
}

fn git(args: &[&str]) -> Result<(), String> {
    let has_worked = Command::new("git").args(args).status().is_ok_and(|status| status.success());
    has_worked.then_some(()).ok_or_else(|| format!("git {} has failed", args.join(" ")))
}

fn weave(original: &str, all: &[Mutated]) -> Result<String, String> {
    let own = pieces(original);
    let theirs: Vec<_> = all.iter().map(|one| (&one.mutant, pieces(&one.text))).collect();
    for (mutant, pieces) in &theirs {
        if !pieces.iter().step_by(2).eq(own.iter().step_by(2)) {
            return Err(format!("{mutant} changes more than the bodies of functions"));
        }
    }

    let mut woven = String::new();
    for (at, piece) in own.iter().enumerate() {
        let changed = theirs.iter().filter(|(_, pieces)| pieces[at] != *piece);
        let arms: String = changed.map(|(mutant, pieces)| arm(mutant, pieces[at])).collect();
        woven +=
            &if arms.is_empty() { (*piece).to_owned() } else { format!("{arms}{{\n{piece}}}\n") };
    }

    Ok(woven)
}

fn arm(mutant: &str, body: &str) -> String {
    let is_named = format!("std::env::var(\"MUTANT\").is_ok_and(|name| name == {mutant:?})");
    let is_on = "static IS_ON: std::sync::OnceLock<bool> = std::sync::OnceLock::new();";
    format!("if {{ {is_on} *IS_ON.get_or_init(|| {is_named}) }} {{\n{body}}} else ")
}

/// The text in pieces: what stands between bodies, and bodies, in turns.
fn pieces(text: &str) -> Vec<&str> {
    let mut all = Vec::new();
    let mut done = 0;
    while let Some(body) = first_body(&text[done..]) {
        all.extend([&text[done..done + body.start], &text[done + body.start..done + body.end]]);
        done += body.end;
    }
    all.push(&text[done..]);
    all
}

/// The lines between the braces of the first function that has some.
fn first_body(text: &str) -> Option<Range<usize>> {
    let mut start = 0;
    let mut indent = None;

    for line in text.split_inclusive('\n') {
        start += line.len();
        let code = line.trim();
        if !code.starts_with("//") && code.split(' ').take(4).any(|word| word == "fn") {
            indent = Some(&line[..line.len() - line.trim_start().len()]);
        }
        match indent {
            Some(indent) if code.ends_with('{') => {
                let len = text[start - 1..].find(&format!("\n{indent}}}\n"))?;
                return Some(start..start + len);
            }
            Some(_) if code.ends_with([';', '}']) => indent = None,
            _ => {}
        }
    }

    None
}
