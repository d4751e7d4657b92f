//! A row of the table of functions. Argument checking, `/functions` and the manual all read it.

use super::Call;
use crate::error::Result;
use crate::series::SeriesList;
use crate::storage::LocalFuture;

pub(crate) type Run = for<'a> fn(&'a Call<'a>) -> LocalFuture<'a, Result<SeriesList>>;

#[derive(Debug)]
pub struct Function {
    pub name: &'static str,
    pub aliases: &'static [&'static str],
    pub group: Group,
    pub description: &'static str,
    pub params: &'static [Param],
    /// How it differs from graphite-web's function, or empty.
    pub difference: &'static str,
    pub(super) run: Run,
}

impl Function {
    pub(crate) const fn new(
        name: &'static str,
        group: Group,
        description: &'static str,
        params: &'static [Param],
        run: Run,
    ) -> Self {
        Self { name, aliases: &[], group, description, params, difference: "", run }
    }

    pub(crate) const fn aliases(self, aliases: &'static [&'static str]) -> Self {
        Self { aliases, ..self }
    }

    pub(crate) const fn differs(self, difference: &'static str) -> Self {
        Self { difference, ..self }
    }

    /// Such as `groupByNodes(seriesList, callback, *nodes)`, in Python's notation as Graphite has
    /// it.
    pub fn signature(&self) -> String {
        let params = self.params.iter().map(|param| match (param.name, param.default) {
            (name, _) if param.is_multiple => format!("*{name}"),
            (name, _) if param.is_required => name.to_owned(),
            (name, None) => format!("{name}=None"),
            (name, Some(Literal::Bool(true))) => format!("{name}=True"),
            (name, Some(Literal::Bool(false))) => format!("{name}=False"),
            (name, Some(Literal::Number(number))) => format!("{name}={number}"),
            (name, Some(Literal::Text(text))) => format!("{name}='{text}'"),
        });
        format!("{}({})", self.name, params.collect::<Vec<_>>().join(", "))
    }
}

/// The menu in which an editor shows a function.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub enum Group {
    Alias,
    Calculate,
    Combine,
    FilterData,
    FilterSeries,
    Graph,
    Sorting,
    Special,
    Transform,
}

impl Group {
    pub const fn name(self) -> &'static str {
        match self {
            Self::Alias => "Alias",
            Self::Calculate => "Calculate",
            Self::Combine => "Combine",
            Self::FilterData => "Filter Data",
            Self::FilterSeries => "Filter Series",
            Self::Graph => "Graph",
            Self::Sorting => "Sorting",
            Self::Special => "Special",
            Self::Transform => "Transform",
        }
    }
}

#[derive(Clone, Copy, Debug)]
pub struct Param {
    pub name: &'static str,
    pub kind: Kind,
    pub is_required: bool,
    /// It takes all remaining arguments.
    pub is_multiple: bool,
    pub default: Option<Literal>,
    /// If there are any, a string must be one of them.
    pub options: &'static [&'static str],
}

/// The first parameter of most functions.
pub(crate) const SERIES_LIST: Param = Param::required("seriesList", Kind::SeriesList);

impl Param {
    pub(crate) const fn required(name: &'static str, kind: Kind) -> Self {
        Self { is_required: true, ..Self::optional(name, kind) }
    }

    pub(crate) const fn optional(name: &'static str, kind: Kind) -> Self {
        Self { name, kind, is_required: false, is_multiple: false, default: None, options: &[] }
    }

    pub(crate) const fn default(self, default: Literal) -> Self {
        Self { default: Some(default), ..self }
    }

    pub(crate) const fn multiple(self) -> Self {
        Self { is_multiple: true, ..self }
    }

    pub(crate) const fn options(self, options: &'static [&'static str]) -> Self {
        Self { options, ..self }
    }
}

#[derive(Clone, Copy, Debug, PartialEq)]
pub enum Literal {
    Bool(bool),
    Number(f64),
    Text(&'static str),
}

/// The types of parameters that Graphite's `/functions` knows.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Kind {
    AggFunc,
    AggOrSeriesFunc,
    Any,
    Boolean,
    Date,
    Float,
    Integer,
    Interval,
    IntOrInf,
    IntOrInterval,
    Node,
    NodeOrTag,
    SeriesList,
    SeriesLists,
    String,
    Tag,
}

impl Kind {
    pub const fn name(self) -> &'static str {
        match self {
            Self::AggFunc => "aggFunc",
            Self::AggOrSeriesFunc => "aggOrSeriesFunc",
            Self::Any => "any",
            Self::Boolean => "boolean",
            Self::Date => "date",
            Self::Float => "float",
            Self::Integer => "integer",
            Self::Interval => "interval",
            Self::IntOrInf => "intOrInf",
            Self::IntOrInterval => "intOrInterval",
            Self::Node => "node",
            Self::NodeOrTag => "nodeOrTag",
            Self::SeriesList => "seriesList",
            Self::SeriesLists => "seriesLists",
            Self::String => "string",
            Self::Tag => "tag",
        }
    }

    /// What an error says would be right.
    pub(crate) const fn expected(self) -> &'static str {
        match self {
            Self::AggFunc | Self::AggOrSeriesFunc => {
                "an aggregation in quotes, such as 'sum', 'average', 'max' or 'p95'"
            }
            Self::Any => "any value",
            Self::Boolean => "true or false",
            Self::Date => "a time in quotes, such as '-1h' or '14:00_20260131'",
            Self::Float => "a number",
            Self::Integer => "an integer",
            Self::Interval => {
                "an interval in quotes, such as '5min'; the units are s, min, h, d, w, mon and y"
            }
            Self::IntOrInf => "an integer or INF",
            Self::IntOrInterval => {
                "a number of points, or an interval in quotes such as '5min'; the units are s, \
                 min, h, d, w, mon and y"
            }
            Self::Node => "the number of a node",
            Self::NodeOrTag => "the number of a node, or a tag in quotes",
            Self::SeriesList | Self::SeriesLists => "a path or a function call",
            Self::String => "a string in quotes",
            Self::Tag => "a tag in quotes",
        }
    }
}
