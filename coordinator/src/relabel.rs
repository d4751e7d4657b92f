//! Prometheus' relabeling rules: their validation, and what they make of one series.
//!
//! The rules are a pure function of the labels. [`crate::rewrite`] applies them to writes, and
//! keeps the results. Label names follow Prometheus 3: any text that is not empty is valid.
//!
//! Always holds: while rules are applied, the labels stay within [`WORKING_BYTES_MAX`] or twice
//! their initial size, whichever is larger. The labels of a resulting series are valid.

mod draft;
mod template;

use draft::Draft;
use m3_metric::go_regex::{Budget, Captures, TooExpensive, compile_cost};
use m3_metric::labels::{METRIC_NAME, TEMPORALITY, write_label};
use m3_metric::limits::{LABEL_BLOCK_BYTES_MAX, PATTERNS_COST_MAX};
use m3_metric::{LabelError, Labels};
use m3_query::pattern::PatternError;
use md5::{Digest, Md5};
use std::borrow::Cow;
use std::sync::atomic::{AtomicU64, Ordering};
use template::{Pattern, Template};

/// The most rules in one list.
pub const RULES_MAX: usize = 1000;
/// The most bytes of a series' labels between two rules, and of the text that a rule reads. Without
/// a limit, each rule could multiply the size.
pub const WORKING_BYTES_MAX: usize = 2 * LABEL_BLOCK_BYTES_MAX;
/// The most labels that a target or a scraped series may have before relabeling, and their most
/// bytes.
const RAW_LABELS_MAX: usize = 4096;
const RAW_BYTES_MAX: usize = 1 << 20;

/// The names of the actions.
const ACTIONS: [&str; 11] = [
    "replace",
    "keep",
    "drop",
    "keepequal",
    "dropequal",
    "hashmod",
    "labelmap",
    "labeldrop",
    "labelkeep",
    "lowercase",
    "uppercase",
];

/// A rule as it is written: Prometheus' `relabel_config`, with its defaults.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct RuleConfig {
    pub action: String,
    pub source_labels: Vec<String>,
    pub separator: String,
    pub regex: String,
    pub modulus: u64,
    pub target_label: String,
    pub replacement: String,
}

impl Default for RuleConfig {
    fn default() -> Self {
        Self {
            action: "replace".to_owned(),
            source_labels: Vec::new(),
            separator: ";".to_owned(),
            regex: "(.*)".to_owned(),
            modulus: 0,
            target_label: String::new(),
            replacement: "$1".to_owned(),
        }
    }
}

/// Why a rule is invalid.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
pub enum RuleError {
    #[error("unknown action {0:?}, expected one of {all}", all = ACTIONS.join(", "))]
    Action(String),
    #[error("the action {action} needs {key}")]
    Missing { action: String, key: &'static str },
    #[error("the action {action} does not use {key}: remove it")]
    Unused { action: String, key: &'static str },
    #[error("source_labels has an empty name")]
    EmptySource,
    #[error(transparent)]
    Regex(#[from] PatternError),
    #[error("there are more than {RULES_MAX} rules: combine some with | in their regex")]
    TooMany,
    #[error("the regular expressions up to here are too large together: shorten them")]
    TooCostly,
}

/// Why the rules leave no valid series.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
pub enum RelabelError {
    #[error("the rules remove the metric name: keep the label __name__, or drop the series")]
    NameRemoved,
    #[error("the labels grow to more than {WORKING_BYTES_MAX} bytes")]
    TooLarge,
    #[error("rules take at most {RAW_LABELS_MAX} labels with {RAW_BYTES_MAX} bytes")]
    RawTooLarge,
    #[error(transparent)]
    TooExpensive(#[from] TooExpensive),
    #[error(transparent)]
    Labels(#[from] LabelError),
}

/// What one rule has done to a series.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Effect {
    /// The rule has set these labels. An empty value stands for a removed label.
    Set(Vec<(String, String)>),
    Dropped,
}

/// The last [`Rules::id`].
static LAST_ID: AtomicU64 = AtomicU64::new(0);

/// A list of valid rules. A clone has its own caches for matching, so each core takes one.
#[derive(Clone, Debug, Default)]
pub struct Rules {
    rules: Vec<Rule>,
    cost: u64,
    id: u64,
}

#[derive(Clone, Debug)]
struct Rule {
    config: RuleConfig,
    action: Action,
    pattern: Pattern,
}

#[derive(Clone, Debug)]
enum Action {
    Replace { target: Template, value: Template },
    Keep,
    Drop,
    KeepEqual,
    DropEqual,
    HashMod,
    LabelMap { name: Template },
    LabelDrop,
    LabelKeep,
    Lowercase,
    Uppercase,
}

/// Builds the labels of a target, or of a scraped series before relabeling. They are not stored as
/// they are, so the limits of a series do not apply. The names must be distinct. Labels with an
/// empty value are left out.
pub fn raw_labels<'a>(
    pairs: impl IntoIterator<Item = (&'a str, &'a str)>,
) -> Result<Labels, RelabelError> {
    let mut pairs = Vec::from_iter(pairs.into_iter().filter(|(_, value)| !value.is_empty()));
    let bytes: usize = pairs.iter().map(|(name, value)| name.len() + value.len()).sum();
    if pairs.len() > RAW_LABELS_MAX || bytes > RAW_BYTES_MAX {
        return Err(RelabelError::RawTooLarge);
    }
    if let Some(index) = pairs.iter().position(|(name, _)| name.is_empty()) {
        return Err(LabelError::NameEmpty { index }.into());
    }

    pairs.sort_unstable();
    debug_assert!(pairs.is_sorted_by(|a, b| a.0 < b.0), "the names are distinct");
    let mut block = Vec::with_capacity(bytes + 8 * pairs.len());
    pairs.iter().for_each(|(name, value)| write_label(&mut block, name, value));
    Ok(Labels::from_canonical(&block))
}

impl Rules {
    /// Compiles rules that loading the configuration has validated.
    #[must_use]
    pub fn of_valid(configs: &[RuleConfig]) -> Self {
        let mut rules = Self::default();
        for config in configs {
            rules.push(config.clone()).expect("loading the configuration has validated it");
        }
        rules
    }

    /// Validates a rule and appends it.
    pub fn push(&mut self, mut config: RuleConfig) -> Result<(), RuleError> {
        if self.rules.len() == RULES_MAX {
            return Err(RuleError::TooMany);
        }

        let cost = self.cost.saturating_add(compile_cost(&config.regex));
        if cost > PATTERNS_COST_MAX {
            return Err(RuleError::TooCostly);
        }

        config.action.make_ascii_lowercase();
        let has_templates = matches!(config.action.as_str(), "replace" | "labelmap");
        let captures = if has_templates { Captures::Keep } else { Captures::Drop };
        let pattern = Pattern::new(&config.regex, captures)?;
        let action = Action::of(&config, &pattern)?;
        action.check(&config)?;
        self.rules.push(Rule { config, action, pattern });
        self.cost = cost;
        self.id = LAST_ID.fetch_add(1, Ordering::Relaxed) + 1;
        Ok(())
    }

    /// An id that is unique in the process for this list of rules. Clones have the same id.
    pub(crate) const fn id(&self) -> u64 {
        self.id
    }

    #[must_use]
    pub const fn is_empty(&self) -> bool {
        self.rules.is_empty()
    }

    pub fn configs(&self) -> impl ExactSizeIterator<Item = &RuleConfig> {
        self.rules.iter().map(|rule| &rule.config)
    }

    /// Whether two series may get the same labels.
    #[must_use]
    pub fn may_merge(&self) -> bool {
        use Action::{Drop, DropEqual, Keep, KeepEqual};
        self.rules.iter().any(|rule| !matches!(rule.action, Keep | Drop | KeepEqual | DropEqual))
    }

    /// Applies the rules, and then sets the labels `fixed`, which no rule can change.
    /// `None` if the series is dropped.
    pub fn apply(&self, labels: &Labels, fixed: &Labels) -> Result<Option<Labels>, RelabelError> {
        let Some(mut draft) = self.draft_of(labels)? else { return Ok(None) };

        // Restore the label `__temporality__` if a rule such as `labelkeep` has removed or changed
        // it. Without it, deltas would be taken for a cumulative counter.
        let temporality = labels.get(TEMPORALITY).map(|value| (TEMPORALITY, value));
        for (name, value) in fixed.iter().chain(temporality) {
            draft.set(name.into(), value.into())?;
        }

        // Without a name, all metrics of a target would merge into one series.
        if draft.get(METRIC_NAME).is_empty() && labels.get(METRIC_NAME).is_some() {
            return Err(RelabelError::NameRemoved);
        }
        Ok(Some(draft.finish()?))
    }

    /// Applies the rules to the labels of a scrape target. The result has only the limits of
    /// [`raw_labels`]. `None` if the target is dropped.
    pub fn apply_to_target(&self, labels: &Labels) -> Result<Option<Labels>, RelabelError> {
        self.draft_of(labels)?.as_ref().map(Draft::to_raw).transpose()
    }

    /// Whether the rules certainly drop all targets of a group. This check is much cheaper than
    /// applying the rules to each target. `shared` returns a label's value if all targets have the
    /// same value.
    pub fn drops_all<'a>(&self, shared: impl Fn(&str) -> Option<&'a str>) -> bool {
        let budget = Budget::default();
        for (at, Rule { config, action, pattern }) in self.rules.iter().enumerate() {
            let sets_any_label = config.target_label.contains('$');
            match action {
                Action::Keep | Action::Drop => {}
                Action::LabelMap { .. } | Action::LabelDrop | Action::LabelKeep => return false,
                _ if sets_any_label => return false,
                _ => continue,
            }

            let is_unchanged =
                |name: &str| self.rules[..at].iter().all(|rule| rule.config.target_label != name);
            let values = config.source_labels.iter();
            let values = values.map(|name| shared(name).filter(|_| is_unchanged(name)));
            let Some(values) = values.collect::<Option<Vec<_>>>() else { continue };

            let bytes = values.iter().map(|value| value.len() + config.separator.len()).sum();
            let drops_matches = matches!(action, Action::Drop);
            if within_limit(bytes).is_ok()
                && pattern.is_match(&values.join(&config.separator), &budget) == Ok(drops_matches)
            {
                return true;
            }
        }
        false
    }

    /// The labels of a target after each rule. The items are `None` from the rule that drops it
    /// onward.
    pub fn steps<'a>(
        &'a self,
        labels: &'a Labels,
    ) -> impl Iterator<Item = Result<Option<Labels>, RelabelError>> {
        let mut draft = Draft::new(labels);
        let budget = Budget::default();
        let mut is_kept = true;
        self.rules.iter().map(move |rule| {
            is_kept = is_kept && rule.apply(&mut draft, &budget)?;
            is_kept.then(|| draft.to_raw()).transpose()
        })
    }

    fn draft_of<'a>(&'a self, labels: &'a Labels) -> Result<Option<Draft<'a>>, RelabelError> {
        let mut draft = Draft::new(labels);
        let budget = Budget::default();
        for rule in &self.rules {
            if !rule.apply(&mut draft, &budget)? {
                return Ok(None);
            }
        }

        // As in Prometheus, a series without labels is dropped.
        let has_labels = draft.iter().next().is_some();
        Ok(has_labels.then_some(draft))
    }

    /// Reports each rule that has an effect on a series, by its index, up to one that fails.
    pub fn explain(&self, labels: &Labels, mut report: impl FnMut(usize, Effect)) {
        let mut draft = Draft::new(labels);
        let budget = Budget::default();
        for (at, rule) in self.rules.iter().enumerate() {
            let before = draft.clone();
            match rule.apply(&mut draft, &budget) {
                Ok(true) => {}
                Ok(false) => return report(at, Effect::Dropped),
                Err(_) => return,
            }

            let changes = draft.changes_since(&before);
            if !changes.is_empty() {
                report(at, Effect::Set(changes));
            }
        }
    }
}

impl Action {
    fn of(config: &RuleConfig, pattern: &Pattern) -> Result<Self, RuleError> {
        Ok(match config.action.as_str() {
            "replace" => Self::Replace {
                target: pattern.template(&config.target_label),
                value: pattern.template(&config.replacement),
            },
            "keep" => Self::Keep,
            "drop" => Self::Drop,
            "keepequal" => Self::KeepEqual,
            "dropequal" => Self::DropEqual,
            "hashmod" => Self::HashMod,
            "labelmap" => Self::LabelMap { name: pattern.template(&config.replacement) },
            "labeldrop" => Self::LabelDrop,
            "labelkeep" => Self::LabelKeep,
            "lowercase" => Self::Lowercase,
            "uppercase" => Self::Uppercase,
            other => return Err(RuleError::Action(other.to_owned())),
        })
    }

    /// Rejects the combinations of keys that Prometheus rejects.
    fn check(&self, config: &RuleConfig) -> Result<(), RuleError> {
        let (needed, unused): (&[&str], &[&str]) = match self {
            Self::Replace { .. } => (&["target_label"], &[]),
            Self::Keep | Self::Drop => (&[], &[]),
            Self::KeepEqual | Self::DropEqual => {
                (&["target_label"], &["regex", "modulus", "separator", "replacement"])
            }
            Self::HashMod => (&["modulus", "target_label"], &[]),
            Self::LabelMap { .. } if config.replacement.is_empty() => (&["replacement"], &[]),
            Self::LabelMap { .. } => (&[], &[]),
            Self::LabelDrop | Self::LabelKeep => {
                (&[], &["source_labels", "target_label", "modulus", "separator", "replacement"])
            }
            Self::Lowercase | Self::Uppercase => (&["target_label"], &["replacement"]),
        };

        let default = RuleConfig::default();
        // For each key, whether it is empty, and whether it has its default.
        let text = |text: &str, default: &str| (text.is_empty(), text == default);
        let keys = [
            ("source_labels", (config.source_labels.is_empty(), config.source_labels.is_empty())),
            ("separator", text(&config.separator, &default.separator)),
            ("regex", text(&config.regex, &default.regex)),
            ("modulus", (config.modulus == 0, config.modulus == 0)),
            ("target_label", text(&config.target_label, &default.target_label)),
            ("replacement", text(&config.replacement, &default.replacement)),
        ];

        for (key, (is_empty, is_default)) in keys {
            if is_empty && needed.contains(&key) {
                return Err(RuleError::Missing { action: config.action.clone(), key });
            }
            if !is_default && unused.contains(&key) {
                return Err(RuleError::Unused { action: config.action.clone(), key });
            }
        }

        match config.source_labels.iter().any(String::is_empty) {
            true => Err(RuleError::EmptySource),
            false => Ok(()),
        }
    }
}

impl Rule {
    /// Returns whether the series is kept.
    fn apply<'a>(&'a self, draft: &mut Draft<'a>, budget: &Budget) -> Result<bool, RelabelError> {
        let Self { config, action, pattern } = self;
        let source = self.source(draft)?;

        let value = match action {
            Action::Keep => return Ok(pattern.is_match(&source, budget)?),
            Action::Drop => return Ok(!pattern.is_match(&source, budget)?),
            Action::KeepEqual => return Ok(draft.get(&config.target_label) == source),
            Action::DropEqual => return Ok(draft.get(&config.target_label) != source),
            Action::Replace { target, value } => {
                let Some(found) = pattern.find(&source, budget)? else { return Ok(true) };
                let name = target.expand(&found)?;
                let value = value.expand(&found)?;
                if !name.is_empty() {
                    draft.set(name, value)?;
                }
                return Ok(true);
            }
            Action::LabelMap { name: template } => {
                let mut copies = Vec::new();
                let mut bytes = 0;
                for (name, value) in draft.iter() {
                    let Some(found) = pattern.find(name, budget)? else { continue };
                    let name = template.expand(&found)?;
                    bytes = within_limit(bytes + name.len())?;
                    copies.push((name, value.clone()));
                }

                copies.into_iter().try_for_each(|(name, value)| draft.set(name, value))?;
                return Ok(true);
            }
            Action::LabelDrop | Action::LabelKeep => {
                let keeps_matches = matches!(action, Action::LabelKeep);
                draft.retain(|name| pattern.is_match(name, budget) == Ok(keeps_matches));
                budget.check()?;
                return Ok(true);
            }
            Action::HashMod => {
                let digest = u128::from_be_bytes(Md5::digest(source.as_bytes()).into());
                (digest as u64 % config.modulus).to_string()
            }
            Action::Lowercase => source.chars().map(to_lower).collect(),
            Action::Uppercase => source.chars().map(to_upper).collect(),
        };

        draft.set(config.target_label.as_str().into(), value.into())?;
        Ok(true)
    }

    /// The values of the source labels, joined by the separator.
    fn source<'d>(&self, draft: &'d Draft<'_>) -> Result<Cow<'d, str>, RelabelError> {
        let mut values = self.config.source_labels.iter().map(|name| draft.get(name));
        let mut joined = Cow::Borrowed(values.next().unwrap_or_default());
        for value in values {
            joined.to_mut().extend([self.config.separator.as_str(), value]);
            within_limit(joined.len())?;
        }
        Ok(joined)
    }
}

const fn within_limit(bytes: usize) -> Result<usize, RelabelError> {
    if bytes > WORKING_BYTES_MAX { Err(RelabelError::TooLarge) } else { Ok(bytes) }
}

/// Lowercases as Go does: always to one character. Rust would turn `İ` into two.
fn to_lower(c: char) -> char {
    c.to_lowercase().next().unwrap_or(c)
}

/// Uppercases as Go does: always to one character. So `ß` stays, and Greek letters keep their iota
/// subscript.
fn to_upper(c: char) -> char {
    let shifted = |by: u32| char::from_u32(u32::from(c) + by).unwrap_or(c);
    let mut upper = c.to_uppercase();
    match (c, upper.next(), upper.next()) {
        (_, Some(only), None) => only,
        ('\u{1f80}'..='\u{1f87}' | '\u{1f90}'..='\u{1f97}' | '\u{1fa0}'..='\u{1fa7}', ..) => {
            shifted(8)
        }
        ('\u{1fb3}' | '\u{1fc3}' | '\u{1ff3}', ..) => shifted(9),
        _ => c,
    }
}
