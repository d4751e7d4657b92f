//! Walks the tree of a template.
//!
//! Always holds: every node and every value is charged to one budget, and every recursion passes
//! through [`Executor::nested`].

use super::functions::{self, Environment};
use super::syntax::{Tree, VARIABLES};
use super::value::{Output, Value, text};
use super::{Context, DEPTH_MAX, Expansion, Problem, TEXT_BYTES_MAX, TemplateError};
use gotmpl::parse::{BranchNode, Expr, ListNode, Node, Number, PipeNode, SmolStr, TemplateNode};

/// The work of one node, operand or iteration.
const STEP_WORK: usize = 50;

/// Why a list was left early.
enum Stop {
    Break,
    Continue,
    NeedsQuery(String),
    Failed(Problem),
}

impl<T: Into<Problem>> From<T> for Stop {
    fn from(problem: T) -> Self {
        Self::Failed(problem.into())
    }
}

struct Executor<'a> {
    tree: &'a Tree,
    environment: Environment<'a>,
    /// The innermost is last.
    variables: Vec<(&'a str, Value<'a>)>,
    output: Output,
    depth: usize,
    line: usize,
}

pub(super) fn expand(
    tree: &Tree,
    context: &Context<'_>,
    work_max: u64,
) -> Result<Expansion, TemplateError> {
    let dot = Value::Alert(context);
    let mut variables = vec![("$", dot.clone())];
    for (variable, field) in VARIABLES {
        variables.push((variable, dot.field(field, &[]).expect("an alert has these fields")));
    }

    let environment = Environment::new(context, &tree.patterns, work_max);
    let mut executor =
        Executor { tree, environment, variables, output: Output::default(), depth: 0, line: 1 };
    let problem = match executor.list(&tree.body, &dot) {
        Ok(()) => return Ok(Expansion::Text(executor.output.0)),
        Err(Stop::NeedsQuery(query)) => return Ok(Expansion::NeedsQuery(query)),
        Err(Stop::Break | Stop::Continue) => Problem::OutsideRange,
        Err(Stop::Failed(problem)) => problem,
    };
    Err(TemplateError { name: tree.name.clone(), line: executor.line, problem })
}

impl<'a> Executor<'a> {
    fn spend(&self, work: usize) -> Result<(), Stop> {
        Ok(self.environment.budget.spend(STEP_WORK + work)?)
    }

    fn charged(&self, value: Value<'a>) -> Result<Value<'a>, Stop> {
        if matches!(&value, Value::Text(text) if text.len() > TEXT_BYTES_MAX) {
            return Err(Problem::TooLong.into());
        }
        self.spend(value.work())?;
        Ok(value)
    }

    /// Runs `inner` one level deeper, in a scope of its own.
    fn nested<T>(&mut self, inner: impl FnOnce(&mut Self) -> Result<T, Stop>) -> Result<T, Stop> {
        if self.depth == DEPTH_MAX {
            return Err(Problem::TooDeep.into());
        }

        let outer = self.variables.len();
        self.depth += 1;
        let result = inner(self);
        self.depth -= 1;
        self.variables.truncate(outer);
        result
    }

    fn list(&mut self, list: &'a ListNode, dot: &Value<'a>) -> Result<(), Stop> {
        list.nodes.iter().try_for_each(|node| {
            self.spend(0)?;
            match node {
                Node::Text(node) => Ok(self.output.push(&node.text)?),
                Node::Action(action) => match self.declaration(&action.pipe, dot)? {
                    _ if !action.pipe.decl.is_empty() => Ok(()),
                    Value::Nil => Ok(self.output.push("<no value>")?),
                    value => Ok(self.output.print(&value)?),
                },
                Node::If(branch) | Node::With(branch) => self.nested(|this| {
                    let value = this.declaration(&branch.pipe, dot)?;
                    if !value.is_true() {
                        return this.otherwise(branch, dot);
                    }
                    this.list(&branch.body, if let Node::With(_) = node { &value } else { dot })
                }),
                Node::Range(branch) => self.nested(|this| this.range(branch, dot)),
                Node::Template(call) => self.nested(|this| this.template(call, dot)),
                Node::List(list) => self.nested(|this| this.list(list, dot)),
                Node::Define(_) => Ok(()),
                Node::Break(_) => Err(Stop::Break),
                Node::Continue(_) => Err(Stop::Continue),
            }
        })
    }

    fn otherwise(&mut self, branch: &'a BranchNode, dot: &Value<'a>) -> Result<(), Stop> {
        branch.else_body.as_ref().map_or(Ok(()), |list| self.list(list, dot))
    }

    fn range(&mut self, branch: &'a BranchNode, dot: &Value<'a>) -> Result<(), Stop> {
        let all = self.declaration(&branch.pipe, dot)?;
        let mut entries = all.entries()?.peekable();
        if entries.peek().is_none() {
            return self.otherwise(branch, dot);
        }

        let outer = self.variables.len();
        for (key, value) in entries {
            self.spend(key.work() + value.work())?;
            self.variables.truncate(outer);
            for (name, part) in branch.pipe.decl.iter().rev().zip([&value, &key]) {
                *self.variable(name)? = part.clone();
            }

            match self.list(&branch.body, &value) {
                Ok(()) | Err(Stop::Continue) => {}
                Err(Stop::Break) => break,
                Err(other) => return Err(other),
            }
        }
        Ok(())
    }

    fn template(&mut self, call: &'a TemplateNode, dot: &Value<'a>) -> Result<(), Stop> {
        self.line = call.pos.line;
        self.spend(call.name.len())?;
        let body = self.tree.defined.get(call.name.as_str());
        let body = body.ok_or_else(|| Problem::UnknownTemplate(call.name.to_string()))?;
        let dot = call.pipe.as_ref().map_or(Ok(Value::Nil), |pipe| self.pipeline(pipe, dot))?;

        let outer = std::mem::replace(&mut self.variables, vec![("$", dot.clone())]);
        let result = self.list(body, &dot);
        self.variables = outer;
        result
    }

    fn variable(&mut self, name: &str) -> Result<&mut Value<'a>, Stop> {
        self.spend(self.variables.len() * name.len())?;
        let found = self.variables.iter_mut().rfind(|(known, _)| *known == name);
        Ok(&mut found.ok_or_else(|| Problem::UnknownVariable(name.to_owned()))?.1)
    }

    /// Evaluates a pipeline, and declares or assigns its variables.
    fn declaration(&mut self, pipe: &'a PipeNode, dot: &Value<'a>) -> Result<Value<'a>, Stop> {
        let value = self.pipeline(pipe, dot)?;
        for name in &pipe.decl {
            if pipe.is_assign {
                *self.variable(name)? = value.clone();
            } else {
                self.variables.push((name, value.clone()));
            }
        }
        Ok(value)
    }

    fn pipeline(&mut self, pipe: &'a PipeNode, dot: &Value<'a>) -> Result<Value<'a>, Stop> {
        let mut piped = None;
        for command in &pipe.commands {
            self.line = command.pos.line;
            let (first, operands) = command.args.split_first().expect("a command is not empty");
            if let Expr::Nil(_) = first {
                return Err(Value::Nil.mismatch("a command").into());
            }

            // `and` and `or` skip the operands after the one that decides.
            let deciding = match first {
                Expr::Identifier(_, name) if name == "and" || name == "or" => Some(name == "or"),
                _ => None,
            };
            let mut args = Vec::new();
            for operand in operands {
                let value = self.operand(operand, &[], dot)?;
                let decides = deciding.is_some_and(|truth| value.is_true() == truth);
                args.push(value);
                if decides {
                    piped = None;
                    break;
                }
            }

            args.extend(piped);
            piped = Some(self.operand(first, &args, dot)?);
        }
        Ok(piped.unwrap_or(Value::Nil))
    }

    fn operand(
        &mut self,
        operand: &'a Expr,
        args: &[Value<'a>],
        dot: &Value<'a>,
    ) -> Result<Value<'a>, Stop> {
        let value = match operand {
            Expr::Identifier(_, name) => {
                let value = functions::find(name)?.call(&mut self.environment, args)?;
                if let Some(query) = self.environment.missing_query.take() {
                    return Err(Stop::NeedsQuery(query));
                }
                value
            }
            Expr::Field(_, names) => self.fields(dot.clone(), names, args)?,
            Expr::Variable(_, variable, names) => {
                let value = self.variable(variable)?.clone();
                self.fields(value, names, args)?
            }
            Expr::Chain(_, inner, names) => {
                let value = self.nested(|this| this.operand(inner, &[], dot))?;
                self.fields(value, names, args)?
            }
            _ if !args.is_empty() => return Err(Problem::NotCallable.into()),
            Expr::Pipe(_, pipe) => self.nested(|this| this.pipeline(pipe, dot))?,
            Expr::Dot(_) => dot.clone(),
            Expr::Nil(_) => Value::Nil,
            Expr::Bool(_, value) => Value::Bool(*value),
            Expr::String(_, value) => text(value),
            Expr::Number(_, Number::Int(value)) => Value::Int(*value),
            Expr::Number(_, Number::Float(value)) => Value::Float(*value),
            Expr::Number(_, Number::Uint(_)) => {
                return Err(Problem::Type { expected: "an int", got: "a larger number" }.into());
            }
        };
        self.charged(value)
    }

    /// Follows `.a.b.c`; the last name gets the arguments.
    fn fields(
        &self,
        mut value: Value<'a>,
        names: &[SmolStr],
        args: &[Value<'a>],
    ) -> Result<Value<'a>, Stop> {
        if names.is_empty() && !args.is_empty() {
            return Err(Problem::NotCallable.into());
        }

        for (at, name) in names.iter().enumerate() {
            self.spend(value.work() + name.len())?;
            value = value.field(name, if at + 1 == names.len() { args } else { &[] })?;
        }
        Ok(value)
    }
}
