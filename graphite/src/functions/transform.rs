//! The functions of the family "transform".

use crate::call::Function;

pub(super) static FUNCTIONS: &[Function] = &[];
