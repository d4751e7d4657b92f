//! The functions of the family "sort".

use crate::call::Function;

pub(super) static FUNCTIONS: &[Function] = &[];
