//! Formats an event of the server log as text or JSON.
//!
//! Invariant: an event is one line of at most [`LINE_BYTES_MAX`], whatever its message and fields
//! quote. Control characters are escaped. The longest values are cut, so every field is present
//! and JSON stays valid.

use std::fmt::{self, Write as _};
use tracing::Level;
use tracing::field::{Field, Visit};

/// The longest line, with its newline. Docker splits longer ones.
const LINE_BYTES_MAX: usize = 16 << 10;
/// Ends a value that was cut.
const CUT: &str = "...[truncated]";
/// The field in which `tracing` passes the text of an event.
const MESSAGE: &str = "message";

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Style {
    Text,
    /// Text with a colored level, for a terminal.
    Colored,
    Json,
}

/// How a value is written.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum Kind {
    /// A number or a boolean, which has no quotes in any style.
    Literal,
    /// A string, which has quotes in every style.
    Quoted,
    /// The output of `Display` or `Debug`, which has quotes only in JSON.
    Formatted,
}

struct Value {
    name: &'static str,
    kind: Kind,
    text: String,
}

/// A log event that is being formatted. Each value is cut to the length of the longest line.
pub(super) struct Line<'a> {
    time: &'a str,
    level: Level,
    target: &'a str,
    values: Vec<Value>,
}

impl<'a> Line<'a> {
    pub(super) const fn new(time: &'a str, level: Level, target: &'a str) -> Self {
        Self { time, level, target, values: Vec::new() }
    }

    pub(super) fn add_message(&mut self, message: impl fmt::Display) {
        self.add(MESSAGE, Kind::Formatted, message);
    }

    pub(super) fn add_literal(&mut self, name: &'static str, value: impl fmt::Display) {
        self.add(name, Kind::Literal, value);
    }

    fn add(&mut self, name: &'static str, kind: Kind, value: impl fmt::Display) {
        let mut text = Bounded(String::new());
        // The write fails if the value is too long for any line. `render` later marks it as
        // truncated.
        let _ = write!(text, "{value}");
        self.values.push(Value { name, kind, text: text.0 });
    }

    pub(super) fn render(&self, style: Style) -> String {
        let mut value_bytes_max = LINE_BYTES_MAX;
        loop {
            let line = match style {
                Style::Json => self.json(value_bytes_max),
                Style::Text | Style::Colored => self.text(style, value_bytes_max),
            };
            if line.len() <= LINE_BYTES_MAX || value_bytes_max == 0 {
                return line;
            }
            value_bytes_max = value_bytes_max * 3 / 4;
        }
    }

    fn text(&self, style: Style, value_bytes_max: usize) -> String {
        let Self { time, level, .. } = self;
        let mut line = match style {
            Style::Colored => {
                format!("\x1b[2m{time}\x1b[0m \x1b[{}m{level:>5}\x1b[0m", color(*level))
            }
            Style::Text | Style::Json => format!("{time} {level:>5}"),
        };

        for Value { name, kind, text } in &self.values {
            line.push(' ');
            if *name != MESSAGE {
                line.extend([name, "="]);
            }
            let is_quoted = *kind == Kind::Quoted && *name != MESSAGE;
            let escaping = if is_quoted { Escaping::Quoted } else { Escaping::Bare };
            push_escaped(&mut line, text, escaping, value_bytes_max);
        }
        line + "\n"
    }

    fn json(&self, value_bytes_max: usize) -> String {
        let Self { time, level, target, .. } = self;
        let mut line = format!(r#"{{"timestamp":"{time}","level":"{level}""#);

        for Value { name, kind, text } in &self.values {
            line.extend([",\"", name, "\":"]);
            match kind {
                Kind::Literal => line.push_str(text),
                Kind::Quoted | Kind::Formatted => {
                    push_escaped(&mut line, text, Escaping::Json, value_bytes_max);
                }
            }
        }
        line.extend([",\"target\":\"", target, "\"}\n"]);
        line
    }
}

/// The name of a field, without the prefix of a raw identifier.
fn name_of(field: &Field) -> &'static str {
    field.name().trim_start_matches("r#")
}

impl Visit for Line<'_> {
    fn record_debug(&mut self, field: &Field, value: &dyn fmt::Debug) {
        self.add(name_of(field), Kind::Formatted, format_args!("{value:?}"));
    }

    fn record_str(&mut self, field: &Field, value: &str) {
        self.add(name_of(field), Kind::Quoted, value);
    }

    fn record_f64(&mut self, field: &Field, value: f64) {
        // JSON has no literal for NaN and the infinities.
        let kind = if value.is_finite() { Kind::Literal } else { Kind::Formatted };
        self.add(name_of(field), kind, format_args!("{value:?}"));
    }

    fn record_i64(&mut self, field: &Field, value: i64) {
        self.add_literal(name_of(field), value);
    }

    fn record_u64(&mut self, field: &Field, value: u64) {
        self.add_literal(name_of(field), value);
    }

    fn record_bool(&mut self, field: &Field, value: bool) {
        self.add_literal(name_of(field), value);
    }
}

/// The ANSI code of a level's color.
const fn color(level: Level) -> u8 {
    match level {
        Level::ERROR => 31,
        Level::WARN => 33,
        Level::INFO => 32,
        Level::DEBUG => 34,
        Level::TRACE => 35,
    }
}

/// A string that stops growing when it is too long for a line.
struct Bounded(String);

impl fmt::Write for Bounded {
    fn write_str(&mut self, text: &str) -> fmt::Result {
        let room = LINE_BYTES_MAX.saturating_sub(self.0.len());
        self.0.push_str(&text[..text.ceil_char_boundary(room)]);
        if text.len() > room { Err(fmt::Error) } else { Ok(()) }
    }
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum Escaping {
    Bare,
    Quoted,
    Json,
}

/// `text` with its control characters escaped. It is for output that bypasses `tracing`, such as
/// the startup banner.
#[must_use]
pub fn escaped(text: &str) -> String {
    let mut out = String::new();
    push_escaped(&mut out, text, Escaping::Bare, LINE_BYTES_MAX);
    out
}

/// Appends `text`, and cuts it between two characters once it has taken `bytes_max`.
fn push_escaped(out: &mut String, text: &str, escaping: Escaping, bytes_max: usize) {
    let quote = if escaping == Escaping::Bare { "" } else { "\"" };
    out.push_str(quote);

    let end = out.len() + bytes_max;
    for character in text.chars() {
        if out.len() >= end {
            out.push_str(CUT);
            break;
        }
        match character {
            '"' | '\\' if escaping != Escaping::Bare => out.extend(['\\', character]),
            '\n' | '\r' | '\t' => out.extend(character.escape_default()),
            _ if !is_control(character) => out.push(character),
            _ if escaping == Escaping::Json => {
                out.push_str(&format!("\\u{:04x}", u32::from(character)));
            }
            _ => out.extend(character.escape_unicode()),
        }
    }
    out.push_str(quote);
}

/// Whether a character can end a line, command a terminal or reverse the text after it.
fn is_control(character: char) -> bool {
    character.is_control() || matches!(character, '\u{2028}'..='\u{202e}' | '\u{2066}'..='\u{2069}')
}
