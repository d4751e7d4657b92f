//! The functions of the family "summarize".

use crate::call::Function;

pub(super) static FUNCTIONS: &[Function] = &[];
