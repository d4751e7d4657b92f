//! The functions of the family "moving".

use crate::call::Function;

pub(super) static FUNCTIONS: &[Function] = &[];
