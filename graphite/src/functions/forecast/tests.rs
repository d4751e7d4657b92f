//! Forecasts over a few points, with results that follow from the definitions.

use crate::testing::{Memory, NULL};

fn memory() -> Memory {
    Memory::new(&[
        ("a", &[10.0, 20.0, NULL, 10.0]),
        ("line", &[1.0, NULL, 5.0, 7.0]),
        ("single", &[NULL, 1.0, NULL, NULL]),
    ])
}

/// After 10 and 20, the level is 11 and the trend 0.0035. The deviation is a tenth of the error.
#[test]
fn without_history_the_model_starts_with_the_range() {
    memory().assert_shows(&[
        ("holtWintersForecast(a)", "holtWintersForecast(a): - 10 11.0035 -"),
        (
            "holtWintersConfidenceBands(a,2)",
            "holtWintersConfidenceLower(a): - 8 11.0035 -\n\
             holtWintersConfidenceUpper(a): - 12 11.0035 -",
        ),
        ("holtWintersAberration(a)", "holtWintersAberration(a): 0 7 0 0"),
        ("holtWintersAberration(scale(a,-1))", "holtWintersAberration(scale(a,-1.000)): 0 -7 0 0"),
    ]);
}

/// The third value makes the level 10.90315 and the trend 0.003148775. The second one was 9 above
/// the level, so a season later the forecast is 0.9 higher.
#[test]
fn history_teaches_the_model_the_season() {
    let mut memory = Memory::new(&[("a", &[10.0, 20.0, 10.0, 20.0])]);
    memory.request.range.start_ms = 20_000;

    memory.assert_shows(&[
        ("holtWintersForecast(a,'20s')", "holtWintersForecast(a): 11.0035 10.906299"),
        ("holtWintersForecast(a,'20s','20s')", "holtWintersForecast(a): 11.0035 11.806299"),
        (
            "holtWintersConfidenceArea(a,1)",
            "holtWintersConfidenceArea(a): 10.90315 9.996929\n\
             holtWintersConfidenceArea(a): 11.10385 11.815669",
        ),
    ]);
    assert_eq!(memory.render("holtWintersForecast(a,'20s')").unwrap()[0].start_ms, 20_000);
}

#[test]
fn a_line_is_fitted_to_the_source_range() {
    memory().assert_shows(&[
        ("linearRegression({line,single})", "linearRegression(line, 0, 40): 1 3 5 7"),
        ("linearRegression(a,'-40s','-20s')", "linearRegression(a, 0, 20): 10 20 30 40"),
        ("linearRegression(a,'-30s')", "linearRegression(a, 10, 40): 25 20 15 10"),
    ]);
}

#[test]
fn mistakes_say_what_would_be_right() {
    memory().assert_rejects(&[
        ("holtWintersForecast(a,'1d','0s')", "expected an interval of at least 1s"),
        ("holtWintersForecast(a,'50y')", "points per series"),
        ("linearRegression(a,'now','-1h')", "expected a time before the end of the source"),
    ]);
}
