//! Annotations about metrics of delta temporality. They explain why a result differs from that of a
//! cumulative counter, so they are also shown in M3's dialect and in the health of rules.
//!
//! A partial result carries them as ordinary infos, which nodes of every release can decode. The
//! root (the core that runs the query) recognizes them by the prefix of their text.

use super::{Annotations, Pos};
use m3_metric::quote::quote;

const PREFIX: &str = "the delta metric ";

/// The kinds of annotation about a metric of delta temporality.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum DeltaNote {
    /// A marker that a fragment has used the deltas as plain samples. The core that runs the query
    /// replaces it by another note or removes it, depending on what the query does with them.
    Read,
    /// The result is meaningful for deltas, but is not that of a cumulative counter.
    Samples,
    /// The query needs a counter's running total, which deltas do not have.
    NoTotal,
    Idle,
    Cut,
    SlowerWriter,
    Statistic,
}

impl DeltaNote {
    const fn text(self) -> &'static str {
        match self {
            Self::Read => " was read",
            Self::Samples => {
                " has one sample for each interval with events, and no running total, so this \
                 differs from the result for a cumulative counter"
            }
            Self::NoTotal => {
                " has the count of each interval and no running total: apply rate() or increase() \
                 to its selector first, as in sum(rate(x[5m])), or select __temporality__=\"delta\" \
                 to use these counts"
            }
            Self::Idle => {
                " has series without recent samples, because nothing happened or their sender has \
                 stopped: their rate is zero for three hours, but selectors do not find them"
            }
            Self::Cut => {
                " is exported at an interval that does not divide this range, so windows count too \
                 many or too few samples: use a multiple of the interval, or rate()"
            }
            Self::SlowerWriter => {
                " has several writers in one series, and one exports less often than this range, \
                 so this is an average over its interval: give each its own service.instance.id"
            }
            Self::Statistic => {
                " has downsampled series with other aggregations than Sum, which are left out"
            }
        }
    }
}

impl Annotations {
    pub(crate) fn note_deltas(&mut self, note: DeltaNote, metric: &str, pos: Pos) {
        self.info(&format!("{PREFIX}{}{}", quote(metric), note.text()), pos);
    }

    /// Moves the annotations about OTLP metrics of delta temporality from one core's `partial`
    /// result into `self`.
    ///
    /// [`DeltaNote::Read`] is an internal marker that the core has used deltas as plain samples.
    /// Whether that is a mistake depends on the rest of the query, which the core does not know. So
    /// the marker is replaced by the annotation that `of_read` returns, or dropped if that is
    /// `None`.
    pub(crate) fn take_deltas(
        &mut self,
        partial: &mut Self,
        of_read: impl Fn() -> Option<DeltaNote>,
    ) {
        for ((_, text), found) in partial.0.extract_if(.., |key, _| key.1.starts_with(PREFIX)) {
            let Some(subject) = text.strip_suffix(DeltaNote::Read.text()) else {
                self.info(&text, found.pos);
                continue;
            };

            let Some(note) = of_read() else { continue };
            let text = format!("{subject}{}", note.text());
            match note {
                DeltaNote::NoTotal => self.warn(&text, found.pos),
                _ => self.info(&text, found.pos),
            }
        }
    }
}
