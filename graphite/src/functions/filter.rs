//! The functions of the family "filter".

use crate::call::Function;

pub(super) static FUNCTIONS: &[Function] = &[];
