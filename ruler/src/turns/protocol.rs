//! The inputs and outputs of the state machine [`Turns`](super::Turns): what a group's task reports
//! to it, and the actions that it asks the task to perform.

use crate::outage::Outage;
use crate::schedule::Grid;

/// A snapshot of the clocks, the node's condition and the group's definition, on which the state
/// machine bases one step.
#[derive(Clone, Copy, Debug)]
pub struct Surroundings {
    pub now_ms: i64,
    /// The node's uptime, from the monotonic clock. The times in an [`Outage`] use this clock.
    pub uptime_ms: i64,
    pub grid: Grid,
    pub query_offset_ms: i64,
    pub outage_tolerance_ms: i64,
    pub has_recording_rules: bool,
    pub is_cluster: bool,
    /// Whether the definition has changed since the last [`Action::ContinueAlerts`].
    pub is_edited: bool,
    /// Whether a scrape job has yet to discover its first targets. Until then, missed scrapes of
    /// that job cannot be detected.
    pub is_discovering: bool,
    /// A recent outage of the node, if a group with this query offset must wait for senders to
    /// deliver their backlog from it.
    pub outage: Option<Outage>,
    /// Whether the node itself expects a backlog from senders, regardless of the group's query
    /// offset and of what its peers report.
    pub is_recovering: bool,
    /// The last moment of any outage of the node, by the clock of `now_ms`.
    pub interrupted_ms: i64,
}

/// What to do next. The numbers are the times of turns, unless they have a name. An action that
/// names no event ends with [`Event::Done`].
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Action {
    /// Sleep for up to `ms`. Waking earlier is allowed.
    Sleep { ms: i64 },
    /// Keep the alerts of an edited group from expiring.
    ContinueAlerts,
    /// Find out whether the inputs have current samples again: [`Event::Checked`].
    CheckBacklog(Outage),
    /// An evaluation is due. `skipped` is the number of earlier ones that were not begun in time.
    Begin { skipped: u64 },
    /// Restore a second copy of the group's state from storage, to compare it with the current one:
    /// [`Event::StateRead`] or [`Event::Failed`].
    ReadState(i64),
    /// Replace the group's state with the copy that `ReadState` has read, since another leader has
    /// run later evaluations.
    AdoptState,
    /// Fire the pending alerts that another leader has fired.
    AdoptFiring(i64),
    /// Find out whether the remote site that was unavailable responds again: [`Event::Checked`].
    CheckSite(i64),
    /// Find out whether the results of other groups are without gaps: [`Event::Checked`].
    CheckInputs(i64),
    /// Run all rules: [`Event::Evaluated`]. Rules whose inputs have gaps are postponed, unless
    /// `stops_waiting` is set.
    Evaluate { turn_ms: i64, stops_waiting: bool },
    /// Tell the other groups of the core that the node is cut off.
    ReportOutage,
    /// Backfill a missed evaluation by running the recording rules: [`Event::Done`], or
    /// [`Event::Failed`] if a rule's query or write is unavailable.
    Fill(i64),
    /// Backfill a missed evaluation with only those recording rules that are not currently failing.
    FillInPart(i64),
}

/// How an action has ended.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Event {
    Done,
    Failed,
    /// The result of a `Check…` action: true if the condition holds.
    Checked(bool),
    StateRead {
        last_turn_ms: Option<i64>,
        missed_ms: Vec<i64>,
    },
    Evaluated(Outcome),
}

/// What has gone wrong in a turn.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
#[expect(clippy::struct_excessive_bools, reason = "any of them may happen together")]
pub struct Outcome {
    /// A recording rule has failed with a transient error, so a backfill may succeed.
    pub is_unrecorded: bool,
    /// A recording rule was skipped because its inputs have gaps.
    pub is_postponed: bool,
    pub has_failed_write: bool,
    pub has_failed_site: bool,
    /// A request has not reached enough replicas.
    pub lacks_replicas: bool,
    pub have_all_rules_failed: bool,
}
