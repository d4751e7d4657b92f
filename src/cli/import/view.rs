//! Shows the progress of an import or an export on standard error: in one line on a terminal, and
//! in a line now and then otherwise.

use crate::cli::format::age;
use m3_io::time::{self, Monotonic};
use m3_migration::import::{Observer, Progress};
use std::collections::HashSet;
use std::io::IsTerminal as _;
use std::time::Duration;

const DRAW_EVERY: Duration = Duration::from_millis(250);
/// Without a terminal, the pause between lines doubles from the first value to the second.
const PRINT_EVERY: [Duration; 2] = [Duration::from_secs(1), Duration::from_secs(30)];
const WARNINGS_MAX: usize = 100;
/// Characters of a part's name, which keep the line within 80 columns.
const NAME_CHARS_MAX: usize = 26;

pub(in crate::cli) struct View {
    is_terminal: bool,
    is_drawn: bool,
    shown: Monotonic,
    pause: Duration,
    /// The time, the fraction done and the samples read at the first report. A resumed import does
    /// not begin at zero.
    first: Option<(Monotonic, f64, u64)>,
    warnings: HashSet<String>,
}

impl View {
    pub(in crate::cli) fn new() -> Self {
        let is_terminal = std::io::stderr().is_terminal();
        let pause = if is_terminal { DRAW_EVERY } else { PRINT_EVERY[0] };
        let shown = time::now();
        let warnings = HashSet::new();
        Self { is_terminal, is_drawn: false, shown, pause, first: None, warnings }
    }

    /// Shows the progress, unless that was done a moment ago.
    pub(in crate::cli) fn draw(&mut self, line: impl FnOnce() -> String) {
        let now = time::now();
        if now.since(self.shown) < self.pause {
            return;
        }

        self.shown = now;
        if self.is_terminal {
            eprint!("\r{}\x1b[K", line());
            self.is_drawn = true;
        } else {
            eprintln!("{}", line());
            self.pause = PRINT_EVERY[1].min(self.pause * 2);
        }
    }

    pub(in crate::cli) fn erase(&mut self) {
        if std::mem::take(&mut self.is_drawn) {
            eprint!("\r\x1b[K");
        }
    }
}

impl Observer for View {
    fn warn(&mut self, text: &str) {
        if self.warnings.len() > WARNINGS_MAX || !self.warnings.insert(text.to_owned()) {
            return;
        }
        if self.warnings.len() > WARNINGS_MAX {
            self.note(&format!("warning: only the first {WARNINGS_MAX} warnings are shown"));
        } else {
            self.note(&format!("warning: {text}"));
        }
    }

    fn note(&mut self, text: &str) {
        self.erase();
        eprintln!("{text}");
    }

    fn progress(&mut self, progress: Progress<'_>) {
        let now = time::now();
        let read = progress.counts.read;
        let (begun, done_before, read_before) =
            *self.first.get_or_insert((now, progress.done.unwrap_or(0.0), read));
        let seconds = now.since(begun).as_secs_f64();
        if seconds > 0.0 {
            self.draw(|| {
                line(progress, (read - read_before) as f64 / seconds, seconds, done_before)
            });
        }
    }
}

/// The line for an import that has advanced from `done_before` in `seconds`.
fn line(progress: Progress<'_>, rate: f64, seconds: f64, done_before: f64) -> String {
    let Progress { part, done, counts } = progress;
    let name = part.chars().skip(part.chars().count().saturating_sub(NAME_CHARS_MAX));
    let name: String = name.filter(|c| !c.is_control()).collect();
    let mut line = format!("{name}: {} samples, {rate:.0}/s", counts.read);
    if let Some(done) = done.filter(|done| *done > done_before) {
        let left = seconds * (1.0 - done) / (done - done_before);
        line.push_str(&format!(", {:.0}%, {} left", (done * 100.0).floor(), age(left as u64)));
    }
    line
}

#[cfg(test)]
mod tests {
    use super::{Progress, line};
    use m3_migration::import::Counts;

    #[test]
    fn the_time_left_follows_from_this_run_alone() {
        let counts = &Counts { read: 900, ..Counts::default() };
        let shown = |done| line(Progress { part: "a.csv", done, counts }, 5.0, 60.0, 0.5);
        assert_eq!(shown(Some(0.625)), "a.csv: 900 samples, 5/s, 62%, 3m left");
        assert_eq!(shown(None), "a.csv: 900 samples, 5/s");
    }
}
