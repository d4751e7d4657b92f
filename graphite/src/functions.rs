//! The table of functions. Each module holds the rows and the implementations of one family.

mod alias;
mod combine;
pub mod describe;
mod filter;
mod forecast;
mod generate;
mod graph;
mod moving;
mod shift;
mod sort;
mod summarize;
mod tags;
mod transform;

use crate::call::Function;
use foldhash::HashMap;
use std::sync::LazyLock;

/// Every function, family by family.
pub fn all() -> impl Iterator<Item = &'static Function> {
    [
        alias::FUNCTIONS,
        combine::FUNCTIONS,
        filter::FUNCTIONS,
        forecast::FUNCTIONS,
        generate::FUNCTIONS,
        graph::FUNCTIONS,
        moving::FUNCTIONS,
        shift::FUNCTIONS,
        sort::FUNCTIONS,
        summarize::FUNCTIONS,
        tags::FUNCTIONS,
        transform::FUNCTIONS,
    ]
    .into_iter()
    .flatten()
}

/// Finds a function by its name or an alias.
pub fn find(name: &str) -> Option<&'static Function> {
    static BY_NAME: LazyLock<HashMap<&str, &Function>> = LazyLock::new(|| {
        let names = |function: &'static Function| {
            function.aliases.iter().chain([&function.name]).map(move |name| (*name, function))
        };
        all().flat_map(names).collect()
    });
    BY_NAME.get(name).copied()
}
