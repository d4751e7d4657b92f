//! Reads YAML: into a tree with line numbers, and from there into types that implement serde.

mod deserialize;
mod parse;
mod spelling;
mod tree;

pub use deserialize::{DocumentError, from_tree};
pub use parse::{Document, Error, ErrorKind, Limits, NODE_BYTES, parse};
pub use spelling::nearest;
pub use tree::{Entry, Node, Tree};
