//! Each function over short series, with results that follow from the definitions.

use crate::call::{Group, Kind};
use crate::functions::all;
use crate::testing::{Memory, NULL};

fn memory() -> Memory {
    Memory::new(&[
        ("a", &[4.0, -1.0, NULL, 0.0, 9.0, 2.5]),
        ("gaps", &[NULL, 1.0, NULL, NULL, 7.0, NULL]),
        ("count", &[10.0, 30.0, NULL, 90.0, 20.0, 120.0]),
        ("nulls", &[NULL; 6]),
        ("share", &[0.0, 0.25, 0.5, 1.0, 2.0, NULL]),
    ])
}

#[test]
fn values_are_replaced_one_by_one() {
    memory().assert_shows(&[
        ("abs(a)", "absolute(a): 4 1 - 0 9 2.5"),
        ("add(a,-0.5)", "add(a,0): 3.5 -1.5 - -0.5 8.5 2"),
        ("offset(a,1)", "offset(a,1.000): 5 0 - 1 10 3.5"),
        ("scale(a,2)", "scale(a,2.000): 8 -2 - 0 18 5"),
        ("scaleToSeconds(a,60)", "scaleToSeconds(a,60): 24 -6 - 0 54 15"),
        ("invert(a)", "invert(a): 0.25 -1 - inf 0.111111 0.4"),
        ("pow(a,2)", "pow(a, 2.000000): 16 1 - 0 81 6.25"),
        ("squareRoot(a)", "squareRoot(a): 2 - - 0 3 1.581139"),
        ("log(share,2)", "log(share, 2.000000): - -2 -1 0 1 -"),
        ("exp(share)", "exp(share): 1 1.284025 1.648721 2.718282 7.389056 -"),
        ("logit(share)", "logit(share): - -1.098612 0 - - -"),
        ("sigmoid(logit(share))", "sigmoid(logit(share)): - 0.25 0.5 - - -"),
        ("round(a)", "roundFunction(a): 4 -1 - 0 9 3"),
        ("round(share,1)", "roundFunction(share,1): 0 0.3 0.5 1 2 -"),
        ("round(count,-2)", "roundFunction(count,-2): 0 0 - 100 0 100"),
        ("round(a,999)", "roundFunction(a,999): 4 -1 - 0 9 2.5"),
        ("round(count,-999)", "roundFunction(count,-999): 0 0 - 0 0 0"),
        ("isNonNull(gaps)", "isNonNull(gaps): 0 1 0 0 1 0"),
        ("transformNull(gaps)", "transformNull(gaps,0.000): 0 1 0 0 7 0"),
        ("transformNull(gaps,-1,a)", "transformNull(gaps,-1,referenceSeries): -1 1 - -1 7 -1"),
    ]);
}

#[test]
fn values_depend_on_their_neighbors() {
    memory().assert_shows(&[
        ("changed(gaps)", "changed(gaps): 0 0 0 0 1 0"),
        ("delay(a,2)", "delay(a,2): - - 4 -1 - 0"),
        ("delay(a,-2)", "delay(a,-2): - 0 9 2.5 - -"),
        ("delay(a,7)", "delay(a,7): - - - - - -"),
        ("derivative(count)", "derivative(count): - 20 - - -70 100"),
        ("nonNegativeDerivative(count)", "nonNegativeDerivative(count): - 20 - - - 100"),
        ("nonNegativeDerivative(count,99)", "nonNegativeDerivative(count): - 20 - - 30 100"),
        ("nonNegativeDerivative(count,99,5)", "nonNegativeDerivative(count): - 20 - - 25 -"),
        ("nonNegativeDerivative(count,minValue=15)", "nonNegativeDerivative(count): - - - - 5 100"),
        ("perSecond(count)", "perSecond(count): - 2 - 3 - 10"),
        ("perSecond(count,99)", "perSecond(count): - 2 - 3 - 10"),
        ("perSecond(count,99,0)", "perSecond(count): - 2 - - 3 -"),
        ("integral(a)", "integral(a): 4 3 - 3 12 14.5"),
        ("integral(nulls)", "nulls: - - - - - -"),
        ("integralByInterval(a,'35s')", "integralByInterval(a, 35s): 4 3 3 0 9 11.5"),
        ("integralByInterval(a,'0s')", "integralByInterval(a, 0s): 4 3 3 3 12 14.5"),
        ("interpolate(gaps)", "interpolate(gaps): - 1 3 5 7 -"),
        ("interpolate(gaps,1)", "interpolate(gaps): - 1 - - 7 -"),
        ("keepLastValue(gaps)", "keepLastValue(gaps): - 1 1 1 7 7"),
        ("keepLastValue(gaps,-1)", "keepLastValue(gaps): - 1 1 1 7 7"),
        ("keepLastValue(gaps,1)", "keepLastValue(gaps): - 1 - - 7 7"),
        (
            "sustainedAbove(count,20,'20s')",
            "sustainedAbove(count, 20.000000, '20s'): 0 0 0 0 20 120",
        ),
        ("sustainedBelow(a,4,'20s')", "sustainedBelow(a, 4.000000, '20s'): 8 -1 8 8 8 8"),
    ]);
}

#[test]
fn values_are_set_against_a_level() {
    memory().assert_shows(&[
        ("minMax(a)", "minMax(a): 0.5 0 - 0.1 1 0.35"),
        ("minMax(pow(a,0))", "minMax(pow(a, 0.000000)): 0 0 0 0 0 0"),
        ("offsetToZero(a)", "offsetToZero(a): 5 0 - 1 10 3.5"),
        ("removeAboveValue(a,4)", "removeAboveValue(a, 4.000): 4 -1 - 0 - 2.5"),
        ("removeBelowValue(a,4)", "removeBelowValue(a, 4.000): 4 - - - 9 -"),
        ("removeAbovePercentile(a,50)", "removeAbovePercentile(a, 50.000): - -1 - 0 - 2.5"),
        ("removeBelowPercentile(a,50)", "removeBelowPercentile(a, 50.000): 4 - - - 9 2.5"),
        ("nPercentile({a,nulls},60)", "nPercentile(a, 60.000): 4 4 4 4 4 4"),
        ("aggregateLine({a,gaps})", "aggregateLine({a,gaps},2.900): 2.9 2.9 2.9"),
        ("aggregateLine(gaps,'stddev')", "aggregateLine(gaps,4.243): 4.242641 4.242641 4.242641"),
        ("aggregateLine(a,'max',true)", "aggregateLine(a, 9): 9 9 9 9 9 9"),
        (
            "aggregateLine({a,nulls},'min',false)",
            "aggregateLine(a, -1): -1 -1 -1\naggregateLine(nulls, None): - - -",
        ),
        ("aggregateLine(missing)", ""),
    ]);
}

#[test]
fn results_have_the_tags_of_graphite_web() {
    let series = memory().render("a|scale(2)|offsetToZero()|log()").unwrap().remove(0);
    let tags: Vec<_> = series.tags.iter().collect();
    assert_eq!(tags, [("log", "10"), ("name", "a"), ("offsetToZero", "-2.0"), ("scale", "2.0")]);
}

#[test]
fn mistakes_say_what_would_be_right() {
    memory().assert_rejects(&[
        ("log(a,0)", "base of logarithm is 0; expected a positive number"),
        ("nPercentile(a,101)", "n of nPercentile is 101; expected a number from 0 to 100"),
        ("removeBelowPercentile(a,-1)", "expected a number from 0 to 100"),
        ("integralByInterval(a,'often')", "expected an interval in quotes, such as '5min'"),
        ("aggregateLine(a,'best')", "expected an aggregation"),
    ]);
}

/// Varies each argument after the first in turn, over series with no, one and few points.
#[test]
fn extreme_arguments_and_series_give_a_result_or_an_error() {
    let mut memory = Memory::new(&[("a", &[f64::INFINITY, NULL, f64::MIN, 0.0]), ("b", &[NULL])]);
    let candidates = |kind| match kind {
        Kind::Interval => &["'20s'", "'0s'", "'-1s'", "'7000y'"][..],
        Kind::IntOrInterval => &["2", "0", "1e30", "'7000y'"],
        Kind::Float | Kind::Integer | Kind::IntOrInf => &["2", "0", "-1", "1e308", "-1e308"],
        Kind::Date => &["'now'", "'-7000y'", "'+7000y'"],
        Kind::Boolean => &["true"],
        _ => &["'sum'", "'median'", "''"],
    };

    let groups = [Group::Calculate, Group::FilterData, Group::Transform];
    for function in all().filter(|function| groups.contains(&function.group)) {
        let kinds = || function.params[1..].iter().map(|param| param.kind);
        let usual: Vec<&str> = kinds().map(|kind| candidates(kind)[0]).collect();
        let mut lists = vec![String::new()];
        for (index, kind) in kinds().enumerate() {
            let required = function.params[1..].iter().filter(|param| param.is_required).count();
            for candidate in candidates(kind) {
                let mut arguments = usual[..required.max(index + 1)].to_vec();
                arguments[index] = candidate;
                lists.push(format!(",{}", arguments.join(",")));
            }
        }

        for end_ms in [1, 10_000, 40_000] {
            memory.request.range.end_ms = end_ms;
            for input in ["*", "aggregateLine(a)", "summarize(a,'7000y')"] {
                for arguments in &lists {
                    let target = format!("{}({input}{arguments})", function.name);
                    let series = memory.render(&target).unwrap_or_default();
                    assert!(series.iter().all(|series| series.step_ms > 0), "{target}");
                }
            }
        }
    }
}
