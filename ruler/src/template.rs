//! Templates in the labels and annotations of alerts: Go's `text/template` with the variables and
//! functions of Prometheus.
//!
//! The crate `gotmpl` parses, and `syntax` adds the checks that it lacks. `exec` walks the tree,
//! since that crate's executor has no methods, prints floats unlike Go, and cannot bound its work.
//! An expansion cannot wait: it stops at a query without a result, and the caller repeats it.
//!
//! Always holds: tenants write templates, so time, memory and stack are bounded for any text.

mod builtins;
mod error;
mod exec;
mod floats;
mod functions;
mod patterns;
mod printf;
mod syntax;
#[cfg(test)]
mod tests;
mod time;
mod value;

pub use error::{Problem, TemplateError};
pub(crate) use floats::shortest;
pub use functions::function_names;
pub(crate) use functions::table_link;

use m3_metric::value::Element;
use m3_metric::{Histogram, Labels};
use std::collections::BTreeMap;
use std::sync::Arc;

/// The size of a template, of its output, and of each string that it computes.
pub const TEXT_BYTES_MAX: usize = 64 << 10;
/// The different queries of one expansion.
pub const QUERIES_MAX: usize = 100;
/// The nesting of blocks, parentheses and calls of templates together, and that of `args`.
pub const DEPTH_MAX: usize = 100;
/// How often a template may have `else if` or `else with`, at which the parser recurses.
pub const ELSES_MAX: usize = 32;
/// The width and precision in `printf`.
pub const WIDTH_MAX: usize = 1_000;
/// The work of one expansion, roughly in nanoseconds. Every allocation is charged, so this bounds
/// memory too.
pub const WORK_MAX: u64 = 10_000_000;
/// The bytes of tokens and nodes for each byte of the densest template.
const PARSING_FACTOR: usize = 384;

/// The results of instant queries by their text, or the messages of their errors. A scalar is one
/// element without labels. All expansions at the same time may share them.
pub type QueryResults = BTreeMap<String, Result<Vec<Element>, String>>;

/// What a template sees.
#[derive(Clone, Copy, Debug)]
pub struct Context<'a> {
    /// `$labels`: those of the rule's result, with `__name__`.
    pub labels: &'a Labels,
    /// `$value`, unless there is a histogram.
    pub value: f64,
    pub histogram: Option<&'a Histogram>,
    pub external_labels: &'a Labels,
    pub external_url: &'a str,
    /// The time of the evaluation.
    pub time_ms: i64,
    pub queries: &'a QueryResults,
}

/// The outcome of [`Template::expand`].
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Expansion {
    Text(String),
    /// Add the result of this query to [`Context::queries`] and expand again. That happens at most
    /// [`QUERIES_MAX`] times.
    NeedsQuery(String),
}

/// Whether every expansion of the template is its `text`.
pub(crate) fn is_constant(text: &str) -> bool {
    text.len() <= TEXT_BYTES_MAX && !text.contains("{{")
}

/// The most memory that parsing `text` takes.
pub(crate) fn parsing_bytes(text: &str) -> usize {
    if is_constant(text) {
        return text.len();
    }
    PARSING_FACTOR * text.len().min(TEXT_BYTES_MAX) + patterns::kept_bytes(text)
}

/// The name that Prometheus gives the templates of an alert, shortened since each error repeats it.
pub(crate) fn name_for(alert: &str) -> String {
    format!("__alert_{alert:.200}")
}

/// A parsed template. Clones are cheap, and templates are equal if their texts are.
#[derive(Clone, Debug)]
pub struct Template {
    text: Arc<str>,
    /// `None` for a text without actions.
    tree: Option<Arc<syntax::Tree>>,
}

impl Template {
    /// `name` appears in errors.
    pub fn parse(name: &str, text: &str) -> Result<Self, TemplateError> {
        let tree = syntax::parse(name, text)?.map(Arc::new);
        Ok(Self { text: text.into(), tree })
    }

    /// The text as it was written.
    #[must_use]
    pub fn text(&self) -> &str {
        &self.text
    }

    pub fn expand(&self, context: &Context<'_>) -> Result<Expansion, TemplateError> {
        self.expand_within(context, WORK_MAX)
    }

    pub(crate) fn expand_within(
        &self,
        context: &Context<'_>,
        work_max: u64,
    ) -> Result<Expansion, TemplateError> {
        match &self.tree {
            Some(tree) => exec::expand(tree, context, work_max),
            None => Ok(Expansion::Text(self.text().to_owned())),
        }
    }
}

impl PartialEq for Template {
    fn eq(&self, other: &Self) -> bool {
        self.text == other.text
    }
}

impl Eq for Template {}
