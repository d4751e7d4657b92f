//! The text of `--help`, generated from the tables of commands and settings.

use super::args::Invocation;
use super::commands::{Command, Flag};
use super::format::wrap;
use super::{Outcome, show};
use m3_config::{Config, SETTINGS};

/// The width to which paragraphs are wrapped.
const COLUMNS: usize = 100;
/// If a flag or command is longer than this, its description begins on the next line.
const NAME_COLUMNS_MAX: usize = 34;

/// What is typed, and its description.
pub(super) type Row = [String; 2];

pub(super) fn version(_: &Invocation) -> Outcome {
    show(concat!("m3ring ", env!("CARGO_PKG_VERSION"), "\n"))
}

/// The help of a command, with its subcommands and the flags that it uses, or that of a group.
pub(super) fn text(name: &str) -> String {
    let subcommands = Command::under(name).filter(|command| command.name != name);
    let commands: Vec<_> = subcommands.map(|sub| row(&usage(sub), sub.summary)).collect();
    let Some(command) = Command::under(name).find(|command| command.name == name) else {
        return format!("usage: m3ring {name} COMMAND\n\ncommands:\n{}", columns(&commands));
    };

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

    if !commands.is_empty() {
        text.push_str(&format!("\ncommands:\n{}", columns(&commands)));
    }
    format!("{text}\nflags:\n{}", columns(&flags_of(command)))
}

/// The usages of a command and its subcommands, in one line.
pub(super) fn usages(name: &str) -> String {
    Vec::from_iter(Command::under(name).map(usage)).join(" | ")
}

pub(super) fn usage(command: &Command) -> String {
    format!("m3ring {} {}", command.name, command.args).trim_end().to_owned()
}

pub(super) fn flags_of(command: &Command) -> Vec<Row> {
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
            row("--check-start", "Like --check, but only warn of mistakes that allow a start."),
            row("-V, --version", "Print the version and exit."),
        ]);
    }

    rows.push(row("-h, --help", "Print this help and exit."));
    rows
}

fn row(first: &str, second: &str) -> Row {
    [first, second].map(str::to_owned)
}

fn columns(rows: &[Row]) -> String {
    let widths = rows.iter().map(|[name, _]| name.len());
    let width = widths.filter(|width| *width <= NAME_COLUMNS_MAX).max().unwrap_or(0);
    let indent = width + 4;
    let next_line = format!("\n{:indent$}", "");

    let lines = |[name, about]: &Row| {
        let gap = if name.len() > width { &next_line } else { "  " };
        let about = wrap(about, COLUMNS - indent).replace('\n', &next_line);
        format!("  {name:<width$}{gap}{about}\n")
    };
    rows.iter().map(lines).collect()
}
