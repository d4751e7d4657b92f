//! Generated nested targets over all functions of a real graphite-web, which has the same points as
//! a real node. `M3RING_GRAPHITE_ROUNDS` is the number of time ranges, each with about 300 targets.

mod comparison;
mod differences;
mod targets;

use super::{now_rounded, send_lines, start, start_aggregated};
use crate::harness::{
    Client, Node, Program, Random, TempDir, python_of_graphite, setting, wait_until,
};
use crate::tidy::none;
use comparison::Comparison;
use serde_json::Value as Json;
use std::collections::BTreeMap;
use std::net::{Ipv4Addr, SocketAddr};

const ROOT: &str = env!("CARGO_MANIFEST_DIR");
/// Each function is compared so often over each range. The first pass has few nested targets.
const PASSES: usize = 2;
/// What follows this in `docs/graphite-differences.md` is generated.
const GENERATED: &str = "<!-- The rest is generated from the code by: \
    M3RING_WRITE_DOCS=1 cargo test --test it graphite_web -->\n";

#[test]
#[ignore = "system"]
fn generated_targets_agree_with_graphite_web() {
    let Some(python) = python_of_graphite() else { return };
    // Other seeds now and then find a further oddity of graphite-web, which no change has caused.
    let mut random = Random::or_seed("generated_targets_agree_with_graphite_web", 1);
    let end_s = now_rounded(3600) - 3600;
    let lines = targets::lines(&mut random, end_s);
    let dir = TempDir::new("graphite-web");
    std::fs::write(dir.path().join("lines"), &lines).unwrap();
    let address = SocketAddr::from((Ipv4Addr::LOCALHOST, m3_testing::own_port()));
    let script = format!("{ROOT}/tests/support/graphite_web.py");
    let args =
        [script, dir.path().display().to_string(), address.port().to_string(), "lines".into()];
    let graphite_web = Program::run(&python, &args, dir.path());
    let node = start_aggregated();
    send_lines(&node, &lines);
    wait_until("graphite-web serves", || {
        let log = graphite_web.stderr.text();
        assert!(!log.contains("Traceback"), "{log}");
        log.contains("serving")
    });

    // Its JSON has infinities, and it closes the connection after each response.
    let functions = Client::new(address).get("/functions").expect(200).text();
    let functions = functions.replace("1e9999", "null").replace("Infinity", "null");
    let functions: Json = serde_json::from_str(&functions).unwrap();
    assert!(functions.as_object().unwrap().len() > 150);
    let mut client = node.client();
    let mut comparison = Comparison {
        ours: &mut |target, range| render(&mut client, target, range),
        theirs: &mut |target, range| render(&mut Client::new(address), target, range),
        compared: BTreeMap::new(),
        wrong: Vec::new(),
    };
    for _ in 0..setting("M3RING_GRAPHITE_ROUNDS", 1) {
        comparison.run(&mut random, &functions, end_s, PASSES);
    }
    println!("targets by depth: {:?}", comparison.compared);
    none(&comparison.wrong);
}

/// At the root, values have all their digits.
fn render(client: &mut Client, target: &str, (from, until): (i64, i64)) -> Result<String, String> {
    let from = from.to_string();
    let until = until.to_string();
    let form = [("target", target), ("from", &from), ("until", &until), ("format", "json")];
    let response = client.post_form("/render", &form);
    if response.status == 200 { Ok(response.text()) } else { Err(response.text()) }
}

/// The functions that have each note on a difference.
fn notes(node: &Node) -> Vec<(Vec<String>, String)> {
    let mut by_note: BTreeMap<String, Vec<String>> = BTreeMap::new();
    for (name, about) in node.client().get("/functions").expect(200).json().as_object().unwrap() {
        if let Some(note) = about["difference"].as_str() {
            by_note.entry(note.to_owned()).or_default().push(name.clone());
        }
    }
    let mut notes: Vec<_> = by_note.into_iter().map(|(note, names)| (names, note)).collect();
    notes.sort();
    notes
}

#[test]
fn the_manual_has_every_function_that_differs() {
    let notes = notes(&start());
    let excused = differences::OF_FUNCTIONS.iter().flat_map(|rule| rule.0.split_whitespace());
    let lacks_note =
        |name: &&str| !notes.iter().any(|(names, _)| names.iter().any(|it| it == name));
    let missing = excused.filter(lacks_note).map(|name| format!("{name} differs without a note"));
    none(&missing.collect::<Vec<_>>());

    let path = format!("{ROOT}/docs/graphite-differences.md");
    let page = std::fs::read_to_string(&path).unwrap();
    let written = page.split_once(GENERATED).unwrap().0;
    let row = |(names, note): &(Vec<String>, String)| {
        format!("| `{}` | {} |\n", names.join("`, `"), note.replace('|', "\\|"))
    };
    let rows: String = notes.iter().map(row).collect();
    let expected = format!("{written}{GENERATED}\n| Functions | In m3ring |\n|---|---|\n{rows}");
    if std::env::var_os("M3RING_WRITE_DOCS").is_some() {
        std::fs::write(path, expected).unwrap();
    } else {
        assert!(page == expected, "{path} is out of date. {GENERATED}");
    }
}
