//! An import of a generated source that fails at chosen places, into a real node.

use crate::harness::{DAY_MS, NAMESPACE, Node, assert_contains, now_ms};
use m3_client::Login;
use m3_metric::Labels;
use m3_migration::import::{Checkpoint, Counts, Import, Observer, Progress, Target};
use m3_migration::{MigrationError, Part, Selection, Sink, Source};
use m3_testing::Random;

const PARTS: usize = 3;
const SERIES: u64 = 20;
const SAMPLES: i64 = 2_000;
const ALL: u64 = PARTS as u64 * SERIES * SAMPLES as u64;

/// Each part is a day, and has one sample that cannot be read after each series.
struct Generated {
    start_ms: i64,
    version: u32,
    is_ordered: bool,
    /// The series, counted through all parts, before which it fails.
    fails_at: Option<u64>,
    parts_read: Vec<usize>,
}

impl Generated {
    fn new() -> Self {
        let start_ms = now_ms() - 10 * DAY_MS;
        Self { start_ms, version: 0, is_ordered: true, fails_at: None, parts_read: Vec::new() }
    }
}

impl Source for Generated {
    fn parts(&mut self, _: &Selection, _: &mut dyn Sink) -> Result<Vec<Part>, MigrationError> {
        let version = Some(self.version.to_string());
        let part =
            |at| Part { name: format!("{at}"), version: version.clone(), size: 1, times_ms: None };
        Ok((0..PARTS).map(part).collect())
    }

    fn is_ordered(&self) -> bool {
        self.is_ordered
    }

    fn read(&mut self, at: usize, _: &Selection, to: &mut dyn Sink) -> Result<(), MigrationError> {
        self.parts_read.push(at);
        let start_ms = self.start_ms + at as i64 * DAY_MS;
        let times_ms = Vec::from_iter((0..SAMPLES).map(|step| start_ms + step * 1000));
        let shift = if self.is_ordered { 0 } else { 7 * self.parts_read.len() as u64 };
        for series in 0..SERIES {
            if self.fails_at == Some(at as u64 * SERIES + series) {
                return Err(MigrationError::Request("interrupted".to_owned()));
            }
            let number = ((series + shift) % SERIES).to_string();
            let labels = Labels::from_pairs([("__name__", "a"), ("n", &number)]).unwrap();
            to.floats(labels.as_bytes(), &times_ms, &vec![self.version.into(); times_ms.len()])?;
            to.reject(1, "unreadable");
        }

        Ok(())
    }
}

struct Quiet;

impl Observer for Quiet {
    fn warn(&mut self, text: &str) {
        panic!("{text}");
    }

    fn note(&mut self, _: &str) {}

    fn progress(&mut self, _: Progress<'_>) {}
}

fn import(node: &Node, source: &mut Generated, is_forced: bool) -> Result<Counts, String> {
    let client = m3_client::Node::new(&format!("http://{}", node.api), vec![], Login::None);
    let target = &Target::open(client, None, "").unwrap();
    let times_ms = i64::MIN..=i64::MAX;
    let selection = &Selection { selectors: &[], has_series: &|_| true, times_ms };
    let mut checkpoint = Checkpoint::new(node.dir().path(), &target.identity);
    let mut counts = Counts::default();
    let import = Import { source, selection, target, observer: &mut Quiet };
    import.run(&mut checkpoint, is_forced, &mut counts).map_err(|error| error.to_string())?;
    Ok(counts)
}

fn stored(node: &Node, function: &str) -> u64 {
    let query = format!("sum({function}_over_time(a[30d])) or vector(0)");
    node.client().number(&query, now_ms()) as u64
}

#[test]
fn an_interrupted_import_resumes_and_counts_each_sample_once() {
    let mut rng = Random::new("resume");
    for is_ordered in [true, false] {
        let node = Node::start(&["--cores", "0"]);
        let mut source = Generated { is_ordered, ..Generated::new() };
        for part in [0, 1, 1, 2] {
            source.fails_at = Some(part * SERIES + 1 + rng.below(SERIES - 1));
            assert_eq!(import(&node, &mut source, false).unwrap_err(), "interrupted");
        }

        source.fails_at = None;
        source.parts_read = Vec::new();

        let counts = import(&node, &mut source, false).unwrap();
        let unreadable = PARTS as u64 * SERIES;
        assert_eq!((counts.read, counts.stored), (ALL + unreadable, ALL));
        assert_eq!((counts.rejected.count, source.parts_read), (unreadable, vec![2]));
        assert_eq!(stored(&node, "count"), ALL);
    }
}

#[test]
fn an_import_starts_over_if_the_source_has_changed_or_the_node_has_lost_its_data() {
    let mut node = Node::start(&["--cores", "0"]);
    let mut source = Generated { fails_at: Some(SERIES + 5), ..Generated::new() };
    import(&node, &mut source, false).unwrap_err();
    source.version = 1;
    source.fails_at = Some(2 * SERIES);
    import(&node, &mut source, false).unwrap_err();
    assert_eq!(stored(&node, "sum"), ALL / 3 * 2, "every value is that of the new version");

    node.kill();
    std::fs::remove_dir_all(node.dir().path().join("data")).unwrap();
    node.restart(&["--cores", "0"]);
    source.fails_at = None;
    import(&node, &mut source, false).unwrap();
    assert_eq!(stored(&node, "count"), ALL);
}

#[test]
fn samples_that_are_too_old_stop_an_import_before_it_starts_and_the_advice_works() {
    let mut node = Node::start(&["--cores", "0", "--retention", "204h"]);
    let mut source = Generated::new();
    let advice = import(&node, &mut source, false).unwrap_err();
    assert_contains(&advice, &["--retention 12d", "--start 20", "--force"]);
    assert_eq!(stored(&node, "count"), 0);

    let counts = import(&node, &mut source, true).unwrap();
    assert_eq!((counts.stored, stored(&node, "count")), (ALL / 3, ALL / 3));
    assert_eq!(counts.read, counts.stored + counts.rejected.count);

    node.restart(&["--cores", "0", "--retention", "12d"]);
    assert_eq!(import(&node, &mut source, false).unwrap().stored, ALL);

    let warm = r#"{"name":"default","options":{"retentionOptions":{
        "retentionPeriodDuration":"2d","blockSizeDuration":"2h"}}}"#;
    node.client().post_change(NAMESPACE, warm);
    let advice = import(&node, &mut source, false).unwrap_err();
    assert_contains(&advice, &["coldWritesEnabled", r#""retentionPeriodDuration":"12d""#]);
}
