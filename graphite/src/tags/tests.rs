//! Tag expressions and the `/tags` responses, over paths and Prometheus' series together.

use super::search::{complete_tags, complete_values, details, find_series, list};
use super::*;
use crate::testing::{Memory, run};
use serde_json::json;

fn memory() -> Memory {
    let names = [
        "disk;dc=a",
        "disk.free;dc=a;host=h1",
        "disk.used;dc=a;host=h1",
        "disk.used;dc=b;host=h12",
        "disk.used.max",
        "café.x",
        ";__name__=disk_reads;dc=b;name=sda",
        ";__name__=up;job=node",
    ];
    Memory::new(&names.map(|name| (name, &[1.0][..])))
}

fn strings(texts: &str) -> Vec<String> {
    texts.split_whitespace().map(str::to_owned).collect()
}

#[test]
fn expressions_select_as_in_graphite_web() {
    let used = ["disk.used;dc=a;host=h1", "disk.used;dc=b;host=h12"];
    let free = "disk.free;dc=a;host=h1";
    let reads = "disk_reads;dc=b;exported_name=sda";
    let memory = memory();

    for (expressions, expected) in [
        ("name=disk.used", &used[..]),
        ("name=disk.used.", &[]),
        ("name=.disk", &[]),
        ("name=up", &["up;job=node"]),
        ("name= dc=a", &[]),
        ("name!= dc= job=", &["café.x", "disk.used.max"]),
        ("name=disk.used name=up", &[]),
        ("dc=b", &[used[1], reads]),
        ("dc=b name!=disk.used", &[reads]),
        ("dc=a host=", &["disk;dc=a"]),
        ("host!= dc!=a", &[used[1]]),
        ("host=~h1", &[free, used[0], used[1]]),
        ("host=~h1$ name!=~.*free", &[used[0]]),
        ("host=~1", &[]),
        ("dc=b host!=~h", &[reads]),
        ("name=~disk.(f|r)", &[free, reads]),
        (r"name=~disk\.used\.|up", &["disk.used.max", "up;job=node"]),
        (r"name=~(?i)CAF[é-ê]\.X", &["café.x"]),
        ("name=~.*max", &["disk.used.max"]),
        ("exported_name=sda", &[reads]),
    ] {
        let expressions = strings(expressions);
        let target = format!("seriesByTag('{}')", expressions.join("','"));
        assert_eq!(memory.names(&target), expected.join(" | "), "{target}");
        let found = run(find_series(&memory, memory.request.range, &expressions));
        assert_eq!(found.unwrap(), json!(expected), "{target}");
    }
}

#[test]
fn a_pattern_of_names_narrows_the_search() {
    let query = TagQuery::parse(&[r"name=~(a|b)\.c\.d.*x"]).unwrap();
    let selector: Vec<String> = query.path_selector().iter().map(Matcher::to_string).collect();
    assert_eq!(selector, [r#"__g0__=~"a|b""#, r#"__g1__=~"c""#, r#"__g2__=~"d.*""#]);
    assert!(!query.is_exact() && TagQuery::parse(&["name=a.b", "dc=~x"]).unwrap().is_exact());
}

#[test]
fn mistakes_are_explained() {
    for (expressions, expected) in [
        ("", "must exclude the empty value"),
        ("dc= host!=a job=~.* x!=~a", "must exclude the empty value"),
        ("dc", "invalid tag expression 'dc'"),
        ("=a", "invalid tag expression"),
        ("dc!a", "invalid tag expression"),
        ("dc=~a)(b", "invalid regular expression 'a)(b': unexpected )"),
        (r"a=~\pL{200} b=~\pL{200}", "on the cost of patterns"),
        (&"a=b ".repeat(101), "100 tag expressions"),
    ] {
        let error = TagQuery::parse(&strings(expressions)).unwrap_err().to_string();
        assert!(error.contains(expected), "{expressions}: {error}");
    }
}

#[test]
fn tags_are_listed_with_their_values() {
    let memory = memory();
    let range = memory.request.range;
    let tags = |filter, limit| run(list(&memory, range, filter, limit)).unwrap();
    assert_eq!(tags("", Some(2)), json!([{"tag": "dc"}, {"tag": "exported_name"}]));
    assert_eq!(tags("n|ob", None), json!([{"tag": "name"}]));

    let values = |tag, filter| run(details(&memory, range, tag, filter, None)).unwrap();
    let counts = json!([{"value": "a", "count": 3}, {"value": "b", "count": 2}]);
    assert_eq!(values("dc", ""), json!({"tag": "dc", "values": counts}));
    assert_eq!(values("name", "disk.used$")["values"], json!([{"value": "disk.used", "count": 2}]));
    assert_eq!(values("dc", "x")["values"], json!([]));
    assert_eq!(values("nothing", ""), json!(null));
}

#[test]
fn tags_and_values_are_completed() {
    let memory = memory();
    let range = memory.request.range;
    for (expressions, prefix, expected) in [
        ("", "", "dc exported_name host job name"),
        ("", "h", "host"),
        ("dc=a", "", "host name"),
        ("name=~disk.f", "", "dc host"),
    ] {
        let tags = run(complete_tags(&memory, range, &strings(expressions), prefix, None));
        assert_eq!(tags.unwrap(), json!(strings(expected)), "{expressions} {prefix}");
    }

    let all = "café.x disk disk.free disk.used disk.used.max disk_reads up";
    for (expressions, tag, prefix, limit, expected) in [
        ("", "name", "", None, all),
        ("", "name", "", Some(3), "café.x disk disk.free"),
        ("", "name", "disk.u", None, "disk.used disk.used.max"),
        ("dc=b", "name", "", None, "disk.used disk_reads"),
        ("name!=disk.used", "name", "disk.", None, "disk.free disk.used.max"),
        ("", "host", "", Some(1), "h1"),
        ("dc=b", "host", "h", None, "h12"),
        ("name=~.*free", "host", "", None, "h1"),
        ("", "exported_name", "", None, "sda"),
        ("", "host", ".", None, ""),
    ] {
        let expressions = strings(expressions);
        let values = run(complete_values(&memory, range, &expressions, tag, prefix, limit));
        assert_eq!(values.unwrap(), json!(strings(expected)), "{expressions:?} {tag} {prefix}");
    }
}
