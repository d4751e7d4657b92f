//! `m3ring man`: the manual page, from the same tables as `--help`.

use super::args::Invocation;
use super::commands::{COMMANDS, Command, NODE};
use super::{Outcome, help, show};

const BEGINNING: &str = r".SH NAME
m3ring \- time series database for Prometheus
.SH SYNOPSIS
.B m3ring
[COMMAND] [\-f FILE.yml]... [flags]
.SH DESCRIPTION
.nh
.ad l
";

const END: &str = ".SH EXIT STATUS
0 on success, 1 if the command failed or found a problem, 2 if the shard moves that it waited for
were canceled, and 64 for an invalid command line or configuration.
.SH FILES
.TP
.I /etc/m3ring/m3ring.yml
The configuration of the service m3ring.service.
.TP
.I /var/lib/m3ring
The data of that node.
.SH SEE ALSO
.BR prometheus (1),
.BR systemctl (1),
and the manual in the web UI of a running node.
";

pub(super) fn run(_: &Invocation) -> Outcome {
    let version = env!("CARGO_PKG_VERSION");
    let mut page = format!(".TH M3RING 1 \"\" \"m3ring {version}\" \"User commands\"\n{BEGINNING}");
    page += &describe(&NODE);

    page += ".SH COMMANDS\n";
    for command in COMMANDS {
        page += &format!(".SS \"{}\"\n{}", escape(&help::usage(command)), describe(command));
    }
    show(&(page + END))
}

fn describe(command: &Command) -> String {
    let mut text = format!("{}\n", escape(command.summary));
    for paragraph in command.details {
        let lines = Vec::from_iter(paragraph.lines().map(escape));
        text += &format!(".PP\n{}\n", lines.join("\n.br\n"));
    }

    if command.name.is_empty() {
        text += ".SH OPTIONS\n";
    }

    // The flags of a node are described once.
    let has_all = command.settings.is_none() && !command.name.is_empty();
    for [flag, about] in if has_all { Vec::new() } else { help::flags_of(command) } {
        text += &format!(".TP\n\\fB{}\\fR\n{}\n", escape(&flag), escape(&about));
    }
    text
}

/// A line of text in roff. `\&` keeps a leading dot from starting a request.
fn escape(line: &str) -> String {
    format!(r"\&{}", line.replace('\\', r"\e").replace('-', r"\-").replace('\'', r"\(aq"))
}
