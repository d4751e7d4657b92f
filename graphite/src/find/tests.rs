//! Find and expand over a tree in memory.

use super::{expand, find, index};
use crate::glob::Glob;
use crate::series::Range;
use crate::testing::{Memory, run};
use m3_testing::Random;
use std::collections::BTreeSet;

fn tree<S: AsRef<str>>(paths: &[S]) -> Memory {
    Memory::new(&paths.iter().map(|path| (path.as_ref(), &[1.0][..])).collect::<Vec<_>>())
}

#[test]
fn find_returns_the_last_nodes_with_their_kinds() {
    let tree = tree(&["a.x", "a.x.m", "a.y", "b.z.m;dc=1", "c", ";__name__=up"]);
    let found = |query: &str| {
        let nodes = run(find(&tree, &Glob::parse(query).unwrap(), Range::default())).unwrap();
        let kind = |is, mark| if is { mark } else { "" };
        let texts = nodes
            .iter()
            .map(|node| [&node.id, kind(node.is_leaf, "$"), kind(node.is_branch, "/")].concat());
        texts.collect::<Vec<_>>().join(" ")
    };
    assert_eq!(found("*"), "a/ b/ c$");
    assert_eq!(found("*.*"), "*.x$/ *.y$ *.z/");
    assert_eq!(found("{a,c}.[!x]"), "{a,c}.y$");
    assert_eq!(found("a.**"), "a.m/ a.x/ a.y/");
    assert_eq!((found("**"), found("a.y.*")), (String::new(), String::new()));

    let all = run(index(&tree, Range::default())).unwrap();
    assert_eq!(all, ["a.x", "a.x.m", "a.y", "b.z.m", "c"]);
}

#[test]
fn expand_returns_the_prefixes_of_paths_that_match() {
    let mut random = Random::new("expand_returns_the_prefixes_of_paths_that_match");
    let mut draw = |nodes: &[&str]| {
        let length = 1 + random.below(4);
        let path: Vec<_> =
            (0..length).map(|_| nodes[random.below(nodes.len() as u32) as usize]).collect();
        path.join(".")
    };

    for _ in 0..100 {
        let paths: Vec<_> = (0..20).map(|_| draw(&["a", "b", "c"])).collect();
        let tree = tree(&paths);
        let glob = Glob::parse(&draw(&["a", "*", "*", "{b,c}"])).unwrap();
        let regex = glob.regex().unwrap();
        for leaves_only in [true, false] {
            let branches = paths.iter().filter(|_| !leaves_only);
            let branches = branches.flat_map(|p| p.match_indices('.').map(|(end, _)| &p[..end]));
            let all = paths.iter().map(String::as_str).chain(branches);
            let wanted: BTreeSet<_> = all.filter(|path| regex.is_match_unlimited(path)).collect();
            let found = run(expand(&tree, &glob, leaves_only, Range::default())).unwrap();
            assert_eq!(found, Vec::from_iter(wanted), "{glob} in {paths:?}");
        }
    }
}
