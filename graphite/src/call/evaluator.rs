//! The state of one request while its targets are evaluated: what it has used, and its fetches.
//!
//! Memory is accounted like a stack. Whatever a call reserves is released when it ends, and its
//! result is reserved instead, so a function never has to release anything.

use super::Call;
use super::bind::{Lookup, Node, Operand, Source, Value, bind};
use crate::error::{Result, check};
use crate::limits::{CALLS, DEPTH, FETCHES, NAME_BYTES, WORK};
use crate::series::{Grid, Range, Series, SeriesList};
use crate::settings::{Request, Settings};
use crate::storage::{Fetch, Fetched, LocalFuture, Output, Row, Storage};
use crate::syntax;
use foldhash::HashMap;
use m3_metric::go_regex::Budget;
use m3_metric::slices;
use std::cell::{Cell, RefCell, RefMut};
use std::sync::Arc;

/// About a quarter of a millisecond.
const WORK_PER_YIELD: usize = 200_000;

/// Handling a series costs as much as this many points, even if it has none.
pub(super) const WORK_PER_SERIES: usize = 200;

/// Parsing a byte of a target costs as much as this many points.
const WORK_PER_TARGET_BYTE: usize = 100;

/// The memory of a checked target, which is mostly nodes of a tree.
const BYTES_PER_TARGET_BYTE: usize = 32;

pub(crate) struct Evaluator<'a> {
    pub(super) storage: &'a dyn Storage,
    settings: &'a Settings,
    pub(super) request: &'a Request,
    pub(super) lookup: Lookup,
    /// The request's, until `setXFilesFactor` changes it.
    pub(super) x_files_factor: Cell<f64>,
    /// The totals of `stacked`, which carry over from one target to the next.
    stacks: RefCell<HashMap<String, Vec<f64>>>,
    syntax: syntax::Options,
    calls: Cell<usize>,
    fetches: Cell<usize>,
    work: Cell<usize>,
    /// Without the cache.
    held_bytes: Cell<usize>,
    cached_bytes: Cell<usize>,
    /// By the text of the selection.
    cache: RefCell<HashMap<Arc<str>, Uses>>,
}

/// Results are copied into the cache only for a selection that may be fetched again.
#[derive(Default)]
struct Uses {
    count: usize,
    results: Vec<(Range, Output, Fetched)>,
}

impl<'a> Evaluator<'a> {
    pub(crate) fn new(
        storage: &'a dyn Storage,
        settings: &'a Settings,
        request: &'a Request,
        lookup: Lookup,
    ) -> Self {
        let template = request.template.clone();
        Self {
            storage,
            settings,
            request,
            lookup,
            x_files_factor: Cell::new(request.x_files_factor),
            syntax: syntax::Options { escape_all: settings.escape_all, template },
            stacks: RefCell::default(),
            calls: Cell::new(0),
            fetches: Cell::new(0),
            work: Cell::new(0),
            held_bytes: Cell::new(0),
            cached_bytes: Cell::new(0),
            cache: RefCell::default(),
        }
    }

    /// Parses and checks a target. One that a function generates may come again, so its fetches are
    /// always cached.
    pub(crate) async fn compile(&self, target: &str, is_generated: bool) -> Result<Operand> {
        if is_generated {
            check(&NAME_BYTES, target.len())?;
        }
        self.work(target.len() * WORK_PER_TARGET_BYTE).await?;
        self.reserve_cached(target.len() * BYTES_PER_TARGET_BYTE)?;

        let compile = || bind(&syntax::parse(target, &self.syntax)?, self.lookup);
        let Value::Series(operand) = compile().map_err(|error| error.in_target(target))? else {
            unreachable!("a target is a path or a call");
        };

        let mut bytes = 0;
        let mut work = 0;
        operand.for_each_source(&mut |source| {
            let mut cache = self.cache.borrow_mut();
            cache.entry(source.text.clone()).or_default().count += 1 + usize::from(is_generated);
            if let Some(filter) = &source.filter {
                bytes += filter.cost().bytes();
                work += filter.cost().work();
            }
        });

        self.reserve_cached(bytes)?;
        self.work(work).await?;
        Ok(operand)
    }

    /// `depth` is the number of calls around the operand.
    pub(crate) fn evaluate<'b>(
        &'b self,
        operand: &'b Operand,
        range: Range,
        depth: usize,
    ) -> LocalFuture<'b, Result<SeriesList>> {
        Box::pin(async move {
            let held_before = self.held_bytes.get();
            let list = match &operand.0 {
                Node::Path(source) => self.select(source, range).await?,
                Node::Given(list) => list.clone(),
                Node::Call(bound) => {
                    check(&DEPTH, depth + 1)?;
                    check(&CALLS, add(&self.calls, 1))?;
                    let call = Call { evaluator: self, bound, range, depth: depth + 1 };
                    (bound.function.run)(&call).await?
                }
            };

            for series in &list.series {
                check(&NAME_BYTES, series.name.len())?;
            }

            self.resize(self.held_bytes.get(), held_before + list.bytes())?;
            self.work((list.series.len() + 1) * WORK_PER_SERIES).await?;
            Ok(list)
        })
    }

    /// Counts work in points, and yields after enough of it.
    pub(crate) async fn work(&self, points: usize) -> Result<()> {
        let before = self.work.get();
        let after = add(&self.work, points);
        check(&WORK, after)?;
        if before / WORK_PER_YIELD != after / WORK_PER_YIELD {
            self.storage.yield_now().await?;
        }
        Ok(())
    }

    /// Accounts for something that took `before` bytes and now takes `after`.
    pub(crate) fn resize(&self, before: usize, after: usize) -> Result<()> {
        if after > before {
            self.storage.reserve(after - before)?;
            add(&self.held_bytes, after - before);
        } else {
            self.release(before - after);
        }
        Ok(())
    }

    pub(super) fn release(&self, bytes: usize) {
        let bytes = bytes.min(self.held_bytes.get());
        self.storage.release(bytes);
        self.held_bytes.set(self.held_bytes.get() - bytes);
    }

    pub(super) fn held_bytes(&self) -> usize {
        self.held_bytes.get()
    }

    fn reserve_cached(&self, bytes: usize) -> Result<()> {
        self.storage.reserve(bytes)?;
        add(&self.cached_bytes, bytes);
        Ok(())
    }

    pub(super) fn stack(&self, name: &str, count: usize) -> Result<RefMut<'_, [f64]>> {
        let stacks = self.stacks.borrow_mut();
        let mut totals = RefMut::map(stacks, |stacks| stacks.entry(name.to_owned()).or_default());
        if count > totals.len() {
            self.reserve_cached((count - totals.len()) * size_of::<f64>())?;
            totals.resize(count, 0.0);
        }
        Ok(RefMut::map(totals, Vec::as_mut_slice))
    }

    pub(super) fn step_ms(&self, range: Range) -> Result<i64> {
        self.storage.step_ms(self.settings.read_range(range))
    }

    pub(super) fn grid(&self, range: Range, step_ms: i64) -> Result<Grid> {
        self.settings.grid(range, step_ms)
    }

    pub(super) async fn fetch(
        &self,
        source: &Source,
        range: Range,
        output: Output,
    ) -> Result<Fetched> {
        check(&FETCHES, add(&self.fetches, 1))?;
        let fetched = match self.cached(source, range, &output)? {
            Some(fetched) => fetched,
            None => {
                let fetch = Fetch {
                    selection: &source.selection,
                    range: self.settings.read_range(range),
                    grid: &|step_ms| self.grid(range, step_ms),
                    output,
                };
                let fetched = self.storage.fetch(&fetch).await?;
                self.resize(0, bytes(&fetched))?;
                self.keep(source, range, fetch.output, &fetched)?;
                fetched
            }
        };

        self.work(bytes(&fetched) / size_of::<f64>()).await?;
        Ok(fetched)
    }

    /// A copy of an earlier result. Series serve every output, as they do when storage declines.
    fn cached(&self, source: &Source, range: Range, output: &Output) -> Result<Option<Fetched>> {
        let cache = self.cache.borrow();
        let mut results = cache.get(&source.text).into_iter().flat_map(|uses| &uses.results);
        let Some((.., fetched)) = results.find(|(its_range, its_output, _)| {
            *its_range == range && (its_output == output || *its_output == Output::Series)
        }) else {
            return Ok(None);
        };
        if let (Output::Labels, Fetched::Series(rows)) = (output, fetched) {
            let bare = |row: &Row| Row { labels: row.labels.clone(), values: Vec::new(), ..*row };
            let fetched = Fetched::Series(rows.iter().map(bare).collect());
            self.resize(0, bytes(&fetched))?;
            return Ok(Some(fetched));
        }

        self.resize(0, bytes(fetched))?;
        Ok(Some(fetched.clone()))
    }

    fn keep(&self, source: &Source, range: Range, output: Output, fetched: &Fetched) -> Result<()> {
        let mut cache = self.cache.borrow_mut();
        if let Some(uses) = cache.get_mut(&source.text).filter(|uses| uses.count > 1) {
            self.reserve_cached(bytes(fetched))?;
            let output = match (output, fetched) {
                (Output::Groups { .. }, Fetched::Series(_)) => Output::Series,
                (output, _) => output,
            };
            uses.results.push((range, output, fetched.clone()));
        }
        Ok(())
    }

    /// The series of `source`, in the order of their names.
    pub(super) async fn select(&self, source: &Source, range: Range) -> Result<SeriesList> {
        let rows = self.fetch(source, range, Output::Series).await?.into_rows();
        self.name_rows(source, rows).await
    }

    pub(super) async fn name_rows(&self, source: &Source, rows: Vec<Row>) -> Result<SeriesList> {
        let mut list = SeriesList::from(Vec::with_capacity(rows.len()));
        let budget = Budget::default();
        for row in rows {
            self.work(WORK_PER_SERIES + budget.refill()).await?;
            let mut series = self.stored(source, &row);
            let name = series.tags.get("name").unwrap_or("");
            if source.filter.as_ref().map_or(Ok(true), |filter| filter.accepts(name, &budget))? {
                self.resize(0, series.bytes())?;
                series.values = row.values;
                list.series.push(series);
            }
        }

        self.storage
            .in_slices(slices::sort_by(&mut list.series, |a, b| a.name.cmp(&b.name)))
            .await?;
        Ok(list)
    }

    /// The series of a row, without its values.
    pub(super) fn stored(&self, source: &Source, row: &Row) -> Series {
        Series {
            path_expression: source.text.clone(),
            start_ms: row.start_ms,
            step_ms: row.step_ms,
            x_files_factor: self.x_files_factor.get(),
            ..Series::from_labels(&row.labels)
        }
    }
}

impl Drop for Evaluator<'_> {
    /// The results stay reserved, since the response is yet to be written.
    fn drop(&mut self) {
        self.storage.release(self.cached_bytes.get());
    }
}

/// Returns the new total.
fn add(total: &Cell<usize>, amount: usize) -> usize {
    total.set(total.get().saturating_add(amount));
    total.get()
}

fn bytes((Fetched::Series(rows) | Fetched::Groups(rows)): &Fetched) -> usize {
    let bytes = |row: &Row| size_of::<Row>() + row.labels.as_bytes().len() + 8 * row.values.len();
    rows.iter().map(bytes).sum()
}
