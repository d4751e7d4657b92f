//! The functions of the family "shift".

use crate::call::Function;

pub(super) static FUNCTIONS: &[Function] = &[];
