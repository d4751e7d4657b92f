//! The values, names and tags of combined series, with and without the help of storage.

use crate::storage::Output;
use crate::testing::{Memory, NULL};

fn memory() -> Memory {
    Memory::new(&[
        ("web.a.errors", &[1.0, NULL, 3.0, NULL]),
        ("web.a.total", &[10.0, 20.0, 0.0, NULL]),
        ("web.b.errors", &[2.0, 4.0, NULL, NULL]),
        ("web.b.total", &[40.0, 10.0, 10.0, NULL]),
        ("disk;dc=x;host=a", &[1.0, 2.0, NULL, NULL]),
        ("disk;dc=x;host=b", &[3.0, NULL, NULL, NULL]),
        ("disk;dc=y;host=c", &[5.0, 6.0, 7.0, NULL]),
    ])
}

fn assert_all(cases: &[(&str, &str)]) {
    let memory = memory();
    for (target, expected) in cases {
        assert_eq!(memory.show(target), *expected, "{target}");
    }
}

#[test]
fn all_series_become_one() {
    assert_all(&[
        ("sum(web.*.errors)", "sumSeries(web.*.errors): 3 4 3 -"),
        ("avg(web.a.*,web.b.errors)", "averageSeries(web.a.*,web.b.errors): 4.333333 12 1.5 -"),
        ("diffSeries(web.*.errors)", "diffSeries(web.*.errors): -1 -4 3 -"),
        ("multiplySeries(web.*.errors)", "multiplySeries(web.*.errors): 2 4 3 -"),
        (
            "powSeries(web.a.total,web.b.errors)",
            "powSeries(web.a.total,web.b.errors): 100 160000 0 -",
        ),
        ("rangeOfSeries(web.*.*)", "rangeOfSeries(web.*.*): 39 16 10 -"),
        ("stddevSeries(web.*.total)", "stddevSeries(web.*.total): 15 5 5 -"),
        ("countSeries(web.*.*)", "countSeries(web.*.*): 4 4 4 4"),
        ("aggregate(web.*.*,'median')", "medianSeries(web.*.*): 6 7 1.5 -"),
        ("aggregate(web.*.errors,'last')", "web.*.errors: 2 4 3 -"),
        ("aggregate(web.*.errors,'avg_zero')", "avg_zeroSeries(web.*.errors): 1.5 2 1.5 -"),
        ("aggregate(web.*.*,'p95')", "p95Series(web.*.*): 40 20 10 -"),
        ("aggregate(web.*.errors,'sum',0.6)", "sumSeries(web.*.errors): 3 - - -"),
        ("sumSeries(xFilesFactor(web.*.errors,0.6))", "sumSeries(web.*.errors): 3 - - -"),
        ("percentileOfSeries(web.*.*,50,true)", "percentileOfSeries(web.*.*,50.000): 6 10 3 -"),
        ("weightedAverage(web.*.errors,web.*.total,1)", "weightedAverage: 1.8 1.333333 0 -"),
        ("sumSeries(none)", ""),
        ("sum(web.a.total,summarize(web.b.total,'20s'))|alias('coarser')", "coarser: 65 10 -"),
    ]);
}

#[test]
fn groups_are_named_after_their_keys() {
    assert_all(&[
        ("groupByNode(web.*.*,-1,'max')", "errors: 2 4 3 -\ntotal: 40 20 10 -"),
        ("groupByNodes(web.*.errors,'powSeries',0,2)", "web.errors: 1 4 3 -"),
        ("groupByNode(disk,'dc','sum')", "x: 4 2 - -\ny: 5 6 7 -"),
        ("sumSeriesWithWildcards(web.*.total,1)", "web.total: 50 30 10 -"),
        ("groupByTags(disk,'count','dc')", "disk;dc=x: 2 1 - -\ndisk;dc=y: 1 1 1 -"),
        ("groupByTags(web.*.errors,'multiply','dc')", "multiply;dc=: 2 - - -"),
        (
            "applyByNode(web.*.*,1,'sum(%.*)','%.all')",
            "web.a.all: 11 20 3 -\nweb.b.all: 42 14 10 -",
        ),
        (
            "web.*.*|map(1)|reduce('asPercent',2,'errors','total')",
            "web.a.reduce.asPercent: 10 - - -\nweb.b.reduce.asPercent: 5 40 - -",
        ),
    ]);
}

#[test]
fn pairs_are_combined_step_by_step() {
    assert_all(&[
        (
            "divideSeries(web.a.errors,web.a.total)",
            "divideSeries(web.a.errors,web.a.total): 0.1 - - -",
        ),
        (
            "diffSeriesLists(web.a.errors,web.b.errors)",
            "diffSeries(web.a.errors,web.b.errors): -1 4 3 -",
        ),
        ("asPercent(web.a.errors,4)", "asPercent(web.a.errors,4.000): 25 - 75 -"),
        (
            "asPercent(web.*.total)",
            "asPercent(web.a.total,sumSeries(web.*.total)): 20 66.666667 0 -\n\
             asPercent(web.b.total,sumSeries(web.*.total)): 80 33.333333 100 -",
        ),
        (
            "asPercent(web.a.errors,web.*.total,1)",
            "asPercent(MISSING,web.b.total): - - - -\n\
             asPercent(web.a.errors,web.a.total): 10 - - -",
        ),
    ]);
    assert!(memory().show("divideSeries(disk,disk)").contains("is 3 series; expected one series"));
}

/// `group` around a selection changes nothing, except that storage cannot aggregate it.
#[test]
fn storage_aggregates_to_the_same_result() {
    let names = [
        "p.a.x",
        "p.a.y",
        "p.b.x",
        "p.b.x.deep",
        "p.c",
        "odd.a b.x",
        "odd.a c.x",
        "odd.f(g).x",
        "t.a;dc=a.b;k=c",
        "t.a;dc=a;k=b.c",
        "t.b;dc=a;k=c",
        ";__name__=up;dc=a;name=n",
        ";__name__=up;dc=b;name=n",
        ";__name__=down;dc=b",
        "up;dc=a",
        "null.a.x",
    ];

    let value = |index: usize| if index == 15 { vec![NULL] } else { vec![index as f64, NULL, 0.5] };
    let values: Vec<Vec<f64>> = (0..names.len()).map(value).collect();
    let series: Vec<(&str, &[f64])> =
        names.into_iter().zip(values.iter().map(|it| &it[..])).collect();
    let mut memory = Memory::new(&series);

    let selections = [
        "p.*.*",
        "p.a.x",
        "p.**",
        "p.b.**",
        "odd.*.*",
        "t.*",
        "*.*.x",
        "none",
        "seriesByTag('dc=b')",
        "seriesByTag('name=up')",
        "seriesByTag('dc=a')",
        "seriesByTag('name=~.*x')",
    ];

    let calls = [
        "sumSeries(#)",
        "averageSeries(#)",
        "minSeries(#)",
        "countSeries(#)",
        "aggregate(#,'max')",
        "groupByNode(#,0,'sum')",
        "groupByNode(#,1,'count')",
        "groupByNode(#,-1)",
        "groupByNodes(#,'min',-9,2,9)",
        "groupByNodes(#,'sum','dc','k')",
        "groupByNode(#,'name')",
        "groupByTags(#,'sum','dc')",
        "groupByTags(#,'count','name','exported_name')",
        "sumSeriesWithWildcards(#,1)",
        "aggregateWithWildcards(#,'avg',0,2)",
    ];

    let mut pushed = 0;
    for (selection, call) in selections.iter().flat_map(|it| calls.map(|call| (it, call))) {
        memory.declines_groups = false;
        let expected = memory.render(&call.replace('#', &format!("group({selection})"))).unwrap();
        for declines in [true, false] {
            memory.declines_groups = declines;
            memory.fetches.take();
            let found = memory.render(&call.replace('#', selection)).unwrap();
            assert_eq!(format!("{found:?}"), format!("{expected:?}"), "{call} of {selection}");
        }

        let reads_series = memory.fetches.take().iter().any(|(_, it)| *it == Output::Series);
        assert!(!reads_series || *selection != "p.*.*", "{call}");
        pushed += usize::from(!reads_series);
    }

    assert!(pushed > selections.len() * calls.len() / 2, "{pushed}");
}
