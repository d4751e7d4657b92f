//! Copies a few series out of an open file, so that a query need not keep all its labels in memory.

use super::BlockFile;
use crate::block::builder::BlockSummary;
use crate::block::error::BlockError;
use crate::block::rows::{Row, Rows};
use m3_index::{LabelTable, TableBuilder};
use m3_io::{boxed, yield_now};
use std::cell::{Cell, RefCell};
use std::rc::Rc;
use std::sync::Arc;

/// Series copied before the task yields.
const ROWS_AT_ONCE: usize = 256;

impl BlockFile {
    /// A file with only the series `rows`, which ascend and are numbered from 0 in it. It reads the
    /// same samples.
    #[boxed]
    pub async fn extract(&self, rows: &[u32]) -> Result<Self, BlockError> {
        let place = |row: &u32| self.rows.place(*row).ok_or(BlockError::Unknown("no such series"));
        let mut places: Vec<Row> = rows.iter().map(place).collect::<Result<_, _>>()?;
        let mut used: Vec<u32> = places.iter().map(|place| place.timeline).collect();
        used.sort_unstable();
        used.dedup();
        for place in &mut places {
            place.timeline = used.partition_point(|number| *number < place.timeline) as u32;
        }

        let mut table = TableBuilder::new();
        let mut labels = Vec::new();
        for (at, row) in rows.iter().enumerate() {
            self.labels_of(*row, &mut labels)?;
            table.push(&labels);
            if at % ROWS_AT_ONCE == ROWS_AT_ONCE - 1 {
                yield_now().await;
            }
        }
        let table = LabelTable::parse(table.finish()).expect("a table can read what it has built");

        Ok(Self {
            source: Rc::clone(&self.source),
            stub: self.stub.clone(),
            labels: Arc::new(table),
            rows: Rows::Listed(places),
            timelines: used.iter().map(|number| self.timelines[*number as usize].clone()).collect(),
            summary: BlockSummary { series: rows.len() as u32, ..self.summary },
            hashes: RefCell::default(),
            health: Rc::clone(&self.health),
            is_gone: Cell::default(),
            ordinals: RefCell::default(),
            ..*self
        })
    }
}
