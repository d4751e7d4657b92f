//! `M3-Map-Tags-JSON`: what it changes in a batch.

use super::*;
use m3_metric::Timestamp;

fn map(text: &str) -> Result<Option<TagMap>, String> {
    let mut headers = Headers::default();
    headers.push("M3-Map-Tags-JSON", text.as_bytes());
    TagMap::from_headers(&headers).map_err(|e| e.message)
}

#[test]
fn every_series_gets_the_label() {
    let map = map(r#"{"tagMappers":[{"write":{"tag":"env","value":"prod"}}]}"#).unwrap().unwrap();
    let mut batch = WriteBatch::default();
    for (name, count) in [("a", 3), ("b", 1)] {
        let labels = Labels::from_pairs([("__name__", name), ("env", "old")]).unwrap();
        let series = batch.series(&labels).unwrap();
        (0..count).for_each(|n| batch.append(series, Timestamp(n), 7.0));
    }

    map.apply(&mut batch, 1000, None).unwrap();
    let samples = batch.samples.as_slice();
    let ids = samples.iter().map(|r| Labels::from_canonical(batch.labels_of(r)).quoted_id());
    let ids: Vec<_> = ids.collect();
    let a = "{__name__=\"a\",env=\"prod\"}";
    assert_eq!(ids, [a, a, a, "{__name__=\"b\",env=\"prod\"}"]);
    assert_eq!(samples[0].series, samples[2].series);
    assert_eq!(samples[2].timestamp, Timestamp(2));
    assert_eq!(map.apply(&mut batch, 40, None).unwrap_err().kind, ErrorKind::TooLarge);
}

#[test]
fn other_operations_are_rejected() {
    assert_eq!(TagMap::from_headers(&Headers::default()).unwrap(), None);
    assert_eq!(map(r#"{"tagMappers":[]}"#), Ok(None));
    assert_eq!(map("{}"), Ok(None));

    for (text, part) in [
        (r#"{"tagMappers":[{"drop":{"tag":"a"}}]}"#, "Drop operation is not yet supported"),
        (r#"{"tagMappers":[{}]}"#, "must specify one operation per tag mapper (got 0)"),
        (r#"{"tagMappers":[{"write":{"tag":"a"}}]}"#, "must not be empty"),
        ("{", "invalid M3-Map-Tags-JSON header"),
        ("[]", "tagMappers is not a list"),
    ] {
        let error = map(text).unwrap_err();
        assert!(error.contains(part), "{text}: {error}");
    }
}

#[test]
fn parameters_set_labels_beside_the_header() {
    let mut headers = Headers::default();
    let mut params = Params::default();
    assert_eq!(TagMap::of(&headers, &params), Ok(None));
    params.push("extra_label".to_owned(), "site=a=b".to_owned());
    params.push("extra_label".to_owned(), "env=".to_owned());
    headers.push("M3-Map-Tags-JSON", br#"{"tagMappers":[{"write":{"tag":"a","value":"b"}}]}"#);

    let map = TagMap::of(&headers, &params).unwrap().unwrap();
    let labels = Labels::from_pairs([("__name__", "up"), ("env", "old"), ("site", "c")]).unwrap();
    assert_eq!(map.set_on(&labels).quoted_id(), r#"{__name__="up",a="b",site="a=b"}"#);
    params = Params::default();
    (0..=MAPPERS_MAX).for_each(|n| params.push("extra_label".to_owned(), format!("l{n}=v")));
    assert!(TagMap::of(&headers, &params).unwrap_err().message.contains("more than 64 labels"));
}
