//! From a syntax tree to calls whose arguments are checked against their function's row.
//!
//! An unknown name is rejected. M3 ignores names, so there a misspelled one sets another parameter.

use super::function::{Function, Kind, Literal, Param};
use crate::error::{Error, Result, excerpt};
use crate::series::SeriesList;
use crate::storage::Selection;
use crate::syntax::{self, Expr};
use crate::tags::TagQuery;
use std::fmt;
use std::sync::Arc;

/// Finds a function by its name or an alias.
pub(crate) type Lookup = fn(&str) -> Option<&'static Function>;

/// An argument. Its variant suits the parameter's [`Kind`].
#[derive(Debug)]
pub enum Value {
    None,
    Bool(bool),
    Number(f64),
    Text(String),
    Series(Operand),
}

impl fmt::Display for Value {
    fn fmt(&self, out: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Self::None => out.write_str("None"),
            Self::Bool(value) => write!(out, "{value}"),
            Self::Number(number) => write!(out, "{number}"),
            Self::Text(text) => write!(out, "'{}'", excerpt(text)),
            Self::Series(Operand(Node::Path(source))) => out.write_str(&excerpt(&source.text)),
            Self::Series(Operand(Node::Call(call))) => write!(out, "{}(...)", call.function.name),
            Self::Series(Operand(Node::Given(_))) => out.write_str("a list of series"),
        }
    }
}

/// An expression that gives series once it is evaluated over a range.
#[derive(Debug)]
pub struct Operand(pub(super) Node);

#[derive(Debug)]
pub(super) enum Node {
    Path(Box<Source>),
    Call(Box<Bound>),
    /// Series that one function passes to another.
    Given(SeriesList),
}

impl Operand {
    /// What it fetches, if it does nothing else.
    pub(super) fn source(&self) -> Option<&Source> {
        match &self.0 {
            Node::Path(source) => Some(source),
            Node::Call(call) => call.source.as_ref(),
            Node::Given(_) => None,
        }
    }

    pub(super) fn for_each_source(&self, each: &mut impl FnMut(&Source)) {
        if let Some(source) = self.source() {
            each(source);
        } else if let Node::Call(call) = &self.0 {
            for value in call.arguments.iter().flat_map(|argument| &argument.values) {
                if let Value::Series(operand) = value {
                    operand.for_each_source(each);
                }
            }
        }
    }
}

/// A glob or a call of `seriesByTag`.
#[derive(Debug)]
pub(crate) struct Source {
    /// The path expression of its series.
    pub(crate) text: Arc<str>,
    pub(super) selection: Selection,
    /// Conditions on the name that the selection cannot express.
    pub(super) filter: Option<TagQuery>,
}

#[derive(Debug)]
pub(super) struct Bound {
    pub(super) function: &'static Function,
    /// One for each parameter.
    pub(super) arguments: Vec<Argument>,
    /// What `seriesByTag` selects.
    pub(super) source: Option<Source>,
}

#[derive(Debug)]
pub(super) struct Argument {
    /// That of the call if the argument is not given.
    pub(super) position: usize,
    pub(super) is_given: bool,
    pub(super) values: Vec<Value>,
}

/// An argument as it was written.
pub(super) struct Written<'a> {
    pub(super) name: Option<&'a str>,
    pub(super) position: usize,
    pub(super) value: Value,
}

pub(super) fn bind(expr: &Expr, lookup: Lookup) -> Result<Value> {
    let position = expr.position;
    Ok(match &expr.kind {
        syntax::Kind::None => Value::None,
        syntax::Kind::Bool(value) => Value::Bool(*value),
        syntax::Kind::Number(number) => Value::Number(*number),
        syntax::Kind::Text(text) => Value::Text(text.clone()),
        syntax::Kind::Path(glob) => {
            let selection = Selection::Path(glob.clone());
            let source = Source { text: glob.text().into(), selection, filter: None };
            Value::Series(Operand(Node::Path(Box::new(source))))
        }
        syntax::Kind::Call(call) => {
            let function = lookup(&call.name)
                .ok_or_else(|| Error::UnknownFunction { position, name: excerpt(&call.name) })?;
            let mut written = Vec::with_capacity(call.args.len());
            for syntax::Argument { name, value } in &call.args {
                let position = value.position;
                let value = bind(value, lookup)?;
                written.push(Written { name: name.as_deref(), position, value });
            }
            Value::Series(bind_call(function, position, written)?)
        }
    })
}

pub(super) fn bind_call(
    function: &'static Function,
    position: usize,
    written: Vec<Written<'_>>,
) -> Result<Operand> {
    let params = function.params;
    let absent = |_| Argument { position, is_given: false, values: Vec::new() };
    let mut arguments: Vec<Argument> = params.iter().map(absent).collect();

    for (index, Written { name, position, value }) in written.into_iter().enumerate() {
        let slot = match name {
            Some(name) => params.iter().position(|param| param.name == name).ok_or_else(|| {
                let name = excerpt(name);
                let signature = function.signature();
                Error::UnknownParameter { position, name, signature }
            }),
            None => ((index < params.len()).then_some(index))
                .or_else(|| params.iter().position(|param| param.is_multiple))
                .ok_or_else(|| Error::ExtraArgument { position, signature: function.signature() }),
        }?;
        let param = &params[slot];
        let argument = &mut arguments[slot];

        if matches!(value, Value::None) && !param.is_required {
            continue;
        }

        if !argument.is_given {
            argument.position = position;
            argument.is_given = true;
        } else if !param.is_multiple {
            let parameter = param.name;
            let signature = function.signature();
            return Err(Error::RepeatedArgument { position, parameter, signature });
        }

        argument.values.push(convert(value, param).map_err(|value| Error::InvalidArgument {
            position,
            function: function.name,
            parameter: param.name,
            found: value.to_string(),
            expected: match param.options {
                [] => param.kind.expected().to_owned(),
                options => format!("one of '{}'", options.join("', '")),
            },
        })?);
    }

    for (param, argument) in params.iter().zip(&mut arguments).filter(|(_, it)| !it.is_given) {
        if param.is_required {
            let parameter = param.name;
            let signature = function.signature();
            return Err(Error::MissingArgument { position, parameter, signature });
        }
        argument.values.extend(param.default.map(|default| match default {
            Literal::Bool(value) => Value::Bool(value),
            Literal::Number(number) => Value::Number(number),
            Literal::Text(text) => Value::Text(text.to_owned()),
        }));
    }

    let source = match function.name {
        "seriesByTag" => Some(tag_source(&arguments[0].values)?),
        _ => None,
    };
    Ok(Operand(Node::Call(Box::new(Bound { function, arguments, source }))))
}

fn tag_source(values: &[Value]) -> Result<Source> {
    let expressions: Vec<&str> = values.iter().map(Value::text).collect();
    let query = TagQuery::parse(&expressions)?;
    let quoted = |text: &&str| match text.contains('\'') {
        true => format!("\"{}\"", text.replace('"', "\\\"")),
        false => format!("'{text}'"),
    };
    let quoted: Vec<String> = expressions.iter().map(quoted).collect();
    Ok(Source {
        text: format!("seriesByTag({})", quoted.join(",")).into(),
        selection: query.selection(),
        filter: (!query.is_exact()).then_some(query),
    })
}

impl Value {
    /// Empty unless it is a string.
    pub fn text(&self) -> &str {
        if let Self::Text(text) = self { text } else { "" }
    }
}

/// Gives the value back if it does not suit the parameter. Editors quote numbers and booleans,
/// which graphite-web accepts; M3 drops the fraction of a number where it needs an integer.
fn convert(value: Value, param: &Param) -> std::result::Result<Value, Value> {
    use Kind::*;
    let number = match &value {
        Value::Number(number) => Some(*number),
        Value::Text(text) => text.trim().parse().ok().filter(|number: &f64| !number.is_nan()),
        _ => None,
    };

    let is_word = |word: &str| value.text().eq_ignore_ascii_case(word);
    match (param.kind, &value, number) {
        (Any, ..) | (SeriesList | SeriesLists, Value::Series(_), _) => Ok(value),
        // For M3, `none` is a path.
        (SeriesList | SeriesLists, Value::None, _) => {
            Ok(Value::Series(Operand(self::Node::Given(Default::default()))))
        }
        (Boolean, Value::Bool(_), _) => Ok(value),
        (Boolean, _, _) if is_word("true") || number == Some(1.0) => Ok(Value::Bool(true)),
        (Boolean, _, _) if is_word("false") || number == Some(0.0) => Ok(Value::Bool(false)),
        (Float, _, Some(number)) | (IntOrInf, _, Some(number @ f64::INFINITY)) => {
            Ok(Value::Number(number))
        }
        (Integer | IntOrInf | IntOrInterval | Node | NodeOrTag, _, Some(number))
            if number.is_finite() =>
        {
            Ok(Value::Number(number.trunc()))
        }
        (Date, Value::Number(seconds), _) => Ok(Value::Text(seconds.to_string())),
        (
            AggFunc | AggOrSeriesFunc | Date | Interval | IntOrInterval | NodeOrTag | String | Tag,
            Value::Text(text),
            _,
        ) if param.options.is_empty() || param.options.contains(&text.as_str()) => Ok(value),
        _ => Err(value),
    }
}
