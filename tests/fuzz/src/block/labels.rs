//! The label table of a file.

use m3_index::{LabelTable, Matchers, TableBuilder};
use m3_metric::labels::is_canonical;
use m3_metric::{MatchOp, Matcher};

/// Rows of a table that is searched. A few bytes can stand for millions of rows, in which a search
/// takes its time.
const ROWS_MAX: u32 = 10_000;
/// Rows whose labels are read.
const LABELS_MAX: u32 = 200;

pub(super) fn check(data: &[u8]) {
    let Ok(table) = LabelTable::parse(data.to_vec()) else { return };
    if table.row_count() > ROWS_MAX {
        return;
    }

    let mut canonical = Vec::new();
    for row in 0..table.row_count().min(LABELS_MAX) {
        let mut labels = Vec::new();
        if table.labels(row, &mut labels).is_err() {
            assert!(labels.is_empty());
        } else if is_canonical(&labels) {
            canonical.push(labels);
        }
    }

    let matchers = [
        (MatchOp::Equal, "__name__", "up"),
        (MatchOp::NotEqual, "job", "a"),
        (MatchOp::Regex, "job", "a.*"),
        (MatchOp::NotRegex, "pod", ".*1"),
    ]
    .map(|(op, name, value)| Matchers::compile(&[Matcher::new(op, name, value)]))
    .map(|compiled| compiled.expect("a valid matcher"));

    for matchers in &matchers {
        let found = table.search(matchers);
        assert!(found.iter().all(|row| row.0 < table.row_count()));
        let _ = table.label_names(Some(&found));
        let _ = table.label_values("job", Some(&found));
    }

    check_again(&canonical, &matchers);
}

/// Labels that were read are written and read again, and a search finds what matches.
fn check_again(rows: &[Vec<u8>], matchers: &[Matchers]) {
    let mut builder = TableBuilder::new();
    rows.iter().for_each(|labels| builder.push(labels));

    let table = LabelTable::parse(builder.finish()).expect("a table that was just written");
    for (row, labels) in (0..).zip(rows) {
        let mut found = Vec::new();
        table.labels(row, &mut found).expect("a row that was just written");
        assert_eq!(found, *labels, "row {row}");
    }

    for matchers in matchers {
        let found: Vec<u32> = table.search(matchers).iter().map(|row| row.0).collect();
        let matching = (0..).zip(rows).filter(|(_, labels)| matchers.matches(labels));
        assert_eq!(found, matching.map(|(row, _)| row).collect::<Vec<u32>>(), "{matchers:?}");
    }
}
