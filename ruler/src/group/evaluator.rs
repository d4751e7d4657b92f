//! Turns the result of a rule's query into samples or alerts.
//!
//! Always holds: memory that an evaluation keeps over an `await`, or adds to the rule's state, is
//! charged to the tenant first. Work that cannot yield runs on the core's own thread only if it is
//! short.

use std::collections::BTreeMap;
use std::sync::Arc;

use m3_metric::Labels;
use m3_metric::labels::{TEMPORALITY, is_delta};
use m3_metric::value::{Element, Series, Value};

use super::alert::{ALERT_BYTES, Instance};
use super::origin::Origin;
use super::rule::ActiveRule;
use super::series::with_labels;
use super::{Backend, BackendError, Definition, RuleError, Sample, Settings};
use crate::compiled::CompiledRule;
use crate::limits::{ALERT_BYTES_PER_RULE_MAX, ALERTS_PER_RULE_MAX};
use crate::memory::{Charge, ENTRY_BYTES, MAP_BYTES};
use crate::template::{self, Context, Expansion, QueryResults, Template, TemplateError};

/// The label that marks OTLP delta series is removed from every result. A rule stores a value at
/// each evaluation, and those values cannot be added up as deltas.
const REMOVED: [(&str, &str); 1] = [(TEMPORALITY, "")];
const RECORDS_DELTAS: &str = "the result has deltas, of which each evaluation records the last \
    one, so some are repeated or skipped: record rate() or increase() of them";
/// The results of `query` calls in templates are cached for all alerts of a rule. The cache is
/// cleared when it exceeds this many series, or the tenant's share of memory divided by
/// `CACHED_PART`.
const CACHED_SERIES_MAX: usize = 100_000;
const CACHED_PART: usize = 4;
/// Work above these three limits (about half a millisecond each) moves to a helper thread. They
/// limit the bytes of a template to parse, the work units of one template expansion, and the bytes
/// of recorded samples to relabel and sort.
const PARSED_ON_CORE_MAX: usize = 4 << 10;
const EXPANDED_ON_CORE_MAX: u64 = 500_000;
const RECORDED_ON_CORE_MAX: usize = 1 << 20;
/// How many copies of an alert's labels exist: one is the alert's key, and each of its two series
/// (`ALERTS`, `ALERTS_FOR_STATE`) has one in a sample, in the set of live series, and in the write.
const ALERT_LABEL_COPIES: usize = 7;

type Texts = BTreeMap<String, String>;

/// Runs the queries and templates of a rule. Of the rule's state it changes only the size of the
/// last result.
pub(super) struct Evaluator<'a, B> {
    group: &'a Definition,
    backend: &'a B,
    time_ms: i64,
    pub(super) allows_partial_data: bool,
    reads_state: bool,
    /// Describes the data that a query could not read. Empty while all results are complete.
    pub(super) missing: Vec<String>,
    /// A warning, set if the rule's result is wrong because its inputs are OTLP delta series.
    pub(super) delta_warning: Option<String>,
    pub(super) memory: Charge,
    queries: QueryResults,
    queries_memory: Charge,
    cached_series: usize,
    expanded_bytes: usize,
    /// The transient error of a query in a template. Later template queries fail with it at once,
    /// since otherwise each alert would wait for its own timeout.
    outage: Option<RuleError>,
    /// The result of the rule's expression, if a batch has already run the query.
    prepared: Option<Vec<Element>>,
}

impl<'a, B: Backend> Evaluator<'a, B> {
    pub(super) fn new(group: &'a Definition, time_ms: i64, backend: &'a B) -> Self {
        Self {
            group,
            backend,
            time_ms,
            allows_partial_data: group.allows_partial_data,
            reads_state: false,
            missing: Vec::new(),
            delta_warning: None,
            memory: group.account().charge(),
            queries: QueryResults::new(),
            queries_memory: group.account().charge(),
            cached_series: 0,
            expanded_bytes: 0,
            outage: None,
            prepared: None,
        }
    }

    /// An evaluator for reading back what rules have written. The tenant's query limits do not
    /// apply ([`Backend::query_state`]), and a result with partial data is an error.
    pub(super) fn of_state(group: &'a Definition, time_ms: i64, backend: &'a B) -> Self {
        Self { reads_state: true, allows_partial_data: false, ..Self::new(group, time_ms, backend) }
    }

    async fn query(&mut self, expr: &str, time_ms: i64) -> Result<Value, RuleError> {
        self.group.check_loaded()?;
        let result = match self.reads_state {
            true => self.backend.query_state(expr, time_ms).await,
            false => self.backend.query(expr, time_ms).await,
        };

        let result = result.map_err(RuleError::Query)?;
        if !result.missing.is_empty() && !self.allows_partial_data {
            return Err(RuleError::Partial(result.missing));
        }
        if self.missing.is_empty() {
            self.missing = result.missing;
        }
        self.delta_warning = self.delta_warning.take().or(result.delta_warning);
        Ok(result.value)
    }

    pub(super) async fn vector(
        &mut self,
        expr: &str,
        time_ms: i64,
    ) -> Result<Vec<Element>, RuleError> {
        match self.query(expr, time_ms).await? {
            Value::Vector(elements) => Ok(elements),
            Value::Scalar { time_ms, value } => {
                Ok(vec![Element { labels: Labels::default(), time_ms, value, histogram: None }])
            }
            Value::Matrix(_) | Value::String { .. } => Err(RuleError::NotVector),
        }
    }

    /// The samples from `start_ms` to `end_ms`, both included, without stale markers.
    pub(super) async fn range(
        &mut self,
        matchers: &str,
        start_ms: i64,
        end_ms: i64,
    ) -> Result<Vec<Series>, RuleError> {
        match self.query(&format!("{{{matchers}}}[{}ms]", end_ms - start_ms + 1), end_ms).await? {
            Value::Matrix(series) => Ok(series),
            _ => unreachable!("a range selector gives a matrix"),
        }
    }

    /// Runs the rule's expression, and keeps its result for [`Self::result`].
    pub(super) async fn prepare(mut self, rule: &ActiveRule) -> Result<Self, RuleError> {
        self.prepared = Some(self.result(rule).await?);
        Ok(self)
    }

    /// The result of the rule's expression.
    pub(super) async fn result(&mut self, rule: &ActiveRule) -> Result<Vec<Element>, RuleError> {
        if let Some(elements) = self.prepared.take() {
            self.group.check_loaded()?;
            return Ok(elements);
        }

        let time_ms = self.time_ms - self.group.offset_ms;
        let reach_ms =
            rule.inputs.windows.iter().map(|of| of.offset_ms.saturating_add(of.reach_ms)).max();
        if let Some((reach_ms, since_ms)) = reach_ms.zip(self.backend.imported_since_ms())
            && time_ms.saturating_sub(reach_ms) < since_ms
        {
            return Err(RuleError::AwaitedImport);
        }

        let elements = self.vector(&rule.source.expr, time_ms).await?;
        self.check_limit(rule, elements.len())?;
        let bytes = elements_bytes(&elements);
        rule.state.borrow_mut().result_bytes = bytes;
        self.memory.grow(bytes)?;
        Ok(elements)
    }

    pub(super) fn check_limit(&self, rule: &ActiveRule, count: usize) -> Result<(), RuleError> {
        let limit = if self.group.limit == 0 { usize::MAX } else { self.group.limit };
        let max = if rule.is_recording() { limit } else { limit.min(ALERTS_PER_RULE_MAX) };
        let what = if rule.is_recording() { "series" } else { "alerts" };
        if count > max { Err(RuleError::Limit { max, count, what }) } else { Ok(()) }
    }

    /// The output of a recording rule.
    pub(super) async fn record(&mut self, rule: &ActiveRule) -> Result<Vec<Sample>, RuleError> {
        let elements = self.result(rule).await?;
        if elements.iter().any(|one| is_delta(one.labels.as_bytes())) {
            self.delta_warning.get_or_insert_with(|| RECORDS_DELTAS.to_owned());
        }

        // Estimate the memory that the samples need beyond the query result. A sample takes over
        // the memory of its result element, but its labels are copied twice more: into the set of
        // series that will need stale markers, and into the write request.
        let added_bytes = 3 * rule.fixed_labels_bytes() + 2 * ENTRY_BYTES;
        let bytes = elements.iter().map(|one| 2 * one.labels.as_bytes().len() + added_bytes).sum();
        self.memory.grow(bytes)?;

        let rule = Arc::clone(&rule.compiled);
        let time_ms = self.time_ms - self.group.offset_ms;
        let work = move || to_samples(&rule, elements, time_ms);
        if bytes > RECORDED_ON_CORE_MAX { self.backend.offload(work).await } else { work() }
    }

    /// The labels of the alert for each element of the query result, with the rule's label
    /// templates expanded.
    pub(super) async fn identities(
        &mut self,
        rule: &ActiveRule,
        elements: &[Element],
    ) -> Result<Vec<Labels>, RuleError> {
        let templates = rule.source.labels.iter().filter(|(_, text)| !template::is_constant(text));
        let expanded = self.expand_all(rule, templates, elements).await?;

        let mut identities = Vec::with_capacity(elements.len());
        for (element, expanded) in elements.iter().zip(expanded) {
            self.backend.pause().await;
            let expanded = expanded.iter().map(|(name, value)| (name.as_str(), value.as_str()));
            let labels = with_labels(
                &element.labels,
                REMOVED.into_iter().chain(expanded).chain(rule.fixed_labels()),
            );

            let bytes = labels.as_bytes().len();
            self.count_expanded(bytes)?;
            self.memory.grow(ALERT_BYTES + ALERT_LABEL_COPIES * (bytes + ENTRY_BYTES))?;
            identities.push(labels);
        }
        // If a query in a label template failed because storage was unavailable, the rule fails.
        // Otherwise the error text would end up in a label, which would make it a different alert
        // and resolve the original one.
        self.outage.take().map_or(Ok(identities), Err)
    }

    /// The alerts for the result of an alerting rule.
    pub(super) async fn alerts(
        &mut self,
        rule: &ActiveRule,
        elements: &[Element],
    ) -> Result<BTreeMap<Labels, Instance>, RuleError> {
        let identities = self.identities(rule, elements).await?;
        let mut alerts = BTreeMap::new();
        for (labels, instance) in identities.into_iter().zip(self.instances(rule, elements).await?)
        {
            self.backend.pause().await;
            if alerts.insert(labels, instance).is_some() {
                return Err(RuleError::SameLabels("alert"));
            }
        }
        Ok(alerts)
    }

    pub(super) async fn instances(
        &mut self,
        rule: &ActiveRule,
        elements: &[Element],
    ) -> Result<Vec<Instance>, RuleError> {
        let expanded = self.expand_all(rule, rule.source.annotations.iter(), elements).await?;

        let mut instances = Vec::with_capacity(elements.len());
        for (element, mut annotations) in elements.iter().zip(expanded) {
            self.backend.pause().await;
            if !self.missing.is_empty() {
                self.insert(&mut annotations, "partial_data", self.missing.join("; "))?;
            }
            instances.push(Instance::new(annotations, element.value, Origin::of(&element.labels)));
        }
        Ok(instances)
    }

    /// Expands all `templates` for each element, and returns one map from name to text per element.
    /// To save memory, only one template is parsed at a time.
    async fn expand_all(
        &mut self,
        rule: &ActiveRule,
        templates: impl Iterator<Item = (&String, &String)>,
        elements: &[Element],
    ) -> Result<Vec<Texts>, RuleError> {
        let mut all = vec![Texts::new(); elements.len()];
        if elements.is_empty() {
            return Ok(all);
        }

        for (name, text) in templates {
            let mut tree_memory = self.group.account().charge();
            tree_memory.grow(template::parsing_bytes(text))?;
            let template = self.parse(rule, text).await;

            for (element, texts) in elements.iter().zip(&mut all) {
                self.backend.pause().await;
                self.group.check_loaded()?;
                // Group labels are not validated when a file is loaded, so a template may be
                // invalid here. Its error becomes the text in the alert.
                let text = match &template {
                    Ok(template) => self.expand(template, element).await?,
                    Err(error) => error_text(error),
                };
                self.insert(texts, name, text)?;
            }
        }
        Ok(all)
    }

    async fn parse(&self, rule: &ActiveRule, text: &str) -> Result<Template, TemplateError> {
        let name = template::name_for(&rule.source.name);
        if text.len() <= PARSED_ON_CORE_MAX || template::is_constant(text) {
            return Template::parse(&name, text);
        }

        let text = text.to_owned();
        self.backend.offload(move || Template::parse(&name, &text)).await
    }

    fn insert(&mut self, texts: &mut Texts, name: &str, text: String) -> Result<(), RuleError> {
        let bytes = name.len() + text.len();
        self.count_expanded(bytes)?;
        self.memory.grow(bytes + ENTRY_BYTES + if texts.is_empty() { MAP_BYTES } else { 0 })?;

        // The text is copied to get an allocation without spare capacity. Shrinking it in place may
        // not return that capacity to the allocator.
        texts.insert(name.to_owned(), text.as_str().to_owned());
        Ok(())
    }

    fn count_expanded(&mut self, bytes: usize) -> Result<(), RuleError> {
        self.expanded_bytes += bytes;
        let count = self.expanded_bytes;
        if count > ALERT_BYTES_PER_RULE_MAX {
            let what = "bytes of labels and annotations";
            return Err(RuleError::Limit { max: ALERT_BYTES_PER_RULE_MAX, count, what });
        }
        Ok(())
    }

    async fn expand(
        &mut self,
        template: &Template,
        element: &Element,
    ) -> Result<String, RuleError> {
        let cached_bytes_max = self.group.account().bytes_max() / CACHED_PART;
        if self.cached_series > CACHED_SERIES_MAX || self.queries_memory.bytes() > cached_bytes_max
        {
            self.queries.clear();
            self.queries_memory.set(0);
            self.cached_series = 0;
        }

        loop {
            let expr = match self.expand_once(template, element).await {
                Ok(Expansion::Text(text)) => return Ok(text),
                Ok(Expansion::NeedsQuery(expr)) => expr,
                Err(error) => return Ok(error_text(&error)),
            };

            // As in Prometheus, the query offset does not apply to templates.
            let result = match self.outage.clone() {
                Some(error) => Err(error),
                None => self.vector(&expr, self.time_ms).await,
            };
            self.outage = result.as_ref().err().filter(|error| error.is_transient()).cloned();
            self.cached_series += 1 + result.as_ref().map_or(0, Vec::len);

            let result = result.map_err(|error| error.to_string());
            let bytes = result.as_ref().map_or_else(String::len, |all| elements_bytes(all));
            self.queries_memory.grow(ENTRY_BYTES + expr.len() + bytes)?;
            self.queries.insert(expr, result);
        }
    }

    /// Expands a template. An expansion cannot yield to other tasks, so if it is too expensive for
    /// the async worker thread, it is abandoned and starts over on a helper thread.
    async fn expand_once(
        &mut self,
        template: &Template,
        element: &Element,
    ) -> Result<Expansion, TemplateError> {
        let time_ms = self.time_ms;
        let context = context_of(element, &self.group.settings, time_ms, &self.queries);
        match template.expand_within(&context, EXPANDED_ON_CORE_MAX) {
            Err(error) if error.problem.is_too_expensive() => {}
            outcome => return outcome,
        }

        let template = template.clone();
        let element = element.clone();
        let settings = self.group.settings.clone();
        let queries = std::mem::take(&mut self.queries);
        let work =
            move || (template.expand(&context_of(&element, &settings, time_ms, &queries)), queries);

        let (outcome, queries) = Box::pin(self.backend.offload(work)).await;
        self.queries = queries;
        outcome
    }
}

fn context_of<'a>(
    element: &'a Element,
    settings: &'a Settings,
    time_ms: i64,
    queries: &'a QueryResults,
) -> Context<'a> {
    Context {
        labels: &element.labels,
        value: element.value,
        histogram: element.histogram.as_deref(),
        external_labels: &settings.external_labels,
        external_url: &settings.external_url,
        time_ms,
        queries,
    }
}

fn error_text(error: &TemplateError) -> String {
    format!("<error expanding template: {error}>")
}

pub(super) fn elements_bytes(elements: &[Element]) -> usize {
    let bytes = elements.iter().map(|one| {
        // A histogram's weight is in samples of 16 bytes.
        let histogram = one.histogram.as_deref().map_or(0, |of| size_of_val(of) + 16 * of.weight());
        ENTRY_BYTES + one.labels.as_bytes().len() + histogram
    });
    bytes.sum()
}

fn to_samples(
    rule: &CompiledRule,
    elements: Vec<Element>,
    time_ms: i64,
) -> Result<Vec<Sample>, RuleError> {
    let samples = elements.into_iter().map(|element| Sample {
        labels: with_labels(&element.labels, REMOVED.into_iter().chain(rule.fixed_labels())),
        time_ms,
        value: element.value,
        histogram: element.histogram,
    });
    let mut samples: Vec<_> = samples.collect();

    samples.sort_unstable_by(|a, b| a.labels.as_bytes().cmp(b.labels.as_bytes()));
    if samples.windows(2).any(|pair| pair[0].labels == pair[1].labels) {
        return Err(RuleError::SameLabels("rule"));
    }
    Ok(samples)
}

impl RuleError {
    /// Whether a query or write failed because storage was unavailable, not because of the rule.
    pub(super) fn is_transient(&self) -> bool {
        matches!(
            self,
            Self::Query(BackendError::Unavailable(_))
                | Self::Write(BackendError::Unavailable(_))
                | Self::Partial(_)
        )
    }
}
