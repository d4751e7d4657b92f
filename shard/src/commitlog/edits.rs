//! The labels of a series as edits of those of the series before it in its frame (decision 0048).
//!
//! Always holds: edits never refer to another frame, so losing one frame does not change what
//! another means.

use super::entry::{BadEntry, Entry};
use m3_metric::labels::{
    LabelChange, LabelEditor, changes, is_canonical, read_varint, write_varint,
};

/// The kinds of edits, in the low two bits of their first number.
const REMOVE: u64 = 0;
const INSERT: u64 = 1;
const REPLACE: u64 = 2;

const BAD_EDITS: BadEntry = BadEntry("edits that give no canonical labels");

/// Appends the edits that turn the canonical block `old` into `new`.
pub(super) fn write(old: &[u8], new: &[u8], out: &mut Vec<u8>) {
    for (kept, change) in changes(old, new) {
        let (kind, texts) = match change {
            LabelChange::Remove => (REMOVE, [None, None]),
            LabelChange::Insert { name, value } => (INSERT, [Some(name), Some(value)]),
            LabelChange::Replace { value } => (REPLACE, [None, Some(value)]),
        };
        write_varint(out, (kept as u64) << 2 | kind);
        for text in texts.into_iter().flatten() {
            write_varint(out, text.len() as u64);
            out.extend_from_slice(text);
        }
    }
}

#[inline]
fn read<'a>(rest: &mut &'a [u8]) -> Option<(usize, LabelChange<'a>)> {
    let head = read_varint(rest).ok()?;
    let mut text = || {
        let len = usize::try_from(read_varint(rest).ok()?).ok()?;
        rest.split_off(..len)
    };
    let change = match head & 3 {
        REMOVE => LabelChange::Remove,
        INSERT => LabelChange::Insert { name: text()?, value: text()? },
        REPLACE => LabelChange::Replace { value: text()? },
        _ => return None,
    };
    Some((usize::try_from(head >> 2).ok()?, change))
}

/// The labels of the last series of a frame that is being read.
#[derive(Debug, Default)]
pub struct LastSeries {
    /// Canonical, or empty before the first series.
    labels: Vec<u8>,
    spare: Vec<u8>,
}

impl LastSeries {
    /// Takes the next entry of the frame. A series comes back with its whole labels, which are
    /// canonical, and any other entry as it is.
    ///
    /// # Errors
    /// If the labels are not canonical.
    #[inline]
    pub fn expand<'a>(&'a mut self, mut entry: Entry<'a>) -> Result<Entry<'a>, BadEntry> {
        if let Entry::Series { labels, are_edits, .. } = &mut entry {
            self.set(labels, std::mem::take(are_edits))?;
            *labels = &self.labels;
        }
        Ok(entry)
    }

    fn set(&mut self, mut bytes: &[u8], are_edits: bool) -> Result<(), BadEntry> {
        if !are_edits {
            is_canonical(bytes).then_some(()).ok_or(BadEntry("labels that are not canonical"))?;
            bytes.clone_into(&mut self.labels);
            return Ok(());
        }

        let mut editor = LabelEditor::new(&self.labels, &mut self.spare);
        while !bytes.is_empty() {
            let (kept, change) = read(&mut bytes).ok_or(BadEntry("a broken edit"))?;
            editor.apply(kept, change).ok_or(BAD_EDITS)?;
        }

        editor.finish().ok_or(BAD_EDITS)?;
        std::mem::swap(&mut self.labels, &mut self.spare);
        Ok(())
    }
}
