//! Adds a label restriction to a plan. Every selector gets a copy, so their product is limited.

use m3_metric::Matcher;
use m3_query::{Plan, QueryError};

/// The most memory of the matchers and stripped labels, once each fragment has them.
const RESTRICTIONS_BYTES_MAX: usize = 4 << 20;

pub(crate) fn restrict(
    plan: &mut Plan,
    matchers: &[Matcher],
    strip: &[String],
) -> Result<(), QueryError> {
    let lengths = matchers.iter().map(|matcher| matcher.name.len() + matcher.value.len());
    let lengths = lengths.chain(strip.iter().map(String::len));
    let bytes: usize = lengths.map(|len| len + size_of::<Matcher>()).sum();
    let selectors = plan.fragments().len();
    if bytes.saturating_mul(selectors) > RESTRICTIONS_BYTES_MAX {
        return Err(QueryError::Execution(format!(
            "the label restriction is too large for a query with so many selectors: {selectors} \
             times {bytes} bytes, at most {RESTRICTIONS_BYTES_MAX} in all"
        )));
    }

    plan.restrict(matchers, strip);
    Ok(())
}
