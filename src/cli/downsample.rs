//! `m3ring downsample backfill`, which has a running node compute the windows of stored samples.

use super::args::Invocation;
use super::client::{self, ClientError};
use super::selection::Selected;
use super::{Outcome, print, show};
use m3_client::{Node, NodeRequest};
use m3_io::helper;
use serde::Deserialize;
use std::time::Duration;

const ROUTE: &str = "/api/v1/downsample/backfill";
const POLL_EVERY: Duration = Duration::from_secs(1);

#[derive(Deserialize)]
struct Backlog {
    windows: u64,
    #[serde(default)]
    warnings: Vec<String>,
}

pub(super) fn backfill(invocation: &Invocation) -> Outcome {
    let times_ms = Selected::parse(invocation)?.times_ms;
    let [start, end] = [times_ms.start(), times_ms.end()].map(|ms| *ms as f64 / 1e3);
    let node = client::node(&invocation.config()?)?;

    let mut left = windows_left(&node, "POST", &format!("{ROUTE}?start={start}&end={end}"))?;
    if left == 0 {
        return show("the node has no samples in closed windows of that time\n");
    }

    let mut shown = 0;
    while left > 0 {
        if std::mem::replace(&mut shown, left) != left {
            print(&format!("{left} windows to compute\n"));
        }
        helper::sleep(POLL_EVERY);
        left = windows_left(&node, "GET", ROUTE)?;
    }
    show("all windows are computed\n")
}

fn windows_left(node: &Node, method: &str, route: &str) -> Result<u64, ClientError> {
    let wanted = "backfill the windows";
    let response = node.exchange(NodeRequest::admin(method, route, "", wanted))?;
    let backlog = client::status_data::<Backlog>(&node.accept(wanted, response)?, "a backlog")?;

    for warning in backlog.warnings {
        print(&format!("warning: {warning}\n"));
    }
    Ok(backlog.windows)
}
