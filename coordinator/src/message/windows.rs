//! What cores tell each other about the windows of a cluster.

use m3_dbnode::downsample::{Changed, Making, Progress};
use m3_dbnode::request::{Asked, SumWindows};
use m3_io::ReplyTo;
use m3_metric::Span;
use m3_metric::wire::record;

/// What cores ask each other about the windows of a cluster.
pub struct WindowsAsk(pub(crate) Ask);

pub(crate) enum Ask {
    Sum(Asked<SumWindows>),
    /// Name the series of the stretch that was taken out. From core 0 to all.
    Changed(ReplyTo<Vec<Changed>>),
    /// To core 0.
    Standing(Span, ReplyTo<Option<Standing>>),
    /// To core 0.
    Again(Making, ReplyTo<Result<MadeAgain, String>>),
}

/// Where one node stands. Windows are named by their ends.
#[derive(Clone, Debug)]
pub(crate) struct Standing {
    /// The last window of which it notes further samples as late.
    pub(crate) closed_ns: i64,
    /// The last one that is to be made by its clock.
    pub(crate) due_ns: i64,
    pub(crate) progress: Progress,
    /// The digest of its rules and namespaces.
    pub(crate) rules: u32,
    /// How many of its makings have failed since the last one that did not.
    pub(crate) failures: u32,
    /// Whether it is making windows, or about to.
    pub(crate) is_busy: bool,
    /// The best maker among the nodes that it reaches.
    pub(crate) best: Option<Candidate>,
}

record!(Standing { closed_ns, due_ns, progress, rules, failures, is_busy, best });

/// A node that could make windows. The least one does, so one that fails hands over to the next.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(crate) struct Candidate {
    pub(crate) failures: u32,
    pub(crate) node: String,
}

record!(Candidate { failures, node });

/// The maker's answer. Windows are named by their ends.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(crate) struct MadeAgain {
    /// The last window that it has made again.
    pub(crate) until_ns: i64,
    /// The last one that was ever made. Later ones get the changes when their time comes.
    pub(crate) made_ns: i64,
}

record!(MadeAgain { until_ns, made_ns });
