//! The functions that Prometheus adds to templates, and how any function is called.

use super::builtins::BUILTINS;
use super::floats::general;
use super::patterns::KeptPatterns;
use super::value::{Output, Value, text};
use super::{Context, DEPTH_MAX, Problem, QUERIES_MAX, TEXT_BYTES_MAX, WORK_MAX, shortest, time};
use gotmpl::url_encode;
use m3_metric::go_regex::{Anchor, Budget, Captures, Regex, compile_cost};
use m3_metric::promql_duration;
use std::collections::{BTreeMap, BTreeSet};
use std::net::IpAddr;
use std::sync::Arc;

/// The work of a unit of [`compile_cost`].
const COMPILE_WORK: u64 = 1_000;
/// What compiling the shortest pattern takes, in the units of [`compile_cost`].
const COMPILE_COST_MIN: u64 = 50;
/// Enough to cut a text of 4 KiB to 1,000 characters.
const KEPT_SEARCH_WORK_MAX: u64 = 600_000_000;
/// The work of sorting, for each sample.
const SORT_WORK: usize = 200;

const LARGE_PREFIXES: [&str; 8] = ["k", "M", "G", "T", "P", "E", "Z", "Y"];
const SMALL_PREFIXES: [&str; 8] = ["m", "u", "n", "p", "f", "a", "z", "y"];
const BINARY_PREFIXES: [&str; 8] = ["ki", "Mi", "Gi", "Ti", "Pi", "Ei", "Zi", "Yi"];

const FUNCTIONS: &[Function] = &[
    exactly("query", 1, |env, args| env.query(args[0].as_text()?)),
    exactly("first", 1, |_, args| {
        args[0].as_vector()?.first().copied().map(Value::Sample).ok_or(Problem::EmptyVector)
    }),
    exactly("label", 2, |_, args| label(&args[1], args[0].as_text()?)),
    exactly("value", 1, |_, args| Value::Sample(args[0].as_sample()?).field("Value", &[])),
    exactly("strvalue", 1, |_, args| label(&args[0], "__value__")),
    exactly("sortByLabel", 2, sort_by_label),
    variadic("args", 0, |_, args| {
        let depth = |arg: &Value| if let Value::Args(_, depth) = arg { *depth } else { 0 };
        match args.iter().map(depth).max().unwrap_or(0) {
            DEPTH_MAX.. => Err(Problem::TooDeep),
            inner => Ok(Value::Args(args.into(), inner + 1)),
        }
    }),
    exactly("reReplaceAll", 3, replace_all),
    exactly("match", 2, |env, args| {
        Ok(Value::Bool(env.regex(args[0].as_text()?)?.is_match(args[1].as_text()?, &env.budget)?))
    }),
    exactly("safeHtml", 1, |_, args| args[0].as_text().map(text)),
    exactly("title", 1, |_, args| args[0].as_text().map(title).map(text)),
    exactly("toUpper", 1, |_, args| Ok(map_case(args[0].as_text()?, char::to_uppercase))),
    exactly("toLower", 1, |_, args| Ok(map_case(args[0].as_text()?, char::to_lowercase))),
    exactly("graphLink", 1, |_, args| Ok(text(link(args[0].as_text()?, 0)))),
    exactly("tableLink", 1, |_, args| args[0].as_text().map(table_link).map(text)),
    exactly("urlQueryEscape", 1, |_, args| args[0].as_text().map(url_encode).map(text)),
    exactly("stripPort", 1, |_, args| Ok(text(split_port(args[0].as_text()?).0))),
    exactly("stripDomain", 1, |_, args| args[0].as_text().map(strip_domain).map(text)),
    exactly("humanize", 1, |_, args| args[0].to_float().map(humanize).map(text)),
    exactly("humanize1024", 1, |_, args| {
        Ok(text(scale_down(args[0].to_float()?, 1024.0, BINARY_PREFIXES)))
    }),
    exactly("humanizeDuration", 1, |_, args| args[0].to_float().map(humanize_duration).map(text)),
    exactly("humanizePercentage", 1, |_, args| Ok(text(rounded(args[0].to_float()? * 100.0, "%")))),
    exactly("humanizeTimestamp", 1, |_, args| match args[0].to_float()? {
        seconds if seconds.is_finite() => time::from_seconds(seconds)?.printed().map(text),
        other => Ok(text(shortest(other))),
    }),
    exactly("toTime", 1, |_, args| time::from_seconds(args[0].to_float()?)),
    exactly("toDuration", 1, |_, args| {
        Ok(Value::DurationPointer((args[0].to_float()? * 1e9) as i64))
    }),
    exactly("parseDuration", 1, |_, args| {
        let duration = args[0].as_text()?;
        let ms = match duration.strip_prefix('-') {
            Some(amount) => -promql_duration::parse_ms(amount)?,
            None => promql_duration::parse_ms(duration)?,
        };
        Ok(Value::Float(ms as f64 / 1e3))
    }),
    exactly("now", 0, |env, _| Ok(Value::Float(env.context.time_ms as f64 / 1e3))),
    exactly("externalURL", 0, |env, _| Ok(text(env.context.external_url))),
    exactly("pathPrefix", 0, |env, _| Ok(text(path_of(env.context.external_url)))),
];

type Body = for<'a> fn(&mut Environment<'a>, &[Value<'a>]) -> Result<Value<'a>, Problem>;

pub(super) struct Function {
    pub(super) name: &'static str,
    /// The body may index so many arguments.
    args_min: usize,
    is_variadic: bool,
    body: Body,
}

pub(super) const fn exactly(name: &'static str, args: usize, body: Body) -> Function {
    Function { name, args_min: args, is_variadic: false, body }
}

pub(super) const fn variadic(name: &'static str, args_min: usize, body: Body) -> Function {
    Function { name, args_min, is_variadic: true, body }
}

pub(super) fn all() -> impl Iterator<Item = &'static Function> {
    BUILTINS.iter().chain(FUNCTIONS)
}

/// The names of the functions that Prometheus adds to those of Go.
pub fn function_names() -> impl Iterator<Item = &'static str> {
    FUNCTIONS.iter().map(|function| function.name)
}

pub(super) fn find(name: &str) -> Result<&'static Function, Problem> {
    let found = all().find(|function| function.name == name);
    found.ok_or_else(|| Problem::UnknownFunction(name.to_owned()))
}

impl Function {
    pub(super) fn call<'a>(
        &self,
        environment: &mut Environment<'a>,
        args: &[Value<'a>],
    ) -> Result<Value<'a>, Problem> {
        let result =
            if args.len() == self.args_min || self.is_variadic && args.len() > self.args_min {
                (self.body)(environment, args)
            } else {
                Err(Problem::ArgumentCount { expected: self.args_min, got: args.len() })
            };
        result.map_err(|problem| Problem::Call(self.name, Box::new(problem)))
    }
}

/// What the functions of one expansion share.
pub(super) struct Environment<'a> {
    context: &'a Context<'a>,
    pub(super) budget: Budget,
    /// Set by `query` if the context lacks the result. The expansion must then stop.
    pub(super) missing_query: Option<String>,
    queries: BTreeSet<String>,
    /// So that a loop compiles its patterns once.
    regexes: BTreeMap<String, Arc<Regex>>,
    kept: &'a KeptPatterns,
    /// Whether the expansion may take long enough to add to those.
    may_keep: bool,
    /// For searches with those, whose worst case is far above their usual work.
    kept_budget: Budget,
}

impl<'a> Environment<'a> {
    pub(super) fn new(context: &'a Context<'a>, kept: &'a KeptPatterns, work_max: u64) -> Self {
        let budget = Budget::default();
        budget.set(work_max);
        let kept_budget = Budget::default();
        kept_budget.set(KEPT_SEARCH_WORK_MAX);

        Self {
            context,
            budget,
            missing_query: None,
            queries: [].into(),
            regexes: [].into(),
            kept,
            kept_budget,
            may_keep: work_max == WORK_MAX,
        }
    }

    fn query(&mut self, query: &str) -> Result<Value<'a>, Problem> {
        self.queries.insert(query.to_owned());
        if self.queries.len() > QUERIES_MAX {
            return Err(Problem::TooManyQueries);
        }

        let Some(result) = self.context.queries.get(query) else {
            self.missing_query = Some(query.to_owned());
            return Ok(Value::Nil);
        };
        let samples = result.as_ref().map_err(|message| Problem::Query(message.clone()))?;
        self.budget.spend(samples.len() * size_of::<usize>())?;
        Ok(Value::Vector(samples.iter().collect()))
    }

    fn regex(&mut self, pattern: &str) -> Result<Arc<Regex>, Problem> {
        if let Some(regex) = self.regexes.get(pattern) {
            return Ok(Arc::clone(regex));
        }

        if self.may_keep && self.kept.get(pattern).is_none() {
            self.kept.add(pattern)?;
        }
        if let Some(regex) = self.kept.get(pattern) {
            return Ok(regex);
        }

        let cost = compile_cost(pattern).max(COMPILE_COST_MIN);
        self.budget.spend(cost.saturating_mul(COMPILE_WORK) as usize)?;
        let regex = Arc::new(Regex::new(pattern, Anchor::Anywhere, Captures::Keep)?);
        self.regexes.insert(pattern.to_owned(), Arc::clone(&regex));
        Ok(regex)
    }
}

fn label<'a>(sample: &Value<'a>, name: &str) -> Result<Value<'a>, Problem> {
    Value::Labels(&sample.as_sample()?.labels).field(name, &[])
}

fn sort_by_label<'a>(env: &mut Environment<'a>, args: &[Value<'a>]) -> Result<Value<'a>, Problem> {
    let name = args[0].as_text()?;
    let mut samples = args[1].as_vector()?.to_vec();
    env.budget.spend(samples.iter().map(|one| SORT_WORK + one.labels.as_bytes().len()).sum())?;
    samples.sort_by_cached_key(|&sample| sample.labels.get(name));
    Ok(Value::Vector(samples.into()))
}

fn replace_all<'a>(env: &mut Environment<'a>, args: &[Value<'a>]) -> Result<Value<'a>, Problem> {
    let regex = env.regex(args[0].as_text()?)?;
    let replacement = args[1].as_text()?;
    let source = args[2].as_text()?;
    let is_kept = env.may_keep && env.kept.get(args[0].as_text()?).is_some();
    let budget = if is_kept { &env.kept_budget } else { &env.budget };

    let mut output = Output::default();
    let mut copied = 0;
    for groups in regex.captures_iter(source, budget) {
        let groups = groups?;
        env.budget.spend(args[1].work())?;
        // An empty match may lie inside a character, where Go finds none.
        let Some(before) = source.get(copied..groups.range().start) else { continue };
        output.push(before)?;
        output.push(&groups.expand(replacement, TEXT_BYTES_MAX).ok_or(Problem::TooLong)?)?;
        copied = groups.range().end;
    }

    output.push(source.get(copied..).unwrap_or_default())?;
    Ok(text(output.0))
}

/// Go maps one character to one, so `ß` stays and `İ` loses its dot.
fn map_case<'a, I: ExactSizeIterator<Item = char>>(source: &str, map: fn(char) -> I) -> Value<'a> {
    let map_one = |c| if map(c).len() == 1 || c == 'İ' { map(c).next().unwrap_or(c) } else { c };
    text(source.chars().map(map_one).collect::<String>())
}

/// Capitalizes each word. As in Unicode, digits, `_` and a single `.`, `:` or `'` end no word.
fn title(source: &str) -> String {
    let mut titled = String::new();
    let mut is_in_word = false;
    let mut was_joiner = false;
    for c in source.chars() {
        match c {
            _ if is_in_word => titled.push(c),
            'Ǆ'..='ǆ' => titled.push('ǅ'),
            'Ǉ'..='ǉ' => titled.push('ǈ'),
            'Ǌ'..='ǌ' => titled.push('ǋ'),
            'Ǳ'..='ǳ' => titled.push('ǲ'),
            _ => titled.extend(c.to_uppercase()),
        }

        let is_joiner = matches!(c, '.' | ':' | '\'' | '’' | '·');
        let continues = c.is_numeric() || c == '_' || is_joiner && !was_joiner;
        is_in_word = c.is_lowercase() || c.is_uppercase() || is_in_word && continues;
        was_joiner = is_joiner;
    }
    titled
}

/// The path of the page that shows the result of `query` as a table.
pub(crate) fn table_link(query: &str) -> String {
    link(query, 1)
}

fn link(query: &str, tab: u8) -> String {
    format!("/graph?g0.expr={}&g0.tab={tab}", url_encode(query))
}

fn path_of(url: &str) -> &str {
    let url = url.split(['?', '#']).next().unwrap_or_default();
    url.split_once("://").map_or(url, |(_, rest)| rest.find('/').map_or("", |at| &rest[at..]))
}

/// The host and the port. What is neither `host:port` nor `[host]:port` is all host.
fn split_port(address: &str) -> (&str, &str) {
    let parts = address.rsplit_once(':').and_then(|(host, port)| {
        let bracketed = host.strip_prefix('[').and_then(|host| host.strip_suffix(']'));
        let host = bracketed.or((!host.contains(':')).then_some(host))?;
        (!host.contains(['[', ']']) && !port.contains(['[', ']'])).then_some((host, port))
    });
    parts.unwrap_or((address, ""))
}

fn strip_domain(address: &str) -> String {
    let (host, port) = split_port(address);
    match host.split('.').next().unwrap_or_default() {
        _ if host.parse::<IpAddr>().is_ok() => address.to_owned(),
        name if port.is_empty() => name.to_owned(),
        name if name.contains(':') => format!("[{name}]:{port}"),
        name => format!("{name}:{port}"),
    }
}

fn rounded(value: f64, unit: &str) -> String {
    general(value, Some(4)) + unit
}

fn scale_down(mut value: f64, base: f64, prefixes: [&str; 8]) -> String {
    let mut prefix = "";
    for larger in prefixes {
        if value.is_finite() && value.abs() >= base {
            value /= base;
            prefix = larger;
        }
    }
    rounded(value, prefix)
}

fn humanize(mut value: f64) -> String {
    if value.abs() >= 1.0 {
        return scale_down(value, 1000.0, LARGE_PREFIXES);
    }

    let mut prefix = "";
    for smaller in SMALL_PREFIXES {
        if value != 0.0 && value.abs() < 1.0 {
            value *= 1000.0;
            prefix = smaller;
        }
    }
    rounded(value, prefix)
}

fn humanize_duration(seconds: f64) -> String {
    if !seconds.is_finite() {
        return shortest(seconds);
    }
    if seconds.abs() < 60.0 {
        return humanize(seconds) + "s";
    }

    let all = seconds.abs() as u64;
    let parts =
        [(all / 86_400, 'd'), (all / 3_600 % 24, 'h'), (all / 60 % 60, 'm'), (all % 60, 's')];
    let parts = parts.iter().skip_while(|(count, _)| *count == 0);
    let parts: Vec<_> = parts.map(|(count, unit)| format!("{count}{unit}")).collect();
    format!("{}{}", if seconds < 0.0 { "-" } else { "" }, parts.join(" "))
}
