//! Compares the settings of each remote with what it really is and has, now and then on core 0.

use super::{Context, Membership};
use m3_config::RemoteConfig;
use m3_coordinator::remote::{Owns, RemoteCall, RemoteLimits, RemoteSearch, SearchTarget};
use m3_coordinator::request::{FetchOptions, SearchRequest, Selectors};
use m3_io::{boxed, time};
use m3_metric::go_regex::any_of;
use m3_metric::labels::METRIC_NAME;
use m3_metric::quote::quote;
use m3_metric::time::TIME_MS_MIN;
use m3_metric::{MatchOp, Matcher, Timestamp};
use m3_remotes::{Profile, RemoteCheck};
use m3_status::problems::Topic;
use std::collections::BTreeSet;
use std::rc::Rc;
use std::sync::Arc;
use std::time::Duration;

/// The pause after the first check, and after the others.
const PAUSES: [Duration; 2] = [Duration::from_secs(10), Duration::from_secs(30)];
/// How long the requests about one remote may take.
const CHECKED_WITHIN: Duration = Duration::from_secs(10);
/// The series that are compared have samples of so many milliseconds ago.
const RECENT_MS: i64 = 3_600_000;
/// A site that has just started is empty for some checks.
const EMPTY_CHECKS_MAX: u32 = 5;
/// The search for series without a label is costly, so only one in so many checks makes it.
const UNLABELED_EVERY: u32 = 10;
/// One in so many checks compares the series of all times, since a query may read those too.
const ALL_TIMES_EVERY: u32 = 120;
/// The values of a label that a problem names.
const VALUES_SHOWN_MAX: usize = 5;

/// The checks of one remote so far.
#[derive(Default)]
struct Checks {
    /// Those that could have searched for series without the label of `owns`.
    searchable: u32,
    /// Those in a row that have found no series.
    empty: u32,
    /// Those that could have compared the series of all times.
    comparable: u32,
    /// The values that only the remote had of the label of `owns`, at the last such comparison.
    only_theirs: Vec<String>,
}

impl Checks {
    const fn is_search_due(&mut self) -> bool {
        self.searchable += 1;
        self.searchable % UNLABELED_EVERY == 1
    }
}

pub struct RemoteChecker {
    pub(crate) core: Rc<Context>,
    pub(crate) membership: Rc<Membership>,
}

impl RemoteChecker {
    /// Checks the remotes while the node runs; returns at once if there are none.
    #[boxed]
    pub async fn check_remotes(&self) {
        let config = &self.core.shared.settings.config;
        let remotes = config.sites.remotes.iter().filter(|_| config.role.coordinates());
        let mut checks: Vec<_> =
            remotes.map(|of| (of, RemoteCheck::new(of), Checks::default())).collect();
        let mut pause = PAUSES[0];

        while !checks.is_empty() {
            for (subject, text) in config.sites.unforwarded_owned() {
                self.core.problems.note(Topic::Sites, &subject, text);
            }
            for (remote, check, so_far) in &mut checks {
                // A remote that does not respond shows in the counters of reads.
                let _ = time::timeout(CHECKED_WITHIN, self.check(remote, check, so_far)).await;
            }
            time::sleep(std::mem::replace(&mut pause, PAUSES[1])).await;
        }
    }

    async fn check(
        &self,
        remote: &RemoteConfig,
        check: &RemoteCheck,
        so_far: &mut Checks,
    ) -> Option<()> {
        let name = &remote.name;
        let set = |kind: &str, text| match text {
            Some(text) => self.core.problems.note(Topic::Sites, &format!("{kind} {name}"), text),
            None => self.core.problems.clear(Topic::Sites, &format!("{kind} {name}")),
        };
        let profile = check.profile().await?;
        let is_own = profile.site == Some(self.membership.site().get());
        set(
            "own",
            is_own.then(|| format!("the remote {name} is this site itself: correct its url")),
        );
        if is_own || remote.owns.is_none() && !profile.has_remotes {
            return None;
        }

        let storage = &self.core.shared.storage;
        let deadline = time::now().plus(CHECKED_WITHIN);
        let account = storage.queries_memory.begin().hold();
        let budget = Arc::clone(storage.memory.budget());
        let call = RemoteCall::new(deadline, RemoteLimits::default(), account, budget);
        let end_ms = Timestamp(self.core.coordinator.now_ns()).to_ms();
        let start_ms = end_ms - RECENT_MS;
        let search = |target| RemoteSearch { selectors: Vec::new(), start_ms, end_ms, target };

        let is_empty = check.names(&profile, &search(SearchTarget::Names), &call).await?.is_empty();
        so_far.empty = if is_empty && profile.has_remotes { so_far.empty + 1 } else { 0 };
        let text = format!(
            "the remote {name} has no recent series of its own, and sites do not pass reads on: \
             list its remotes in place of it"
        );
        set("empty", (so_far.empty > EMPTY_CHECKS_MAX).then_some(text));

        let owns = remote.owns.as_ref()?;
        let values = search(SearchTarget::Values(owns.label.clone()));
        let theirs = check.names(&profile, &values, &call).await?;
        let ours = self.own_values(&owns.label, &values).await?;

        so_far.comparable += 1;
        if so_far.comparable % ALL_TIMES_EVERY == 1 {
            let values = RemoteSearch { start_ms: TIME_MS_MIN, ..values };
            let ours = self.own_values(&owns.label, &values).await?;
            so_far.only_theirs = check.names(&profile, &values, &call).await?;
            so_far.only_theirs.retain(|value| !ours.contains(value));
        }

        let recent = theirs.iter().filter(|value| !ours.contains(value));
        let only_theirs = recent.chain(&so_far.only_theirs).collect();
        let lacks_label = theirs.is_empty() && !is_empty;
        set("hidden", self.hidden_there((name, owns), lacks_label, only_theirs));
        let forwards = !self.core.shared.settings.config.sites.forwarding.targets.is_empty();
        set("owned", hidden_here((name, owns), &profile, &ours).filter(|_| !forwards));

        // This site answers for series without the label that another one forwards to it.
        let may_have_copies = profile.site.is_some() && profile.may_send_copies;
        if !theirs.is_empty() && !may_have_copies && so_far.is_search_due() {
            let label = &owns.label;
            let selector = vec![
                Matcher::new(MatchOp::NotEqual, METRIC_NAME, ""),
                Matcher::new(MatchOp::Equal, label, ""),
            ];
            let metrics = search(SearchTarget::Values(METRIC_NAME.to_owned()));
            let unlabeled = RemoteSearch { selectors: vec![selector], ..metrics };
            let found = check.names(&profile, &unlabeled, &call).await?;
            let text = found.first().map(|metric| {
                format!(
                    "the remote {name} has series without the label {label}, such as of {metric}, \
                     which queries leave out: give them that label, or remove its owns"
                )
            });
            set("unlabeled", text);
        }
        Some(())
    }

    /// The values that this site has of a label, in the time of `search`. Results of its rules
    /// do not count, since `owns` does not hide them.
    async fn own_values(&self, label: &str, search: &RemoteSearch) -> Option<Vec<String>> {
        let metrics = Arc::clone(&self.core.coordinator.rule_metrics()?.borrow());
        let selector = (!metrics.is_empty()).then(|| {
            let names = quote(&any_of(metrics.keys().map(String::as_str)));
            format!("{{{}!='',{METRIC_NAME}!~{names}}}", quote(label))
        });

        let request = SearchRequest {
            selectors: Selectors::Texts(Vec::from_iter(selector)),
            start_ms: search.start_ms,
            end_ms: search.end_ms,
            fetch: FetchOptions { timeout: CHECKED_WITHIN, ..FetchOptions::default() },
        };
        Some(
            self.core
                .coordinator
                .searcher
                .label_values(label.to_owned(), request)
                .await
                .ok()?
                .names,
        )
    }

    /// The problem if a remote has series that no site is asked for.
    fn hidden_there(
        &self,
        (name, Owns { label, .. }): (&str, &Owns),
        lacks_label: bool,
        only_theirs: BTreeSet<&String>,
    ) -> Option<String> {
        if lacks_label {
            return Some(format!(
                "no series of the remote {name} has the label {label}, so queries leave all of \
                 them out: correct its owns"
            ));
        }

        let all = self.core.shared.settings.config.sites.remotes.iter();
        let owned: Vec<_> =
            all.filter_map(|of| of.owns.as_ref()).flat_map(|of| &of.values).collect();
        let hidden = only_theirs.into_iter().filter(|value| !owned.contains(value));
        let hidden: Vec<_> = hidden.take(VALUES_SHOWN_MAX).collect();
        (!hidden.is_empty()).then(|| {
            format!(
                "the remote {name} has series with {label} in {hidden:?}, which queries leave out \
                 since no remote owns them: add these values to its owns"
            )
        })
    }
}

/// The problem if this site has series that a remote owns, and that are no copies of its series.
fn hidden_here(
    (name, Owns { label, values }): (&str, &Owns),
    profile: &Profile,
    ours: &[String],
) -> Option<String> {
    let value = values.iter().find(|value| ours.contains(value) && !profile.may_send_copies)?;
    Some(format!(
        "this site stores series with {label}={value:?}, which queries leave out since the remote \
         {name} owns them: write or forward them to that site, or remove its owns"
    ))
}
