//! The request by which a site has another one evaluate fragments, and the response.
//!
//! The request has the query's text and parameters, and a digest of each fragment. The receiver
//! plans the query itself, so it evaluates nothing that a client could not ask for. It declines if
//! its fragments differ, or if it does not know the version, and is then asked for raw series.
//!
//! Both messages begin with the version. A response with nothing else declines.

use crate::CoordinatorError;
use crate::request::{Limited, Notes};
use crate::restriction::restrict;
use m3_dbnode::trace::FragmentSteps;
use m3_graphite::limits::POINTS;
use m3_metric::Matcher;
use m3_metric::fetch::FetchStats;
use m3_metric::limits::{QUERY_BYTES_MAX, QUERY_POINTS_PER_SERIES_MAX};
use m3_metric::time::{TIME_MS_MAX, TIME_MS_MIN};
use m3_metric::wire::{Reader, Wire, WireError, record, write_inner_in_slices};
use m3_query::{Fragment, Partial, Plan, QueryParams, StepQuery, promql};

/// Raise it when the encoding changes, or the meaning of a fragment or partial.
const VERSION: u8 = 1;
/// Follows a request for a text if [`QueryParams::keeps_metric_names`] is set.
const KEEPS_METRIC_NAMES: u8 = 1;
/// The most memory that a decoded request may take.
const REQUEST_BYTES_MAX: usize = 4 << 20;
/// Statistics are cut to this, so that their sums do not overflow.
const COUNT_MAX: u64 = 1 << 48;

/// Evaluate some fragments of a query.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct FragmentsRequest {
    /// PromQL.
    pub text: String,
    /// A fetch for Graphite, in place of the text. It comes last, and only if there is one.
    pub steps: Option<StepQuery>,
    pub params: QueryParams,
    /// Added to every selector: the caller's restriction, and what the receiver owns.
    pub matchers: Vec<Matcher>,
    /// The labels that are removed from all series.
    pub strip: Vec<String>,
    pub counts_samples: bool,
    /// The length in milliseconds to which the range of each fragment is cut.
    pub range_max_ms: Option<i64>,
    pub is_traced: bool,
    /// The numbers of the fragments, ascending, each with its digest.
    pub fragments: Vec<(usize, u32)>,
}

record!(FragmentsRequest {
    text,
    params,
    matchers,
    strip,
    counts_samples,
    range_max_ms,
    is_traced,
    fragments
} not sent: steps);

impl FragmentsRequest {
    #[must_use]
    pub fn encode(&self) -> Vec<u8> {
        let mut out = vec![VERSION];
        self.write(&mut out);
        self.steps.iter().for_each(|steps| steps.write(&mut out));
        if self.steps.is_none() && self.params.keeps_metric_names {
            // It comes last, so a release without it plans other fragments, and declines.
            out.push(KEEPS_METRIC_NAMES);
        }
        out
    }

    /// Reads what [`Self::encode`] wrote; `None` if it has another version.
    ///
    /// # Errors
    /// The bytes are no request, or it has parameters that no query may have.
    pub fn decode(bytes: &[u8]) -> Result<Option<Self>, WireError> {
        let mut from = Reader::new(bytes, REQUEST_BYTES_MAX);
        if u8::read(&mut from)? != VERSION {
            return Ok(None);
        }

        let mut request = Self::read(&mut from)?;
        if request.text.is_empty() && !from.is_empty() {
            request.steps = Some(Wire::read(&mut from)?);
        } else if !from.is_empty() {
            request.params.keeps_metric_names = u8::read(&mut from)? == KEEPS_METRIC_NAMES;
        }

        let QueryParams { start_ms, end_ms, step_ms, lookback_ms, default_step_ms, .. } =
            request.params;
        let checks = [
            (request.text.len() <= QUERY_BYTES_MAX, "the query is too long"),
            (TIME_MS_MIN <= start_ms && start_ms <= end_ms && end_ms <= TIME_MS_MAX, "time range"),
            (step_ms > 0 && default_step_ms > 0, "step"),
            (
                end_ms.saturating_sub(start_ms) / step_ms.max(1) <= QUERY_POINTS_PER_SERIES_MAX,
                "too many steps",
            ),
            (lookback_ms >= 0 && request.range_max_ms.is_none_or(|ms| ms > 0), "duration"),
            (request.fragments.is_sorted_by(|a, b| a.0 < b.0), "numbers of fragments"),
            (request.steps.as_ref().is_none_or(has_valid_grid), "steps"),
        ];

        match checks.into_iter().find(|(holds, _)| !holds) {
            Some((_, what)) => Err(WireError::Malformed(what)),
            None => Ok(Some(request)),
        }
    }

    /// Plans the query as its sender did, for at most `samples_max` samples; `None` if that gives
    /// other fragments.
    ///
    /// # Errors
    /// The query is not valid.
    pub fn plan(&self, samples_max: u64) -> Result<Option<Plan>, CoordinatorError> {
        let samples_max = samples_max.min(self.params.samples_max);
        let mut plan = if let Some(steps) = &self.steps {
            steps.plan(samples_max)
        } else {
            // A later release may know more of PromQL.
            let Ok(expr) = promql::parse(&self.text) else { return Ok(None) };
            promql::plan(expr, QueryParams { samples_max, ..self.params.clone() })?
        };

        restrict(&mut plan, &self.matchers, &self.strip)?;
        if self.counts_samples {
            plan.count_samples();
        }
        if let Some(most_ms) = self.range_max_ms {
            plan.cut_range(most_ms);
        }

        let is_same = |(at, digest): &(usize, u32)| {
            plan.fragments().get(*at).is_some_and(|fragment| fragment.digest() == *digest)
        };
        Ok(self.fragments.iter().all(is_same).then_some(plan))
    }
}

fn has_valid_grid(steps: &StepQuery) -> bool {
    (TIME_MS_MIN..=TIME_MS_MAX).contains(&steps.start_ms)
        && (1..=TIME_MS_MAX).contains(&steps.step_ms)
        && (1..=POINTS.max).contains(&steps.count)
}

/// The results of some fragments, of one site or of several.
#[derive(Debug, Default)]
pub struct FragmentsResponse {
    pub results: Vec<FragmentResult>,
    /// Only warnings, limits and the counts of what was fetched are sent.
    pub notes: Notes,
}

/// The results of one fragment.
#[derive(Debug, Default)]
pub struct FragmentResult {
    pub partials: Vec<Partial>,
    /// Where the time of each core went, by its name, if the query is traced.
    pub traces: Vec<(String, FragmentSteps)>,
}

impl FragmentsResponse {
    /// The response of a site that declines.
    #[must_use]
    pub fn declined() -> Vec<u8> {
        vec![VERSION]
    }

    /// Encodes and frees the response, in slices.
    pub async fn encode(self) -> Vec<u8> {
        let mut out = vec![VERSION];
        self.results.len().write(&mut out);
        for FragmentResult { partials, traces } in self.results {
            partials.len().write(&mut out);
            for partial in partials {
                write_inner_in_slices(&mut out, async |out| partial.encode(out).await).await;
                partial.free().await;
            }
            traces.write(&mut out);
        }

        self.notes.warnings.write(&mut out);
        self.notes.limited.write(&mut out);

        let stats = self.notes.fetched.clone().unwrap_or_default();
        (stats.responses, stats.bytes).write(&mut out);
        (stats.series_with_samples, stats.series_no_samples).write(&mut out);
        stats.series_aggregated.write(&mut out);
        out
    }

    /// Reads the response to a request for `fragments`; `None` if the site declines.
    ///
    /// # Errors
    /// The bytes are no such response, or it takes more memory than `from` allows.
    pub async fn decode(
        fragments: &[Fragment],
        from: &mut Reader<'_>,
    ) -> Result<Option<Self>, WireError> {
        let version = u8::read(from)?;
        if from.is_empty() {
            return Ok(None);
        }
        if version != VERSION || usize::read(from)? != fragments.len() {
            return Err(WireError::Malformed("a response to another request"));
        }

        let mut results = Vec::new();
        for fragment in fragments {
            let mut partials = Vec::new();
            for _ in 0..from.len(size_of::<Partial>())? {
                let partial =
                    from.inner_in_slices(async |from| Partial::read(fragment, from).await);
                partials.push(partial.await?);
            }
            results.push(FragmentResult { partials, traces: Wire::read(from)? });
        }

        let (warnings, limited) = Wire::read(from)?;
        let mut count = || u64::read(from).map(|count| count.min(COUNT_MAX));
        let fetched = Some(FetchStats {
            responses: count()?,
            bytes: count()?,
            series_with_samples: count()?,
            series_no_samples: count()?,
            series_aggregated: count()?,
            ..FetchStats::default()
        });
        Ok(Some(Self { results, notes: Notes { warnings, limited, fetched, ..Notes::default() } }))
    }
}

impl Wire for Limited {
    fn write(&self, out: &mut Vec<u8>) {
        match self {
            Self::Series => 0_u8.write(out),
            Self::Range => 1_u8.write(out),
            Self::Consistency(shards) => (2_u8, *shards).write(out),
            Self::MissingFiles => 3_u8.write(out),
            Self::Resolution(text) | Self::Remote(text) => (4_u8, text.clone()).write(out),
        }
    }

    fn read(from: &mut Reader<'_>) -> Result<Self, WireError> {
        Ok(match u8::read(from)? {
            0 => Self::Series,
            1 => Self::Range,
            2 => Self::Consistency(Wire::read(from)?),
            3 => Self::MissingFiles,
            4 => Self::Remote(Wire::read(from)?),
            _ => return Err(WireError::Malformed("limit")),
        })
    }
}
