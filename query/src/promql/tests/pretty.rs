//! Queries over several lines, as Prometheus lays them out.

use super::super::{parse, pretty};
use m3_testing::outside::shared_text;

#[test]
fn long_expressions_are_split() {
    for (query, wanted) in [
        ("sum(up)by(job)", "sum by (job) (up)"),
        ("up{job='b',instance=\"a\"}", "up{instance=\"a\",job=\"b\"}"),
        (
            "sum by (job) (rate(http_requests_total{code='500'}[5m])) / on (job) group_left () \
             sum by (job) (rate(http_requests_total[5m])) + 1",
            r#"    sum by (job) (rate(http_requests_total{code="500"}[5m]))
  / on (job) group_left ()
    sum by (job) (rate(http_requests_total[5m]))
+
  1"#,
        ),
        (
            "max_over_time(sum by (instance, job) (rate(http_requests_total{code='500',\
             handler='/api/v1/query_range'}[5m]))[1h:5m])",
            r#"max_over_time(
  sum by (instance, job) (rate(http_requests_total{code="500",handler="/api/v1/query_range"}[5m]))[1h:5m]
)"#,
        ),
        (
            "-topk(5, sum by (instance, job, handler, method) (rate(http_requests_total{code='500',\
             handler='/api/v1/query_range'}[5m])))",
            r#"-topk(
  5,
  sum by (instance, job, handler, method) (
    rate(http_requests_total{code="500",handler="/api/v1/query_range"}[5m])
  )
)"#,
        ),
        (
            "first_of_the_operands_of_a_chain ^ second_of_the_operands_of_a_chain ^ \
             third_of_the_operands ^ fourth_of_the_operands",
            "  first_of_the_operands_of_a_chain\n^\n  second_of_the_operands_of_a_chain ^ \
             third_of_the_operands ^ fourth_of_the_operands",
        ),
    ] {
        assert_eq!(pretty(parse(query).unwrap()), wanted);
    }
}

/// The text grows with the length of a chain, not with its square.
#[test]
fn a_long_chain_is_not_indented_forever() {
    let query = vec!["123456"; 5_000].join(" + ");
    let text = pretty(parse(&query).unwrap());
    assert!(text.len() < 100 * query.len(), "{}", text.len());
    let flat: Vec<_> = text.split_whitespace().collect();
    assert_eq!(flat.join(" "), query);
}

#[test]
fn what_is_laid_out_reads_the_same() {
    let Some(lines) = shared_text("promql-answers/answers.jsonl.zst") else { return };
    let mut count = 0;
    for line in lines.lines() {
        let query = super::recorded::json_string(line, "\"query\": \"").unwrap();
        let Ok(expr) = parse(&query) else { continue };
        let text = pretty(expr);
        let again = pretty(parse(&text).unwrap_or_else(|error| panic!("{text}: {error}")));
        assert_eq!(again, text, "{query}");
        count += 1;
    }

    assert!(count > 1000, "{count}");
}
