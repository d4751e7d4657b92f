//! Follows shard moves until they end: in one view on a terminal, and in plain lines otherwise.
//!
//! The placement says whether a move has ended, and the cluster's status how far it is. The command
//! only reads, so the moves do not depend on it.

use super::api::Api;
use super::moves::Moves;
use crate::cli::client::ClientError;
use crate::cli::format::{age, progress, wrap};
use crate::cli::print;
use m3_cluster::placement::Placement;
use m3_io::time::{self, Monotonic};
use m3_io::{Backoff, helper};
use m3_status::status::MoveReport;
use std::collections::btree_map::{BTreeMap, Entry};
use std::io::IsTerminal as _;
use std::time::Duration;

/// The pauses between requests.
const POLLS: Backoff = Backoff::new(Duration::from_millis(125), Duration::from_secs(1));
/// How long the node or etcd may be unavailable before the command gives up.
const UNAVAILABLE_MAX: Duration = Duration::from_secs(600);
/// Without a terminal, how often a move is printed while its phase stays the same.
const PRINT_EVERY: Duration = Duration::from_secs(10);
/// The width of the view. A line that the terminal broke could not be overwritten.
const COLUMNS: usize = 79;

/// Moves have ended without giving their targets the shards.
#[derive(Debug, thiserror::Error)]
#[error("the moves of {shards} shards were canceled; m3ring placement show shows the placement")]
pub(in crate::cli) struct Canceled {
    pub(super) shards: usize,
}

#[derive(Debug, thiserror::Error)]
#[error(
    "{0}. The moves continue: follow them at another node with m3ring placement show --watch{1}"
)]
pub(super) struct GaveUp(ClientError, &'static str);

/// Waits until all of `pending` have ended. Returns the placement then, and how many were canceled.
pub(super) fn follow(api: &Api, mut pending: Moves) -> Result<(Placement, usize), GaveUp> {
    print(&format!(
        "Ctrl-C does not stop the moves; m3ring placement cancel{} does.\n",
        api.flag()
    ));

    let begun = time::now();
    let mut targets = pending.targets();
    let mut view = View::new();
    let mut canceled = 0;
    let mut responded = begun;
    let mut backoff = POLLS;

    loop {
        match api.placement().and_then(|placement| Ok((placement, api.status()?))) {
            Ok((placement, mut status)) => {
                responded = time::now();
                canceled += pending.canceled_in(&placement).len();
                pending.keep_pending(&placement);
                targets.extend(pending.targets());
                status.moves.retain(|report| targets.contains(&report.instance));

                // The status lists a move until the node has adopted its end.
                if pending.is_empty() && status.moves.is_empty() {
                    view.erase();
                    if canceled == 0 {
                        let took = age(responded.since(begun).as_secs());
                        print(&format!("all moves have finished after {took}\n"));
                    }
                    return Ok((placement, canceled));
                }

                view.show(status.moves.iter().map(describe).collect());
            }
            Err(error) if time::now().since(responded) > UNAVAILABLE_MAX => {
                return Err(GaveUp(error, api.flag()));
            }
            Err(error) => view.show(vec![(String::new(), format!("retrying: {error}"))]),
        }

        helper::sleep(backoff.next_pause());
    }
}

/// The key and the text of a move for [`View::show`].
fn describe(report: &MoveReport) -> (String, String) {
    let MoveReport { instance, phase, problem, .. } = report;
    let key = format!("{instance} {phase:?} {}", problem.is_some());
    let problem = problem.as_ref().map(|problem| format!("\nproblem: {problem}"));
    (key, format!("{}{}", progress(report), problem.unwrap_or_default()))
}

struct View {
    is_terminal: bool,
    /// The lines on the terminal that the next update replaces.
    drawn: usize,
    /// When texts were printed as plain lines, by their keys.
    printed: BTreeMap<String, Monotonic>,
}

impl View {
    fn new() -> Self {
        Self { is_terminal: std::io::stdout().is_terminal(), drawn: 0, printed: BTreeMap::new() }
    }

    /// Shows texts, each with a key for its subject and state. As plain lines, those whose key was
    /// printed recently are left out, since the phases of a move alternate.
    fn show(&mut self, texts: Vec<(String, String)>) {
        if self.is_terminal {
            let lines = texts.iter().flat_map(|(_, text)| text.lines());
            let text: String = lines.map(|line| wrap(line, COLUMNS) + "\n").collect();
            self.erase();
            print(&text);
            self.drawn = text.lines().count();
            return;
        }

        let now = time::now();
        self.printed.retain(|_, at| now.since(*at) < PRINT_EVERY);
        for (key, text) in texts {
            if let Entry::Vacant(entry) = self.printed.entry(key) {
                entry.insert(now);
                print(&format!("{text}\n"));
            }
        }
    }

    fn erase(&mut self) {
        if self.drawn > 0 {
            // Moves the cursor up, and clears the screen from there.
            print(&format!("\x1b[{}A\x1b[J", std::mem::take(&mut self.drawn)));
        }
    }
}
