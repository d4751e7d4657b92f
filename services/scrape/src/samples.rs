//! Makes the samples of a scrape: those of the response, stale markers, `up` and `scrape_*`.

use crate::client::Page;
use crate::environment::{Environment, Families};
use crate::error::ScrapeError;
use crate::fetch::BODY_BYTES_MAX;
use crate::labeler::{LABELING_ITEMS, Labeler};
use crate::memory::Allowance;
use crate::series::{COMPARED_BYTES, Comparison, KnownSeries, Outcome, Parsed, fingerprint};
use crate::write::{Part, Role, Rows, Scrape};
use hashbrown::HashSet;
use m3_formats::DecodeLimits;
use m3_formats::scrape::{Options, Parser, Piece, Syntax, UNDATED, Values};
use m3_metric::exemplar::REQUEST_BYTES_MAX;
use m3_metric::slices::{Pace, pause};
use m3_metric::{SeriesExemplar, Timestamp};
use m3_state::scrape::Target;
use std::hash::BuildHasher;
use std::rc::Rc;
use std::sync::Arc;
use std::time::Duration;

/// The samples of one response.
const SAMPLES_MAX: usize = 1 << 22;
/// The series that the node writes for each target.
const REPORT: &str = "up 0\nscrape_duration_seconds 0\nscrape_samples_scraped 0\n\
                      scrape_samples_post_metric_relabeling 0\nscrape_series_added 0\n";
/// Those of `extra_scrape_metrics`.
const EXTRA_REPORT: &str = "scrape_timeout_seconds 0\nscrape_sample_limit 0\n\
                            scrape_body_size_bytes 0\n";

/// What a target's scrapes have had so far.
pub(crate) struct Sampler {
    labeler: Rc<Labeler>,
    report: Rc<Part>,
    series: KnownSeries,
    pub families: Option<Rc<Families>>,
    /// The hashes of the last response's exemplars. A target repeats one until it has the next.
    exemplars: HashSet<u64>,
}

/// A request to a target.
pub(crate) struct Attempt<'a> {
    pub target: &'a Target,
    pub page: Result<Page, ScrapeError>,
    pub time: Timestamp,
    pub duration: Duration,
}

impl Sampler {
    pub(crate) fn new(env: &Environment, target: &Target) -> Self {
        let labeler = |pool| Rc::new(Labeler { target: Arc::clone(&target.labels), pool });
        let text =
            [REPORT, if target.pool.job.has_extra_metrics { EXTRA_REPORT } else { "" }].concat();
        let mut piece = Piece::default();
        let mut parser =
            Parser::new(text.as_bytes(), Syntax::Text, Options::default(), DecodeLimits::default());
        parser.read(&mut piece).expect("the text is valid");

        let mut report = Part::new(&labeler(None), &piece.keys, piece.values.floats.len());
        for key in piece.keys.iter() {
            let labels = report.labeler.labels(key).ok().flatten();
            let labels = labels.expect("a target's labels leave room for a name");
            report.ids.push(fingerprint(&env.core.shared.queries.routes.key, &labels));
            report.roles.push(Role::Tracked);
        }

        Self {
            labeler: labeler(Some(env.pool_of(target))),
            report: Rc::new(report),
            series: KnownSeries::default(),
            families: None,
            exemplars: HashSet::new(),
        }
    }

    /// Turns the response of one scrape into the samples to store. Also returns why the target is
    /// down, if it is. It yields regularly, so run it with `in_slices`.
    ///
    /// # Errors
    ///
    /// If the node lacks memory for the scrape. That does not mean that the target is down.
    pub(crate) async fn sample(
        &mut self,
        env: &Environment,
        attempt: Attempt<'_>,
        memory: &mut Allowance,
    ) -> Result<(Scrape, Option<ScrapeError>), ScrapeError> {
        let Attempt { target, page, time, duration } = attempt;
        let job = &target.pool.job;
        if !self.labeler.pool.as_ref().is_some_and(|pool| Rc::ptr_eq(pool, &env.pool_of(target))) {
            Self { labeler: self.labeler, report: self.report, .. } = Self::new(env, target);
        }

        let body_bytes = match &page {
            Ok(page) => page.body.len() as f64,
            Err(ScrapeError::BodySize { .. }) => -1.0,
            Err(_) => 0.0,
        };
        let parsed = match page {
            Ok(page) => self.parse(env, target, &page, memory).await,
            Err(error) => Err(error),
        };
        let mut parsed = match parsed {
            Ok(parsed) => parsed,
            Err(error @ ScrapeError::NoMemory(_)) => return Err(error),
            Err(error) => Parsed { error: Some(error), ..Parsed::default() },
        };

        let comparison = Comparison {
            labeler: &self.labeler,
            limits: job.limits,
            tracks_timestamps: job.tracks_timestamps,
            key: &env.core.shared.queries.routes.key,
            reserved: &self.report.ids,
        };
        let Outcome { mut rows, counts, error } =
            self.series.update(&mut parsed, &comparison).await;
        let exemplars = match error {
            None => self.new_exemplars(env, parsed.pieces, time).await,
            Some(_) => Vec::new(),
        };

        let floats = vec![
            f64::from(error.is_none()),
            duration.as_secs_f64(),
            counts.scraped as f64,
            counts.kept as f64,
            counts.added as f64,
            target.timeout.as_secs_f64(),
            job.limits.samples.unwrap_or(0) as f64,
            body_bytes,
        ];
        rows.push(Rows::all(&self.report, Values { floats, ..Values::default() }));
        Ok((Scrape { time, rows, exemplars }, error))
    }

    async fn parse(
        &mut self,
        env: &Environment,
        target: &Target,
        page: &Page,
        memory: &mut Allowance,
    ) -> Result<Parsed, ScrapeError> {
        let mut parsed = Parsed::default();
        if page.body.is_empty() {
            return Ok(parsed);
        }

        let syntax =
            Syntax::of_content_type(&page.content_type).or(target.pool.job.fallback_syntax);
        let syntax = syntax.ok_or_else(|| ScrapeError::ContentType(page.content_type.clone()))?;
        let limits = DecodeLimits { decoded_bytes: BODY_BYTES_MAX, samples: SAMPLES_MAX };
        let mut parser = Parser::new(&page.body, syntax, target.options, limits);

        let mut has_more = true;
        while has_more {
            let mut piece = Piece::default();
            if let Some(previous) = self.series.live.get(parsed.pieces.len()) {
                piece.values.floats.reserve_exact(previous.ids.len());
            }

            let read = parser.read(&mut piece);
            has_more = read == Ok(true);
            parsed.error = read.err().map(Into::into);

            // Memory is reserved for comparing these series with those of the previous scrape. That
            // is needed only if they differ, but whether they do is not known yet.
            let rows = piece.values.floats.len() + piece.exemplars.len();
            memory.charge(
                2 * piece.keys.as_bytes().len()
                    + piece.values.memory_bytes()
                    + rows * COMPARED_BYTES,
            )?;
            parsed.hash = env.hasher.hash_one((parsed.hash, piece.keys.as_bytes()));
            parsed.pieces.push(piece);
            pause().await;
        }

        self.families = Some(env.families_of(&parser.metadata)?);
        Ok(parsed)
    }

    async fn new_exemplars(
        &mut self,
        env: &Environment,
        pieces: Vec<Piece>,
        time: Timestamp,
    ) -> Vec<SeriesExemplar> {
        let before = std::mem::take(&mut self.exemplars);
        let mut new = Vec::new();
        let mut bytes = 0;
        let mut pace = Pace::default();

        for piece in pieces.into_iter().filter(|piece| !piece.exemplars.is_empty()) {
            let keys = Vec::from_iter(piece.keys.iter());
            for (row, mut exemplar) in piece.exemplars {
                pace.count(LABELING_ITEMS).await;
                let hash = env.hasher.hash_one((
                    keys[row],
                    exemplar.timestamp.0,
                    exemplar.value_bits,
                    exemplar.labels.as_bytes(),
                ));
                // An exemplar beyond the size limit is neither stored nor remembered as seen, so
                // the next scrape treats it as new and tries again.
                if bytes < REQUEST_BYTES_MAX / 2 || before.contains(&hash) {
                    self.exemplars.insert(hash);
                }

                if self.exemplars.contains(&hash)
                    && !before.contains(&hash)
                    && let Ok(Some(series)) = self.labeler.labels(keys[row])
                {
                    if exemplar.timestamp == UNDATED {
                        exemplar.timestamp = time;
                    }
                    bytes += series.as_bytes().len() + exemplar.memory_bytes();
                    new.push(SeriesExemplar { series, exemplar });
                }
            }
        }
        new
    }

    /// Stale markers for all series of a target that is gone.
    pub(crate) fn end(&self, time: Timestamp) -> Scrape {
        let parts = self.series.live.iter().chain([&self.report]);
        let rows = parts.filter_map(|part| Rows::markers(part, |_| true)).collect();
        Scrape { time, rows, exemplars: Vec::new() }
    }
}
