//! What holds for all functions: arguments, fetches, limits, and the order of results.

use crate::error::Error;
use crate::limits::{self, Limit};
use crate::storage::Output;
use crate::testing::{Memory, NULL, run};

fn memory() -> Memory {
    Memory::new(&[("a.y.v", &[1.0, NULL]), ("a.x.v", &[2.5, 3.0])])
}

#[test]
fn targets_keep_their_order_and_their_series_are_sorted_by_name() {
    let mut memory = memory();
    memory.request.targets = ["a.y.v", " ", "group(a.y.v,a.x.v)"].map(String::from).to_vec();
    let all = run(super::render(&memory, &memory.settings, &memory.request)).unwrap();
    assert_eq!(all.iter().map(|it| &*it.name).collect::<Vec<_>>(), ["a.y.v", "a.x.v", "a.y.v"]);
}

#[test]
fn arguments_are_found_by_name_or_position() {
    let memory = memory();
    for target in [
        "groupByNode(a.*.v,0,'max')",
        "groupByNode(a.*.v,callback='max',nodeNum=0)",
        "groupByNode(a.*.v,nodeNum='0',callback='max')",
        "a.*.v|groupByNode(0.5,'max')",
        "template(groupByNode(a.$1.v,0,'max'),'*')",
    ] {
        assert_eq!(memory.show(target), "a: 2.5 3", "{target}");
    }

    assert_eq!(memory.show("groupByNode(a.*.v,0,None)"), "a: 1.75 3");
}

#[test]
fn errors_say_where_and_what_would_be_right() {
    let memory = memory();
    for (target, expected) in [
        ("sum(nope(a))", "at character 5: there is no function nope"),
        ("sum(a,1)", "at character 7: seriesLists of sumSeries is 1; expected a path or a"),
        ("aggregate(a)", "func is missing; call aggregate(seriesList, func, xFilesFactor=None)"),
        ("aggregate(a,'sum',0,1)", "at character 21: too many arguments"),
        ("aggregate(a,'sum',func='min')", "the argument func is given twice"),
        ("sortByName(a,reversed=true)", "no parameter reversed; call sortByName(seriesList, "),
        ("aggregate(a,'nope')", "at character 13: func of aggregate is 'nope'; expected an agg"),
        ("applyByNode(a.*.v,0,'sum(%,1)')", "in 'sum(a,1)': at character 7"),
    ] {
        let error = memory.show(target);
        assert!(error.contains(expected), "{error}");
    }
}

#[test]
fn an_equal_selection_is_fetched_once() {
    let memory = memory();
    for target in
        ["group(a.*.v,a.*.v,sum(a.*.v),countSeries(a.*.v))", "applyByNode(a.*.v,1,'a.*.v')"]
    {
        memory.render(target).unwrap();
        let fetches = memory.fetches.take();
        let expected = if target.starts_with("group") { 1 } else { 2 };
        assert_eq!(fetches, vec![(memory.request.range, Output::Series); expected], "{target}");
    }
}

#[test]
fn only_the_result_stays_reserved() {
    let memory = memory();
    for target in ["a.*.v", "sum(a.*.v)", "asPercent(a.*.v,diffSeries(a.*.v))", "sum(a.z)"] {
        let all = memory.render(target).unwrap();
        let values = all.iter().map(|it| it.bytes() - it.path_expression.len()).sum::<usize>();
        assert!((values..=values + 100 * all.len()).contains(&memory.bytes.get()), "{target}");
    }
}

#[test]
fn runaway_targets_hit_a_named_limit() {
    let assert_limit = |memory: &Memory, target: &str, limit: &'static Limit| {
        assert_eq!(memory.render(target).err(), Some(Error::Limit(limit)), "{target}");
    };
    let nested = |inner: &str| format!("{}{inner}{}", "sum(".repeat(60), ")".repeat(60));
    let deep = nested(&format!("applyByNode(a.x.v,0,'{}')", nested("a.x.v")));
    // The stack of a core.
    let thread = std::thread::Builder::new().stack_size(8 << 20);
    thread.spawn(move || assert_limit(&memory(), &deep, &limits::DEPTH)).unwrap().join().unwrap();

    // Each level evaluates the next one for each of 110 prefixes.
    let names: Vec<String> = (0..110).map(|node| format!("{node}x.v")).collect();
    let mut wide = Memory::new(&names.iter().map(|name| (&**name, &[1.0][..])).collect::<Vec<_>>());
    let squared = r#"applyByNode(*.v,0,"applyByNode(*.v,0,'0x.v')")"#;
    assert_limit(&wide, squared, &limits::FETCHES);
    wide.bytes_max = 10_000;
    assert_eq!(wide.render("*.v").err(), Some(Error::Storage));

    let mut years = memory();
    years.request.range.end_ms = 2 * 365 * 86_400_000;
    assert_limit(&years, "a.x.v", &limits::POINTS);
    assert_limit(&years, "sum(a.*.v)", &limits::POINTS);
}

#[test]
fn downsampling_keeps_the_ends_and_the_peaks() {
    let values = [1.0, 2.0, 9.0, 2.0, 2.0, 2.0, -7.0, 2.0, NULL, NULL, NULL, 2.0, 2.0, 2.0, 3.0];
    let mut memory = Memory::new(&[("a", &values)]);
    for (max, expected) in [(5, "a: 1 9 2 - 3"), (2, "a: 1 3"), (1, "a: 1")] {
        memory.request.max_data_points = Some(max);
        assert_eq!(memory.show("a"), expected);
    }

    assert_eq!(memory.render("a").unwrap()[0].step_ms, 150_000);
    memory.request.max_data_points = Some(5);
    memory.request.averages_points = true;
    assert_eq!(memory.show("a"), "a: 4 2 -2.5 2 2.333333");
}
