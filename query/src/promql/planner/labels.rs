//! Validates the string and matcher arguments of label functions.

use super::super::{Expr, ExprKind, LabelMatcher, Literal, VectorSelector};
use crate::error::QueryError;
use crate::functions::info::InfoCall;
use crate::functions::labels::LabelChange;
use crate::pattern::{PatternError, compile, matches_empty};
use m3_metric::go_regex::{Captures, RegexError};
use m3_metric::labels::METRIC_NAME;
use m3_metric::{Labels, LabelsBuilder, MatchOp, Matcher};

/// `label_replace` from its string arguments, in PromQL's order.
pub(super) fn label_replace(texts: &[Literal]) -> Result<LabelChange, QueryError> {
    let [target, replacement, source, pattern] = texts else {
        return Err(missing("label_replace"));
    };

    let invalid = |what: &dyn std::fmt::Display| {
        QueryError::Execution(format!("invalid regular expression in label_replace(): {what}"))
    };
    let compiled = match pattern.as_str().map(|pattern| compile(pattern, Captures::Keep)) {
        Some(Ok(compiled)) => compiled,
        None | Some(Err(PatternError(RegexError::Syntax(_)))) => return Err(invalid(pattern)),
        Some(Err(PatternError(limit))) => return Err(invalid(&limit)),
    };

    if target.as_label().is_empty() {
        let text = format!("invalid destination label name in label_replace(): {target}");
        return Err(QueryError::Execution(text));
    }

    Ok(LabelChange::Replace {
        target: target.to_string(),
        replacement: replacement.to_string(),
        source: source.as_label().to_owned(),
        pattern: compiled,
    })
}

/// `label_join` from its string arguments, in PromQL's order.
pub(super) fn label_join(texts: &[Literal]) -> Result<LabelChange, QueryError> {
    let [target, separator, sources @ ..] = texts else {
        return Err(missing("label_join"));
    };

    for (name, kind) in sources.iter().map(|s| (s, "source")).chain([(target, "destination")]) {
        if name.as_label().is_empty() {
            let text = format!("invalid {kind} label name in label_join(): {name}");
            return Err(QueryError::Execution(text));
        }
    }

    Ok(LabelChange::Join {
        target: target.to_string(),
        separator: separator.to_string(),
        sources: sources.iter().map(Literal::to_string).collect(),
    })
}

fn missing(function: &str) -> QueryError {
    QueryError::BadData(format!("missing arguments in call to {function}"))
}

/// The `info` call for the matchers of its second argument, and the matchers for its info series.
pub(super) fn info(matchers: &[LabelMatcher]) -> Result<(InfoCall, Vec<Matcher>), QueryError> {
    let (names, data): (Vec<_>, Vec<_>) = matchers.iter().partition(|m| m.name == *METRIC_NAME);
    let mut names: Vec<Matcher> = names.into_iter().map(LabelMatcher::to_matcher).collect();
    let positive = |m: &Matcher| matches!(m.op, MatchOp::Equal | MatchOp::Regex);
    if names.is_empty() {
        names.push(Matcher::new(MatchOp::Equal, METRIC_NAME, "target_info"));
    } else if !names.iter().any(positive) {
        names.insert(0, Matcher::new(MatchOp::Regex, METRIC_NAME, ".+_info"));
    }

    let bad = |error: PatternError| QueryError::BadData(error.to_string());
    let compiled = names.iter().map(|m| {
        let is_regex = matches!(m.op, MatchOp::Regex | MatchOp::NotRegex);
        let regex = is_regex.then(|| compile(&m.value, Captures::Drop)).transpose().map_err(bad)?;
        Ok((m.clone(), regex))
    });

    let mut call = InfoCall {
        names: compiled.collect::<Result<_, QueryError>>()?,
        wanted: Vec::new(),
        keeps_unmatched: true,
    };

    for label in data {
        let matcher = label.to_matcher();
        call.keeps_unmatched &= matches_empty(&matcher).map_err(bad)?;
        call.wanted.push(label.name.as_label().to_owned());
        names.push(matcher);
    }

    Ok((call, names))
}

/// The string literals among `args`.
pub(super) fn texts(args: &[&Expr]) -> Vec<Literal> {
    let text = |arg: &&Expr| match &arg.kind {
        ExprKind::String(text) => Some(text.clone()),
        _ => None,
    };
    args.iter().filter_map(text).collect()
}

/// The labels that a selector fixes, which `absent` puts on its result.
pub(super) fn absent_labels(arg: &Expr) -> Labels {
    let (ExprKind::Vector(selector) | ExprKind::Matrix { selector, .. }) = &arg.kind else {
        return Labels::default();
    };
    fixed_labels(selector)
}

fn fixed_labels(selector: &VectorSelector) -> Labels {
    let mut builder = LabelsBuilder::default();
    let mut seen: Vec<&Literal> = Vec::new();
    for matcher in selector.matchers.iter().filter(|m| m.name != *METRIC_NAME) {
        let name = matcher.name.to_string();
        // A label with two matchers is not reported, even if both ask for the same value.
        if matcher.op == MatchOp::Equal && !seen.contains(&&matcher.name) {
            builder.set(&name, &matcher.value.to_string());
            seen.push(&matcher.name);
        } else {
            builder.remove(&name);
        }
    }

    builder.finish()
}
