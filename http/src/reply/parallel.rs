//! Writes and compresses the series of a large result on several cores (decision 0070).

use crate::gzip::Deflated;
use m3_metric::slices;
use m3_metric::value::Value;
use m3_query::Pool;

/// Writing a sample, and the labels of a series, in the cells by which a [`Pool`] measures work.
const SAMPLE_CELLS: usize = 12;
const LABELS_CELLS: usize = 200;
/// Less work than for so many parts gains too little time for the CPU that it costs.
const PARTS_MIN: usize = 3;

/// The cores that write one result, and what they have written.
pub struct Writers<'a> {
    pool: &'a Pool,
    parts: usize,
    is_compressed: bool,
    texts: Vec<String>,
    deflated: Vec<Deflated>,
}

impl<'a> Writers<'a> {
    /// `None` if one core should write the `value`.
    #[must_use]
    pub fn of(value: &Value, pool: &'a Pool, is_compressed: bool) -> Option<Self> {
        let cells = match value {
            Value::Scalar { .. } | Value::String { .. } => 0,
            Value::Vector(elements) => elements.len() * LABELS_CELLS,
            Value::Matrix(series) => {
                series.len()
                    * (LABELS_CELLS
                        + SAMPLE_CELLS * series.get(series.len() / 2)?.weight() as usize)
            }
        };
        let parts = pool.parts_for(cells);
        (parts >= PARTS_MIN).then(|| Self {
            pool,
            parts,
            is_compressed,
            texts: Vec::new(),
            deflated: Vec::new(),
        })
    }

    pub(super) const fn is_compressed(&self) -> bool {
        self.is_compressed
    }

    /// Takes the `body` so far, and follows it with a list. `write` appends some of its items, with
    /// commas between them. Returns the number of cores.
    pub(super) async fn push_list<T: Send + 'static>(
        &mut self,
        body: &mut String,
        items: Vec<T>,
        write: impl AsyncFnOnce(&mut String, Vec<T>) + Copy + Send + 'static,
    ) -> usize {
        let each = items.len().div_ceil(self.parts);
        let mut items = items.into_iter();
        let mut before = std::mem::replace(body, "]".to_owned()) + "[";
        let mut parts = Vec::new();
        while parts.is_empty() || items.len() > 0 {
            let some = slices::collect(items.by_ref().take(each)).await;
            parts.push((std::mem::replace(&mut before, ",".to_owned()), some));
        }

        let count = parts.len();
        let text = async move |(mut text, items): (String, Vec<T>)| {
            write(&mut text, items).await;
            text
        };
        if self.is_compressed {
            let deflate = async move |part| Deflated::of(text(part).await.as_bytes()).await;
            self.deflated = self.pool.map(parts, deflate).await;
        } else {
            self.texts = self.pool.map(parts, text).await;
        }
        count
    }

    /// The whole body, which ends with `rest`.
    pub(super) async fn finish(mut self, rest: String) -> Vec<u8> {
        if self.is_compressed {
            self.deflated.push(Deflated::of(rest.as_bytes()).await);
            return Deflated::join(self.deflated).await;
        }

        self.texts.push(rest);
        let mut body = String::new();
        slices::make_room(&mut body, self.texts.iter().map(String::len).sum()).await;
        for text in self.texts {
            slices::append(&mut body, &text).await;
            slices::pause().await;
        }
        body.into_bytes()
    }
}
