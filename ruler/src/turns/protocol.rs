//! What the task of a group tells [`Turns`](super::Turns), and what it is told to do.

use crate::outage::Outage;
use crate::schedule::Grid;

/// What the node and the group's definition say at one moment.
#[derive(Clone, Copy, Debug)]
pub struct Surroundings {
    pub now_ms: i64,
    /// The monotonic clock, which has the times of outages.
    pub uptime_ms: i64,
    pub grid: Grid,
    pub query_offset_ms: i64,
    pub outage_tolerance_ms: i64,
    pub has_recording_rules: bool,
    pub is_cluster: bool,
    /// Whether the definition has changed since the last [`Action::ContinueAlerts`].
    pub is_edited: bool,
    /// Whether a job has yet to get its first targets, so that nothing shows their gaps.
    pub is_discovering: bool,
    /// The node's outage whose backlog a group with this query offset may lack.
    pub outage: Option<Outage>,
    /// Whether the node waits for a backlog, whatever the offset is and its peers say.
    pub is_recovering: bool,
    /// The last moment of any outage of the node, by the clock of `now_ms`.
    pub interrupted_ms: i64,
}

/// What to do next. The numbers are the times of turns, unless they have a name. An action that
/// names no event ends with [`Event::Done`].
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Action {
    /// It may end sooner.
    Sleep { ms: i64 },
    /// Keep the alerts of an edited group from expiring.
    ContinueAlerts,
    /// Find out whether the inputs have current samples again: [`Event::Checked`].
    CheckBacklog(Outage),
    /// A turn is due. So many before it were not begun in time.
    Begin { skipped: u64 },
    /// Read what is stored into a second state: [`Event::StateRead`] or [`Event::Failed`].
    ReadState(i64),
    /// Continue from that state, since another leader has run later turns.
    AdoptState,
    /// Fire the pending alerts that another leader has fired.
    AdoptFiring(i64),
    /// Find out whether the site that has failed responds again: [`Event::Checked`].
    CheckSite(i64),
    /// Find out whether the results of other groups are without gaps: [`Event::Checked`].
    CheckInputs(i64),
    /// Run all rules: [`Event::Evaluated`]. Those whose inputs have gaps are postponed, unless it
    /// `stops_waiting`.
    Evaluate { turn_ms: i64, stops_waiting: bool },
    /// Tell the other groups of the core that the node is cut off.
    ReportOutage,
    /// Run the recording rules: [`Event::Done`], or [`Event::Failed`] if one is unavailable.
    Fill(i64),
    /// Run the recording rules that do not fail at present.
    FillInPart(i64),
}

/// How an action has ended.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Event {
    Done,
    Failed,
    /// Whether what was checked holds.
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
    /// A recording rule has failed in a way that a later attempt may not.
    pub is_unrecorded: bool,
    /// A recording rule waits for its inputs.
    pub is_postponed: bool,
    pub has_failed_write: bool,
    pub has_failed_site: bool,
    /// A request has not reached enough replicas.
    pub lacks_replicas: bool,
    pub have_all_rules_failed: bool,
}
