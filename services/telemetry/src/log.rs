//! The server log: text or JSON lines on standard error, at a level that can be changed at run time
//! (`/debug/log/level`).
//!
//! `line` formats an event, and `m3_io::log` writes it. A process has one log, so its level and
//! style are the only global state of this crate.

mod line;
#[cfg(test)]
mod tests;

pub use line::escaped;

use line::{Line, Style};
use m3_config::{Config, LogFormat, LogLevel};
use m3_io::log::LogStatus;
use m3_status::problems::{Problem, SHOWN_FOR, Topic};
use std::io::IsTerminal;
use std::sync::{Mutex, OnceLock};
use std::time::Duration;
use tracing::{Event, Level, Subscriber};
use tracing_subscriber::filter::LevelFilter;
use tracing_subscriber::fmt::format::Writer;
use tracing_subscriber::fmt::time::{FormatTime as _, SystemTime};
use tracing_subscriber::layer::{Context, SubscriberExt as _};
use tracing_subscriber::util::SubscriberInitExt as _;
use tracing_subscriber::{Layer, reload};

/// A write to standard error that takes this long is a problem, even before lines are dropped.
const BLOCKED_PROBLEM_AFTER: Duration = Duration::from_secs(10);

/// Changes the level filter of the running logger.
type Change = Box<dyn Fn(LogLevel) + Send + Sync>;

struct Log {
    style: Style,
    level: Mutex<LogLevel>,
    change: Change,
}

static LOG: OnceLock<Log> = OnceLock::new();

/// Starts the log. A second call does nothing.
pub fn start(config: &Config) {
    LOG.get_or_init(|| open(config));
}

fn open(config: &Config) -> Log {
    let style = match config.log_format {
        LogFormat::Json => Style::Json,
        LogFormat::Text if std::io::stderr().is_terminal() => Style::Colored,
        LogFormat::Text => Style::Text,
    };
    let (filter, handle) = reload::Layer::new(filter(config.log_level));
    let lines = Lines { style, write: m3_io::log::write };
    tracing_subscriber::registry().with(filter).with(lines).init();

    // Reloading fails only if the subscriber is gone, and that lives as long as the process.
    let change = Box::new(move |level| drop(handle.reload(self::filter(level))));
    Log { style, level: Mutex::new(config.log_level), change }
}

/// The layer that passes each event to `write` as one line.
pub struct Lines {
    style: Style,
    write: fn(String),
}

impl Lines {
    /// Plain text for `m3_io::log`, for a program that has its own subscriber.
    pub const TEXT: Self = Self { style: Style::Text, write: m3_io::log::write };
}

impl<S: Subscriber> Layer<S> for Lines {
    fn on_event(&self, event: &Event<'_>, _: Context<'_, S>) {
        let time = timestamp();
        let mut line = Line::new(&time, *event.metadata().level(), event.metadata().target());
        event.record(&mut line);
        (self.write)(line.render(self.style));
    }
}

fn timestamp() -> String {
    let mut text = String::new();
    // Writing to a string does not fail.
    let _ = SystemTime.format_time(&mut Writer::new(&mut text));
    text
}

/// The log line that reports how many `lines` were dropped. It is written whatever the log level
/// is.
#[must_use]
pub fn drop_notice(lines: u64) -> String {
    let time = timestamp();
    let mut line = Line::new(&time, Level::WARN, module_path!());
    line.add_message("log lines were dropped, because standard error was blocked or failed");
    line.add_literal("lines", lines);
    line.render(LOG.get().map_or(Style::Text, |log| log.style))
}

/// A problem for the node with the id `node`, if its log is blocked or has recently dropped lines.
#[must_use]
pub fn problem(node: &str) -> Option<Problem> {
    let fault = describe_fault(m3_io::log::status())?;
    let text = format!(
        "the server log of node {node} {fault}. Check the program or the disk that receives it"
    );
    Some(Problem { topic: Topic::Log, subject: node.to_owned(), text })
}

fn describe_fault(status: LogStatus) -> Option<String> {
    let LogStatus { dropped, last_drop, blocked_for } = status;
    if let Some((_, cause)) = last_drop.filter(|(ago, _)| *ago < SHOWN_FOR) {
        return Some(format!("has dropped {dropped} lines since the start: {cause}"));
    }

    let seconds = blocked_for.as_secs();
    (blocked_for >= BLOCKED_PROBLEM_AFTER)
        .then(|| format!("is blocked: standard error has not been read for {seconds} s"))
}

fn filter(level: LogLevel) -> LevelFilter {
    match level {
        LogLevel::Error => LevelFilter::ERROR,
        LogLevel::Warn => LevelFilter::WARN,
        LogLevel::Info => LevelFilter::INFO,
        LogLevel::Debug => LevelFilter::DEBUG,
        LogLevel::Trace => LevelFilter::TRACE,
    }
}

/// The current level; `None` if the log has not been started.
pub fn level() -> Option<LogLevel> {
    Some(*LOG.get()?.level.lock().expect("setting a level does not panic"))
}

/// Sets the level for all cores.
pub fn set_level(level: LogLevel) {
    let Some(Log { change, level: current, .. }) = LOG.get() else { return };
    let mut current = current.lock().expect("setting a level does not panic");
    change(level);
    let from = std::mem::replace(&mut *current, level);
    tracing::warn!(from = from.name(), to = level.name(), "the log level was changed");
}
