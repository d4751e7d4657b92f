//! The translation of Go's regular expressions. The first line of `data` is the pattern, each
//! further line a value.

use ::regex::{Error, Regex};
use m3_metric::go_regex::{Captures, compile_cost, translate};
use m3_metric::limits::PATTERNS_COST_MAX;

/// Values of one run.
const VALUES_MAX: usize = 16;
/// Most bytes that the translation writes for one of the pattern: `\S` becomes a class of 14.
const GROWTH_MAX: usize = 7;
/// Costlier patterns are not compiled: the sanitizer would make it seconds.
const COST_MAX: u64 = PATTERNS_COST_MAX / 10;

/// Reads `data` as a pattern and values.
///
/// # Panics
/// If what was translated does not compile, or captures change what matches.
pub fn run(data: &[u8]) {
    let Ok(text) = std::str::from_utf8(data) else { return };
    let mut lines = text.split('\n');
    let pattern = lines.next().unwrap_or_default();
    let cost = compile_cost(pattern);
    let (capturing, plain) =
        match [Captures::Keep, Captures::Drop].map(|captures| translate(pattern, captures)) {
            [Ok(capturing), Ok(plain)] => (capturing, plain),
            [capturing, plain] => return assert_eq!(capturing, plain, "{pattern:?}"),
        };

    for translated in [&capturing, &plain] {
        let is_bounded = translated.len() <= GROWTH_MAX * pattern.len();
        assert!(is_bounded, "{pattern:?} grows to {translated:?}");
    }

    if cost > COST_MAX {
        return;
    }
    let (Some(capturing), Some(plain)) = (compile(&capturing), compile(&plain)) else { return };
    for value in values(lines) {
        let is_match = capturing.is_match(value);
        assert_eq!(is_match, plain.is_match(value), "{pattern:?} on {value:?}: captures, none");
    }
}

/// Compiles a translated pattern; `None` if it is too large or nested too deeply.
fn compile(translated: &str) -> Option<Regex> {
    match Regex::new(&format!("^(?s:{translated})$")) {
        Ok(regex) => Some(regex),
        Err(Error::CompiledTooBig(_)) => None,
        Err(error) => {
            let is_deep = error.to_string().contains("nested parentheses");
            assert!(is_deep, "{translated:?} does not compile: {error}");
            None
        }
    }
}

/// The values to try: those given, none at all, and a few that patterns like to differ on.
fn values<'a>(given: impl Iterator<Item = &'a str>) -> impl Iterator<Item = &'a str> {
    given.take(VALUES_MAX).chain(["", "a", "A", "0", "_", "\n", "k\u{212a}", "\u{e9}", "a\nb", "["])
}
