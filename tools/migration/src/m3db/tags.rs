//! The labels of a series of M3DB.
//!
//! Tags are labels as they are. That holds for Graphite's paths too: M3 and m3ring both keep their
//! parts in `__g0__`, `__g1__` and so on.
//!
//! Format: the number 10101, the number of tags, and each name and value after its length. All
//! numbers have 16 bits and are little endian.

use m3_metric::labels::{METRIC_NAME, is_canonical, write_label};
use m3_metric::{LabelError, Labels};

const MAGIC: usize = 10101;
pub(super) const MALFORMED: LabelError = LabelError::Malformed("the tags of a series are invalid");

/// Replaces `out` by the canonical labels of a series. One without tags is named by its id.
pub(super) fn write_labels(
    id: &[u8],
    mut tags: &[u8],
    out: &mut Vec<u8>,
) -> Result<(), LabelError> {
    let text = |bytes| std::str::from_utf8(bytes).map_err(|_| LabelError::NotUtf8);
    out.clear();
    if !tags.is_empty() {
        if number(&mut tags)? != MAGIC {
            return Err(MALFORMED);
        }
        for _ in 0..number(&mut tags)? {
            write_label(out, text(literal(&mut tags)?)?, text(literal(&mut tags)?)?);
        }
    }

    if out.is_empty() {
        write_label(out, METRIC_NAME, text(id)?);
    }
    if !is_canonical(out) {
        let labels = Labels::parse(out)?;
        out.clear();
        out.extend_from_slice(labels.as_bytes());
    }
    Ok(())
}

fn number(rest: &mut &[u8]) -> Result<usize, LabelError> {
    let (number, after) = rest.split_first_chunk().ok_or(MALFORMED)?;
    *rest = after;
    Ok(u16::from_le_bytes(*number).into())
}

fn literal<'a>(rest: &mut &'a [u8]) -> Result<&'a [u8], LabelError> {
    let len = number(rest)?;
    rest.split_off(..len).ok_or(MALFORMED)
}
