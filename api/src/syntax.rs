//! The endpoints that parse a query without running it: formatting, Prometheus' expression tree,
//! and M3's function tree.
//!
//! Clients expect a chain of operators as nested objects, one per operator. A loop writes them, so
//! that a long chain needs no stack.

use super::ReadHandler;
use super::error::reject;
use m3_http::api::{ApiError, Reply, SyntaxCall, SyntaxView};
use m3_http::reply::admin_json;
use m3_http::reply::json::{Object, push_list, push_number, push_string, push_strings};
use m3_query::QueryError;
use m3_query::promql::functions::function;
use m3_query::promql::{
    AggregateOp, At, BinaryOp, Cardinality, DurationExpr, DurationNode, Edges, Expr, ExprKind,
    LabelMatcher, Matching, Operation, ValueType, VectorSelector, parse, parse_with_notation,
    pretty,
};

/// Approximate response bytes per byte of the query.
const RESPONSE_BYTES_PER_BYTE: u64 = 64;

impl ReadHandler {
    pub(super) fn show_syntax(&self, call: &SyntaxCall) -> Result<Reply, ApiError> {
        let bytes = RESPONSE_BYTES_PER_BYTE * call.text.len() as u64;
        let admitted = self.core.shared.storage.memory.admit_response(bytes);
        let _reservation = admitted.map_err(|no_memory| reject(no_memory.into()))?;
        let parse = if matches!(call.view, SyntaxView::Tree) { parse_with_notation } else { parse };
        let expr = parse(&call.text).map_err(|error| reject(QueryError::from(error).into()))?;
        let mut json = String::new();
        match call.view {
            SyntaxView::Text => push_string(&mut json, &pretty(expr)),
            SyntaxView::Tree => push_tree(&mut json, &expr),
            SyntaxView::Functions => push_functions(&mut json, &expr),
            SyntaxView::Threshold => push_threshold(&mut json, &expr),
        }

        if call.view.is_m3s() {
            return Ok(admin_json(200, json.into_bytes()));
        }

        Ok(Reply::Data(json))
    }
}

/// Appends `expr` as Prometheus' `parse_query` shows it.
fn push_tree(out: &mut String, expr: &Expr) {
    if let ExprKind::Binary { first, rest } = &expr.kind {
        return push_chain(out, first, rest);
    }

    let mut object = Object::begin(out);
    match &expr.kind {
        ExprKind::Binary { .. } => unreachable!("written above"),
        ExprKind::Number(value) => {
            object.text("type", "numberLiteral");
            let sign = if *value == f64::INFINITY { "+" } else { "" };
            object.text("val", &format!("{sign}{value}"));
        }
        ExprKind::String(text) => {
            object.text("type", "stringLiteral").text("val", &text.to_string());
        }
        ExprKind::Vector(selector) => {
            object.text("type", "vectorSelector");
            push_selector(&mut object, selector);
        }
        ExprKind::Matrix { selector, range } => {
            object.text("type", "matrixSelector");
            push_duration(&mut object, "range", Some(range));
            push_selector(&mut object, selector);
        }
        ExprKind::Subquery { expr, range, step, offset, at } => {
            object.text("type", "subquery");
            push_duration(&mut object, "range", Some(range));
            push_duration(&mut object, "offset", offset.as_ref());
            push_duration(&mut object, "step", step.as_ref());
            push_at(&mut object, *at);
            push_tree(object.key("expr"), expr);
        }
        ExprKind::Call { name, args, .. } => {
            object.text("type", "call");
            push_signature(object.key("func"), name);
            push_list(object.key("args"), args, push_tree);
        }
        ExprKind::Aggregate { op, expr, param, grouping, without } => {
            object.text("type", "aggregation").text("op", op.name()).plain("without", without);
            push_strings(object.key("grouping"), grouping.iter().map(String::as_str));
            match param {
                Some(param) => push_tree(object.key("param"), param),
                None => _ = object.plain("param", "null"),
            }
            push_tree(object.key("expr"), expr);
        }
        ExprKind::Unary { negative, expr } => {
            object.text("type", "unaryExpr").text("op", if *negative { "-" } else { "+" });
            push_tree(object.key("expr"), expr);
        }
        ExprKind::Paren(inner) => {
            object.text("type", "parenExpr");
            push_tree(object.key("expr"), inner);
        }
    }
    object.end();
}

/// Appends a chain as the tree it stands for.
fn push_chain(out: &mut String, first: &Expr, rest: &[Operation]) {
    let begin = |out: &mut String, operation: &Operation| {
        let mut object = Object::begin(out);
        object.text("type", "binaryExpr").text("op", operation.op.symbol());
        object.plain("bool", operation.return_bool);
        match &operation.matching {
            Some(matching) => push_matching(object.key("matching"), matching),
            None => _ = object.plain("matching", "null"),
        }
        object.key("lhs");
    };
    push_nested(out, (first, rest), begin, push_tree, [",\"rhs\":", "}"]);
}

/// An operator of a chain, with the operand to its right.
trait Link<T> {
    fn op(&self) -> BinaryOp;
    fn operand(&self) -> &T;
}

impl Link<Expr> for Operation {
    fn op(&self) -> BinaryOp {
        self.op
    }

    fn operand(&self) -> &Expr {
        &self.operand
    }
}

impl Link<DurationNode> for (BinaryOp, DurationNode) {
    fn op(&self) -> BinaryOp {
        self.0
    }

    fn operand(&self) -> &DurationNode {
        &self.1
    }
}

/// Appends a chain as one nested object per operator: `begin`, the left operand, `between`, the
/// right operand, and `end`.
fn push_nested<T, L: Link<T>>(
    out: &mut String,
    (first, rest): (&T, &[L]),
    mut begin: impl FnMut(&mut String, &L),
    push_operand: fn(&mut String, &T),
    [between, end]: [&str; 2],
) {
    if rest.first().is_some_and(|operation| operation.op().groups_from_right()) {
        let mut left = first;
        for operation in rest {
            begin(out, operation);
            push_operand(out, left);
            out.push_str(between);
            left = operation.operand();
        }
        push_operand(out, left);
        return out.extend(rest.iter().map(|_| end));
    }

    rest.iter().rev().for_each(|operation| begin(out, operation));
    push_operand(out, first);
    for operation in rest {
        out.push_str(between);
        push_operand(out, operation.operand());
        out.push_str(end);
    }
}

fn push_matching(out: &mut String, matching: &Matching) {
    let card = match matching.card {
        Cardinality::OneToOne => "one-to-one",
        Cardinality::ManyToOne => "many-to-one",
        Cardinality::OneToMany => "one-to-many",
        Cardinality::ManyToMany => "many-to-many",
    };
    let mut object = Object::begin(out);
    object.text("card", card).plain("on", matching.on);
    push_strings(object.key("labels"), matching.labels.iter().map(String::as_str));
    push_strings(object.key("include"), matching.include.iter().map(String::as_str));

    let mut fill = Object::begin(object.key("fillValues"));
    push_value(fill.key("lhs"), matching.fill_left);
    push_value(fill.key("rhs"), matching.fill_right);
    fill.end();
    object.end();
}

/// Appends a number; as text where JSON has no number for it.
fn push_value(out: &mut String, value: Option<f64>) {
    match value {
        None => out.push_str("null"),
        Some(value) if value.is_finite() => push_number(out, value),
        Some(value) => {
            out.push('"');
            push_number(out, value);
            out.push('"');
        }
    }
}

fn push_signature(out: &mut String, name: &str) {
    let known = function(name).expect("the parser knows the function");
    let mut object = Object::begin(out);
    object.text("name", known.name).plain("variadic", known.variadic);
    push_strings(object.key("argTypes"), known.args.iter().copied().map(type_name));
    object.text("returnType", type_name(known.returns)).end();
}

/// The type as Prometheus' API names it.
const fn type_name(value_type: ValueType) -> &'static str {
    match value_type {
        ValueType::Scalar => "scalar",
        ValueType::String => "string",
        ValueType::InstantVector => "vector",
        ValueType::RangeVector => "matrix",
    }
}

fn push_selector(object: &mut Object<'_>, selector: &VectorSelector) {
    let name = selector.metric_name.as_ref().map(ToString::to_string);
    object.text("name", &name.unwrap_or_default());
    push_duration(object, "offset", selector.offset.as_ref());
    push_at(object, selector.at);
    object.plain("anchored", selector.edges == Some(Edges::Anchored));
    object.plain("smoothed", selector.edges == Some(Edges::Smoothed));
    push_list(object.key("matchers"), &selector.matchers, |out, matcher: &LabelMatcher| {
        let mut object = Object::begin(out);
        object.text("name", &matcher.name.to_string()).text("type", matcher.op.symbol());
        object.text("value", &matcher.value.to_string()).end();
    });
}

fn push_at(object: &mut Object<'_>, at: Option<At>) {
    match at {
        Some(At::Ms(ms)) => object.plain("timestamp", ms).plain("startOrEnd", "null"),
        Some(At::Start) => object.plain("timestamp", "null").text("startOrEnd", "start"),
        Some(At::End) => object.plain("timestamp", "null").text("startOrEnd", "end"),
        None => object.plain("timestamp", "null").plain("startOrEnd", "null"),
    };
}

/// Adds a duration as milliseconds under `key`, and its expression beside that.
fn push_duration(object: &mut Object<'_>, key: &str, duration: Option<&DurationExpr>) {
    let out = object.plain(key, ms(duration)).key(&format!("{key}Expr"));
    match duration {
        Some(DurationExpr::Computed(node, _)) => push_duration_node(out, node, false),
        _ => out.push_str("null"),
    }
}

fn push_duration_node(out: &mut String, node: &DurationNode, is_wrapped: bool) {
    use DurationNode as N;
    let (op, left, right) = match node {
        N::Paren(inner) => return push_duration_node(out, inner, true),
        N::Binary(first, rest) => return push_duration_chain(out, first, rest, is_wrapped),
        // A literal cannot say that it has parentheses.
        N::Seconds(_) | N::WithUnit(_) if is_wrapped => ("+", None, Some(node)),
        N::Seconds(seconds) | N::WithUnit(seconds) => {
            let mut object = Object::begin(out);
            object.text("type", "numberLiteral").text("val", &seconds.to_string());
            return object.plain("duration", matches!(node, N::WithUnit(_))).end();
        }
        N::Step => ("step", None, None),
        N::Range => ("range", None, None),
        N::Negate(inner) => ("-", None, Some(&**inner)),
        N::Min(left, right) => ("min_of", Some(&**left), Some(&**right)),
        N::Max(left, right) => ("max_of", Some(&**left), Some(&**right)),
    };

    let mut object = begin_duration(out, op, is_wrapped);
    for (key, side) in [("lhs", left), ("rhs", right)] {
        match side {
            Some(side) => push_duration_node(object.key(key), side, false),
            None => _ = object.plain(key, "null"),
        }
    }
    object.end();
}

fn push_duration_chain(
    out: &mut String,
    first: &DurationNode,
    rest: &[(BinaryOp, DurationNode)],
    mut is_wrapped: bool,
) {
    // Only the outermost operator, which is begun first, has the parentheses.
    let begin = |out: &mut String, (op, _): &(BinaryOp, DurationNode)| {
        begin_duration(out, op.symbol(), std::mem::take(&mut is_wrapped)).key("lhs");
    };
    let push_operand = |out: &mut String, node: &DurationNode| push_duration_node(out, node, false);
    push_nested(out, (first, rest), begin, push_operand, [",\"rhs\":", "}"]);
}

fn begin_duration<'a>(out: &'a mut String, op: &str, is_wrapped: bool) -> Object<'a> {
    let mut object = Object::begin(out);
    object.text("type", "durationExpr").text("op", op).plain("wrapped", is_wrapped);
    object
}

/// A duration in milliseconds; zero if there is none, or if it depends on the query's range and
/// step.
fn ms(duration: Option<&DurationExpr>) -> i64 {
    match duration {
        Some(DurationExpr::Ms(ms)) => *ms,
        Some(DurationExpr::Computed(..)) | None => 0,
    }
}

/// Appends `expr` as the functions that M3's coordinator would run.
fn push_functions(out: &mut String, expr: &Expr) {
    let mut function = |name: &str, inputs: &[&Expr]| {
        let mut object = Object::begin(out);
        object.text("name", name);
        if !inputs.is_empty() {
            push_list(object.key("children"), inputs, |out, input| push_functions(out, input));
        }
        object.end();
    };
    match &expr.kind {
        ExprKind::Number(_) => function("scalar", &[]),
        ExprKind::String(_) => function("string", &[]),
        ExprKind::Vector(selector) | ExprKind::Matrix { selector, .. } => {
            if ms(selector.offset.as_ref()) == 0 {
                return function("fetch", &[]);
            }
            out.push_str("{\"name\":\"offset\",\"children\":[{\"name\":\"fetch\"}]}");
        }
        ExprKind::Subquery { expr, .. } => function("subquery", &[expr]),
        ExprKind::Call { name: "vector", .. } => function("scalar", &[]),
        ExprKind::Call { name: "scalar", args, .. } => push_functions(out, &args[0]),
        ExprKind::Call { name, args, .. } => {
            // In M3, numbers and strings are options of a function, not inputs.
            let is_input = |arg: &&Expr| {
                matches!(arg.value_type(), ValueType::InstantVector | ValueType::RangeVector)
            };
            function(name, &args.iter().filter(is_input).collect::<Vec<_>>());
        }
        ExprKind::Aggregate { op: AggregateOp::Stdvar, expr, .. } => function("var", &[expr]),
        ExprKind::Aggregate { op, expr, .. } => function(op.name(), &[expr]),
        ExprKind::Unary { negative: true, expr } => function("unary", &[expr]),
        ExprKind::Unary { expr, .. } | ExprKind::Paren(expr) => push_functions(out, expr),
        ExprKind::Binary { first, rest } => push_function_chain(out, first, rest),
    }
}

fn push_function_chain(out: &mut String, first: &Expr, rest: &[Operation]) {
    let begin = |out: &mut String, operation: &Operation| {
        Object::begin(out).text("name", operation.op.symbol()).key("children").push('[');
    };
    push_nested(out, (first, rest), begin, push_functions, [",", "]}"]);
}

/// Appends M3's `{"query":...,"threshold":...}`: a comparison with a number at the root is a
/// threshold, with the number on the right.
fn push_threshold(out: &mut String, expr: &Expr) {
    let mut object = Object::begin(out);
    let Some((query, op, value)) = threshold(expr) else {
        push_functions(object.key("query"), expr);
        return object.end();
    };

    match query {
        Query::One(expr) => push_functions(object.key("query"), expr),
        Query::Chain(first, rest) => push_function_chain(object.key("query"), first, rest),
    }

    let mut threshold = Object::begin(object.key("threshold"));
    threshold.text("comparator", op.symbol());
    push_value(threshold.key("value"), Some(value));
    threshold.end();
    object.end();
}

/// What a threshold is compared with.
enum Query<'a> {
    One(&'a Expr),
    /// The operands of a chain up to the comparison.
    Chain(&'a Expr, &'a [Operation]),
}

/// The comparison at the root, if one side of it is a number and the other is not.
fn threshold(expr: &Expr) -> Option<(Query<'_>, BinaryOp, f64)> {
    let ExprKind::Binary { first, rest } = &bare(expr).kind else { return None };
    let (last, before) = rest.split_last()?;
    if !last.op.is_comparison() {
        return None;
    }

    let right = number(&last.operand);
    if !before.is_empty() {
        return Some((Query::Chain(first, before), last.op, right?));
    }

    match (number(first), right) {
        (None, Some(value)) => Some((Query::One(first), last.op, value)),
        (Some(value), None) => Some((Query::One(&last.operand), inverted(last.op), value)),
        _ => None,
    }
}

fn bare(mut expr: &Expr) -> &Expr {
    while let ExprKind::Paren(inner) = &expr.kind {
        expr = inner;
    }
    expr
}

/// The number that `expr` is, also as `vector(5)`.
fn number(expr: &Expr) -> Option<f64> {
    match &bare(expr).kind {
        ExprKind::Number(value) => Some(*value),
        ExprKind::Unary { negative, expr } => {
            number(expr).map(|value| if *negative { -value } else { value })
        }
        ExprKind::Call { name: "vector", args, .. } => number(&args[0]),
        _ => None,
    }
}

/// The comparison with its sides exchanged.
const fn inverted(op: BinaryOp) -> BinaryOp {
    match op {
        BinaryOp::Gtr => BinaryOp::Lss,
        BinaryOp::Lss => BinaryOp::Gtr,
        BinaryOp::Gte => BinaryOp::Lte,
        BinaryOp::Lte => BinaryOp::Gte,
        other => other,
    }
}
