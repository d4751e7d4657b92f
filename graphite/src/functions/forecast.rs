//! The functions of the family "forecast".

use crate::call::Function;

pub(super) static FUNCTIONS: &[Function] = &[];
