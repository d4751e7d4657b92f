//! The reads with the largest results, and those with the longest parameters.

use super::input::{Input, bare, binary, form, text};
use super::{Scenario, binary as bodies, body_bytes_max};
use m3_metric::limits::QUERY_BYTES_MAX;

/// Endpoints without a parameter that can be made large.
const BARE: &[&str] = &[
    "GET /",
    "GET /-/healthy",
    "GET /-/ready",
    "GET /ready",
    "GET /ping",
    "GET /routes",
    "GET /metrics",
    "GET /version",
    "GET /bootstrappedinplacementornoplacement",
    "GET /api/v1/openapi",
    "GET /api/v1/features",
    "GET /api/v1/notifications",
    "GET /api/v1/alertmanagers",
    "GET /api/v1/status/active_queries",
    "GET /api/v1/status/bucket",
    "GET /api/v1/status/buildinfo",
    "GET /api/v1/status/cluster",
    "GET /api/v1/status/config",
    "GET /api/v1/status/flags",
    "GET /api/v1/status/ha",
    "GET /api/v1/targets",
    "GET /api/v1/targets/metadata",
    "GET /api/v1/scrape_pools",
    "GET /api/v1/status/import",
    "GET /api/v1/status/node",
    "GET /api/v1/status/relabeling",
    "GET /api/v1/status/runtimeinfo",
    "GET /api/v1/status/sites",
    "GET /api/v1/status/tenants",
    "GET /api/v1/status/top_queries",
    "GET /api/v1/status/tsdb/blocks",
    "GET /api/v1/status/user",
    "GET /api/v1/status/walreplay",
    "GET /debug/digests",
    "GET /debug/log/level",
    "GET /events/get_data",
    "GET /functions",
];

pub(super) fn scenarios() -> Vec<Scenario> {
    let long =
        long_parameters().into_iter().map(|input| vec![store("«10×m{n=\"§\"} 1 NOW000\n»"), input]);
    [prometheus_results(), graphite_results()].into_iter().chain(long).collect()
}

fn store(template: &'static str) -> Input {
    text("POST /api/v1/import/prometheus", template).within(body_bytes_max() / 4)
}

fn prometheus_results() -> Scenario {
    let mut inputs = vec![
        store("«100000×m{n=\"§\"} 1 NOW000\n»"),
        form("GET /api/v1/query", "query=m"),
        form("GET /api/v1/query", "query=sort(m/on(n)sum(m)by(n))"),
        form("GET /api/v1/query_range", r#"query=m{n=~".."}&start=NOW&end=NOW.999&step=0.001"#),
        form("GET /api/v1/labels", "match[]=m"),
        bare("GET /api/v1/label/{name}/values"),
        form("GET /api/v1/series", "match[]=m"),
        form("GET /api/v1/search", "query=n:.*"),
        form("GET /api/v1/search/label_values", "label=n&search[]=1&sort_by=score&limit=10000"),
        form("GET /federate", "match[]=m"),
        form("GET /api/v1/export", "match[]=m"),
        form("GET /api/v1/export/csv", "match[]=m&format=n,__value__"),
        form("GET /api/v1/export/native", "match[]=m"),
        binary("POST /api/v1/read", "all series", bodies::read_all),
        form("GET /api/v1/status/tsdb", "limit=10000&match[]=m"),
        form("GET /api/v1/status/metric_names_stats", "limit=10000"),
        form("GET /api/v1/relabel/dry-run", "match[]=m"),
        bare("GET /functions/{name}").named("sum"),
        bare("GET /assets/{name}").named("index.html"),
        // Rejected because the node has no scrape job.
        form("GET /api/v1/targets/relabel_steps", "scrapePool=j&labels={}").rejected(400),
        bare("GET /debug/dump").rejected(500),
        bare("GET /debug/pprof/profile").rejected(500),
    ];
    inputs.extend(BARE.iter().copied().map(bare));
    inputs.extend([
        bare("POST /api/v1/admin/tsdb/snapshot").creating(),
        bare("DELETE /api/v1/admin/tsdb/snapshot/{name}").of_created(),
        form("POST /api/v1/admin/tsdb/delete_series", "match[]=m"),
        bare("POST /api/v1/admin/tsdb/clean_tombstones"),
    ]);
    inputs
}

fn graphite_results() -> Scenario {
    vec![
        store("«100000×m{__g0__=\"a\",__g1__=\"b§\",n=\"§\"} 1 NOW000\n»"),
        // The response's buffer is allocated at once, but becomes resident and counts against the
        // memory limit only as it is filled. The test counts allocations, so it allows 24 MiB more
        // than the limit.
        form("GET /render", "target=a.*&from=-1min").unreserved(24),
        form("GET /metrics/find", "query=a.*"),
        form("GET /metrics/expand", "query=a.*"),
        bare("GET /metrics/index.json"),
        bare("GET /tags"),
        bare("GET /tags/{tag}"),
        form("GET /tags/findSeries", "expr=n=~."),
        form("GET /tags/autoComplete/values", "tag=n&limit=1000000"),
    ]
}

fn long_parameters() -> Vec<Input> {
    let query = |endpoint, template| form(endpoint, template).within(QUERY_BYTES_MAX);
    let selectors = |endpoint| form(endpoint, r#"«4096×match[]=m{n=~"§.*a"}&»"#);
    let operators = |endpoint| query(endpoint, "query=«9999×1-»m");
    vec![
        form("GET /health", "«4095×p§=1&»long=«v»"),
        operators("POST /api/v1/query"),
        query("POST /api/v1/query", "query=«999×m-»m"),
        query("POST /api/v1/query", r#"query=m{«a=~".",»}"#).stalling(2),
        query("POST /api/v1/query", r#"query=m{n=~"«§.*|»a"}"#).stalling(3),
        query("POST /api/v1/query", "query=sum(m)by(«l§,»n)"),
        query("POST /api/v1/query_range", "start=NOW&end=NOW.1&step=0.001&query=«999×m-»m"),
        query("POST /api/v1/query_exemplars", r#"query=«999×m{n=~"§.*a"}-»m"#),
        query("POST /api/v1/query", "query=«999×a§-»m").headers(
            "Content-Type: application/x-www-form-urlencoded\r\n\
             M3-Restrict-By-Tags-JSON: {\"strip\":[\"«l»\"]}\r\n",
        ),
        operators("POST /api/v1/format_query"),
        operators("POST /api/v1/parse_query"),
        operators("GET /api/v1/parse"),
        operators("GET /api/v1/threshold"),
        selectors("POST /api/v1/series"),
        selectors("POST /federate"),
        selectors("POST /api/v1/export"),
        selectors("GET /api/v1/status/tsdb"),
        selectors("POST /api/v1/admin/tsdb/delete_series"),
        form("POST /api/v1/labels", r#"match[]=m{«a="",»}&match[]=m{«b="",»}"#).stalling(2),
        query("POST /api/v1/search", "query=«n:§.*a+»"),
        form("POST /api/v1/search/metric_names", "«4096×search[]=§&»"),
        form("POST /api/v1/search/label_names", "search[]=«a»"),
        binary("POST /api/v1/read", "matchers", bodies::read_matchers),
        binary("POST /api/v1/fragment", "stripped labels", bodies::fragments),
        form("POST /render", "«4096×target=a.§*b&»"),
        query("POST /render", "target=group(«constantLine(§),»a)"),
        form("POST /render", "target=sin('a',1,1)&from=-46d").unreserved(130).stalling(5),
        query("POST /metrics/find", "query={«§,»a}*").stalling(4),
        form("POST /metrics/expand", "«4096×query=a.§*b&»"),
        form("GET /tags/autoComplete/tags", "«100×expr=n=~§.*a&»"),
        form("POST /tags/tagSeries", "path=a«;t§=v»"),
        form("POST /tags/tagMultiSeries", "«4096×path=a;t=§&»"),
    ]
}
