//! Queries of a few series over many block files.

use crate::harness::{Node, now_ms, varied_body};

const DAYS: i64 = 60;

#[test]
fn one_series_is_read_without_the_labels_of_other_metrics() {
    // Turns off the compaction of consecutive old blocks into one file, which would read all labels
    // at an unpredictable time.
    let args = ["--io.workers", "1", "--blocks.periodMax", "0s"];
    let mut node = Node::start(&args);
    let now = now_ms();
    let samples = Vec::from_iter((1..=DAYS).rev().map(|day| (now - day * 86_400_000, 1.0)));
    let ids = (0..400).map(|number| format!("{number:x<900}"));
    node.client()
        .remote_write(&varied_body(&[("__name__", "other")], "id", ids, &samples))
        .expect(200);
    let rooms = ["a", "b"].map(str::to_owned).into_iter();
    node.client()
        .remote_write(&varied_body(&[("__name__", "heat")], "room", rooms, &samples))
        .expect(200);
    node.terminate();
    node.restart(&args);

    let series = |selector: &str| {
        let query = format!("sum(count_over_time({selector}[90d])) or vector(0)");
        node.client().number(&query, now) / DAYS as f64
    };
    let open_bytes = || node.metric("m3ring_memory_bytes{namespace=\"implicit\"}");
    for (selector, count) in [
        ("heat{room='a'}", 1.0),
        ("heat{room='a'}", 1.0),
        ("heat{room='c'}", 0.0),
        ("heat{room=~'.*b'}", 1.0),
        ("heat", 2.0),
    ] {
        assert_eq!(series(selector), count, "{selector}");
    }
    let of_extracts = open_bytes();

    let deletion = [("match[]", "heat{room='a'}")];
    node.client().post_form("/api/v1/admin/tsdb/delete_series", &deletion).expect(204);
    assert_eq!([series("heat"), series("other")], [1.0, 400.0]);
    assert!(of_extracts < open_bytes() / 20.0, "{of_extracts} of {}", open_bytes());
}
