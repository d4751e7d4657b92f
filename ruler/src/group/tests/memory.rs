//! Compares the memory that is charged to groups with the memory that they allocate, and counts
//! their allocations between two pauses.

use m3_metric::value::Element;
use m3_testing::heap::{self, Measurement};

use super::*;
use crate::compiled::Accounts;
use crate::memory::{Owner, Pool};
use crate::template::{Template, parsing_bytes};

const POOL_BYTES: usize = 16 << 20;
/// The memory that a group may use without being charged: one template expansion, and the alerts
/// that are sent between two pauses.
const SLACK_BYTES: usize = 512 << 10;
const ALLOCATIONS_PER_SLICE_MAX: u64 = 12_000;
const LONG_OUTPUT: &str = r#"'{{ range 60 }}{{ printf "%1000s" "" }}{{ end }}'"#;

/// A backend that returns new series for every query, and stores nothing.
struct Source {
    series: Cell<usize>,
    next_id: Cell<usize>,
    sent: Cell<usize>,
    heap: Measurement,
    allocations_at_pause: Cell<u64>,
}

impl Source {
    fn new(series: usize) -> Self {
        Self {
            series: Cell::new(series),
            next_id: Cell::new(0),
            sent: Cell::new(0),
            heap: Measurement::start(),
            allocations_at_pause: Cell::new(0),
        }
    }

    /// Asserts that the group has not made too many allocations since it last yielded. Then runs
    /// `work`, whose allocations do not count against the group.
    fn between_slices<T>(&self, work: impl FnOnce() -> T) -> T {
        let count = self.heap.usage().allocations - self.allocations_at_pause.get();
        assert!(count <= ALLOCATIONS_PER_SLICE_MAX, "{count} allocations without a pause");

        let result = work();
        self.allocations_at_pause.set(self.heap.usage().allocations);
        result
    }
}

impl Backend for Source {
    async fn query(&self, _: &str, time_ms: i64) -> Result<QueryResult, BackendError> {
        let element = |_| {
            let id = self.next_id.replace(self.next_id.get() + 1).to_string();
            let labels = Labels::from_pairs([("id", id.as_str())]).unwrap();
            Element { labels, time_ms, value: 1.0, histogram: None }
        };
        let elements = self.between_slices(|| (0..self.series.get()).map(element).collect());
        Ok(QueryResult { value: Value::Vector(elements), missing: Vec::new(), delta_warning: None })
    }

    async fn write(&self, _: &[Sample]) -> Result<(), BackendError> {
        self.between_slices(|| Ok(()))
    }

    fn notify(&self, notifications: Vec<Notification>) {
        self.sent.update(|sent| sent + notifications.len());
    }

    async fn pause(&self) {
        self.between_slices(|| ());
    }

    async fn offload<T: Send + 'static>(&self, work: impl FnOnce() -> T + Send + 'static) -> T {
        self.between_slices(work)
    }

    fn now_ms(&self) -> i64 {
        0
    }
}

fn pool() -> Arc<Pool> {
    Pool::new("alerts", POOL_BYTES, |_| true)
}

/// A rule group of a new tenant, whose results count against the memory pool `results`.
pub(super) fn group_in(results: &Arc<Pool>, keys: &str) -> GroupState {
    let accounts = Accounts {
        results: results.open_account(Owner::Tenant),
        listed_alerts: pool().open_account(Owner::Tenant),
    };
    let compiled = CompiledGroup::new(&parse(keys), &Labels::default(), &accounts, usize::MAX);
    GroupState::new(&Arc::new(compiled.unwrap()), "f", Settings::default())
}

fn rules(count: usize, keys: &str) -> String {
    format!("rules: [&rule {{{keys}}}{}]", ", *rule ".repeat(count - 1))
}

fn pairs(count: usize, value: &str) -> String {
    format!("{{{}}}", String::from_iter((0..count).map(|n| format!("k{n}: {value}, "))))
}

#[test]
fn a_definition_takes_no_more_than_it_is_charged() {
    let selectors = ["a"; 50].join("+");
    for keys in [
        rules(200, "record: r, expr: x"),
        rules(200, "alert: A, expr: x, labels: {a: b}, annotations: {a: b}"),
        rules(50, &format!("alert: A, expr: x, labels: {}", pairs(100, "v"))),
        rules(50, &format!("record: {}, expr: {selectors}", "r".repeat(5_000))),
        format!("labels: {{a: '{}'}}, {}", "{{1}}".repeat(12_000), rules(50, "alert: A, expr: x")),
    ] {
        let source = parse(&keys);
        let (group, used) =
            heap::measure(|| state_of(&source, "f", Labels::default(), Settings::default()));
        let compiled = &group.definition().compiled;
        let charged = compiled.bytes as u64;
        assert!(
            (charged / 3..=charged).contains(&used.retained_bytes),
            "{keys:.70}: {charged}, {used:?}"
        );

        let (_, used) = heap::measure(|| group.status());
        assert!(used.peak_bytes <= compiled.status_bytes() as u64, "{keys:.70}: {used:?}");

        let (tenth, used) = heap::measure(|| {
            CompiledGroup::new(&source, &Labels::default(), &compiled.accounts, compiled.bytes / 10)
        });
        assert!(tenth.is_none() && used.peak_bytes < charged / 4, "{keys:.70}: {used:?}");
    }
}

#[test]
fn parsing_a_template_takes_no_more_than_it_is_charged() {
    let nested = format!("{{{{{}1{}}}}}", "(".repeat(30), ")".repeat(30));
    let piped = format!("{{{{1{}}}}}", "|$".repeat(16));
    for part in ["{{1}}", "{{.a}}x", "{{if 1}}x{{else}}y{{end}}", &nested, &piped] {
        for text in [1, 33, 513].map(|count| part.repeat(count)) {
            let (_, used) = heap::measure(|| Template::parse("t", &text).unwrap());
            assert!(
                used.peak_bytes <= parsing_bytes(&text) as u64 + 4096,
                "{part} {}: {used:?}",
                text.len()
            );
        }
    }
}

#[test]
fn parsing_yaml_takes_four_times_its_limit_at_most() {
    let small = "alert: A, expr: x, labels: {a: b}, annotations: {a: b}";
    for keys in [
        format!("params: [{}]", "a,".repeat(16_000)),
        format!("params: [{}]", "&a a,".repeat(100_000)),
        format!("labels: {}", pairs(7_500, "v")),
        rules(1_000, small),
        rules(20_000, small),
        rules(
            1,
            &format!("alert: {}, expr: x, labels: {}", "A".repeat(300_000), pairs(100, "'{{'")),
        ),
    ] {
        let text = format!("{{name: g, {keys}}}");
        let (_, used) = heap::measure(|| crate::file::parse_group_within(&text, 1 << 20));
        assert!(used.peak_bytes <= 4 << 20, "{keys:.70}: {used:?}");
    }
}

#[test]
fn costly_rules_fail_within_their_share_and_leave_room_for_other_tenants() {
    let long = "x".repeat(50_000);
    let alert = |count, more: String| rules(count, &format!("alert: A, expr: x, {more}"));
    for (series, keys) in [
        (1, alert(20, format!("annotations: {}", pairs(5, LONG_OUTPUT)))),
        (300, alert(1, format!("labels: {{a: {LONG_OUTPUT}}}"))),
        (300, alert(1, format!("labels: {{a: {long}}}"))),
        (100, alert(4, format!("annotations: {}", pairs(100, "v")))),
        (1, alert(1, format!("annotations: {{a: '{}'}}", "{{1}}".repeat(12_000)))),
        (5_000, alert(1, "labels: {a: '{{range 10}}{{len (query (print .))}}{{end}}'}".into())),
        (1_000, alert(12, String::new())),
        (5_000, rules(8, "record: r, expr: x")),
        (1_000, rules(1, &format!("record: r, expr: x, labels: {{a: {long}}}"))),
    ] {
        let pool = pool();
        let costly = group_in(&pool, &keys);
        let account = Arc::clone(costly.definition().account());
        let source = Source::new(series);
        for turn in 0..2 {
            block_on(costly.evaluate(at(&costly, turn), &source));
        }

        let used = source.heap.usage();
        assert!(
            used.peak_bytes as usize <= account.bytes_max() + SLACK_BYTES,
            "{keys:.90}: {used:?}"
        );
        assert!(used.retained_bytes as usize <= account.bytes() + 4096, "{keys:.90}: {used:?}");
        let error = costly.first_error().map(|(_, error)| error);
        assert!(matches!(error, Some(RuleError::Memory(_))), "{keys:.90}: {error:?}");

        let other = group_in(&pool, &alert(1, String::new()));
        source.series.set(500);
        assert_eq!(block_on(other.evaluate(at(&other, 0), &source)).failures, 0);

        // Resolved alerts are kept for 15 minutes.
        source.series.set(0);
        for turn in [2, 20] {
            assert_eq!(block_on(costly.evaluate(at(&costly, turn), &source)).failures, 0);
        }
        assert_eq!(account.bytes(), 0, "{keys:.90}");
    }
}

#[test]
fn long_work_is_sliced_or_offloaded() {
    let annotation = |text: &str| format!("alert: A, expr: x, annotations: {{a: '{text}'}}");
    for (series, keys) in [
        (1, annotation(&"{{1}}".repeat(12_000))),
        (1, annotation("{{range 20000}}{{print 1}}{{end}}")),
        (10_000, annotation("{{$value}}")),
        // Each notification has the expression in its URL.
        (1_000, format!("alert: A, expr: {}", "x".repeat(100_000))),
    ] {
        let group = group(&rules(1, &keys));
        let source = Source::new(series);
        block_on(group.evaluate(at(&group, 0), &source));
        assert_eq!(source.sent.get(), series);
        assert!(source.heap.usage().peak_bytes < 24 << 20, "{keys:.70}");

        let status = block_on(group.list(|_| true, &source)).status;
        assert_eq!(status.alerts().count(), series);
        assert!(
            status
                .alerts()
                .flat_map(|one| one.annotations.values())
                .all(|text| text.starts_with('1'))
        );
    }
}

#[test]
fn concurrent_listings_leave_out_the_alerts_that_do_not_fit() {
    let group = group_in(&pool(), &rules(1, "alert: A, expr: x, annotations: {a: b}"));
    block_on(group.evaluate(at(&group, 0), &Source::new(1_500)));

    let list = |_| block_on(group.list(|_| true, &MemoryBackend::default()));
    let (listings, used) = heap::measure(|| [(); 6].map(list));
    assert!(used.peak_bytes as usize <= POOL_BYTES / 2, "{used:?}");
    let counts = listings.map(|one| (one.status.alerts().count(), one.rules_without_alerts));
    assert_eq!([counts[0], counts[5]], [(1_500, 0), (0, 1)]);
}

#[test]
fn many_greedy_tenants_leave_room_for_a_small_one() {
    let pool = pool();
    let charges = [(); 50].map(|()| {
        let mut charge = pool.open_account(Owner::Tenant).charge();
        while charge.grow(4096).is_ok() {}
        charge
    });
    assert!(charges.iter().map(Charge::bytes).sum::<usize>() <= POOL_BYTES);

    let small = group_in(&pool, &rules(1, "alert: A, expr: x, annotations: {a: '{{$value}}'}"));
    assert_eq!(block_on(small.evaluate(at(&small, 0), &Source::new(3))).failures, 0);
}

#[test]
fn only_large_results_fail_while_the_node_has_no_room() {
    let group =
        group_in(&Pool::new("alerts", POOL_BYTES, |_| false), &rules(1, "alert: A, expr: x"));
    assert_eq!(block_on(group.evaluate(at(&group, 0), &Source::new(10))).failures, 0);

    block_on(group.evaluate(at(&group, 1), &Source::new(2_000)));
    assert_eq!(group.first_error().unwrap().1, NoMemory::Node { what: "alerts" }.into());
    assert_eq!(states(&group).len(), 10, "a rule that fails keeps its alerts");
}
