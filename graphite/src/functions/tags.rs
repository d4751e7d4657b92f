//! The functions of the family "tags".

use crate::call::Function;

pub(super) static FUNCTIONS: &[Function] = &[];
