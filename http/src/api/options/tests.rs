//! Headers and parameters of a query: what they set and how they are rejected.

use super::*;

fn with(headers: &[(&str, &str)], params: &[(&str, &str)]) -> Result<QueryOptions, String> {
    options_of(LimitParam::Fetch, headers, params)
}

fn options_of(
    limit: LimitParam,
    headers: &[(&str, &str)],
    params: &[(&str, &str)],
) -> Result<QueryOptions, String> {
    let mut request = Request::default();
    headers.iter().for_each(|(name, value)| request.headers.push(name, value.as_bytes()));
    params.iter().for_each(|(n, v)| request.query.push((*n).to_owned(), (*v).to_owned()));
    query_options(&request, Caller::default(), None, Duration::from_secs(30), limit).map_err(|e| {
        assert_eq!(e.kind.status(), 400);
        e.message
    })
}

#[test]
fn timeouts_have_m3_s_bounds_and_texts() {
    let timeout =
        |headers: &[_], params: &[_]| with(headers, params).map(|o| o.timeout.as_millis());
    assert_eq!(timeout(&[], &[]), Ok(30_000));
    assert_eq!(timeout(&[("M3-Timeout", "1m")], &[("timeout", "20m")]), Ok(60_000));
    assert_eq!(timeout(&[], &[("timeout", "2.5")]), Ok(2_500));

    let long = "could not parse timeout: err=invalid 'timeout': 20m0s greater than max 10m0s";
    assert_eq!(timeout(&[("M3-Timeout", "20m")], &[]), Err(long.to_owned()));
    for more in ["20m", "1d", "3600", "86400.5"] {
        assert_eq!(timeout(&[], &[("timeout", more)]), Ok(600_000), "{more} is capped");
    }

    assert!(timeout(&[], &[("timeout", "0")]).unwrap_err().ends_with("or equal to zero 0s"));
    let bare = timeout(&[("M3-Timeout", "5")], &[]).unwrap_err();
    assert!(bare.ends_with("time: missing unit in duration \"5\""), "{bare}");
    assert!(
        timeout(&[], &[("timeout", "soon")]).unwrap_err().contains("invalid duration \"soon\"")
    );
}

#[test]
fn storage_is_restricted_in_m3_s_texts() {
    let storage = |headers: &[_]| with(headers, &[]).map(|o| o.storage);
    assert_eq!(storage(&[]), Ok(Vec::new()));
    let kind = |kind| ("M3-Metrics-Type", kind);
    let policy = ("M3-Storage-Policy", "1m:14d");
    assert_eq!(storage(&[kind("unaggregated")]), Ok(vec![StorageRestriction::Unaggregated]));

    let aggregated =
        StoragePolicy { resolution_ns: 60_000_000_000, retention_ns: 14 * 86_400_000_000_000 };
    assert_eq!(
        ApiError::no_such_policy(&aggregated).message,
        "could not find namespace for storage policy: 1m:14d"
    );
    assert_eq!(
        storage(&[kind("aggregated"), policy]),
        Ok(vec![StorageRestriction::Aggregated(aggregated)])
    );

    for (headers, want) in [
        (
            vec![kind("foo")],
            "could not parse metrics type: input=foo, err=unrecognized metrics type: foo",
        ),
        (
            vec![kind("unaggregated"), policy],
            "could not validate restrict options: err=expected no storage policy for unaggregated \
             metrics type, instead got: 1m:14d",
        ),
        (
            vec![kind("aggregated")],
            "could not validate restrict options: err=expected positive resolution window, instead got: 0s",
        ),
    ] {
        assert_eq!(storage(&headers), Err(want.to_owned()));
    }

    let bad = storage(&[("M3-Storage-Policy", "14d")]).unwrap_err();
    assert!(bad.ends_with("input=14d, err=invalid storage policy string"), "{bad}");

    let without_type = storage(&[policy]).unwrap_err();
    assert_eq!(
        without_type,
        "could not validate restrict options: err=unknown metrics type: unknown"
    );
}

#[test]
fn several_policies_exclude_the_headers_of_one() {
    let header = "M3-Restrict-By-Storage-Policies";
    let policies = |text: &str| {
        with(&[(header, text)], &[]).map(|options| {
            let text = |restriction: &StorageRestriction| match restriction {
                StorageRestriction::Aggregated(policy) => policy.to_string(),
                StorageRestriction::Unaggregated => "unaggregated".to_owned(),
            };
            options.storage.iter().map(text).collect::<Vec<_>>().join(" ")
        })
    };
    assert_eq!(policies("1m:14d;5m:60d"), Ok("1m:14d 5m:60d".to_owned()));
    assert!(policies(";").unwrap_err().contains("names no policy"));
    assert!(policies("1m:14d;5m").unwrap_err().contains("invalid storage policy string"));
    assert!(policies(&"1m:14d;".repeat(17)).unwrap_err().contains("at most 16"));

    for other in [("M3-Metrics-Type", "unaggregated"), ("M3-Storage-Policy", "1m:14d")] {
        let rejected = with(&[(header, "1m:14d"), other], &[]).unwrap_err();
        assert!(rejected.starts_with("restrict by policies is incompatible with"), "{rejected}");
    }
}

#[test]
fn related_queries_are_ranges_of_unix_seconds() {
    let related = |text: &str| with(&[("M3-Related-Queries", text)], &[]);
    assert_eq!(with(&[], &[]).unwrap().related_from_ms, None);
    assert_eq!(related("200:300;100.5:400").unwrap().related_from_ms, Some(100_500));

    let begin = "could not parse related query options: err=invalid 'M3-Related-Queries': ";
    for (text, why) in [
        ("100", "expected colon-separated pair of start/end timestamps, but got 100"),
        ("1:2:3", "expected colon-separated pair of start/end timestamps, but got 1:2:3"),
        ("1:2;x:3", "Cannot parse x to time in pair x:3"),
        ("5:4", "startTime after endTime in pair 5:4"),
    ] {
        assert_eq!(related(text).unwrap_err(), format!("{begin}{why}"));
    }

    let rejected = with(&[("M3-Related-Queries", "1:2"), ("M3-Metrics-Type", "unaggregated")], &[]);
    assert!(rejected.unwrap_err().starts_with("related queries are incompatible with"));
}

#[test]
fn tags_are_restricted_and_stripped() {
    let tags =
        |text: &str| with(&[("M3-Restrict-By-Tags-JSON", text)], &[]).map(|o| o.caller.restriction);
    let b = Matcher::new(MatchOp::Equal, "instance", "b");
    let restricted = |strip: &[&str]| {
        let strip = strip.iter().map(|name| (*name).to_owned()).collect();
        Ok(Some(TagRestriction { matchers: vec![b.clone()], strip }))
    };
    let one = r#"{"name":"instance","type":"EQUAL","value":"b"}"#;
    assert_eq!(tags(&format!("{{\"match\":[{one}]}}")), restricted(&["instance"]));
    assert_eq!(tags(&format!("{{\"match\":[{one}],\"strip\":[]}}")), restricted(&[]));
    assert_eq!(tags(&format!("{{\"match\":[{one}],\"strip\":[\"x\"]}}")), restricted(&["x"]));
    assert_eq!(tags("{}"), Ok(None));

    let ops = [
        ("NOTEQUAL", MatchOp::NotEqual, "v"),
        ("REGEXP", MatchOp::Regex, "v"),
        ("NOTREGEXP", MatchOp::NotRegex, "v"),
        ("EXISTS", MatchOp::NotEqual, ""),
        ("NOTEXISTS", MatchOp::Equal, ""),
    ];

    for (kind, op, value) in ops {
        let text = format!(r#"{{"match":[{{"name":"a","type":"{kind}","value":"v"}}]}}"#);
        let matchers = tags(&text).unwrap().unwrap().matchers;
        assert_eq!(matchers, [Matcher::new(op, "a", value)]);
    }

    let all = r#"{"match":[{"name":"a","type":"ALL"}]}"#;
    assert_eq!(tags(all), Err("ALL type not supported as a tag matcher restriction".to_owned()));

    for text in [
        "{\"match\":",
        "[]",
        r#"{"match":{}}"#,
        r#"{"match":[{"type":"EQUAL"}]}"#,
        r#"{"strip":[1]}"#,
    ] {
        assert!(tags(text).is_err(), "{text}");
    }
}

#[test]
fn limits_are_read_from_headers_and_parameters() {
    let limits = with(
        &[("M3-Limit-Max-Series", "1"), ("M3-Limit-Require-Exhaustive", "false")],
        &[("limit", "7"), ("docsLimit", "9"), ("rangeLimit", "1m"), ("returnedSeriesLimit", "0")],
    )
    .unwrap()
    .limits;
    assert_eq!((limits.series, limits.docs, limits.range_ms), (Some(1), Some(9), Some(60_000)));
    assert_eq!((limits.returned_series, limits.require_exhaustive), (Some(0), Some(false)));
    assert_eq!(
        with(&[("M3-Limit-Max-Series", "x")], &[]).unwrap_err(),
        "could not parse value: input=x, err=strconv.Atoi: parsing \"x\": invalid syntax"
    );
    assert!(with(&[], &[("requireExhaustive", "maybe")]).unwrap_err().contains("ParseBool"));
    assert!(with(&[], &[("docsLimit", "-1")]).unwrap_err().contains("negative"));

    for (text, why) in [
        ("60", "time: missing unit in duration \"60\""),
        ("1x", "time: unknown unit \"x\" in duration \"1x\""),
        ("-1m", "it is negative, and a range is not"),
    ] {
        let wanted = format!("could not parse duration limit: input={text}, err={why}");
        assert_eq!(with(&[], &[("rangeLimit", text)]).unwrap_err(), wanted);
    }
}

/// On routes that Prometheus has, `limit` means what it means in Prometheus; on those that only M3
/// has, what it means in M3.
#[test]
fn the_result_limit_is_not_the_fetch_limit() {
    let limits = |limit, headers: &[_], text: &str| {
        options_of(limit, headers, &[("limit", text)]).map(|o| (o.truncate, o.limits.series))
    };
    let header = ("M3-Limit-Max-Series", "3");
    assert_eq!(limits(LimitParam::Truncate, &[], "7"), Ok((Some(7), None)));
    assert_eq!(limits(LimitParam::Truncate, &[header], "7"), Ok((Some(7), Some(3))));
    assert_eq!(limits(LimitParam::Truncate, &[], ""), Ok((None, None)));
    assert_eq!(limits(LimitParam::Truncate, &[], "0"), Ok((Some(0), None)));
    assert_eq!(limits(LimitParam::Fetch, &[], "7"), Ok((None, Some(7))));
    assert_eq!(limits(LimitParam::Fetch, &[header], "7"), Ok((None, Some(3))));

    for (text, why) in [
        ("-1", "limit must be non-negative"),
        ("x", "strconv.Atoi: parsing \"x\": invalid syntax"),
        ("-x", "strconv.Atoi: parsing \"-x\": invalid syntax"),
        ("1.5", "strconv.Atoi: parsing \"1.5\": invalid syntax"),
        (
            "99999999999999999999",
            "strconv.Atoi: parsing \"99999999999999999999\": value out of range",
        ),
    ] {
        let rejected = limits(LimitParam::Truncate, &[], text).unwrap_err();
        assert_eq!(rejected, format!("invalid parameter \"limit\": {why}"));
        let rejected = limits(LimitParam::Fetch, &[], text).unwrap_err();
        assert!(rejected.starts_with("could not parse value: input="), "{rejected}");
    }
}

#[test]
fn engines_and_lookback() {
    assert_eq!(with(&[("M3-Engine", "m3query")], &[]).unwrap().engine, EngineName::M3Query);
    assert_eq!(with(&[], &[("engine", "thanos")]).unwrap().engine, EngineName::Prometheus);
    assert_eq!(with(&[], &[("lookback", "2m")]).unwrap().lookback_ms, Some(120_000));
    assert_eq!(
        with(&[], &[("lookback", "step"), ("step", "15")]).unwrap().lookback_ms,
        Some(15_000)
    );
    assert_eq!(with(&[], &[("lookback_delta", "1s")]).unwrap().lookback_ms, Some(1_000));
    assert!(with(&[], &[("lookback", "0")]).is_err());
    assert!(with(&[], &[("lookback", "step")]).is_err());
}
