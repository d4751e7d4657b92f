//! Native histograms in scripts: their notation, `{{schema:0 count:3 buckets:[1 2]}}`, and how
//! Prometheus' storage changes them.

use m3_metric::histogram::{Buckets, SCHEMA_CUSTOM};
use m3_metric::{Histogram, Labels, ResetHint};
use std::collections::BTreeMap;

/// Reads the part between the double braces. The flag says whether the reset hint is given.
pub(crate) fn parse(text: &str) -> (Histogram, bool) {
    let mut histogram = Histogram::default();
    let mut offsets = (0, 0);
    let mut is_hinted = false;
    let mut rest = text.trim();

    while let Some((key, tail)) = rest.split_once(':') {
        let end = match tail.strip_prefix('[') {
            Some(list) => list.find(']').unwrap() + 2,
            None => tail.find(char::is_whitespace).unwrap_or(tail.len()),
        };
        let (value, tail) = tail.split_at(end);
        rest = tail.trim_start();

        let number = || value.parse::<f64>().unwrap();
        let list = || -> Vec<f64> {
            let inner = value.trim_start_matches('[').trim_end_matches(']');
            inner.split_whitespace().map(|word| word.parse().unwrap()).collect()
        };
        let buckets = || (0..).zip(list()).collect::<Buckets>();

        match key {
            "schema" => histogram.schema = value.parse().unwrap(),
            "sum" => histogram.sum = number(),
            "count" => histogram.count = number(),
            "z_bucket" => histogram.zero_count = number(),
            "z_bucket_w" => histogram.zero_threshold = number(),
            "custom_values" => histogram.bounds = list(),
            "buckets" => histogram.positive = buckets(),
            "n_buckets" => histogram.negative = buckets(),
            "offset" => offsets.0 = value.parse().unwrap(),
            "n_offset" => offsets.1 = value.parse().unwrap(),
            "counter_reset_hint" => {
                is_hinted = true;
                histogram.reset_hint = match value {
                    "unknown" => ResetHint::Unknown,
                    "reset" => ResetHint::Reset,
                    "not_reset" => ResetHint::NoReset,
                    "gauge" => ResetHint::Gauge,
                    other => panic!("hint {other}"),
                };
            }
            other => panic!("histogram with {other}"),
        }
    }

    for (side, offset) in
        [(&mut histogram.positive, offsets.0), (&mut histogram.negative, offsets.1)]
    {
        side.iter_mut().for_each(|(index, _)| *index += offset);
        side.retain(|(_, count)| *count != 0.0);
    }
    (histogram, is_hinted)
}

/// `histogram` and `factor` times `more`, whose buckets are as fine or finer.
pub(crate) fn plus(histogram: &Histogram, more: &Histogram, factor: f64) -> Histogram {
    let steps = if histogram.schema == SCHEMA_CUSTOM { 0 } else { more.schema - histogram.schema };
    let side = |side: &Buckets, more: &Buckets| -> Buckets {
        let mut sums: BTreeMap<i32, f64> = side.iter().copied().collect();
        for (index, count) in more {
            *sums.entry(((index - 1) >> steps) + 1).or_default() += count * factor;
        }
        sums.into_iter().filter(|(_, count)| *count != 0.0).collect()
    };

    let hints = (histogram.reset_hint, more.reset_hint);
    Histogram {
        schema: histogram.schema,
        reset_hint: match hints {
            (a, b) if a == b => a,
            (ResetHint::Gauge, _) | (_, ResetHint::Gauge) => ResetHint::Gauge,
            _ => ResetHint::Unknown,
        },
        zero_threshold: histogram.zero_threshold.max(more.zero_threshold),
        zero_count: histogram.zero_count + more.zero_count * factor,
        count: histogram.count + more.count * factor,
        sum: histogram.sum + more.sum * factor,
        positive: side(&histogram.positive, &more.positive),
        negative: side(&histogram.negative, &more.negative),
        bounds: histogram.bounds.clone(),
    }
}

/// Sets the hint that Prometheus' storage gives to `next`, which comes after `before`: it keeps
/// counters without a reset between them together, and only among these it is sure.
pub(crate) fn hint(before: Option<&Histogram>, next: &mut Histogram) {
    if next.reset_hint == ResetHint::Gauge {
        return;
    }

    let goes_on = before.is_some_and(|before| {
        let has_all = |before: &Buckets, next: &Buckets| {
            before.iter().all(|(index, count)| {
                next.iter().any(|(other, more)| other == index && more >= count)
            })
        };
        before.reset_hint != ResetHint::Gauge
            && next.reset_hint != ResetHint::Reset
            && before.schema == next.schema
            && before.zero_threshold == next.zero_threshold
            && before.bounds == next.bounds
            && before.count <= next.count
            && before.zero_count <= next.zero_count
            && has_all(&before.positive, &next.positive)
            && has_all(&before.negative, &next.negative)
    });
    next.reset_hint = if goes_on { ResetHint::NoReset } else { ResetHint::Unknown };
}

/// A classic histogram at one time: its sum, its count, and what is up to each bound.
#[derive(Default)]
struct Classic {
    sum: f64,
    count: Option<f64>,
    buckets: Vec<(f64, f64)>,
}

/// `load_with_nhcb`: native histograms with custom buckets, from the classic ones among `series`.
pub(crate) fn of_classic<'a>(
    series: impl Iterator<Item = (&'a Labels, Vec<(usize, f64)>)>,
) -> Vec<(Labels, Vec<(usize, Histogram)>)> {
    let mut all: BTreeMap<Labels, BTreeMap<usize, Classic>> = BTreeMap::new();
    for (labels, samples) in series {
        let name = labels.get("__name__").unwrap_or_default();
        let suffixes = ["_bucket", "_sum", "_count"];
        let found = suffixes.iter().find_map(|s| name.strip_suffix(s).map(|base| (base, *s)));
        let Some((base, suffix)) = found else { continue };
        let bound = labels.get("le").and_then(|le| le.parse::<f64>().ok());
        if suffix == "_bucket" && bound.is_none() {
            continue;
        }

        let mut builder = labels.filtered(|name| name != "le").to_builder();
        builder.set("__name__", base);

        let times = all.entry(builder.finish()).or_default();
        for (at, value) in samples {
            let classic = times.entry(at).or_default();
            match suffix {
                "_bucket" => classic.buckets.push((bound.unwrap(), value)),
                "_sum" => classic.sum = value,
                _ => classic.count = Some(value),
            }
        }
    }

    let native = |classic: Classic| {
        let mut buckets = classic.buckets;
        buckets.sort_by(|a, b| a.0.total_cmp(&b.0));
        buckets.dedup_by_key(|bucket| bucket.0);

        let count = classic.count.or(buckets.last().map(|last| last.1)).unwrap_or_default();
        if buckets.last().is_none_or(|last| last.0 != f64::INFINITY) {
            buckets.push((f64::INFINITY, count));
        }

        let below = std::iter::once(0.0).chain(buckets.iter().map(|bucket| bucket.1));
        let counts = buckets.iter().zip(below).map(|(bucket, below)| bucket.1 - below);
        Histogram {
            schema: SCHEMA_CUSTOM,
            count,
            sum: classic.sum,
            positive: (0..).zip(counts).filter(|(_, count)| *count != 0.0).collect(),
            bounds: buckets.iter().map(|bucket| bucket.0).filter(|b| b.is_finite()).collect(),
            ..Histogram::default()
        }
    };

    let times = |times: BTreeMap<usize, Classic>| {
        times.into_iter().map(|(at, classic)| (at, native(classic))).collect()
    };
    all.into_iter().map(|(labels, samples)| (labels, times(samples))).collect()
}
