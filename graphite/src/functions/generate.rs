//! The functions of the family "generate".

use crate::call::Function;

pub(super) static FUNCTIONS: &[Function] = &[];
