//! The text of `--help`, generated from the tables of commands and settings.

use super::commands::{COMMANDS, Command, Flag};
use super::format::wrap;
use m3_config::{Config, SETTINGS};

/// The width to which paragraphs are wrapped.
const COLUMNS: usize = 100;

/// The help of one command, with its subcommands and the flags that it uses.
pub(super) fn text(command: &'static Command) -> String {
    let flags = if command.has_settings() { " [-f FILE.yml]... [flags]" } else { "" };
    let mut text = format!("usage: {}{flags}\n", usage(command));
    for paragraph in [&command.summary].into_iter().chain(command.details) {
        // Examples have their own line breaks.
        let lines: Vec<_> = match paragraph.contains('\n') {
            true => paragraph.lines().map(str::to_owned).collect(),
            false => vec![wrap(paragraph, COLUMNS)],
        };
        text.push_str(&format!("\n{}\n", lines.join("\n  ")));
    }

    let commands: Vec<_> = subcommands(command).map(|sub| row(&usage(sub), sub.summary)).collect();
    if !commands.is_empty() {
        text.push_str(&format!("\ncommands:\n{}", columns(&commands)));
    }
    format!("{text}\nflags:\n{}", columns(&flags_of(command)))
}

/// The usages of a command and its subcommands, in one line.
pub(super) fn usages(command: &'static Command) -> String {
    let all: Vec<_> = [command].into_iter().chain(subcommands(command)).map(usage).collect();
    all.join(" | ")
}

fn usage(command: &Command) -> String {
    format!("m3ring {} {}", command.name, command.args).trim_end().to_owned()
}

fn subcommands(command: &Command) -> impl Iterator<Item = &'static Command> {
    COMMANDS
        .iter()
        .filter(move |sub| sub.name != command.name && sub.name.starts_with(command.name))
}

fn flags_of(command: &Command) -> Vec<[String; 2]> {
    let mut rows = Vec::new();
    if command.has_settings() {
        rows.push(row("-f FILE.yml", "A file of ours, M3's or Prometheus'. May be repeated."));
    }

    let defaults = Config::default();
    for setting in SETTINGS.iter().filter(|setting| !setting.flag.is_empty()) {
        if command.settings.is_none_or(|prefixes| setting.is_under(prefixes)) {
            let about = format!("{} [{}]", setting.about, setting.value(&defaults));
            rows.push([format!("--{} {}", setting.flag, setting.placeholder()), about]);
        }
    }

    for Flag { name, value, about, .. } in command.flags() {
        rows.push(row(format!("--{name} {value}").trim_end(), about));
    }

    if command.name.is_empty() {
        rows.extend([
            row("-d", "Print the configuration in effect and exit, as m3ring config does."),
            row("--check", "Validate the configuration and exit, with 0 if it is valid."),
            row("-V, --version", "Print the version and exit."),
        ]);
    }

    rows.push(row("-h, --help", "Print this help and exit."));
    rows
}

fn row(first: &str, second: &str) -> [String; 2] {
    [first, second].map(str::to_owned)
}

fn columns(rows: &[[String; 2]]) -> String {
    let width = rows.iter().map(|[first, _]| first.len()).max().unwrap_or(0);
    rows.iter().map(|[first, second]| format!("  {first:<width$}  {second}\n")).collect()
}
