//! Retention cutoffs. The cutoff of a series is the oldest timestamp that its retention keeps at a
//! given time. It is found from the labels of one series, or by index searches for many series.

use super::{Class, Policy, Retentions};
use m3_index::{IndexError, LabelTable, Matchers, Postings};
use m3_metric::go_regex::quote;
use m3_metric::murmur3::murmur3_32;
use m3_metric::{MatchOp, Matcher, Span};
use m3_shard::NamespaceStore;
use m3_shard::runs::Runs;
use m3_shard::stamps::DeletionScope;
use std::cell::OnceCell;
use std::collections::BTreeMap;
use std::sync::Arc;

/// Tenants are searched with regular expressions of the form `a|b|c`. A new expression begins once
/// the current one has this many bytes.
const PATTERN_BYTES: usize = 8 << 10;

/// The cutoffs of [`Retentions`] at one point in time. Samples before a series' cutoff are hidden.
#[derive(Clone, Debug)]
pub struct Cutoffs {
    pub retentions: Arc<Retentions>,
    /// The time from which retentions count back.
    now_ns: i64,
    /// Cutoffs are rounded down to a multiple of this.
    step: Span,
    /// Whether to assume that nothing is downsampled yet. A rule that downsamples then keeps raw
    /// samples for its longest retention, instead of its `keep`.
    lacks_windows: bool,
    /// The selector of each rule, compiled for the first search.
    selectors: OnceCell<Vec<Matchers>>,
}

impl Cutoffs {
    #[must_use]
    pub const fn new(retentions: Arc<Retentions>, now_ns: i64) -> Self {
        Self { retentions, now_ns, step: Span(1), lacks_windows: false, selectors: OnceCell::new() }
    }

    /// Rounds the cutoffs, before which samples are expired, down to multiples of `block`, so that
    /// replicas agree on them nearly all the time.
    #[must_use]
    pub fn by_blocks(self, block: Span) -> Self {
        Self { step: block, ..self }
    }

    /// The cutoffs for raw samples that have not been downsampled. A rule that downsamples keeps
    /// such samples for as long as it would keep their downsampled values.
    #[must_use]
    pub fn without_windows(self) -> Self {
        Self { lacks_windows: true, ..self }
    }

    /// The oldest timestamp that the retention `keep` retains.
    #[must_use]
    pub const fn of_span(&self, keep: Span) -> i64 {
        let exact_ns = self.now_ns.saturating_sub(keep.0);
        exact_ns.saturating_sub(exact_ns.rem_euclid(self.step.0))
    }

    #[must_use]
    pub fn of_class(&self, class: Class<'_>) -> i64 {
        self.of_span(match class {
            Class::Rule(index) => {
                let rule = &self.retentions.policy.rules[index];
                let lacks_namespace = self.retentions.targets[index].len() < rule.then.len();
                if self.lacks_windows || lacks_namespace { rule.longest() } else { rule.keep }
            }
            Class::Tenant(_, keep) => keep,
            Class::Namespace => self.retentions.base,
        })
    }

    /// The oldest timestamp that retention keeps of the series with these encoded labels.
    #[must_use]
    pub fn of(&self, labels: &[u8]) -> i64 {
        self.of_class(self.retentions.policy.class_of(labels))
    }

    /// The latest cutoff (oldest retained timestamp) among the retention rules that downsample, and
    /// that may match a series of `selector`.
    #[must_use]
    pub fn downsampled_before(&self, selector: &[Matcher]) -> Option<i64> {
        let value_of = |name: &str| required_value(selector, name);
        let rules = self.retentions.policy.rules.iter().zip(&self.retentions.targets).enumerate();
        let matching = rules.filter(|(_, (rule, to))| !to.is_empty() && rule.may_match(value_of));
        matching.map(|(index, _)| self.of_class(Class::Rule(index))).max()
    }

    /// The latest cutoff (oldest retained timestamp) among the retention rules and tenants that may
    /// match a series of `selector`.
    #[must_use]
    pub fn latest_of(&self, selector: &[Matcher]) -> Option<i64> {
        let Policy { rules, tenants } = &*self.retentions.policy;
        let of_tenant = match required_value(selector, &tenants.label) {
            Some(value) => Some(self.of_class(tenants.class_of(value))),
            None => tenants.spans().min().map(|keep| self.of_span(keep)),
        };
        let matching =
            rules.iter().filter(|rule| rule.may_match(|name| required_value(selector, name)));
        matching.map(|rule| self.of_span(rule.keep)).chain(of_tenant).max()
    }

    /// The oldest timestamp that the shortest retention keeps. No sample from this time on is
    /// expired.
    #[must_use]
    pub fn latest(&self) -> i64 {
        self.of_span(self.retentions.shortest())
    }

    /// Removes from `runs` the samples that are past the retention of the series with `labels`.
    pub fn hide(&self, labels: &[u8], runs: &mut Runs) {
        runs.finalize();
        if runs.times().first().is_some_and(|first_ns| *first_ns < self.latest()) {
            let to_ns = self.of(labels).saturating_sub(1);
            runs.hide(DeletionScope { from_ns: i64::MIN, to_ns, stamp_ms: i64::MAX });
        }
    }

    /// A hash that changes whenever the set of samples that the retention policy hides in a time
    /// range changes. Zero if it hides nothing in the range.
    #[must_use]
    pub fn signature(&self, (first_ns, last_ns): (i64, i64)) -> u32 {
        let Retentions { spans, digest, base, .. } = &*self.retentions;
        let seed = murmur3_32(*digest, &base.0.to_le_bytes());
        let seed = seed.wrapping_add(self.retentions.targets().count() as u32);

        let cutoffs = spans.iter().map(|keep| self.of_span(*keep).min(last_ns.saturating_add(1)));
        let within = cutoffs.take_while(|cutoff_ns| *cutoff_ns > first_ns);
        within.fold(0, |hash, cutoff_ns| murmur3_32(hash ^ seed, &cutoff_ns.to_le_bytes()))
    }

    /// The `rows` (series) of a block file whose samples up to `last_ns` have all expired.
    pub fn expired_rows(
        &self,
        table: &LabelTable,
        rows: &Postings,
        last_ns: i64,
    ) -> Result<Postings, IndexError> {
        if last_ns >= self.latest() {
            return Ok(Postings::default());
        }

        let mut groups = self.rows_by(table, rows, |from_ns| last_ns < from_ns)?;
        Ok(groups.remove(&true).unwrap_or_default())
    }

    /// Groups the `rows` (series) of a block file by the value that `key` returns for their cutoff:
    /// the oldest timestamp that the series' retention keeps.
    pub fn rows_by<K: Ord + Copy>(
        &self,
        table: &LabelTable,
        rows: &Postings,
        key: impl Fn(i64) -> K,
    ) -> Result<BTreeMap<K, Postings>, IndexError> {
        let search = |matchers: &Matchers| table.search(matchers);
        let values = |name: &str, rows: &Postings| table.label_values(name, Some(rows));
        self.group(rows.clone(), search, values, key)
    }

    /// The series in memory that have samples in a range, but only in blocks that have expired
    /// entirely for that series.
    pub fn expired_in_memory(
        &self,
        store: &NamespaceStore,
        (from_ns, to_ns): (i64, i64),
    ) -> Result<Postings, IndexError> {
        let all = Matchers::compile(&[])?;
        let since = |cutoff_ns: i64| store.search(&all, cutoff_ns.max(from_ns), to_ns);
        let old = since(from_ns).and_not(&since(self.latest()));

        let search = |matchers: &Matchers| store.search_all_time(matchers);
        let values = |name: &str, series: &Postings| store.label_values(name, series);
        let block_of = |cutoff_ns: i64| store.block_bounds(cutoff_ns.max(from_ns)).0;
        let groups = self.group(old, search, values, block_of)?;
        let expired = groups.iter().map(|(cutoff_ns, series)| series.and_not(&since(*cutoff_ns)));
        Ok(expired.fold(Postings::default(), |all, more| all.or(&more)))
    }

    /// Groups the series in `rest` by the value that `key` returns for their cutoff: the oldest
    /// timestamp that the series' retention keeps. It takes one `search` for each rule, and one for
    /// all tenants with the same key. `values` lists the values of a label among some series.
    fn group<K: Ord + Copy>(
        &self,
        mut rest: Postings,
        search: impl Fn(&Matchers) -> Postings,
        values: impl Fn(&str, &Postings) -> Vec<String>,
        key: impl Fn(i64) -> K,
    ) -> Result<BTreeMap<K, Postings>, IndexError> {
        let mut groups: BTreeMap<K, Postings> = BTreeMap::new();
        if rest.is_empty() {
            return Ok(groups);
        }
        let mut take = |key: K, found: Postings, rest: &mut Postings| {
            let group = groups.entry(key).or_default();
            *group = group.or(&found.and(rest));
            *rest = rest.and_not(&found);
        };

        let policy = &self.retentions.policy;
        let selectors = self.selectors.get_or_init(|| {
            let each = policy.rules.iter().map(|rule| &rule.matchers);
            Matchers::compile_all(each).expect("they compiled when the rules were read")
        });
        for (index, matchers) in selectors.iter().enumerate() {
            take(key(self.of_class(Class::Rule(index))), search(matchers), &mut rest);
        }

        let tenants = &policy.tenants;
        let usual = key(self.of_span(tenants.default.map_or(self.retentions.base, Span)));
        let mut patterns: BTreeMap<K, Vec<String>> = BTreeMap::new();
        for value in values(&tenants.label, &rest).iter().map(String::as_str).chain([""]) {
            let own = key(self.of_class(tenants.class_of(value)));
            if own != usual {
                add_alternative(patterns.entry(own).or_default(), value);
            }
        }
        for (own, patterns) in patterns {
            for pattern in patterns {
                let matcher = Matcher::new(MatchOp::Regex, &tenants.label, pattern);
                take(own, search(&Matchers::compile(&[matcher])?), &mut rest);
            }
        }

        take(usual, rest.clone(), &mut rest);
        Ok(groups)
    }
}

/// The value that `selector` requires for the label `name` by an equality matcher, if any.
fn required_value<'a>(selector: &'a [Matcher], name: &str) -> Option<&'a str> {
    let is_equality = |one: &&Matcher| one.name == name && one.op == MatchOp::Equal;
    selector.iter().find(is_equality).map(|one| one.value.as_str())
}

fn add_alternative(patterns: &mut Vec<String>, value: &str) {
    match patterns.last_mut().filter(|last| last.len() < PATTERN_BYTES) {
        Some(last) => last.extend(["|", &quote(value)]),
        None => patterns.push(quote(value)),
    }
}
