//! Turns the parser's words into paths and constants, and replaces each `template()` by its first
//! argument with the variables filled in.

use super::parser::{Form, NamedTree, Tree};
use super::words::{alphanumeric_prefix, constant, number};
use super::{
    Argument, Call, Expr, Kind, PATHS_MAX, Problem, SyntaxError, TARGET_BYTES_MAX, VARIABLES_MAX,
};
use crate::glob::{Glob, Node};
use m3_metric::go_regex::compile_cost;
use m3_metric::limits::PATTERNS_COST_MAX;
use std::borrow::Cow;

pub(super) fn resolve(tree: &Tree<'_>, request: &[(String, String)]) -> Result<Expr, SyntaxError> {
    let mut resolver = Resolver { request, variables: Vec::new(), bytes: 0, paths: 0, cost: 0 };
    let expr = resolver.expression(tree)?;
    match expr.kind {
        Kind::Path(_) | Kind::Call(_) => Ok(expr),
        _ => Err(Problem::NotSeries.at(expr.position)),
    }
}

struct Resolver<'a> {
    request: &'a [(String, String)],
    /// Those of the enclosing templates. Of two with the same name, the later one applies.
    variables: Vec<(Cow<'a, str>, &'a str)>,
    /// Totals of the words so far, for the limits.
    bytes: usize,
    paths: usize,
    cost: u64,
}

impl<'a> Resolver<'a> {
    fn expression(&mut self, tree: &'a Tree<'_>) -> Result<Expr, SyntaxError> {
        let position = tree.position;
        let kind = match &tree.form {
            Form::Text(text) => Kind::Text(text.clone()),
            Form::Word(word) => self.word(word, position)?,
            Form::Call("template", args) => return self.template(args, position),
            Form::Call(name, trees) => {
                let selects = *name == "seriesByTag";
                let mut args = Vec::with_capacity(trees.len());
                for (name, tree) in trees {
                    let value = self.expression(tree)?;
                    if selects
                        && let Kind::Text(text) = &value.kind
                        && let Some((_, pattern)) = text.split_once("=~")
                    {
                        self.add_cost(pattern, value.position)?;
                    }
                    args.push(Argument { name: name.map(str::to_owned), value });
                }

                Kind::Call(Call { name: (*name).to_owned(), args })
            }
        };
        Ok(Expr { position, kind })
    }

    fn template(&mut self, args: &'a [NamedTree<'_>], at: usize) -> Result<Expr, SyntaxError> {
        let outer = self.variables.len();
        let [(_, body), values @ ..] = args else { return Err(Problem::NoVariables.at(at)) };
        match outer + values.len() + self.request.len() {
            0 => return Err(Problem::NoVariables.at(at)),
            1..=VARIABLES_MAX => {}
            _ => return Err(Problem::TooManyVariables.at(at)),
        }

        for (index, (name, tree)) in values.iter().enumerate() {
            let value = match &tree.form {
                Form::Text(text) => text.as_str(),
                Form::Word(word) if number(word).is_some() => word,
                _ => return Err(Problem::VariableValue.at(tree.position)),
            };
            let name = name.map_or_else(|| (index + 1).to_string().into(), Cow::Borrowed);
            self.variables.push((name, value));
        }

        self.variables.extend(self.request.iter().map(|(name, value)| (name.into(), &**value)));
        let mut expr = self.expression(body)?;
        self.variables.truncate(outer);

        // In `template($1, "a.b")`, the variable can only be meant as a path.
        if let (Form::Word(_), Kind::Text(text)) = (&body.form, &expr.kind) {
            expr.kind = self.path(text, expr.position, false)?;
        }
        Ok(expr)
    }

    /// The length of the longest name of a variable that `text` starts with, and its value.
    fn variable(&self, text: &str) -> Option<(usize, &'a str)> {
        let text = alphanumeric_prefix(text);
        let candidates = self.variables.iter().filter(|(name, _)| text.starts_with(&**name));
        candidates.map(|(name, value)| (name.len(), *value)).max_by_key(|(length, _)| *length)
    }

    fn word(&mut self, word: &str, position: usize) -> Result<Kind, SyntaxError> {
        if let Some(constant) = constant(word) {
            return Ok(constant);
        }

        let mut text = String::new();
        let mut is_one_variable = false;

        for (index, part) in word.split('$').enumerate() {
            let (before, after) = match self.variable(part) {
                _ if index == 0 => ("", part),
                Some((length, value)) => {
                    is_one_variable = length + 1 == word.len();
                    (value, &part[length..])
                }
                None => ("$", part),
            };
            self.bytes += before.len() + after.len();
            if self.bytes > TARGET_BYTES_MAX {
                return Err(Problem::TooLong.at(position));
            }

            text.extend([before, after]);
        }

        if is_one_variable {
            return Ok(number(&text).map_or(Kind::Text(text), Kind::Number));
        }
        self.path(&text, position, text == word)
    }

    /// `is_as_written` says that positions within `text` are also positions in the target.
    fn path(&mut self, text: &str, at: usize, is_as_written: bool) -> Result<Kind, SyntaxError> {
        self.paths += 1;
        if self.paths > PATHS_MAX {
            return Err(Problem::TooManyPaths.at(at));
        }
        if let Some((path, tags)) = text.split_once(';') {
            return tagged(path, tags, at);
        }

        let glob = Glob::parse_in_target(text).map_err(|error| {
            Problem::Glob(error.problem).at(at + if is_as_written { error.position - 1 } else { 0 })
        })?;
        for node in glob.nodes() {
            if let Node::Pattern(pattern) = node {
                self.add_cost(pattern, at)?;
            }
        }

        Ok(Kind::Path(glob))
    }

    fn add_cost(&mut self, pattern: &str, at: usize) -> Result<(), SyntaxError> {
        self.cost = self.cost.saturating_add(compile_cost(pattern));
        if self.cost > PATTERNS_COST_MAX { Err(Problem::TooComplex.at(at)) } else { Ok(()) }
    }
}

/// The name of a tagged series is a valid target. It selects by the path and each tag.
fn tagged(path: &str, tags: &str, position: usize) -> Result<Kind, SyntaxError> {
    let name = format!("name={path}");
    let args = std::iter::once(&*name).chain(tags.split(';')).map(|tag| {
        let value = Expr { position, kind: Kind::Text(tag.to_owned()) };
        let is_valid = tag.split_once('=').is_some_and(|(tag, value)| {
            !tag.is_empty() && !tag.ends_with('!') && !value.is_empty() && !value.starts_with('~')
        });
        is_valid.then_some(Argument { name: None, value }).ok_or(Problem::Tag.at(position))
    });
    Ok(Kind::Call(Call { name: "seriesByTag".to_owned(), args: args.collect::<Result<_, _>>()? }))
}
