//! Estimates the memory of building a table, so that it can be kept free beforehand.
//!
//! A builder has each text once, and a second time while its buffer doubles or while it is encoded.

/// The end of a value and its place in a hash table, both of which grow by doubling.
const COLLECTED_VALUE_BYTES: u64 = 24;
/// The sorted numbers of values, their ranks, and the maps between them.
const FINISHED_VALUE_BYTES: u64 = 16;
/// The number of a value in a column that grows by doubling.
const LABEL_BYTES: u64 = 6;
/// The copies of one column that are made to choose its form.
const ROW_BYTES: u64 = 8;
/// A name with its buffers, its column and its places in tables that grow by doubling.
const COLLECTED_NAME_BYTES: u64 = 480;
/// Its sorted values, their ranks, and its sections.
const FINISHED_NAME_BYTES: u64 = 256;

/// The contents of a table.
#[derive(Clone, Copy, Debug, Default)]
pub(crate) struct TableSize {
    pub rows: u64,
    /// The labels of all rows.
    pub labels: u64,
    /// The distinct names and values, and their bytes.
    pub names: u64,
    pub values: u64,
    pub text_bytes: u64,
}

impl TableSize {
    /// The most that a builder takes from its first row to the end.
    pub(crate) const fn building_bytes(self) -> u64 {
        self.text_bytes
            + self.values * COLLECTED_VALUE_BYTES
            + self.labels * LABEL_BYTES
            + self.names * COLLECTED_NAME_BYTES
            + self.finishing_bytes()
    }

    /// What a builder takes on top of what it has, after its last row.
    pub(crate) const fn finishing_bytes(self) -> u64 {
        self.text_bytes
            + self.values * FINISHED_VALUE_BYTES
            + self.names * FINISHED_NAME_BYTES
            + self.rows * ROW_BYTES
    }
}
