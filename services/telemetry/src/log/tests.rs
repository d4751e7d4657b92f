//! One event is one line of a bounded length, in both formats.

use super::line::Style;
use super::{Lines, describe_fault};
use m3_io::log::{DropCause, LogStatus};
use serde_json::{Value, json};
use std::cell::RefCell;
use std::io::ErrorKind;
use std::time::Duration;
use tracing_subscriber::layer::SubscriberExt as _;

const HOSTILE: &str = "a\nb\r\x1b[2J\0\x7f\u{85}\u{9b}\u{2028}\u{202e}\"\\é";

/// The only line that `log` writes, without its newline.
fn line_of(style: Style, log: impl FnOnce()) -> String {
    thread_local! {
        static WRITTEN: RefCell<String> = const { RefCell::new(String::new()) };
    }
    let write = |line: String| WRITTEN.with_borrow_mut(|written| written.push_str(&line));
    let subscriber = tracing_subscriber::registry().with(Lines { style, write });
    tracing::subscriber::with_default(subscriber, log);

    let written = WRITTEN.take();
    assert!(written.len() <= 16_384, "{} bytes", written.len());
    let line = written.strip_suffix('\n').unwrap();
    assert!(!line.contains(char::is_control), "{line:?}");
    line.to_owned()
}

fn log_everywhere(text: &str) {
    tracing::warn!(quoted = text, shown = %text, count = 7, share = 0.5, is_last = true, "{text}");
}

#[test]
fn text_has_control_characters_escaped() {
    let line = line_of(Style::Text, || log_everywhere(HOSTILE));
    let (time, rest) = line.split_once(' ').unwrap();
    assert_eq!(time.len(), "2027-01-04T15:14:30.123456Z".len(), "{time}");

    let controls = r"a\nb\r\u{1b}[2J\u{0}\u{7f}\u{85}\u{9b}\u{2028}\u{202e}";
    let bare = format!(r#"{controls}"\é"#);
    let quoted = format!(r#""{controls}\"\\é""#);
    assert_eq!(
        rest,
        format!(" WARN {bare} quoted={quoted} shown={bare} count=7 share=0.5 is_last=true")
    );
}

#[test]
fn json_has_control_characters_escaped_and_keeps_all_values() {
    let line = line_of(Style::Json, || log_everywhere(HOSTILE));
    assert!(!line.contains(['\u{2028}', '\u{202e}']), "{line}");

    let event: Value = serde_json::from_str(&line).unwrap();
    let wanted = json!({
        "timestamp": event["timestamp"].as_str().unwrap(), "level": "WARN",
        "target": module_path!(), "message": HOSTILE, "quoted": HOSTILE, "shown": HOSTILE,
        "count": 7, "share": 0.5, "is_last": true,
    });
    assert_eq!(event, wanted);

    let line = line_of(Style::Json, || tracing::warn!(share = f64::NAN));
    assert_eq!(serde_json::from_str::<Value>(&line).unwrap()["share"], "NaN");
}

#[test]
fn long_values_are_cut_and_the_other_fields_stay() {
    for unit in ["x", "€", "\0", "\\", HOSTILE] {
        let long = unit.repeat(100_000);
        let line = line_of(Style::Text, || log_everywhere(&long));
        assert!(line.ends_with("...[truncated] count=7 share=0.5 is_last=true"), "{unit:?}");

        let line = line_of(Style::Json, || log_everywhere(&long));
        let event: Value = serde_json::from_str(&line).unwrap();
        assert_eq!(event["count"], 7);
        for name in ["message", "quoted", "shown"] {
            let kept = event[name].as_str().unwrap().strip_suffix("...[truncated]").unwrap();
            assert!(kept.len() > 500 && long.starts_with(kept), "{unit:?} in {name}");
        }
    }
}

#[test]
fn a_log_is_a_problem_while_it_is_blocked_and_for_a_while_after_a_drop() {
    let seconds = Duration::from_secs;
    let blocked = |for_s| LogStatus { blocked_for: seconds(for_s), ..LogStatus::default() };
    assert_eq!(describe_fault(blocked(9)), None);
    assert!(describe_fault(blocked(10)).unwrap().contains("has not been read for 10 s"));

    let cause = DropCause::WriteFailed(ErrorKind::BrokenPipe);
    let dropped =
        |ago_s| LogStatus { dropped: 3, last_drop: Some((seconds(ago_s), cause)), ..blocked(0) };
    let text = describe_fault(dropped(599)).unwrap();
    assert!(text.contains("dropped 3 lines") && text.contains("broken pipe"), "{text}");
    assert_eq!(describe_fault(dropped(600)), None);
}
