//! The functions of the family "alias".

use crate::call::Function;

pub(super) static FUNCTIONS: &[Function] = &[];
