//! Stores the samples of a scrape, through the same steps as the samples of any client.
//!
//! Series are written by their fingerprints alone. If the write path does not know a fingerprint,
//! the labels of that batch are computed again from the series' keys, and written too.

use crate::environment::Environment;
use crate::labeler::{LABELING_ITEMS, Labeler};
use m3_coordinator::rewrite::{Removed, Rewrite, Rewritten, Sender, Source};
use m3_coordinator::{BatchForm, Ingest, IngestRequest, Protocol};
use m3_formats::scrape::{Keys, PackedKeys, Values};
use m3_ha::{Deduplicator, PairLabels, Undecided};
use m3_io::in_slices;
use m3_metric::slices::Pace;
use m3_metric::{
    Fingerprint, Labels, STALE_NAN_BITS, Samples, SeriesExemplar, SeriesRef, Span, Timestamp,
    WriteBatch, WriteOutcome,
};
use m3_status::problems::Topic;
use std::rc::Rc;
use std::time::Duration;

/// A batch is written once it has this many series.
const BATCH_SERIES: usize = 8192;
/// A batch is written once it has this many bytes of labels.
const BATCH_BYTES: usize = 4 << 20;
/// How long a scrape's write waits for an HA pair to elect a replica. It is less than the default
/// query offset of rules, so that `up` is stored before rules read it.
const ELECTION_WAIT_MAX: Span = Span::from_s(10);

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Role {
    /// Dropped by metric relabeling.
    Dropped,
    /// Not stored, because it repeats an earlier series of the response, or its histogram has too
    /// many buckets.
    Skipped,
    /// Stored, and gets a stale marker when it ends. An `Untracked` series is stored, but gets
    /// none.
    Tracked,
    Untracked,
}

impl Role {
    pub(crate) const fn is_stored(self) -> bool {
        matches!(self, Self::Tracked | Self::Untracked)
    }
}

/// The series of one piece of a response. `ids` and `roles` have a row for each key, unless an
/// error or `sample_limit` has ended them early.
pub(crate) struct Part {
    pub labeler: Rc<Labeler>,
    pub keys: PackedKeys,
    pub ids: Vec<Fingerprint>,
    pub roles: Vec<Role>,
}

impl Part {
    pub(crate) fn new(labeler: &Rc<Labeler>, keys: &Keys, rows: usize) -> Self {
        Self {
            labeler: Rc::clone(labeler),
            keys: keys.pack(),
            ids: Vec::with_capacity(rows),
            roles: Vec::with_capacity(rows),
        }
    }
}

/// Samples of some series of a part.
pub(crate) struct Rows {
    part: Rc<Part>,
    /// The indexes of the rows, ascending. `None` selects all rows whose role is stored.
    selected: Option<Vec<usize>>,
    /// The sample values. `None` means that the rows get stale markers.
    values: Option<Rc<Values>>,
    /// Whether the series are new, so that they must be written with their labels.
    are_new: bool,
}

impl Rows {
    pub(crate) fn all(part: &Rc<Part>, values: Values) -> Self {
        Self {
            part: Rc::clone(part),
            selected: None,
            values: Some(Rc::new(values)),
            are_new: false,
        }
    }

    /// Stale markers for the series that have ended, if there are any.
    pub(crate) fn markers(
        part: &Rc<Part>,
        has_ended: impl Fn(&Fingerprint) -> bool,
    ) -> Option<Self> {
        let rows = (0..part.ids.len())
            .filter(|row| part.roles[*row] == Role::Tracked && has_ended(&part.ids[*row]));
        let rows = Some(Vec::from_iter(rows)).filter(|rows| !rows.is_empty())?;
        Some(Self { part: Rc::clone(part), selected: Some(rows), values: None, are_new: false })
    }

    /// Splits the rows into the new series, which need their labels, and the known series, which
    /// are written by their fingerprints.
    pub(crate) fn split(self, new_rows: Vec<usize>) -> [Self; 2] {
        let others = self.rows().filter(|row| new_rows.binary_search(row).is_err()).collect();
        let new = Self {
            part: Rc::clone(&self.part),
            selected: Some(new_rows),
            values: self.values.clone(),
            are_new: true,
        };
        [new, Self { selected: Some(others), ..self }]
    }

    fn rows(&self) -> impl Iterator<Item = usize> {
        let all = 0..if self.selected.is_none() { self.part.roles.len() } else { 0 };
        all.filter(|row| self.part.roles[*row].is_stored())
            .chain(self.selected.iter().flatten().copied())
    }

    /// For tests: the metric name of each row, prefixed with `+` if the series is new and with `-`
    /// if it gets a stale marker.
    #[cfg(test)]
    pub(crate) fn describe(&self) -> Vec<String> {
        let keys = self.part.keys.unpack();
        let keys = Vec::from_iter(keys.iter());
        let sign = match &self.values {
            None => "-",
            Some(_) if self.are_new => "+",
            Some(_) => "",
        };
        let describe = |row: usize| {
            let labels = self.part.labeler.labels(keys[row]).unwrap().unwrap();
            format!("{sign}{}", labels.get("__name__").unwrap())
        };
        self.rows().map(describe).collect()
    }

    /// Whether these are `up` and the `scrape_*` series.
    fn are_report(&self) -> bool {
        self.part.labeler.pool.is_none()
    }

    /// Whether these rows are `up` and the `scrape_*` series, and `up`, which comes first, is 1.
    fn report_success(&self) -> bool {
        self.are_report() && self.values.as_ref().is_some_and(|values| values.floats[0] == 1.0)
    }

    fn len(&self) -> usize {
        self.selected.as_ref().map_or(self.part.ids.len(), Vec::len)
    }

    /// The memory of these samples. The series' compressed names and labels (`keys`) and their
    /// fingerprints are shared by many scrapes, so they count only for the scrape in which they are
    /// new.
    fn memory_bytes(&self) -> usize {
        let own = match &self.values {
            _ if self.are_new => self.part.keys.memory_bytes() + size_of_val(&*self.part.ids),
            values => values.as_ref().map_or(0, |values| values.memory_bytes()),
        };
        size_of::<(Self, Values)>() + own + self.selected.as_deref().map_or(0, size_of_val)
    }

    #[inline]
    fn append(&self, row: usize, series: SeriesRef, time: Timestamp, batch: &mut WriteBatch) {
        batch.fingerprints.push(self.part.ids[row]);
        let Some(values) = &self.values else {
            return batch.append(series, time, f64::from_bits(STALE_NAN_BITS));
        };

        let time = values.time(row).unwrap_or(time);
        match values.histogram(row) {
            Some(histogram) => {
                assert!(batch.append_histogram(series, time, histogram), "a batch is small")
            }
            None => batch.append(series, time, values.floats[row]),
        }
    }
}

/// Which scraped series of HA pairs a write stores.
#[derive(Clone, Copy, PartialEq, Eq)]
enum OfPairs {
    /// The series of the elected replicas. The write fails if a pair has no elected replica yet.
    Elected,
    /// The series of the elected replicas. A pair without an elected replica is left out.
    Decided,
    None,
}

/// All that one scrape stores.
pub(crate) struct Scrape {
    pub time: Timestamp,
    pub rows: Vec<Rows>,
    pub exemplars: Vec<SeriesExemplar>,
}

impl Scrape {
    pub(crate) fn memory_bytes(&self) -> usize {
        let exemplars = self
            .exemplars
            .iter()
            .map(|one| one.series.as_bytes().len() + one.exemplar.memory_bytes());
        self.rows.iter().map(Rows::memory_bytes).chain(exemplars).sum()
    }

    /// Stores the scrape, stopping at the first batch that must be retried. Retrying the whole
    /// scrape is safe, since it writes the same samples again. `idle` is the expected time until
    /// the target's next write.
    pub(crate) async fn write(&self, env: &Environment, idle: Duration) -> WriteOutcome {
        // If the scrape has failed, its stale markers for the series of an HA pair are not stored,
        // because the pair's other replica continues those series.
        let is_up = self.rows.iter().any(Rows::report_success);
        let first =
            self.attempt(env, idle, if is_up { OfPairs::Elected } else { OfPairs::None }).await;
        let is_late = env.now() - self.time > ELECTION_WAIT_MAX;
        let Some(undecided) = first.undecided.filter(|_| is_late) else { return first.outcome };

        // No replica of the HA pair was elected in time, so the pair's series are dropped from this
        // scrape. Otherwise `up` and all later scrapes of the target would keep waiting for the
        // election.
        let node = &env.config().host.id;
        let text = format!("node {node} drops the scraped series of an HA pair: {undecided}");
        env.core.problems.note(Topic::Scraping, &format!("undecided on {node}"), text);
        Box::pin(self.attempt(env, idle, OfPairs::Decided)).await.outcome
    }

    async fn attempt<'a>(
        &'a self,
        env: &'a Environment,
        idle: Duration,
        of_pairs: OfPairs,
    ) -> Write<'a> {
        // If the target itself is a replica of an HA pair, its `up` bypasses deduplication.
        // Otherwise writing `up` would keep the replica elected while it is down.
        let report = || self.rows.iter().filter(|rows| rows.are_report());
        let is_replica = env.core.pairs.is_some() && {
            let pairs = PairLabels::new(&env.config().ha);
            report().any(|rows| pairs.find(&rows.part.labeler.target, &Labels::default()).is_some())
        };

        let source = Source { has_pairs: true, ..Source::default() };
        let request =
            IngestRequest { source, idle, has_fingerprints: true, ..IngestRequest::default() };
        let mut write = Write {
            env,
            request,
            time: self.time,
            exemplars: &self.exemplars,
            of_pairs,
            undecided: None,
            outcome: WriteOutcome::default(),
        };
        let all = self.rows.iter().filter(|rows| rows.len() > 0);
        let all = all.filter(|rows| !is_replica || !rows.are_report());
        let (new, known): (Vec<_>, Vec<_>) = all.partition(|rows| rows.are_new);
        if !new.is_empty() {
            Box::pin(write.with_labels(&new)).await;
        }

        let mut rest = &known[..];
        while !rest.is_empty() && !write.has_failed() {
            let count = rest.iter().map(|rows| rows.len()).sum::<usize>().min(BATCH_SERIES);
            let mut batch = WriteBatch {
                samples: Samples::with_capacity(count),
                fingerprints: Vec::with_capacity(count),
                ..WriteBatch::default()
            };
            let mut taken = 0;
            while let Some(rows) = rest.get(taken).filter(|_| !is_full(&batch)) {
                rows.rows().for_each(|row| {
                    rows.append(row, SeriesRef::labels(0, 0), self.time, &mut batch)
                });
                taken += 1;
            }

            if !write.store(batch, false).await {
                Box::pin(write.with_labels(&rest[..taken])).await;
            }
            rest = &rest[taken..];
        }

        // `up` and the `scrape_*` series are written again, exempt from the tenant's limits.
        // Without `up`, no alert would fire for the targets of a tenant that is at its limit.
        if is_replica || write.outcome.exceeds_tenant_limit || write.outcome.exhausted.count > 0 {
            write.request = IngestRequest { is_exempt: true, ..IngestRequest::default() };
            let exhausted = write.outcome.exhausted.count;
            Box::pin(write.with_labels(&Vec::from_iter(report()))).await;
            if write.outcome.exhausted.count > exhausted {
                report().for_each(|rows| write.note_missing_up(&rows.part.labeler.target));
            }
        }
        write
    }
}

fn is_full(batch: &WriteBatch) -> bool {
    batch.samples.len() >= BATCH_SERIES || batch.buffer.len() >= BATCH_BYTES
}

/// One attempt to store a scrape.
struct Write<'a> {
    env: &'a Environment,
    request: IngestRequest<'a>,
    time: Timestamp,
    /// The scrape's exemplars, which are written with the first batch.
    exemplars: &'a [SeriesExemplar],
    of_pairs: OfPairs,
    undecided: Option<Undecided>,
    outcome: WriteOutcome,
}

impl Write<'_> {
    const fn has_failed(&self) -> bool {
        self.outcome.retryable_count() > 0
    }

    /// Reports that `up` could not be stored. It is exempt from a tenant's limits, but not from the
    /// node's own limit on series.
    fn note_missing_up(&self, target: &Labels) {
        let node = &self.env.config().host.id;
        let text = format!(
            "node {node} cannot store up and the scrape_* series of the target {:.300}, so no alert \
             may show its failure: {}",
            target.quoted_id(),
            self.outcome.exhausted.last.as_deref().unwrap_or_default()
        );
        self.env.core.problems.note(Topic::Scraping, &format!("no up on {node}"), text);
    }

    async fn with_labels(&mut self, all: &[&Rows]) {
        // The concurrency is limited, because after a restart or an outage all targets write their
        // labels at once, and labels take much memory.
        let _permit = self.env.labeled_writes.acquire(1).await;
        let mut batch = WriteBatch::default();
        self.request.idle = Duration::ZERO;

        for rows in all {
            let keys = rows.part.keys.unpack();
            let keys = Vec::from_iter(keys.iter());
            let mut left = rows.rows().peekable();

            while left.peek().is_some() && !self.has_failed() {
                let fill = async {
                    let mut pace = Pace::default();
                    while let Some(row) = left.next_if(|_| !is_full(&batch)) {
                        // Relabeling has succeeded for this series before. It can still fail now,
                        // since the cost of a regular expression is limited and depends on its
                        // cache; the sample is then skipped.
                        if let Ok(Some(labels)) = rows.part.labeler.labels(keys[row]) {
                            let series = batch.series(&labels).expect("a batch is small");
                            rows.append(row, series, self.time, &mut batch);
                        }
                        pace.count(LABELING_ITEMS).await;
                    }
                };
                in_slices(fill).await;

                if is_full(&batch) {
                    self.store(std::mem::take(&mut batch), true).await;
                }
            }
        }

        if !batch.samples.is_empty() {
            self.store(batch, true).await;
        }
    }

    /// Writes one batch, and adds the result to `outcome`. Returns false if the batch names its
    /// series only by fingerprints (hashes of their labels) and some are unknown, so that it must
    /// be written again with labels.
    async fn store(&mut self, mut batch: WriteBatch, has_labels: bool) -> bool {
        let ingest = match self.env.core.coordinator.writer.admit(self.request).await {
            Ok(ingest) => ingest,
            Err(error) => {
                self.outcome.fail(error.to_string());
                return true;
            }
        };
        if !self.request.has_fingerprints {
            batch.fingerprints.clear();
        }
        for one in self.exemplars {
            batch.exemplars.push(one.series.clone(), one.exemplar.clone());
        }

        let pairs = self.env.core.pairs.as_deref();
        let protocol = Scraped { ingest: &ingest, pairs, of_pairs: self.of_pairs };
        let stored = match has_labels {
            true => Box::pin(ingest.store(batch, &protocol)).await.map(Some),
            false => ingest.store_known(batch, &protocol).await,
        };
        let mut stored = match stored {
            Ok(Some(stored)) => stored,
            Ok(None) => return false,
            Err(undecided) => {
                self.outcome.fail(undecided.to_string());
                self.undecided = Some(undecided);
                return true;
            }
        };
        pairs.inspect(|pairs| pairs.count(&stored.removed));

        let sent = std::mem::take(&mut self.exemplars).len() as u64;
        stored.response.counts.note_exemplars(sent, stored.exemplars);
        // A panic during a write may leave it half stored, so it must end the process.
        self.outcome += ingest
            .finish(stored.response, &stored.removed)
            .unwrap_or_else(|panicked| panic!("{panicked}"));
        // Only the first batch may wait to share an fsync with other writes. If each batch waited,
        // a large target would take a whole interval to store.
        self.request.idle = Duration::ZERO;
        true
    }
}

/// The steps of the write path that are specific to scrapes, which is the handling of HA pairs.
struct Scraped<'a> {
    ingest: &'a Ingest<'a>,
    pairs: Option<&'a dyn Deduplicator>,
    of_pairs: OfPairs,
}

impl Protocol for Scraped<'_> {
    type Error = Undecided;

    fn inspects(&self, rewrite: &Rewrite<'_>, senders: &[Sender]) -> bool {
        self.pairs.is_some_and(|pairs| pairs.inspects(self.ingest, rewrite, senders))
    }

    async fn deduplicate(
        &self,
        rewrite: &Rewrite<'_>,
        rewritten: Rewritten,
        batch: &mut WriteBatch,
        form: BatchForm,
    ) -> Result<Removed, Undecided> {
        match self.pairs {
            Some(_) if self.of_pairs == OfPairs::None => {
                let never = vec![Vec::new(); rewritten.senders().len()];
                Ok(rewritten.retain(batch, Some(&never)))
            }
            Some(pairs) => {
                let skips_undecided = self.of_pairs == OfPairs::Decided;
                let write = (self.ingest, rewrite);
                pairs.deduplicate(write, rewritten, batch, form, skips_undecided).await
            }
            None => Ok(rewritten.retain(batch, None)),
        }
    }

    fn recycle(&self, _batch: WriteBatch) {}
}
