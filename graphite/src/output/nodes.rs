//! The formats of find.

use super::body::Body;
use super::json::push_string;
use super::series::seconds;
use super::{FindFormat, Json, pickle};
use crate::find::Node;
use crate::{Range, Result, Storage};
use std::collections::BTreeSet;

/// Nodes that `nodelist` reads between two yields.
const NODES_PER_YIELD: usize = 4_096;

/// `range` is reported as the interval in which a leaf has data.
pub async fn find(
    storage: &dyn Storage,
    format: &FindFormat,
    nodes: &[Node],
    range: Range,
) -> Result<Vec<u8>> {
    let mut body = Body::new(storage);
    let interval = [range.start_ms, range.end_ms].map(seconds);

    match format {
        FindFormat::Tree { json, wildcards, both } => {
            write_tree(&mut body, json, nodes, *wildcards, *both).await?;
        }
        FindFormat::Completer { json, wildcards } => {
            write_completer(&mut body, json, nodes, *wildcards).await?;
        }
        FindFormat::NodeList { json, position } => {
            let mut names = BTreeSet::new();
            for nodes in nodes.chunks(NODES_PER_YIELD) {
                names.extend(nodes.iter().filter_map(|node| name_at(&node.id, *position)));
                storage.yield_now().await?;
            }

            json.begin(body.record(0).await?, "{\"nodes\":[");
            for name in names {
                let out = body.record(name.len()).await?;
                json.element(out, 1);
                push_string(out, name);
            }
            json.end(body.record(0).await?, "]}");
        }
        FindFormat::Json(json) => write_json(&mut body, json, nodes, interval).await?,
        FindFormat::Pickle => write_pickle(&mut body, nodes, interval).await?,
    }
    Ok(body.finish())
}

/// Each node with whether it is a leaf. One that is also a branch comes twice, or only as a branch.
fn entries(nodes: &[Node], both: bool) -> impl Iterator<Item = (&Node, bool)> {
    nodes.iter().flat_map(move |node| {
        let leaf = (node.is_leaf && (both || !node.is_branch)).then_some((node, true));
        leaf.into_iter().chain(node.is_branch.then_some((node, false)))
    })
}

fn name_at(path: &str, position: i64) -> Option<&str> {
    let count = usize::try_from(position.unsigned_abs()).ok()?;
    if position < 0 { path.rsplit('.').nth(count - 1) } else { path.split('.').nth(count) }
}

async fn write_tree(
    body: &mut Body<'_>,
    json: &Json,
    nodes: &[Node],
    wildcards: bool,
    both: bool,
) -> Result<()> {
    let wildcard = nodes.first().filter(|_| wildcards && nodes.len() > 1).map(|first| Node {
        id: format!("{}*", first.id.strip_suffix(&*first.text).unwrap_or_default()),
        text: "*".into(),
        is_leaf: true,
        is_branch: nodes.iter().any(|node| node.is_branch),
    });
    json.begin(body.record(0).await?, "[");

    for (node, is_leaf) in entries(wildcard.as_slice(), false).chain(entries(nodes, both)) {
        let out = body.record(node.id.len() + node.text.len()).await?;
        json.open(out, 1, b'{');
        json.text(out, 2, "id", &node.id);
        json.text(out, 2, "text", &node.text);
        json.integer(out, 2, "leaf", is_leaf.into());
        json.integer(out, 2, "expandable", (!is_leaf).into());
        json.integer(out, 2, "allowChildren", (!is_leaf).into());
        json.close(out, 1, b'}');
    }

    json.end(body.record(0).await?, "]");
    Ok(())
}

async fn write_completer(
    body: &mut Body<'_>,
    json: &Json,
    nodes: &[Node],
    wildcards: bool,
) -> Result<()> {
    json.begin(body.record(0).await?, "{\"metrics\":[");
    for (node, is_leaf) in entries(nodes, true) {
        let out = body.record(node.id.len() + node.text.len()).await?;
        json.open(out, 1, b'{');
        json.text(out, 2, "path", &[&*node.id, if is_leaf { "" } else { "." }].concat());
        json.text(out, 2, "name", &node.text);
        json.text(out, 2, "is_leaf", if is_leaf { "1" } else { "0" });
        json.close(out, 1, b'}');
    }

    let out = body.record(0).await?;
    if wildcards && nodes.len() > 1 {
        json.open(out, 1, b'{');
        json.text(out, 2, "name", "*");
        json.close(out, 1, b'}');
    }

    json.end(out, "]}");
    Ok(())
}

async fn write_json(
    body: &mut Body<'_>,
    json: &Json,
    nodes: &[Node],
    [start, end]: [i64; 2],
) -> Result<()> {
    json.begin(body.record(0).await?, "[");
    for (node, is_leaf) in entries(nodes, true) {
        let out = body.record(node.id.len()).await?;
        json.open(out, 1, b'{');
        json.text(out, 2, "path", &node.id);
        json.key(out, 2, "is_leaf");
        out.extend_from_slice(if is_leaf { b"true" } else { b"false" });

        if is_leaf {
            json.key(out, 2, "intervals");
            out.extend_from_slice(b"[{");
            json.integer(out, 3, "start", start);
            json.integer(out, 3, "end", end);
            json.close(out, 2, b'}');
            out.push(b']');
        }
        json.close(out, 1, b'}');
    }

    json.end(body.record(0).await?, "]");
    Ok(())
}

async fn write_pickle(body: &mut Body<'_>, nodes: &[Node], interval: [i64; 2]) -> Result<()> {
    body.record(0).await?.extend_from_slice(pickle::BEGIN);
    for (node, is_leaf) in entries(nodes, true) {
        let out = body.record(node.id.len()).await?;
        out.extend_from_slice(pickle::BEGIN_DICT);
        for text in ["path", &node.id, "is_leaf"] {
            pickle::push_text(out, text);
        }

        pickle::push_bool(out, is_leaf);
        if is_leaf {
            pickle::push_text(out, "intervals");
            out.extend_from_slice(pickle::BEGIN_LIST);
            interval.into_iter().for_each(|second| pickle::push_integer(out, second));
            out.extend([pickle::PAIR, pickle::END_LIST].into_iter().flatten());
        }
        out.extend_from_slice(pickle::END_DICT);
    }

    body.record(0).await?.extend_from_slice(pickle::END);
    Ok(())
}
