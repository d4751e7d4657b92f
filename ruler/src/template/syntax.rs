//! Parses a template, and rejects what Go's parser rejects but that of `gotmpl` accepts: unbalanced
//! blocks, unknown functions and variables, and misplaced `break`s and constants.

use super::patterns::KeptPatterns;
use super::{ELSES_MAX, Problem, TEXT_BYTES_MAX, TemplateError, functions};
use gotmpl::parse::{BranchNode, DefineNode, Expr, ListNode, Node, Parser, PipeNode};
use std::collections::BTreeMap;

/// The predefined variables, each with the field of `.` that it stands for.
pub(super) const VARIABLES: [(&str, &str); 4] = [
    ("$labels", "Labels"),
    ("$externalLabels", "ExternalLabels"),
    ("$externalURL", "ExternalURL"),
    ("$value", "Value"),
];

#[derive(Debug)]
pub(super) struct Tree {
    pub(super) name: String,
    pub(super) body: ListNode,
    pub(super) defined: BTreeMap<String, ListNode>,
    pub(super) patterns: KeptPatterns,
}

/// `None` if the text has no actions.
pub(super) fn parse(name: &str, text: &str) -> Result<Option<Tree>, TemplateError> {
    let error = |line, problem| TemplateError { name: name.to_owned(), line, problem };
    if text.len() > TEXT_BYTES_MAX {
        return Err(error(1, Problem::TooLong));
    }
    if !text.contains("{{") {
        return Ok(None);
    }
    let elses = text.split("else").skip(1).map(str::trim_start);
    if elses.filter(|rest| rest.starts_with("if") || rest.starts_with("with")).count() > ELSES_MAX {
        return Err(error(1, Problem::TooManyElses));
    }

    // This parses too. It comes first, so that two trees are never in memory together.
    let is_balanced = is_balanced(text);
    let (body, definitions) = parse_nodes(text).map_err(|failure| match failure {
        gotmpl::TemplateError::Parse { line, message, .. }
        | gotmpl::TemplateError::Lex { line, message, .. } => {
            error(line.max(1), Problem::Syntax(message))
        }
        other => error(1, Problem::Syntax(other.to_string())),
    })?;
    if !is_balanced {
        return Err(error(text.lines().count(), Problem::Unbalanced));
    }

    let check = |list: &ListNode, variables: &[&'static str]| {
        let mut checker = Checker { variables: variables.to_vec(), line: 1 };
        checker.list(list, false).map_err(|problem| error(checker.line, problem))
    };
    check(&body, &VARIABLES.map(|(variable, _)| variable))?;

    let mut defined = BTreeMap::<String, ListNode>::new();
    for DefineNode { pos, name, body } in definitions {
        check(&body, &[])?;
        if defined.get(name.as_str()).is_none_or(ListNode::is_empty_tree) {
            defined.insert(name.to_string(), body);
        } else if !body.is_empty_tree() {
            return Err(error(pos.line, Problem::DefinedTwice(name.to_string())));
        }
    }

    Ok(Some(Tree { name: name.to_owned(), body, defined, patterns: KeptPatterns::new(text) }))
}

fn parse_nodes(text: &str) -> gotmpl::Result<(ListNode, Vec<DefineNode>)> {
    Parser::new(text, "{{", "}}")?.parse()
}

/// The parser closes open blocks at the end and stops at an extra `end`. In both cases an appended
/// action is not the last node of the top level.
fn is_balanced(text: &str) -> bool {
    parse_nodes(&format!("{text} {{{{.}}}}")).is_ok_and(|(body, _)| {
        matches!(body.nodes.last(), Some(Node::Action(last)) if last.pos.offset > text.len())
    })
}

struct Checker<'a> {
    /// Those in scope, except `$`.
    variables: Vec<&'a str>,
    line: usize,
}

impl<'a> Checker<'a> {
    fn list(&mut self, list: &'a ListNode, is_in_range: bool) -> Result<(), Problem> {
        list.nodes.iter().try_for_each(|node| match node {
            Node::Action(action) => self.pipeline(&action.pipe),
            Node::If(branch) | Node::With(branch) => self.branch(branch, is_in_range, is_in_range),
            Node::Range(branch) => self.branch(branch, true, is_in_range),
            Node::Template(call) => call.pipe.iter().try_for_each(|pipe| self.pipeline(pipe)),
            Node::List(list) => self.list(list, is_in_range),
            Node::Break(pos) | Node::Continue(pos) if !is_in_range => {
                self.line = pos.line;
                Err(Problem::OutsideRange)
            }
            Node::Break(_) | Node::Continue(_) | Node::Text(_) | Node::Define(_) => Ok(()),
        })
    }

    fn branch(
        &mut self,
        branch: &'a BranchNode,
        is_body_in_range: bool,
        is_in_range: bool,
    ) -> Result<(), Problem> {
        let outer = self.variables.len();
        self.pipeline(&branch.pipe)?;
        self.list(&branch.body, is_body_in_range)?;
        branch.else_body.iter().try_for_each(|list| self.list(list, is_in_range))?;
        self.variables.truncate(outer);
        Ok(())
    }

    fn pipeline(&mut self, pipe: &'a PipeNode) -> Result<(), Problem> {
        self.variables.extend(pipe.decl.iter().map(|name| name.as_str()));
        for (stage, command) in pipe.commands.iter().enumerate() {
            use Expr::{Bool, Dot, Nil, Number, String};
            self.line = command.pos.line;
            if let [Bool(..) | Dot(_) | Nil(_) | Number(..) | String(..), ..] = command.args[..]
                && stage > 0
            {
                return Err(Problem::NotCallable);
            }
            command.args.iter().try_for_each(|operand| self.operand(operand))?;
        }
        Ok(())
    }

    fn operand(&mut self, operand: &'a Expr) -> Result<(), Problem> {
        match operand {
            Expr::Variable(_, name, _) if name != "$" && !self.variables.contains(&&**name) => {
                Err(Problem::UnknownVariable(name.to_string()))
            }
            Expr::Identifier(_, name) => functions::find(name).map(drop),
            Expr::Pipe(_, pipe) => self.pipeline(pipe),
            Expr::Chain(_, inner, _) => self.operand(inner),
            _ => Ok(()),
        }
    }
}
