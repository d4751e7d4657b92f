//! The command line: parses the arguments, runs a command, and chooses the exit code.
//!
//! `commands` has the table from which `args`, `help`, `man` and `completion` work.

mod args;
mod backup;
mod bucket;
mod check;
mod client;
mod cluster;
mod commands;
mod completion;
mod downsample;
mod export;
mod format;
mod health;
mod help;
mod import;
mod inspect;
mod man;
mod node;
mod placement;
mod retention;
mod rules;
mod secrets;
mod selection;
mod sites;

use args::{Invocation, UsageError};
use m3_access::secrets::SecretError;
use m3_config::{Config, ConfigError};
use m3_state::settings::SettingsError;
use serde::Serialize;
use std::error::Error;
use std::fmt::Display;
use std::io;
use std::path::Path;
use std::process::ExitCode;
use std::sync::atomic::{AtomicBool, Ordering};

/// The exit code for an invalid command line or configuration, as in sysexits.h.
const EXIT_USAGE: u8 = 64;
/// The exit code if the shard moves that a command waited for were canceled.
const EXIT_CANCELED: u8 = 2;

/// Set by `--json`: the standard output then has only documents, and messages go to standard error.
static IS_JSON: AtomicBool = AtomicBool::new(false);

/// The result of a command: whether it found everything in order, or why it could not run.
type Outcome = Result<bool, Box<dyn Error>>;

/// When dropped, waits for a node's last log lines to be written, even if the main thread panics.
struct FinishLog;

impl Drop for FinishLog {
    fn drop(&mut self) {
        m3_io::log::finish();
    }
}

/// Runs the command that the process's arguments name.
pub fn main() -> ExitCode {
    let _finish_log = FinishLog;
    let parsed = Invocation::parse(std::env::args().skip(1));
    if parsed.is_err() {
        // The invalid command line may have been meant to start a node, which must exit even if
        // nobody reads its standard error. So log through the log's thread. If that cannot be
        // started, the error is written directly.
        let _ = m3_io::log::start(m3_telemetry::log::drop_notice);
    }

    IS_JSON.store(parsed.as_ref().is_ok_and(|invocation| invocation.is_json), Ordering::Relaxed);
    parsed.iter().flat_map(|invocation| &invocation.warnings).for_each(warn);

    match parsed.map_err(Into::into).and_then(|invocation| (invocation.run)(&invocation)) {
        Ok(is_ok) => ExitCode::from(u8::from(!is_ok)),
        Err(error) => {
            m3_io::log::write(format!("m3ring: {error}\n"));
            let is_usage = error.is::<UsageError>()
                || error.is::<ConfigError>()
                || error.is::<SettingsError>()
                || error.is::<SecretError>();
            let other = if error.is::<placement::Canceled>() { EXIT_CANCELED } else { 1 };
            ExitCode::from(if is_usage { EXIT_USAGE } else { other })
        }
    }
}

/// Loads the configuration of the command line `args`, without the program's name. Environment
/// variables and files are read only through `env` and `read_file`.
pub fn load_config(
    args: impl IntoIterator<Item = String>,
    env: impl Fn(&str) -> Option<String>,
    read_file: impl Fn(&Path) -> io::Result<String>,
) -> Result<Config, Box<dyn Error>> {
    Ok(Config::load(&Invocation::parse(args)?.sources, env, read_file)?)
}

fn env(name: &str) -> Option<String> {
    std::env::var(name).ok()
}

/// Writes a warning to standard error. If that fails, the command goes on.
fn warn(text: impl Display) {
    m3_io::log::write(format!("m3ring: warning: {text}\n"));
}

/// Prints the output of a command that has succeeded.
fn show(text: &str) -> Outcome {
    print(text);
    Ok(true)
}

/// Prints a result as `text`, or with `--json` as a `document` in one line.
fn report(document: &impl Serialize, text: &str) {
    if IS_JSON.load(Ordering::Relaxed) {
        write_output(&format!("{}\n", serde_json::json!(document)));
    } else {
        write_output(text);
    }
}

fn print(text: &str) {
    if IS_JSON.load(Ordering::Relaxed) { eprint!("{text}") } else { write_output(text) }
}

fn write_output(text: &str) {
    // Ignore a broken pipe: a command finishes its work even if its reader, such as `head`, has
    // exited.
    let written = io::Write::write_all(&mut io::stdout(), text.as_bytes());
    if let Some(error) = written.err().filter(|of| of.kind() != io::ErrorKind::BrokenPipe) {
        eprintln!("m3ring: cannot write to the standard output: {error}");
        std::process::exit(1);
    }
}
