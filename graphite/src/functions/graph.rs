//! The functions of the family "graph".

use crate::call::Function;

pub(super) static FUNCTIONS: &[Function] = &[];
