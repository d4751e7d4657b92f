//! Binary operators between vectors: pairs the series, then combines their samples.
//!
//! Series are paired once, by signature: the labels that matching looks at. Each signature is one
//! piece of work, whose rows are walked step by step. So the cost is proportional to cells, not to
//! pairs.

use crate::annotation::{Notes, Pos};
use crate::error::QueryError;
use crate::fold::{Grouping, Groups};
use crate::matrix::{ABSENT, Data, Row, Sample, is_absent, is_metadata, merge_equal, present};
use crate::operator::{BinaryOp, Cardinality, Matching};
use crate::text::label_set;
use crate::work::{Context, Pieces, ROW_CELLS};
use foldhash::quality::RandomState;
use m3_metric::{Labels, slices};
use std::collections::HashMap;

mod histogram;

pub(crate) use histogram::combine;

/// A binary operation in a plan.
#[derive(Clone, Debug, PartialEq)]
pub(crate) struct BinaryCall {
    pub(crate) op: BinaryOp,
    pub(crate) return_bool: bool,
    pub(crate) matching: Matching,
    pub(crate) steps: usize,
    pub(crate) pos: Pos,
    /// Whether the operation sees only some series of its `many` side. It then rejects duplicates
    /// of the `one` side even at steps where those have no sample, which may be a false error.
    pub(crate) is_partial: bool,
    /// Whether every core gets all series of [`Self::lookup_side`].
    pub(crate) is_broadcast: bool,
}

impl BinaryCall {
    /// The labels by which series are paired.
    pub(crate) fn signature(&self) -> Grouping {
        Grouping::new(&self.matching.labels, !self.matching.on)
    }

    /// The side in which each series of the other side is looked up by itself, if there is one.
    pub(crate) const fn lookup_side(&self) -> Option<usize> {
        match (self.op, self.matching.card) {
            _ if self.has_fill() => None,
            (BinaryOp::And | BinaryOp::Unless, _) | (_, Cardinality::ManyToOne) => Some(1),
            (_, Cardinality::OneToMany) => Some(0),
            _ => None,
        }
    }

    pub(crate) const fn has_fill(&self) -> bool {
        self.matching.fill_left.is_some() || self.matching.fill_right.is_some()
    }
}

/// Applies `op` to floats; a comparison returns the left value.
pub(crate) fn compute(op: BinaryOp, left: f64, right: f64) -> f64 {
    match op {
        BinaryOp::Add => left + right,
        BinaryOp::Sub => left - right,
        BinaryOp::Mul => left * right,
        BinaryOp::Div => left / right,
        BinaryOp::Mod => left % right,
        BinaryOp::Pow => left.powf(right),
        BinaryOp::Atan2 => left.atan2(right),
        _ => left,
    }
}

/// The value of `op` on two scalars, where a comparison gives 1 or 0.
pub(crate) fn of_scalars(op: BinaryOp, left: f64, right: f64) -> f64 {
    if !op.is_comparison() {
        return compute(op, left, right);
    }
    if holds(op, left, right) { 1.0 } else { 0.0 }
}

/// Whether a comparison holds; other operators always keep their result.
#[allow(clippy::float_cmp, reason = "PromQL compares floats exactly")]
pub(crate) fn holds(op: BinaryOp, left: f64, right: f64) -> bool {
    match op {
        BinaryOp::Eql => left == right,
        BinaryOp::Neq => left != right,
        BinaryOp::Gtr => left > right,
        BinaryOp::Lss => left < right,
        BinaryOp::Gte => left >= right,
        BinaryOp::Lte => left <= right,
        _ => true,
    }
}

/// Whether `op` changes the meaning of values, so that the metric name must be dropped.
pub(crate) const fn changes_meaning(op: BinaryOp) -> bool {
    !op.is_comparison() && !op.is_set() && !op.is_trim()
}

/// Evaluates an operation between two vectors.
pub(crate) async fn evaluate(
    call: &BinaryCall,
    left: Vec<Row>,
    right: Vec<Row>,
    cx: &mut Context,
) -> Result<Data, QueryError> {
    let mut signatures = Groups::default();
    let mut signature = Vec::new();
    let matching = call.signature();
    let mut members: Vec<[Vec<usize>; 2]> = Vec::new();
    for (side, rows) in [&left, &right].into_iter().enumerate() {
        for (i, row) in rows.iter().enumerate() {
            cx.spend(2 * ROW_CELLS).await;
            signatures.reserve(1).await;
            matching.select(row.labels.as_bytes(), &mut signature);
            let at = signatures.number(&signature);
            if at == members.len() {
                members.push(Default::default());
            }
            members[at][side].push(i);
        }
    }

    let signatures = signatures.into_labels().await;
    let join = Join { call: call.clone(), left, right, members, signatures };
    if call.op.is_set() {
        SetTask { join }.run(cx).await
    } else {
        ArithmeticTask::new(join, cx).await.run(cx).await
    }
}

/// The rows of both sides, and the signature of each.
struct Join {
    call: BinaryCall,
    left: Vec<Row>,
    right: Vec<Row>,
    members: Vec<[Vec<usize>; 2]>,
    signatures: Vec<Labels>,
}

impl Join {
    /// For each step, whether an arithmetic operation has anything to do.
    async fn active_steps(&self, cx: &mut Context) -> Vec<bool> {
        let steps = self.call.steps;
        if self.call.is_partial {
            return vec![true; steps];
        }

        let mut any = [vec![false; steps], vec![false; steps]];
        for (side, rows) in [&self.left, &self.right].into_iter().enumerate() {
            for row in rows {
                row.samples().for_each(|(step, _)| any[side][step] = true);
                cx.spend(row.values.len() + ROW_CELLS).await;
            }
        }

        let fills = self.call.has_fill();
        (0..steps)
            .map(|s| if fills { any[0][s] || any[1][s] } else { any[0][s] && any[1][s] })
            .collect()
    }
}

/// `and`, `or` and `unless`, which remove samples from the rows in place.
struct SetTask {
    join: Join,
}

impl SetTask {
    /// For each step, whether any row of `side` has a sample.
    async fn presence(&self, index: usize, side: usize, cx: &mut Context) -> Vec<bool> {
        let rows = if side == 0 { &self.join.left } else { &self.join.right };
        let mut found = vec![false; self.join.call.steps];
        for &row in &self.join.members[index][side] {
            rows[row].samples().for_each(|(step, _)| found[step] = true);
            cx.spend(rows[row].values.len() + ROW_CELLS).await;
        }
        found
    }
}

impl Pieces for SetTask {
    fn count(&self) -> usize {
        self.join.members.len()
    }

    async fn piece(&mut self, index: usize, cx: &mut Context) -> Result<usize, QueryError> {
        let op = self.join.call.op;
        let other = self.presence(index, if op == BinaryOp::Or { 0 } else { 1 }, cx).await;
        let [left, right] = std::mem::take(&mut self.join.members[index]);
        let (rows, members) = match op {
            BinaryOp::Or => (&mut self.join.right, right),
            _ => (&mut self.join.left, left),
        };

        for at in members {
            cx.spend(rows[at].values.len() + ROW_CELLS).await;
            rows[at].retain(|step| other[step] == (op == BinaryOp::And));
        }
        Ok(self.join.call.steps)
    }

    async fn finish(&mut self, _: &mut Context) -> Result<Data, QueryError> {
        let Join { call, left, right, signatures, .. } = &mut self.join;
        slices::drop_all(signatures.drain(..)).await;
        if call.op != BinaryOp::Or {
            slices::drop_all(right.drain(..)).await;
        }

        let rows = left.drain(..).chain(right.drain(..));
        let rows = slices::filter_map(rows, |row| (!row.is_empty()).then_some(row)).await;
        merge_equal(rows).await.map(Data::Matrix)
    }
}

/// Arithmetic and comparisons. Several series of the `many` side may match the same series.
struct ArithmeticTask {
    call: BinaryCall,
    swapped: bool,
    many: Vec<Row>,
    one: Vec<Row>,
    members: Vec<[Vec<usize>; 2]>,
    signatures: Vec<Labels>,
    /// The steps at which there is anything to do.
    active: Vec<bool>,
    checked: bool,
    /// Rows by labels, with their positions in the result.
    out: Vec<(usize, Row)>,
    index: HashMap<Labels, usize, RandomState>,
    matched: Vec<u32>,
    /// Whether samples may be histograms.
    is_mixed: bool,
    delays_names: bool,
    notes: Notes,
}

/// A matched series, with the output row for each combination of labels.
#[derive(Clone, Copy, PartialEq, Eq)]
struct MatchedRow {
    one: Option<usize>,
    out: usize,
}

impl ArithmeticTask {
    async fn new(join: Join, cx: &mut Context) -> Self {
        let swapped = join.call.matching.card == Cardinality::OneToMany;
        let active = join.active_steps(cx).await;
        let is_mixed = join.call.op.is_trim()
            || join.left.iter().chain(&join.right).any(|row| !row.histograms.is_empty());
        let (many, one) = if swapped { (join.right, join.left) } else { (join.left, join.right) };
        let mut members = join.members;
        if swapped {
            members.iter_mut().for_each(|m| m.swap(0, 1));
        }

        // Either would be copied at once if it grew.
        let out = Vec::with_capacity(many.len());
        let index = HashMap::with_capacity_and_hasher(many.len(), RandomState::default());
        Self {
            call: join.call,
            swapped,
            many,
            one,
            members,
            signatures: join.signatures,
            active,
            checked: false,
            out,
            index,
            matched: Vec::new(),
            is_mixed,
            delays_names: false,
            notes: Notes::default(),
        }
    }

    /// Fails if two series of the `one` side have the same signature at some step. Reports the
    /// first such pair.
    async fn check_one_side(&self, cx: &mut Context) -> Result<(), QueryError> {
        let mut found: Option<(usize, usize, usize, usize)> = None;
        for (signature, [_, one]) in self.members.iter().enumerate() {
            if one.len() < 2 {
                continue;
            }
            cx.spend(one.len() * self.call.steps).await;
            for step in (0..self.call.steps).filter(|s| self.active[*s]) {
                let mut rows = one.iter().filter(|r| !is_absent(self.one[**r].at(step)));
                if let (Some(&a), Some(&b)) = (rows.next(), rows.next()) {
                    let candidate = (step, b, a, signature);
                    found = Some(found.map_or(candidate, |f| f.min(candidate)));
                    break;
                }
            }
        }

        let Some((_, b, a, signature)) = found else { return Ok(()) };
        let a = label_set(&self.one[a].labels);
        let b = label_set(&self.one[b].labels);
        let (first, second) = if a <= b { (a, b) } else { (b, a) };
        let side = if self.swapped { "left" } else { "right" };
        let group = label_set(&self.signatures[signature]);
        Err(QueryError::Execution(format!(
            "found duplicate series for the match group {group} on the {side} hand-side of the \
             operation: [{first}, {second}];many-to-many matching not allowed: matching labels \
             must be unique on one side"
        )))
    }

    fn result_labels(&self, many: &Labels, one: &Labels) -> Labels {
        let matching = &self.call.matching;
        let drop_name =
            self.call.return_bool && !self.delays_names || changes_meaning(self.call.op);
        let one_to_one = matching.card == Cardinality::OneToOne;
        let kept = many.filtered(|name| {
            let listed = matching.labels.iter().any(|l| l == name);
            !(drop_name && is_metadata(name)) && (!one_to_one || listed == matching.on)
        });
        if matching.include.is_empty() {
            return kept;
        }

        let mut builder = kept.to_builder();
        for name in &matching.include {
            builder.set(name, one.get(name).unwrap_or_default());
        }

        builder.finish()
    }

    /// Whether a result's name is still to be dropped, given whether that of the `many` side is.
    const fn drops_name(&self, many: bool) -> bool {
        let keeps_meaning = !changes_meaning(self.call.op);
        self.delays_names && keeps_meaning && (self.call.return_bool || many)
    }

    fn output(&mut self, labels: Labels, position: usize, drops_name: bool) -> usize {
        if let Some(&at) = self.index.get(&labels) {
            return at;
        }
        let at = self.out.len();
        self.index.insert(labels.clone(), at);
        self.out.push((position, Row { drops_name, ..Row::new(labels) }));
        at
    }

    /// Stores a result in its row; steps may come in any order.
    #[inline]
    fn store(&mut self, out: usize, step: usize, value: f64) -> Result<(), QueryError> {
        let row = &mut self.out[out].1;
        if row.values.is_empty() || step >= row.span().end {
            row.push(step, value);
            return Ok(());
        }

        if step < row.first {
            let missing = row.first - step;
            row.values.splice(0..0, std::iter::repeat_n(ABSENT, missing));
            row.first = step;
        }

        let cell = &mut row.values[step - row.first];
        if !is_absent(*cell) {
            return Err(QueryError::same_labelset());
        }

        *cell = present(value);
        Ok(())
    }

    fn combine(&self, many: f64, one: f64) -> Option<f64> {
        let (left, right) = if self.swapped { (one, many) } else { (many, one) };
        let kept = holds(self.call.op, left, right);
        if self.call.return_bool {
            return Some(if kept { 1.0 } else { 0.0 });
        }
        kept.then(|| compute(self.call.op, left, right))
    }

    /// Combines a pair of which one may be a histogram.
    fn combine_mixed(
        &mut self,
        seen: &mut MatchedSteps,
        out: usize,
        step: usize,
        many: &Sample,
        one: &Sample,
    ) -> Result<(), QueryError> {
        let (left, right) = if self.swapped { (one, many) } else { (many, one) };
        let Some((result, holds)) = combine(self.call.op, left, right, &mut self.notes) else {
            return Ok(());
        };

        self.note(seen, step, out)?;
        match result {
            _ if self.call.return_bool => self.store(out, step, if holds { 1.0 } else { 0.0 }),
            _ if !holds => Ok(()),
            Sample::Float(value) => self.store(out, step, value),
            Sample::Histogram(histogram) => {
                self.store(out, step, 0.0)?;
                self.out[out].1.set_histogram(step, histogram);
                Ok(())
            }
        }
    }

    /// Records that a pair was combined; fails if the pairing is not unique.
    #[inline]
    fn note(&mut self, seen: &mut MatchedSteps, step: usize, out: usize) -> Result<(), QueryError> {
        if self.call.matching.card == Cardinality::OneToOne {
            if self.matched[step] > 0 {
                return Err(QueryError::Execution(
                    "multiple matches for labels: many-to-one matching must be explicit \
                     (group_left/group_right)"
                        .to_owned(),
                ));
            }
        } else if !seen.insert(out, step) {
            return Err(QueryError::Execution(
                "multiple matches for labels: grouping labels must ensure unique matches"
                    .to_owned(),
            ));
        }

        self.matched[step] += 1;
        Ok(())
    }

    /// Combines row `at` of the `many` side with the rows that it matches.
    fn combine_many(
        &mut self,
        index: usize,
        at: usize,
        partner_at: &[Option<usize>],
        seen: &mut MatchedSteps,
    ) -> Result<(), QueryError> {
        let fill = self.call.matching.fill_right;
        let row = std::mem::take(&mut self.many[at]);
        let mut partner: Option<MatchedRow> = None;

        for (step, value) in row.samples() {
            if !self.active[step] {
                continue;
            }

            let one = partner_at[step];
            let other = match (one, fill) {
                (Some(one), _) => self.one[one].at(step),
                (None, Some(fill)) => fill,
                (None, None) => continue,
            };

            let out = match partner {
                Some(p) if p.one == one => p.out,
                _ => {
                    let other = one.map_or(&self.signatures[index], |o| &self.one[o].labels);
                    let labels = self.result_labels(&row.labels, other);
                    let out = self.output(labels, at, self.drops_name(row.drops_name));
                    if partner.is_none() && !self.call.op.is_comparison() {
                        self.out[out].1.values.reserve(row.span().end - step);
                    }
                    partner = Some(MatchedRow { one, out });
                    out
                }
            };

            if self.is_mixed {
                let many = row.sample(step, value);
                let one = one.map(|one| self.one[one].sample(step, other));
                let one = one.unwrap_or(Sample::Float(other));
                self.combine_mixed(seen, out, step, &many, &one)?;
                continue;
            }

            self.note(seen, step, out)?;
            if let Some(result) = self.combine(value, other) {
                self.store(out, step, result)?;
            }
        }

        Ok(())
    }

    /// Combines the unmatched rows of the `one` side with the fill value of the other.
    fn fill_many(
        &mut self,
        index: usize,
        fill: f64,
        seen: &mut MatchedSteps,
    ) -> Result<(), QueryError> {
        for at in self.members[index][1].clone() {
            let labels = self.result_labels(&self.signatures[index], &self.one[at].labels);
            let drops_name = self.drops_name(false);
            let out = self.output(labels, self.many.len() + at, drops_name);
            let row = self.one[at].clone();

            for (step, value) in row.samples() {
                if self.matched[step] > 0 {
                    continue;
                }
                if self.is_mixed {
                    let many = Sample::Float(fill);
                    let one = row.sample(step, value);
                    self.combine_mixed(seen, out, step, &many, &one)?;
                    continue;
                }

                self.note(seen, step, out)?;
                if let Some(result) = self.combine(fill, value) {
                    self.store(out, step, result)?;
                }
            }
        }
        Ok(())
    }
}

/// Which output rows were matched, and at which steps, for the current signature.
#[derive(Default)]
struct MatchedSteps {
    steps: usize,
    /// The index of each row in `marks`.
    rows: HashMap<usize, usize, RandomState>,
    /// The entry of `rows` that was used last. A row's steps come one after the other.
    last: Option<(usize, usize)>,
    marks: Vec<Vec<bool>>,
}

impl MatchedSteps {
    #[inline]
    fn insert(&mut self, out: usize, step: usize) -> bool {
        let at = match self.last {
            Some((last, at)) if last == out => at,
            _ => self.find(out),
        };
        !std::mem::replace(&mut self.marks[at][step], true)
    }

    fn find(&mut self, out: usize) -> usize {
        let at = *self.rows.entry(out).or_insert(self.marks.len());
        if at == self.marks.len() {
            self.marks.push(vec![false; self.steps]);
        }
        self.last = Some((out, at));
        at
    }
}

impl Pieces for ArithmeticTask {
    fn count(&self) -> usize {
        self.members.len()
    }

    async fn piece(&mut self, index: usize, cx: &mut Context) -> Result<usize, QueryError> {
        self.delays_names = cx.delays_names;
        if !self.checked {
            self.check_one_side(cx).await?;
            self.checked = true;
        }

        let steps = self.call.steps;
        let matching = &self.call.matching;
        let fill_many = matching.fill_left;
        let [many, one] = &self.members[index];
        let cost = (one.len() + 1) * steps;
        if (many.is_empty() && fill_many.is_none())
            || (one.is_empty() && matching.fill_right.is_none())
        {
            return Ok(1);
        }

        let mut partner_at = vec![None; steps];
        for &row in one {
            self.one[row].samples().for_each(|(step, _)| partner_at[step] = Some(row));
        }

        self.matched.clear();
        self.matched.resize(steps, 0);

        let mut seen = MatchedSteps { steps, ..MatchedSteps::default() };
        for at in std::mem::take(&mut self.members[index][0]) {
            self.combine_many(index, at, &partner_at, &mut seen)?;
            cx.spend(steps + 4 * ROW_CELLS).await;
        }
        if let Some(fill) = fill_many {
            self.fill_many(index, fill, &mut seen)?;
        }
        slices::drop_all(seen.rows).await;
        Ok(cost)
    }

    async fn finish(&mut self, cx: &mut Context) -> Result<Data, QueryError> {
        cx.annotations.note(self.notes, self.call.op.symbol(), self.call.pos);
        slices::drop_all(self.many.drain(..).chain(self.one.drain(..))).await;
        slices::drop_all(self.members.drain(..).zip(self.signatures.drain(..))).await;
        slices::drop_all(self.index.drain()).await;

        slices::sort_by(&mut self.out, |a, b| a.0.cmp(&b.0)).await;
        let rows =
            slices::filter_map(self.out.drain(..), |(_, row)| (!row.is_empty()).then_some(row));
        Ok(Data::Matrix(rows.await))
    }
}

#[cfg(test)]
mod tests;
