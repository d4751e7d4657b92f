//! The text of a histogram, for the label of `count_values`.

use crate::number::general;
use m3_metric::Histogram;
use m3_metric::histogram::Bucket;

/// Prints the count, the sum and the buckets as intervals.
pub(crate) fn describe(histogram: &Histogram) -> String {
    let number = |value: f64| general(value, None);
    let mut text = format!("{{count:{}, sum:{}", number(histogram.count), number(histogram.sum));
    let negative = histogram.negative.iter().rev().map(|entry| histogram.negative_bucket(*entry));
    let zero = Some(histogram.zero_bucket()).filter(|zero| zero.count != 0.0);
    let positive = histogram.positive.iter().map(|entry| histogram.positive_bucket(*entry));
    for bucket in negative.chain(zero).chain(positive) {
        let Bucket { lower, upper, has_lower, has_upper, count } = bucket;
        text.push_str(if has_lower { ", [" } else { ", (" });
        text.push_str(&format!("{},{}", number(lower), number(upper)));
        text.push(if has_upper { ']' } else { ')' });
        text.push_str(&format!(":{}", number(count)));
    }

    text.push('}');
    text
}
