//! Graphite's targets, globs and times: a result or an error, with positions inside the text. The
//! matchers of a glob agree with its expression for whole paths, and times are within their range.

use m3_graphite::glob::{Glob, node_label};
use m3_graphite::syntax::{DEPTH_MAX, Expr, Kind, Options, first_path, parse};
use m3_graphite::time::{MS_MAX, Unit, Zone, parse_interval, parse_time};
use m3_metric::go_regex::{Captures, translate};
use m3_metric::{MatchOp, Matcher};

/// Reads the first line of `data` as a target, a glob and a time, and the others as paths.
pub fn run(data: &[u8]) {
    let Ok(text) = std::str::from_utf8(data) else { return };
    assert!(first_path(text).is_none_or(|path| text.contains(path)));

    let (text, paths) = text.split_once('\n').unwrap_or((text, "a\na.b\na.b.c"));
    let positions = 1..=text.chars().count() + 1;
    for escape_all in [false, true] {
        match parse(text, &Options { escape_all, ..Options::default() }) {
            Ok(expr) => check_tree(&expr, *positions.end(), 0),
            Err(error) => assert!(positions.contains(&error.position), "{error}"),
        }
    }

    match Glob::parse(text) {
        Ok(glob) => check_glob(&glob, paths),
        Err(error) => assert!(positions.contains(&error.position), "{error}"),
    }
    check_time(text);
}

fn check_tree(expr: &Expr, end: usize, depth: usize) {
    assert!((1..end).contains(&expr.position), "{expr:?}");
    match &expr.kind {
        Kind::Number(number) => assert!(!number.is_nan()),
        // A tagged name is a call too, but not a level of nesting.
        Kind::Call(_) if depth > DEPTH_MAX => panic!("too deep"),
        Kind::Call(call) => call.args.iter().for_each(|arg| check_tree(&arg.value, end, depth + 1)),
        _ => {}
    }
}

fn check_glob(glob: &Glob, paths: &str) {
    let whole = glob.regex().expect("a short glob compiles");
    let matchers: Vec<_> = glob.matchers().into_iter().map(compile).collect();
    for path in paths.lines().filter(|path| !path.split('.').any(str::is_empty)) {
        let nodes: Vec<_> =
            path.split('.').enumerate().map(|(n, it)| (node_label(n), it)).collect();
        let is_selected = matchers.iter().all(|(label, accepts)| {
            accepts(nodes.iter().find(|(name, _)| name == label).map_or("", |(_, node)| node))
        });
        let matches = whole.is_match_unlimited(path);
        assert!(is_selected == matches || (is_selected && glob.is_recursive()), "{glob}: {path}");
    }
}

type Accepts = Box<dyn Fn(&str) -> bool>;

/// The matcher's label, and whether it accepts a value.
pub(crate) fn compile(Matcher { op, name, value }: Matcher) -> (String, Accepts) {
    let is_wanted = matches!(op, MatchOp::Equal | MatchOp::Regex);
    if matches!(op, MatchOp::Equal | MatchOp::NotEqual) {
        return (name, Box::new(move |text| (text == value) == is_wanted));
    }
    let pattern = translate(&value, Captures::Drop).expect("a valid expression");
    // A user's expression can be too large to compile.
    let regex = regex::Regex::new(&format!("^(?s:{pattern})$")).ok();
    (name, Box::new(move |text| regex.as_ref().is_some_and(|it| it.is_match(text) == is_wanted)))
}

fn check_time(text: &str) {
    assert!(parse_interval(text).unwrap_or(0).abs() <= MS_MAX);
    // Havana changes its clocks at midnight.
    let zones = ["UTC", "America/Havana", text].map(Zone::parse);
    for zone in zones.iter().flatten() {
        for now_ms in [0, 1_730_610_000_000, MS_MAX, i64::MIN] {
            let Ok(ms) = parse_time(text, now_ms, zone) else { continue };
            assert!(ms.abs() <= MS_MAX);
            for unit in [Unit::Hour, Unit::Day, Unit::Week, Unit::Month, Unit::Year] {
                let since_start = ms - zone.start_of(ms, unit);
                assert!((0..unit.ms() + 2 * Unit::Day.ms()).contains(&since_start), "{unit:?}");
            }
        }
    }
}
