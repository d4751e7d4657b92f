//! The largest writes and imports. Each goes to an empty node.

use super::input::{bare, binary, form, text};
use super::{Scenario, binary as bodies, body_bytes_max};

const WRITE_2: &str =
    "Content-Type: application/x-protobuf;proto=io.prometheus.write.v2.Request\r\n";

pub(super) fn scenarios() -> Vec<Scenario> {
    let body = body_bytes_max();
    let remote = |what, build| binary("POST /api/v1/write", what, build).within(2 * body);
    let lines = |endpoint, template| text(endpoint, template).within(body);
    let import = |template| text("POST /api/v1/import", template).within(2 * body);

    // A flush encodes the labels of new series without reserving memory, also at the limit.
    let flush_mib = 2 * (body >> 20) as u64;
    let series = remote("new series", bodies::new_series).unreserved(flush_mib);
    let influx = lines("POST /write", "«m§ a=1,b=1\n»").unreserved(flush_mib);
    vec![
        // The second time the series are known, which is another path.
        vec![series, series],
        vec![influx, influx],
        vec![remote("long labels", bodies::long_labels).unreserved(8 * flush_mib)],
        vec![remote("empty samples", bodies::empty_samples)],
        vec![remote("histograms", bodies::histograms).unreserved(flush_mib).stalling(4)],
        vec![
            remote("exemplars", bodies::exemplars).stalling(2),
            form("GET /api/v1/query_exemplars", "query=m"),
        ],
        vec![remote("metadata", bodies::metadata), bare("GET /api/v1/metadata")],
        vec![remote("empty symbols", bodies::empty_symbols).headers(WRITE_2).stalling(2)],
        vec![lines("POST /api/v2/write", "m «a=§,»b=1").stalling(2)],
        vec![lines("POST /api/v1/import/prometheus", "«m §\n»")],
        vec![lines("POST /api/v1/import/prometheus?«64×extra_label=l§=v&»", "«20000×m§ 1\n»")],
        vec![
            binary("POST /otlp/v1/metrics", "points", bodies::otlp_points).within(body).stalling(2),
        ],
        vec![
            lines(
                "POST /otlp/v1/metrics",
                r#"{"resourceMetrics":[{"scopeMetrics":[{"metrics":[{"name":"m","histogram":
            {"aggregationTemporality":2,"dataPoints":[{"explicitBounds":[«100000×§,»1e9],
            "bucketCounts":[«100000×1,»1,1]}]}}]}]}]}"#,
            )
            .headers("Content-Type: application/json\r\n")
            .stalling(2),
        ],
        vec![text(
            "POST /api/v1/json/write",
            r#"{"tags":{«"l§":"v",»"a":"b"},"timestamp":"NOW","value":1}"#,
        )],
        vec![import(r#"{"metric":{"__name__":"m"},"values":[«1,»1],"timestamps":[«1,»1]}"#)],
        vec![import(r#"{"metric":{«"l§":"v",»"a":"b"},"values":[1],"timestamps":[NOW000]}"#)],
        vec![lines("POST /api/v1/import/csv", "time«65535×,m§»\nNOW«65535×,1»\n")],
        vec![
            binary("POST /api/v1/import/native", "full blocks", bodies::native_blocks).within(body),
        ],
    ]
}

pub(super) fn grpc_scenarios() -> Vec<Scenario> {
    let body = body_bytes_max();
    let plain = binary("POST /otlp/v1/metrics", "points by gRPC", bodies::otlp_points);
    let compressed = binary("POST /otlp/v1/metrics", "gzip by gRPC", bodies::otlp_long_points_gzip);

    let inputs = [
        plain.within(body).by_grpc(1),
        compressed.within(3 * body / 2).by_grpc(1),
        // All these calls arrive with one read.
        compressed.within(1 << 20).by_grpc(32),
    ];
    // The second time the series are known, which is another path.
    inputs.map(|input| vec![input, input]).into()
}
