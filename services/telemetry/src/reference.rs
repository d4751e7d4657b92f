//! Generates `docs/metrics.md` from the code that renders `/metrics`, and checks the help texts.

use super::exposition::Exposition;
use super::families::SECTIONS;
use super::scrape::{NodeStats, Scrape};
use super::{CoreStats, PlacementStats};
use m3_cluster::topology::Topology;
use m3_io::budget::{Definition, Share};
use m3_io::file::DiskSpace;
use m3_testing::generated::{check_help, check_page, check_table};

const INTRODUCTION: &str = "\
# Metrics reference

A node serves these metrics at `/metrics` on port 7203. Metrics that M3's coordinator also has keep
M3's names. Counters start at 0 when the node starts. Histograms also have the label `le`.
Only the nodes of a cluster have the metrics of the Cluster sections.
See [monitoring](monitoring.md) for alerts and dashboards.

A gauge whose description begins with \"Whether\" is 1 for yes and 0 for no. Names such as
blocks.freeAfter are [settings](configuration.md). The descriptions use these [terms](concepts.md):

- A *namespace* is a set of series with its own retention. An *aggregated* namespace has downsampled
  values, one for each time *window*.
- The *commit log* is the write-ahead log. A *flush* writes the samples in memory to *block files*.
- The *bucket* is the object storage for old blocks, and an *object* is a file in it.
- In a cluster, a *shard* is a subset of the series, a *replica* is one node's copy of a shard, the
  *placement* assigns the shards to nodes, and a *peer* is another node.
- An *HA pair* is two Prometheus servers with the same targets. The node *elects* one of them and
  stores only its samples.
- A *site* is the node or cluster in one data center. A *forwarding target* is a server to which the
  node sends its samples by remote write.
";

#[test]
fn the_metrics_reference_is_up_to_date() {
    // Every optional value is present, so that every family is written.
    let core = CoreStats {
        anti_entropy: Some(Default::default()),
        peers: Some(Default::default()),
        cluster: Some(Default::default()),
        placement: Some(PlacementStats {
            me: "a".into(),
            topology: Topology::standalone("a", 1),
            replication_factor: 1,
            progress: None,
        }),
        ..CoreStats::default()
    };

    let catalog = Default::default();
    let space = Some(DiskSpace { total: 0, available: 0 });
    let scrape = Scrape { cores: &[core], catalog: &catalog, space, node: NodeStats::default() };
    let mut page = INTRODUCTION.to_owned();

    for (title, write) in SECTIONS {
        let mut text = Exposition::default();
        write(&mut text, &scrape);
        assert!(!text.declared.is_empty(), "{title}");

        page += &format!(
            "\n## {title}\n\n| Metric | Type | Labels | Description |\n|---|---|---|---|\n"
        );
        for [name, kind, labels, help] in text.declared {
            check_help(&name, &help);
            page += &format!("| `{name}` | {kind} | {labels} | {help} |\n");
        }
    }

    check_page("metrics.md", &page);
}

#[test]
fn the_reference_of_the_shares_of_memory_is_up_to_date() {
    let catalog = Default::default();
    let scrape = Scrape { cores: &[], catalog: &catalog, space: None, node: NodeStats::default() };
    let mut consumers = "| Purpose | Share | Holds |\n|---|---|---|\n".to_owned();
    let mut thresholds = "| Threshold | Meaning |\n|---|---|\n".to_owned();

    for share in Share::all() {
        let Definition { name, divisor, bytes_min, bytes_max, about } = share.definition();
        let mut size = if divisor == 1 { "All".to_owned() } else { format!("1/{divisor}") };
        size.extend(bytes_min.map(|bytes| format!(", at least {} MiB", bytes >> 20)));
        size.extend(bytes_max.map(|bytes| format!(", at most {} MiB", bytes >> 20)));

        match super::memory::used_bytes(share, &scrape) {
            Some(_) => consumers += &format!("| `{name}` | {size} | {about} |\n"),
            None => thresholds += &format!("| {size} | {about} |\n"),
        }
    }

    check_table("limits.md", &consumers);
    check_table("limits.md", &thresholds);
}
