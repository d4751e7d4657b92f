//! Three sites give the results of one node that has all the data, whether they exchange raw series
//! or push aggregations down. `M3RING_CLUSTER_SCALE` multiplies the number of queries.

use super::compare::{View, same_query_results, same_responses, same_samples, searches};
use super::workload::{ALL_METRICS, Request, Workload, write};
use super::{Link, Site, merged, remote, with_remotes};
use crate::cluster::faults::rounds;
use crate::federate::PROTOBUF;
use crate::harness::{Client, Random, encode_form, in_parallel, now_ms};
use crate::recorded::{labels, records, samples};
use m3_metric::Labels;
use m3_metric::value::Series;
use serde_json::{Value as Json, json};
use std::ops::RangeBounds;

const FRAGMENT_REQUEST: &str = "POST /api/v1/fragment";
const READ_REQUEST: &str = "POST /api/v1/read";
/// These choose among equal values by the order in which they meet series.
const ORDER_DEPENDENT: [&str; 3] = ["topk", "bottomk", "limitk"];

/// A site that queries two others.
struct Three {
    sites: [Site; 3],
    links: [Link; 2],
}

impl Three {
    /// `options` are further keys of the two remotes.
    fn start(options: [Json; 2], data: &[Vec<Series>; 3]) -> Self {
        let mut sites = [(); 3].map(|()| Site::new());
        let links = [1, 2].map(|at| Link::to(sites[at].addr));
        let remotes = [0, 1].map(|at| remote(["us", "ap"][at], links[at].addr, &options[at]));
        (sites[0].cores, sites[1].cores) = ("0,1", "0,1");
        let configs = [with_remotes(&remotes), json!({}), json!({})];
        sites.iter_mut().zip(configs).for_each(|(site, config)| site.start(&config));
        in_parallel(3, |at| write(&mut sites[at].client(), &data[at]));
        Self { sites, links }
    }

    /// Each series is at one site, or at two that have overlapping parts or all of it.
    fn with_duplicates(series: &[Series], random: &mut Random) -> Self {
        let mut data = [vec![], vec![], vec![]];
        for one in series {
            let first = random.below(3);
            let times = times(one);
            let second = (first + 1 + random.below(2)) % 3;
            let [from, to] = [(); 2].map(|()| random.of(&times));
            let (head, tail) = match random.below(4) {
                0 => (one.clone(), None),
                1 => (one.clone(), Some(one.clone())),
                2 => (part(one, ..=from), Some(part(one, from + 1..))),
                _ => (part(one, ..=from.max(to)), Some(part(one, from.min(to)..))),
            };
            data[first].push(head);
            data[second].extend(tail);
        }

        Self::start([json!({}), json!({})], &data)
    }

    /// Each series is at the site that owns its value of `label`. Some have a copy with other
    /// values elsewhere, which must not count.
    fn with_owners(
        series: &[Series],
        (label, owned): (&str, [&[&str]; 2]),
        random: &mut Random,
    ) -> Self {
        let mut data = [vec![], vec![], vec![]];
        for one in series {
            let value = one.labels.get(label).unwrap_or_default();
            let owner = owned.iter().position(|all| all.contains(&value)).map_or(0, |at| at + 1);
            data[owner].push(one.clone());
            if random.below(2) == 0 {
                let points = times(one).into_iter().step_by(3).map(|ms| (ms + 1, 1e6)).collect();
                let copy = Series { labels: one.labels.clone(), points, histograms: Vec::new() };
                data[(owner + 1 + random.below(2)) % 3].push(copy);
            }
        }

        Self::start(owned.map(|values| json!({ "owns": { label: values } })), &data)
    }

    /// How often each remote has got a request.
    fn count(&self, request: &str) -> [usize; 2] {
        self.links.each_ref().map(|link| link.requests().matches(request).count())
    }
}

fn times(series: &Series) -> Vec<i64> {
    let floats = series.points.iter().map(|(ms, _)| *ms);
    floats.chain(series.histograms.iter().map(|(ms, _)| *ms)).collect()
}

fn part(series: &Series, times: impl RangeBounds<i64>) -> Series {
    let mut part = series.clone();
    part.points.retain(|(ms, _)| times.contains(ms));
    part.histograms.retain(|(ms, _)| times.contains(ms));
    part
}

/// The same series on one node, and in both layouts.
struct Layouts {
    whole: Site,
    raw: Three,
    pushdown: Three,
}

impl Layouts {
    fn start(series: &[Series], owners: (&str, [&[&str]; 2]), random: &mut Random) -> Self {
        let whole = Site::started(&json!({}));
        write(&mut whole.client(), series);
        let raw = Three::with_duplicates(series, random);
        Self { whole, raw, pushdown: Three::with_owners(series, owners, random) }
    }

    fn views(&self) -> [View; 2] {
        [("raw", self.raw.sites[0].client()), ("pushdown", self.pushdown.sites[0].client())]
    }

    /// Asserts that queries took the path that their layout is meant to test. `other_reads` are the
    /// remote reads in the layout with owners that were not for queries.
    fn assert_paths(&self, other_reads: [usize; 2]) {
        assert!(!self.raw.count(READ_REQUEST).contains(&0));
        assert_eq!(self.raw.count(FRAGMENT_REQUEST), [0; 2]);
        assert!(!self.pushdown.count(FRAGMENT_REQUEST).contains(&0));
        assert_eq!(self.pushdown.count(READ_REQUEST), other_reads);
    }
}

/// The response of `/federate` as text and as protobuf, which alone has native histograms. The
/// order of series is not specified, so lines and bytes are sorted.
fn federated(client: &mut Client) -> (Vec<String>, Vec<u8>) {
    let form = encode_form(&[("match[]", r#"{job="api"}"#), ("match[]", r#"{dc!="eu",job="db"}"#)]);
    let mut scrape = |accept| {
        client.send("GET", &format!("/federate?{form}"), &[("Accept", accept)], b"").expect(200)
    };
    let mut lines = Vec::from_iter(scrape("text/plain").text().lines().map(str::to_owned));
    let mut bytes = scrape(PROTOBUF).body;
    lines.sort_unstable();
    bytes.sort_unstable();
    (lines, bytes)
}

#[test]
fn floats_and_histograms_are_read_as_from_one_node() {
    let random = &mut Random::new("floats_and_histograms_are_read_as_from_one_node");
    let end_ms = now_ms();
    let series = Workload::new(&ALL_METRICS, &["eu", "us", "ap", "sa", ""], random).history(end_ms);
    let layouts = Layouts::start(&series, ("dc", [&["us"], &["ap", "sa"]]), random);
    let whole = &mut layouts.whole.client();
    let views = &mut layouts.views();

    // First, since it returns only what is at most five minutes old.
    let wanted = federated(whole);
    assert!(wanted.0.len() > 10, "{:?}", wanted.0);

    for (name, client) in views.iter_mut() {
        let found = federated(client);
        assert_eq!(found.0, wanted.0, "{name}");
        assert!(found.1 == wanted.1, "{name}: the protobuf responses differ");
    }

    let before = layouts.pushdown.count(READ_REQUEST);
    same_query_results(whole, views, random, (rounds(60), end_ms));
    layouts.assert_paths(before);
    same_responses(whole, views, &searches(random, end_ms));
    same_samples(whole, views);
}

#[test]
fn the_site_that_is_asked_decides_whether_metric_names_are_kept() {
    let now = now_ms();
    let series = |name| Series {
        labels: Labels::from_pairs([("__name__", name), ("dc", "us")]).unwrap(),
        points: vec![(now - 1000, 1.0)],
        histograms: Vec::new(),
    };

    let keeps = |keeps: bool| json!({ "coordinator": { "query": { "keepMetricNames": keeps } } });
    for is_kept in [true, false] {
        let other = Site::started(&keeps(!is_kept));
        write(&mut other.client(), &[series("a"), series("b")]);

        let link = Link::to(other.addr);
        let remotes =
            with_remotes(&[remote("us", link.addr, &json!({ "owns": { "dc": ["us"] } }))]);
        let site = Site::started(&merged(remotes, &keeps(is_kept)));
        let query = "max by (__name__) (max_over_time({dc='us'}[1m]))";
        let response = site.client().query(query, now as f64 / 1000.0);
        if is_kept {
            let result = response.expect(200).json()["data"]["result"].take();
            assert_eq!([0, 1].map(|at| &result[at]["metric"]["__name__"]), ["a", "b"]);
        } else {
            assert!(response.expect(422).text().contains("same labelset"));
        }

        assert!(link.requests().contains(FRAGMENT_REQUEST));
        assert!(!link.requests().contains(READ_REQUEST));
    }
}

/// A twentieth of the generated queries that [`crate::recorded`] sends to one node.
#[test]
#[ignore = "long"]
fn recorded_queries_have_the_results_of_one_node() {
    let Some((series, records)) = records() else { return };
    let random = &mut Random::new("recorded_queries_have_the_results_of_one_node");
    let parse = |line| serde_json::from_str::<Json>(line).unwrap();
    let series = Vec::from_iter(series.lines().map(parse).map(|one| Series {
        labels: Labels::from_pairs(labels(&one["labels"])).unwrap(),
        points: samples(&one),
        histograms: Vec::new(),
    }));
    let owned: [&[&str]; 2] = [&["cart-0:800", "shop-1:801", "shop-2:802"], &["cart-1:801"]];
    let layouts = Layouts::start(&series, ("instance", owned), random);

    let request = |record: Json| {
        let mut query = record["query"].as_str().unwrap().to_owned();
        if ORDER_DEPENDENT.iter().any(|name| query.contains(name)) {
            query = format!("count({query})");
        }
        let times = ["time", "start", "end", "step"].into_iter();
        let times = times.filter_map(|name| Some((name, record.get(name)?.to_string())));
        let path = format!("/api/v1/{}", record["kind"].as_str().unwrap());
        Request { path, form: times.chain([("query", query)]).collect() }
    };

    let chosen = records.lines().filter(|_| random.below(20) < rounds(1));
    let requests = Vec::from_iter(chosen.map(parse).map(request));
    same_responses(&mut layouts.whole.client(), &mut layouts.views(), &requests);
    layouts.assert_paths([0; 2]);
}
