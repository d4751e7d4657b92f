//! `m3ring import`, which sends the data of another system to a running node.

mod others;
mod text;
pub(super) mod view;

use super::args::{Invocation, UsageError};
use super::commands::FLAGS;
use super::selection::Selected;
use super::{Outcome, client, env, print};
use m3_http::client::escape;
use m3_migration::import::{AddedLabels, Checkpoint, Counts, Import, Target};
use m3_migration::{MigrationError, Selection, Source};
use std::error::Error;
use std::path::{Path, PathBuf};
use view::View;

/// Opens the input of an import, given the argument SOURCE.
type Open = fn(&Invocation, &str) -> Result<Box<dyn Source>, Box<dyn Error>>;

/// The values of the argument KIND.
const KINDS: &[(&str, Open)] = &[
    ("prometheus", |_, dir| Ok(Box::new(m3_migration::PrometheusSource::new(dir)))),
    ("m3", others::m3),
    ("whisper", others::whisper),
    ("remote-read", others::remote_read),
    ("jsonl", text::json_lines),
    ("openmetrics", text::open_metrics),
    ("csv", text::csv),
];

/// Flags that do not change which samples are read, and so keep a checkpoint valid.
const MODES: [&str; 3] = ["dry-run", "force", "restart"];

pub(super) fn run(invocation: &Invocation) -> Outcome {
    let kind = &invocation.args[0];
    let name = &invocation.args[1];
    let Some((_, open)) = KINDS.iter().find(|(known, _)| known == kind) else {
        let known = KINDS.iter().map(|(known, _)| *known).collect();
        return Err(UsageError::UnknownKind { given: kind.clone(), known }.into());
    };
    check_flags(invocation, kind)?;
    let selected = Selected::parse(invocation)?;
    let replacing = labels_of(invocation, "label")?;
    let external = labels_of(invocation, "external-label")?;
    let mut source = open(invocation, name)?;
    let node = client::node(&invocation.config()?)?;
    let mut target = Target::open(node, invocation.flag("namespace"), &extra_labels(&replacing))?;
    let dropped = invocation.values("drop-label").map(|given| match given.split_once('=') {
        Some((name, value)) => (name.to_owned(), Some(value.to_owned())),
        None => (given.to_owned(), None),
    });
    target.labels = AddedLabels { replacing, external, dropped: dropped.collect() };
    if let Some(step_ms) = target.graphite_step_ms {
        source.set_graphite_step(step_ms);
    }

    let mut selectors = selected.selectors.clone();
    if kind == "remote-read" && !selectors.is_empty() {
        let external = others::external_labels(invocation, name)?;
        selectors.iter_mut().for_each(|matchers| *matchers = external.for_read(matchers));
    }
    let selection = Selection {
        selectors: &selectors,
        has_series: &|labels| selected.has_series(labels),
        times_ms: selected.times_ms.clone(),
    };
    let mut view = View::new();
    let mut counts = Counts::default();
    let import = Import {
        source: source.as_mut(),
        selection: &selection,
        target: &target,
        observer: &mut view,
    };
    let is_dry_run = invocation.has("dry-run");
    let result = if is_dry_run {
        import.dry_run(&mut counts)
    } else {
        let mut checkpoint = Checkpoint::new(&state_dir(), &identity(invocation, &target));
        if invocation.has("restart") {
            checkpoint.remove()?;
        }
        import.run(&mut checkpoint, invocation.has("force"), &mut counts)
    };
    view.erase();
    if result.is_ok() || counts.read > 0 {
        print(&summary(&counts, is_dry_run, result.is_ok()));
    }
    match result {
        Err(MigrationError::Request(why)) if !is_dry_run => {
            Err(MigrationError::Request(format!("{why}\n  The same command resumes.")).into())
        }
        result => Ok(result.map(|()| counts.rejected.count == 0 && counts.hidden == 0)?),
    }
}

/// Rejects a flag that belongs to another KIND of import, since it would have no effect. Such a
/// flag's help text begins with its kind, as in `csv:`.
fn check_flags(invocation: &Invocation, kind: &str) -> Result<(), UsageError> {
    for flag in FLAGS.iter().filter(|flag| invocation.has(flag.name)) {
        let is_owner = |known: &&str| flag.about.split(':').next() == Some(known);
        let owner = KINDS.iter().map(|(known, _)| *known).find(is_owner);
        if let Some(owner) = owner.filter(|owner| *owner != kind) {
            return Err(UsageError::ForOtherKind { flag: flag.name, kind: owner });
        }
    }
    Ok(())
}

/// The labels that the user has given as `NAME=VALUE` with `flag`, which may be repeated.
fn labels_of(
    invocation: &Invocation,
    flag: &'static str,
) -> Result<Vec<(String, String)>, UsageError> {
    let label = |given: &str| match given.split_once('=') {
        Some((name, value)) if !name.is_empty() && !value.is_empty() => {
            Ok((name.to_owned(), value.to_owned()))
        }
        _ => Err(UsageError::BadValue {
            what: format!("--{flag}"),
            given: given.to_owned(),
            expected: "NAME=VALUE, as in cluster=eu1",
        }),
    };
    invocation.values(flag).map(label).collect()
}

/// The URL query parameters that make a write request add `labels` to all of its series.
fn extra_labels(labels: &[(String, String)]) -> String {
    let parameter = |(name, value): &(String, String)| {
        format!("extra_label={}", escape(&format!("{name}={value}")))
    };
    labels.iter().map(parameter).collect::<Vec<_>>().join("&")
}

/// The directory in which an import saves its progress, so that it can resume.
pub(super) fn state_dir() -> PathBuf {
    let variable = |name| env(name).filter(|value| !value.is_empty()).map(PathBuf::from);
    let home = || variable("HOME").map(|home| home.join(".local/state"));
    variable("XDG_STATE_HOME").or_else(home).unwrap_or_else(std::env::temp_dir).join("m3ring")
}

/// Everything that decides which samples an import sends, and where they are stored.
fn identity(invocation: &Invocation, target: &Target) -> String {
    let kind = &invocation.args[0];
    let name = &invocation.args[1];
    let source = Path::new(name).canonicalize().unwrap_or_else(|_| name.into());
    let flags: Vec<_> = invocation.flags().filter(|(name, _)| !MODES.contains(name)).collect();
    // The login counts because the node adds the user's labels to the series. The token is not
    // exposed: this text is only stored as a hash.
    let login = ["M3RING_USER", "M3RING_TOKEN"].map(env);
    let version = env!("CARGO_PKG_VERSION");
    format!("{version} {kind} {source:?} {flags:?} {login:?} {}", target.identity)
}

pub(super) fn summary(counts: &Counts, is_dry_run: bool, is_complete: bool) -> String {
    let Counts { read, stored, rejected, deduplicated, relabeled, discarded, .. } = counts;
    let Counts { hidden, unaggregated, .. } = counts;
    let state = match (is_dry_run, is_complete) {
        (true, true) => "dry run: ",
        (true, false) => "incomplete dry run: ",
        (false, true) => "",
        (false, false) => "incomplete: ",
    };

    let would = if is_dry_run { "would be " } else { "" };
    let mut text = format!(
        "{state}{read} samples read, {stored} {would}stored, {} {would}rejected\n",
        rejected.count
    );
    if is_dry_run {
        text.push_str("the node's rules and tenants are not checked, and may drop or hide more\n");
    }
    if let Some(why) = &rejected.last {
        text.push_str(&format!("last rejection: {why}\n"));
    }
    if *deduplicated > 0 {
        text.push_str(&format!(
            "{deduplicated} dropped, since another replica of their HA pair is elected for their \
             time; to store them, import them without the replica label\n"
        ));
    }

    if *relabeled > 0 {
        text.push_str(&format!("{relabeled} dropped by the node's relabeling rules\n"));
    }
    if *discarded > 0 {
        text.push_str(&format!("{discarded} dropped by the node's downsampling rules\n"));
    }
    if *hidden > 0 {
        text.push_str(&format!(
            "{hidden} hidden at once, since they are past the retention of their tenant or of a \
             retention rule; they may be freed at any time, so extend it and import them again\n"
        ));
    }
    if *unaggregated > 0 {
        text.push_str(&format!(
            "warning: {unaggregated} of the stored ones are older than aggregator.inputRetention, \
             so the aggregator tier does not aggregate them; import aggregates with --namespace\n"
        ));
    }

    if *read == 0 {
        text.push_str(
            "the source has no samples, or none that --match, --start and --end select\n",
        );
    }
    text
}
