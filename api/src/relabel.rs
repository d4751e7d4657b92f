//! The status of relabeling, and its dry run on given or stored series.

use super::rules::SERIES_PER_TURN;
use super::{Context, check_sees_all};
use hashbrown::HashMap;
use hashbrown::hash_map::Entry;
use m3_config::read_relabeling;
use m3_config::relabel_file::{Relabeling, RelabelingChange};
use m3_coordinator::relabel::{Effect, Rules};
use m3_coordinator::request::Selectors;
use m3_coordinator::rewrite::MERGED;
use m3_http::api::{ApiError, RelabelCall, Reply};
use m3_io::time;
use m3_metric::{Caller, Labels, MatchOp, Timestamp};
use m3_query::promql;
use m3_status::problems::{Problem, Topic, texts};
use m3_telemetry::{RelabelStats, problems_of};
use serde_json::{Value, json};
use std::cell::RefCell;
use std::collections::BTreeMap;
use std::hash::BuildHasher;
use std::path::Path;
use std::rc::Rc;
use std::sync::Arc;
use std::time::Duration;

/// Series that a request may name one by one.
const GIVEN_MAX: usize = 1000;
/// Examples of each result among stored series, and of merged series.
const EXAMPLES_MAX: u64 = 10;
/// Bytes of labels in the examples and steps of a response. Those beyond are left out.
const SHOWN_BYTES_MAX: usize = 4 << 20;
/// A dry run yields after this long, since expensive patterns make even a few series slow.
const TURN: Duration = Duration::from_millis(1);

/// The relabeling rules of one core.
pub struct RelabelHandler {
    core: Rc<Context>,
    relabeling: RefCell<Relabeling>,
}

impl RelabelHandler {
    pub(crate) fn new(core: Rc<Context>) -> Self {
        let loaded = Arc::clone(&core.shared.settings.relabeling);
        core.coordinator.writer.set_relabeling(loaded.rules.clone());
        Self { core, relabeling: RefCell::new(Relabeling { loaded, error: None }) }
    }

    /// The rules in force, in a form by which nodes can be compared.
    pub(crate) fn describe_rules(&self) -> String {
        format!("{:?}", Vec::from_iter(self.relabeling.borrow().loaded.rules.configs()))
    }

    /// Adopts a change of the file of rules.
    pub fn change_relabeling(&self, change: RelabelingChange) {
        let mut relabeling = self.relabeling.borrow_mut();
        match change {
            RelabelingChange::Loaded(loaded) => {
                // The outcomes stay valid if only comments have changed.
                if !loaded.rules.configs().eq(relabeling.loaded.rules.configs()) {
                    self.core.coordinator.writer.set_relabeling(loaded.rules.clone());
                }
                relabeling.loaded = loaded;
            }
            RelabelingChange::Error(error) => relabeling.error = error,
        }
    }

    #[must_use]
    pub fn relabel_stats(&self) -> RelabelStats {
        let relabeling = self.relabeling.borrow();
        RelabelStats {
            rules: relabeling.loaded.rules.configs().len() as u64,
            is_file_bad: relabeling.error.is_some(),
            rewrites: self.core.coordinator.writer.rewriter.stats(),
        }
    }

    /// This core's problems. A merge of series lasts until the rules change.
    #[must_use]
    pub fn problems(&self) -> Vec<Problem> {
        let mut all = self.core.problems.current();
        all.extend(self.core.coordinator.writer.rewriter.stats().last_merge.map(|merge| Problem {
            topic: Topic::Relabeling,
            subject: "merged".to_owned(),
            text: format!("{MERGED}. An example is {}", merge.sent.quoted_id()),
        }));
        all
    }

    pub(super) async fn relabel_status(&self, caller: &Caller) -> Result<String, ApiError> {
        check_sees_all(caller)?;
        let cores = self.core.core_stats().await?;
        let all = || cores.iter().map(|core| &core.relabeling.rewrites);
        let merge = all().filter_map(|of| of.last_merge.as_ref()).max_by_key(|merge| merge.at_ns);
        let file = self.core.shared.settings.config.relabel_config_file.as_deref();
        let relabeling = self.relabeling.borrow();

        Ok(json!({
            "file": file.map(|file| file.display().to_string()),
            "text": relabeling.loaded.text,
            "rules": relabeling.loaded.rules.configs().len(),
            "loadedAt": file.map(|_| Timestamp(relabeling.loaded.loaded_ns).to_ms()),
            "error": relabeling.error,
            "problems": texts(&problems_of(&cores), Topic::Relabeling),
            "seriesEvaluated": all().map(|of| of.evaluated).sum::<u64>(),
            "samplesDropped": all().map(|of| of.dropped).sum::<u64>(),
            "seriesMerged": all().map(|of| of.merged).sum::<u64>(),
            "lastMerge": merge.map(|merge| json!({
                "series": json_of(&merge.sent),
                "stored": json_of(&merge.stored),
                "at": Timestamp(merge.at_ns).to_ms(),
            })),
        })
        .to_string())
    }

    pub(super) async fn try_relabeling(&self, call: RelabelCall) -> Result<Reply, ApiError> {
        check_sees_all(&call.caller)?;
        let deadline = time::now().plus(self.core.shared.settings.config.query.timeout);
        let parse = |text: String| {
            read_relabeling(Path::new("rules"), &text)
                .map_err(|e| ApiError::bad_data(e.to_string()))
        };
        let given_rules = match call.rules {
            Some(text) => Some(self.core.parse_rules(text, parse).await?.unwrap_or_default()),
            None => None,
        };

        let loaded = Arc::clone(&self.relabeling.borrow().loaded);
        let mut series = given_series(&call.series)?;
        let given = series.len();
        let mut is_complete = true;

        if !call.selectors.is_empty() {
            let selectors = Selectors::Texts(call.selectors);
            let (found, is_whole) = self.core.live_series(selectors, call.caller).await?;
            series.extend(found);
            is_complete = is_whole;
        }

        let mut run = DryRun::new(given_rules.as_ref().unwrap_or(&loaded.rules), &series);
        let per_turn = (SERIES_PER_TURN / run.rules.configs().len().max(1)).max(1);
        let mut turn_end = time::now().plus(TURN);
        for at in 0..series.len() {
            run.try_on(at, at < given);
            if at.is_multiple_of(per_turn) || time::now() > turn_end {
                m3_io::yield_now().await;
                turn_end = time::now().plus(TURN);
                if time::now() > deadline {
                    let words = "the dry run timed out: select fewer series with match[]";
                    return Err(ApiError::timeout(words));
                }
            }
        }

        Ok(Reply::Data(run.report(is_complete).to_string()))
    }
}

/// The series in the parameters `series`, one on each line.
fn given_series(texts: &[String]) -> Result<Vec<Labels>, ApiError> {
    let lines = texts.iter().flat_map(|text| text.lines()).map(str::trim);
    let mut all = Vec::new();

    for line in lines.filter(|line| !line.is_empty() && !line.starts_with('#')) {
        let bad = |why: String| {
            let words = format!("{why}; expected a series on each line, as in up{{job=\"api\"}}");
            ApiError::bad_parameter("series", &format!("series {}: {words}", all.len() + 1))
        };
        if all.len() == GIVEN_MAX {
            return Err(ApiError::bad_parameter("series", &format!("more than {GIVEN_MAX}")));
        }

        let matchers = promql::parse_any_selector(line).map_err(|error| bad(error.to_string()))?;
        if let Some(other) = matchers.iter().find(|matcher| matcher.op != MatchOp::Equal) {
            return Err(bad(format!("{other} does not name a value")));
        }

        let pairs = matchers.iter().map(|matcher| (&*matcher.name, &*matcher.value));
        let labels = Labels::from_pairs(pairs.filter(|(_, value)| !value.is_empty()));
        all.push(labels.map_err(|error| bad(error.to_string()))?);
    }

    Ok(all)
}

/// What rules would do to some series.
struct DryRun<'a> {
    rules: &'a Rules,
    series: &'a [Labels],
    /// The number of series by result.
    counts: BTreeMap<&'static str, u64>,
    examples: Vec<Value>,
    /// By the hash of stored labels, the index of the first series that gets them.
    first: HashMap<u64, usize>,
    merged: u64,
    merges: Vec<Value>,
    shown_bytes: usize,
}

impl<'a> DryRun<'a> {
    fn new(rules: &'a Rules, series: &'a [Labels]) -> Self {
        Self {
            rules,
            series,
            counts: BTreeMap::default(),
            examples: Vec::new(),
            first: HashMap::default(),
            merged: 0,
            merges: Vec::new(),
            shown_bytes: 0,
        }
    }

    /// Applies the rules to series number `at`. One that `is_given` is always an example.
    fn try_on(&mut self, at: usize, is_given: bool) {
        let sent = &self.series[at];
        let relabeled = self.rules.apply(sent, &Labels::default());
        let result = match &relabeled {
            Ok(Some(stored)) if stored == sent => "unchanged",
            Ok(Some(_)) => "changed",
            Ok(None) => "dropped",
            Err(_) => "rejected",
        };
        let count = self.counts.entry(result).or_default();
        *count += 1;

        let stored = relabeled.as_ref().ok().and_then(Option::as_ref);
        if (is_given || *count <= EXAMPLES_MAX) && self.shown_bytes < SHOWN_BYTES_MAX {
            self.shown_bytes += sent.as_bytes().len() + stored.map_or(0, |of| of.as_bytes().len());
            let steps = self.steps(sent);
            self.examples.push(json!({
                "series": json_of(sent),
                "result": result,
                "stored": stored.map(json_of),
                "error": relabeled.as_ref().err().map(ToString::to_string),
                "steps": steps,
            }));
        }

        if let Some(stored) = stored {
            self.note_stored(at, stored);
        }
    }

    /// The rules that have an effect on a series, numbered from 1.
    fn steps(&mut self, sent: &Labels) -> Vec<Value> {
        let rules = self.rules;
        let mut steps = Vec::new();

        rules.explain(sent, |at, effect| {
            if self.shown_bytes >= SHOWN_BYTES_MAX {
                return;
            }

            let action = rules.configs().nth(at).map(|rule| rule.action.as_str());
            let (changes, drops) = match effect {
                Effect::Set(changes) => (changes, false),
                Effect::Dropped => (Vec::new(), true),
            };

            // The keys of JSON take more than most labels.
            self.shown_bytes += changes.iter().map(|(n, v)| 64 + n.len() + v.len()).sum::<usize>();

            let (removed, set): (Vec<_>, _) = changes.into_iter().partition(|one| one.1.is_empty());
            steps.push(json!({
                "rule": at + 1,
                "action": action,
                "set": Value::from_iter(set),
                "removed": Value::from_iter(removed.into_iter().map(|(name, _)| name)),
                "drops": drops,
            }));
        });
        steps
    }

    fn note_stored(&mut self, at: usize, stored: &Labels) {
        let first = match self.first.entry(self.first.hasher().hash_one(stored)) {
            Entry::Occupied(first) => &self.series[*first.get()],
            Entry::Vacant(free) => &self.series[*free.insert(at)],
        };
        if *first == self.series[at] {
            return;
        }

        self.merged += 1;
        if self.merged <= EXAMPLES_MAX {
            let series = [json_of(first), json_of(&self.series[at])];
            self.merges.push(json!({ "stored": json_of(stored), "series": series }));
        }
    }

    fn report(self, is_complete: bool) -> Value {
        let count = |result| self.counts.get(result).copied().unwrap_or_default();
        json!({
            "seriesExamined": self.series.len(),
            "unchanged": count("unchanged"),
            "changed": count("changed"),
            "dropped": count("dropped"),
            "rejected": count("rejected"),
            "merged": self.merged,
            "isComplete": is_complete,
            "areExamplesCut": self.shown_bytes >= SHOWN_BYTES_MAX,
            "examples": self.examples,
            "merges": self.merges,
        })
    }
}

fn json_of(labels: &Labels) -> Value {
    labels.iter().collect()
}
