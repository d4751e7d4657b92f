//! Estimates the memory for building a label table, so that it can be kept free beforehand.
//!
//! A builder holds each label text once, and a second time while its buffer doubles or while the
//! text is encoded.

/// Bytes for each distinct value while rows are added: its end offset and its hash table entry, in
/// buffers that grow by doubling.
const COLLECTED_VALUE_BYTES: u64 = 24;
/// Additional bytes for each distinct value while the table is finished: its entries in the sorted
/// order, the ranks and the maps.
const FINISHED_VALUE_BYTES: u64 = 16;
/// Bytes for each label of each row: a value number, in a column that grows by doubling.
const LABEL_BYTES: u64 = 6;
/// Bytes for each row while the table is finished: copies of one column, to choose its encoding.
const ROW_BYTES: u64 = 8;
/// Bytes for each label name while rows are added: its buffers, its column and its hash table
/// entries.
const COLLECTED_NAME_BYTES: u64 = 480;
/// Additional bytes for each label name while the table is finished: its sorted values, their
/// ranks, and its output buffers.
const FINISHED_NAME_BYTES: u64 = 256;

/// The counts that decide how much memory building a label table takes.
#[derive(Clone, Copy, Debug, Default)]
pub(crate) struct TableSize {
    pub rows: u64,
    /// The total number of labels of all rows.
    pub labels: u64,
    /// The numbers of distinct names and values, and the total bytes of their texts.
    pub names: u64,
    pub values: u64,
    pub text_bytes: u64,
}

impl TableSize {
    /// The peak memory of building a block file's label index, from the first series until the
    /// index is finished.
    pub(crate) const fn building_bytes(self) -> u64 {
        self.text_bytes
            + self.values * COLLECTED_VALUE_BYTES
            + self.labels * LABEL_BYTES
            + self.names * COLLECTED_NAME_BYTES
            + self.finishing_bytes()
    }

    /// The additional memory that building a block file's label index takes after the last series,
    /// to finish the index.
    pub(crate) const fn finishing_bytes(self) -> u64 {
        self.text_bytes
            + self.values * FINISHED_VALUE_BYTES
            + self.names * FINISHED_NAME_BYTES
            + self.rows * ROW_BYTES
    }
}
