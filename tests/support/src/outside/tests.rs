//! What is missing fails where it is required, and is reported everywhere else.

use super::skips::summarize;
use super::{have, machine, peer, shared, summary};
use std::process::Command;

#[test]
fn what_is_there_is_had_everywhere() {
    for is_required in [false, true] {
        assert_eq!(have(Some(1), || unreachable!(), is_required), Some(1));
    }
    assert_eq!(machine("disk", Ok::<_, &str>(1)), Some(1));
}

#[test]
#[should_panic(expected = "answers.jsonl is not there")]
fn what_is_missing_fails_by_its_name_where_it_is_required() {
    have(None::<u8>, || "answers.jsonl is not there".to_owned(), true);
}

/// The skips happen in a child process, so that they are not taken for real ones. Hosted CI
/// services set `CI`, which must not make anything required.
#[test]
fn skips_are_printed_although_output_is_captured_and_are_summarized() {
    const SELF: &str =
        "outside::tests::skips_are_printed_although_output_is_captured_and_are_summarized";
    const CHILD: &str = "M3_TESTING_CHILD";

    if std::env::var_os(CHILD).is_some() {
        assert_eq!((peer("etcd"), shared("answers")), (None, None));
        assert_eq!(machine("loop device", Err::<(), _>("not\npermitted")), None);
        let text = summary();
        for part in ["part: 1\n", "etcd is not installed:\n", "/nowhere does not exist", SELF] {
            assert!(text.contains(part), "{text}");
        }
        assert_eq!(summary(), "No test was skipped.\n");
        return;
    }

    let mut child = Command::new(std::env::current_exe().unwrap());
    child.args(["--exact", SELF, "--test-threads=2"]).env_clear();

    let output = child
        .envs([(CHILD, "1"), ("CI", "true")])
        .env("M3RING_SHARED", "/nowhere")
        .output()
        .unwrap();
    assert!(output.status.success(), "{output:?}");

    let printed = String::from_utf8(output.stderr).unwrap();
    assert!(printed.contains("SKIPPED ON THIS MACHINE: /nowhere does not exist"), "{printed}");
    assert!(printed.contains(&format!("SKIPPED: the program etcd is not installed ({SELF})\n")));
    assert!(
        printed.contains("SKIPPED ON THIS MACHINE: no loop device: not permitted"),
        "{printed}"
    );
}

#[test]
fn the_summary_names_each_test_once_for_each_reason() {
    let text = summarize("no etcd\tb\nno root\tb\nno etcd\ta\nno etcd\tb\n");
    assert!(text.ends_with("part: 2\n\nno etcd:\n    a\n    b\n\nno root:\n    b\n"), "{text}");
}
