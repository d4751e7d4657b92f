//! Which series and stale markers each scrape of a target stores, given the scrapes before it.

use super::*;
use m3_formats::DecodeLimits;
use m3_formats::scrape::{Options, Parser, Syntax};
use m3_metric::slices::complete;
use std::hash::{BuildHasher, BuildHasherDefault, DefaultHasher};

const NO_LIMITS: Limits = Limits {
    body_bytes: None,
    samples: None,
    targets: None,
    dropped_targets: None,
    labels: None,
    label_name_bytes: None,
    label_value_bytes: None,
    histogram_buckets: None,
    histogram_schema: i8::MAX,
};

/// Parses a metrics page whose lines are separated by commas. The page `down` stands for a failed
/// request.
fn parse(page: &str) -> Parsed {
    if page == "down" {
        return Parsed { error: Some(ScrapeError::Status(503)), ..Parsed::default() };
    }

    let text = page.replace(", ", "\n") + "\n";
    let mut parser = Parser::new(
        text.as_bytes(),
        Syntax::Text,
        Options { honors_timestamps: true, ..Options::default() },
        DecodeLimits::default(),
    );
    let mut piece = Piece::default();
    let error = parser.read(&mut piece).err().map(Into::into);
    let hash = BuildHasherDefault::<DefaultHasher>::new().hash_one(piece.keys.as_bytes());
    Parsed { pieces: vec![piece], hash, error }
}

/// Scrapes `pages` in order, and describes what each scrape stores: `a` is a sample of a known
/// series, `+a` of a new series, and `-a` a stale marker. `!` means that the scrape failed.
fn run(pages: &[&str], limits: Limits, tracks_timestamps: bool) -> Vec<String> {
    let key = FingerprintKey::random();
    let up = Labels::from_pairs([("__name__", "up")]).unwrap();
    let comparison = Comparison {
        labeler: &Rc::new(Labeler { target: Labels::default().into(), pool: None }),
        limits,
        tracks_timestamps,
        key: &key,
        reserved: &[fingerprint(&key, &up)],
    };

    let mut known = KnownSeries::default();
    let describe = |page: &&str| {
        let outcome = complete(known.update(&mut parse(page), &comparison));
        let mut words = Vec::from_iter(outcome.rows.iter().flat_map(Rows::describe));
        words.sort();
        words.extend(outcome.error.map(|_| "!".to_owned()));
        words.join(" ")
    };
    pages.iter().map(describe).collect()
}

#[test]
fn new_series_are_told_from_known_ones_and_ended_ones_get_one_marker() {
    let cases: &[(&[&str], &[&str])] = &[
        (&["a 1, b 1", "a 2, b 2"], &["+a +b", "a b"]),
        (&["a 1, b 1", "b 1, a 1"], &["+a +b", "a b"]),
        (&["a 1, b 1", "a 1, c 1", "a 1, c 1"], &["+a +b", "+c -b a", "a c"]),
        (&["a 1", "b 1", "a 1"], &["+a", "+b -a", "+a -b"]),
        // The same labels in another order cause no stale marker.
        (&["a{x=\"1\",y=\"2\"} 1", "a{y=\"2\",x=\"1\"} 1"], &["+a", "+a"]),
        (&["a 1, a 2, up 0", "a 1, a 2, up 0"], &["+a", "a"]),
        (&["a 1", "down", "down", "a 1"], &["+a", "-a !", "!", "a"]),
        (&["a 1, b 1", "a 1, c one, b 1", "a 1, b 1"], &["+a +b", "-b !", "a b"]),
        (&["a 1 1000, b 1", "b 1"], &["+a +b", "b"]),
    ];
    for (pages, expected) in cases {
        assert_eq!(run(pages, NO_LIMITS, false), *expected, "{pages:?}");
    }
}

#[test]
fn series_with_timestamps_end_only_if_the_job_tracks_them() {
    assert_eq!(run(&["a 1 1000, b 1", "b 1"], NO_LIMITS, true), ["+a +b", "-a b"]);
}

#[test]
fn a_response_over_the_sample_limit_stores_nothing() {
    let limits = Limits { samples: Some(2), ..NO_LIMITS };
    let pages = ["a 1, b 1, b 2", "a 1, c 1, b 1", "a 1, b 1"];
    assert_eq!(run(&pages, limits, false), ["+a +b", "-b !", "-c a b"]);
}
