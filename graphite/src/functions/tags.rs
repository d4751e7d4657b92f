//! The function that selects series by their tags. The evaluator treats its call like a glob.

use crate::call::{Function, Group, Kind, Param};

pub(super) static FUNCTIONS: &[Function] = &[Function::new(
    "seriesByTag",
    Group::Special,
    "Selects the series that meet every expression: `tag=value`, `tag!=value`, `tag=~regex` or \
     `tag!=~regex`. A regular expression must match the start of the value, a missing tag counts \
     as empty, and at least one expression must exclude the empty value. The tag `name` is the \
     path, or the name of a Prometheus metric.",
    &[Param::required("tagExpressions", Kind::String).multiple()],
    |call| Box::pin(call.select()),
)
.differs(
    "Also selects series that have no tags, by the tag `name`. Regular expressions have RE2's \
     syntax. The name of an aggregate of the result shows this call with single quotes and \
     without spaces.",
)];
