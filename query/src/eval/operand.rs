//! The result of a node while it waits for its consumer: whole, or in parts for several cores.

use crate::error::QueryError;
use crate::fold::Partitioning;
use crate::matrix::{Data, Row, merge_equal};
use crate::pool::{Pool, transpose};
use crate::work::{ROW_CELLS, copy_rows};
use m3_metric::slices;

pub(super) enum Operand {
    Whole(Data),
    Divided(Divided),
}

/// Rows in no particular order.
pub(super) struct Divided {
    pub(super) parts: Vec<Part>,
    pub(super) by: Partitioning,
    pub(super) samples: u64,
}

/// The rows for one core. It joins the pieces itself, so that the root touches no row.
pub(super) struct Part {
    pub(super) pieces: Vec<Vec<Row>>,
    /// Whether rows may have equal labels, and have yet to be merged.
    pub(super) may_collide: bool,
}

impl From<Vec<Row>> for Part {
    fn from(rows: Vec<Row>) -> Self {
        Self { pieces: vec![rows], may_collide: false }
    }
}

impl Part {
    pub(super) async fn into_rows(self) -> Result<Vec<Row>, QueryError> {
        let rows = slices::concat(self.pieces).await;
        if self.may_collide { merge_equal(rows).await } else { Ok(rows) }
    }
}

pub(super) async fn count_samples(rows: &[Row]) -> u64 {
    slices::sum(rows.iter().map(|row| row.len() as u64)).await
}

impl Divided {
    pub(super) fn into_one(self) -> Part {
        let may_collide = self.parts.iter().any(|part| part.may_collide);
        Part { pieces: self.parts.into_iter().flat_map(|part| part.pieces).collect(), may_collide }
    }

    /// The work of sorting the rows and of copying their samples, in cells.
    pub(super) fn sort_cost(&self) -> usize {
        let rows: usize = self.parts.iter().flat_map(|part| &part.pieces).map(Vec::len).sum();
        3 * ROW_CELLS * rows + self.samples as usize
    }

    /// Repartitions the rows of one or more parts. See [`Part::may_collide`].
    pub(super) async fn exchange(
        parts: Vec<Part>,
        by: Partitioning,
        may_collide: bool,
        pool: &Pool,
    ) -> Self {
        let may_collide = may_collide || parts.iter().any(|part| part.may_collide);
        let partitioning = by.clone();
        let split = async move |part: Part| {
            let rows = slices::concat(part.pieces).await;
            (
                count_samples(&rows).await,
                partitioning.split(rows.into_iter(), |row| &row.labels).await,
            )
        };

        let (samples, pieces): (Vec<_>, _) = pool.map(parts, split).await.into_iter().unzip();
        let parts = transpose(pieces).into_iter().map(|pieces| Part { pieces, may_collide });
        Self { parts: parts.collect(), by, samples: samples.into_iter().sum() }
    }
}

impl Operand {
    pub(super) async fn samples(&self) -> u64 {
        match self {
            Self::Whole(data) => data.samples().await,
            Self::Divided(divided) => divided.samples,
        }
    }

    pub(super) const fn partitioning(&self) -> Option<&Partitioning> {
        match self {
            Self::Whole(_) => None,
            Self::Divided(divided) => Some(&divided.by),
        }
    }

    pub(super) async fn copy(&mut self, pool: &Pool) -> Self {
        match self {
            Self::Whole(Data::Matrix(rows)) => {
                Self::Whole(Data::Matrix(copy_rows(rows, |row| row.values.len()).await))
            }
            Self::Whole(Data::Raw(rows)) => {
                Self::Whole(Data::Raw(copy_rows(rows, |row| row.values.len()).await))
            }
            Self::Whole(small) => Self::Whole(small.clone()),
            Self::Divided(Divided { parts, by, samples }) => {
                let twice = async |Part { pieces, may_collide }| {
                    let rows = slices::concat(pieces).await;
                    let copy = copy_rows(&rows, |row| row.values.len()).await;
                    (
                        Part { pieces: vec![rows], may_collide },
                        Part { pieces: vec![copy], may_collide },
                    )
                };
                let copies;
                (*parts, copies) = pool.map(std::mem::take(parts), twice).await.into_iter().unzip();
                Self::Divided(Divided { parts: copies, by: by.clone(), samples: *samples })
            }
        }
    }

    pub(super) async fn into_whole(self) -> Result<Data, QueryError> {
        match self {
            Self::Whole(data) => Ok(data),
            Self::Divided(divided) => divided.into_one().into_rows().await.map(Data::Matrix),
        }
    }

    /// The parts of a vector.
    pub(super) async fn into_parts(self, by: &Partitioning, pool: &Pool) -> Vec<Part> {
        match self {
            Self::Whole(data) => {
                let parts = by.split(data.into_rows().into_iter(), |row| &row.labels).await;
                parts.into_iter().map(Part::from).collect()
            }
            Self::Divided(divided) if divided.by == *by => divided.parts,
            Self::Divided(divided) => {
                Divided::exchange(divided.parts, by.clone(), false, pool).await.parts
            }
        }
    }
}
