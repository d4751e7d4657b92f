//! The exposition formats of `/federate`.
//!
//! A metric's samples are grouped below one type line. The type is left unknown, because the
//! samples may come from several nodes that disagree about it.

use super::json::{push_number, push_seconds};
use crate::message::Request;
use m3_formats::export::{is_plain_name, push_quoted};
use m3_metric::labels::METRIC_NAME;
use m3_metric::value::Element;
use m3_metric::{Labels, slices};
use std::borrow::Cow;
use std::fmt::Write;

mod delimited;

/// The syntax of an exposition.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
enum Syntax {
    /// Prometheus' text format. Like `OpenMetrics`, it has no native histograms.
    #[default]
    Text,
    /// `OpenMetrics` 1.0.
    OpenMetrics,
    /// Length-delimited protobuf messages.
    Delimited,
}

/// A negotiated exposition format.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub(super) struct Exposition {
    language: Syntax,
    /// Whether names may have any UTF-8; otherwise invalid characters become underscores.
    takes_any_name: bool,
}

impl Syntax {
    /// The format that a media range of `Accept` names.
    fn named(range: &str) -> Option<Self> {
        let mut parts = range.split(';').map(str::trim);
        let has = |wanted: &str| {
            range.split(';').any(|part| part.trim().replace('"', "").eq_ignore_ascii_case(wanted))
        };
        match parts.next()?.to_ascii_lowercase().as_str() {
            "application/vnd.google.protobuf"
                if has("proto=io.prometheus.client.MetricFamily") && has("encoding=delimited") =>
            {
                Some(Self::Delimited)
            }
            "application/openmetrics-text" => Some(Self::OpenMetrics),
            "text/plain" | "text/*" | "*/*" => Some(Self::Text),
            _ => None,
        }
    }
}

/// The quality value of a media range, in thousandths.
fn weight(range: &str) -> u32 {
    let given = range.split(';').find_map(|part| part.trim().strip_prefix("q="));
    let given = given.and_then(|text| text.trim().parse::<f32>().ok());
    #[allow(clippy::cast_possible_truncation, clippy::cast_sign_loss, reason = "it is 0 to 1000")]
    given.map_or(1000, |weight| (weight.clamp(0.0, 1.0) * 1000.0) as u32)
}

impl Exposition {
    /// The supported format that the request prefers.
    pub(super) fn of(request: &Request) -> Self {
        let accept = request.headers.filled("accept").unwrap_or_default();
        let named = accept.split(',').filter(|range| weight(range) > 0);
        let named = named.filter_map(|range| Some((weight(range), Syntax::named(range)?)));
        // On a tie the first wins.
        let best = named.reduce(|best, next| if next.0 > best.0 { next } else { best });
        Self {
            language: best.map_or(Syntax::Text, |(_, language)| language),
            takes_any_name: accept.contains("escaping=allow-utf-8"),
        }
    }

    pub(super) const fn content_type(self) -> &'static str {
        match (self.language, self.takes_any_name) {
            (Syntax::Text, false) => super::EXPOSITION,
            (Syntax::Text, true) => {
                "text/plain; version=1.0.0; charset=utf-8; escaping=allow-utf-8"
            }
            (Syntax::OpenMetrics, false) => {
                "application/openmetrics-text; version=1.0.0; charset=utf-8"
            }
            (Syntax::OpenMetrics, true) => {
                "application/openmetrics-text; version=1.0.0; charset=utf-8; escaping=allow-utf-8"
            }
            (Syntax::Delimited, false) => {
                "application/vnd.google.protobuf; proto=io.prometheus.client.MetricFamily; \
                 encoding=delimited"
            }
            (Syntax::Delimited, true) => {
                "application/vnd.google.protobuf; proto=io.prometheus.client.MetricFamily; \
                 encoding=delimited; escaping=allow-utf-8"
            }
        }
    }

    /// Serializes `samples`, which are sorted by metric name. Series without a name are omitted.
    pub(super) async fn page(self, samples: &[Element]) -> Vec<u8> {
        match self.language {
            Syntax::Delimited => delimited::page(self, samples).await,
            _ => self.text(samples).await.into_bytes(),
        }
    }

    async fn text(self, samples: &[Element]) -> String {
        let is_open_metrics = self.language == Syntax::OpenMetrics;
        let mut out = String::new();
        let mut family = None;
        let floats = samples.iter().filter(|sample| sample.histogram.is_none());
        slices::write_each(&mut out, floats, |out, sample| {
            let Some(metric) = sample.labels.get(METRIC_NAME) else { return };
            if family != Some(metric) {
                family = Some(metric);
                out.push_str("# TYPE ");
                self.push_name(out, metric, true);
                out.push_str(if is_open_metrics { " unknown\n" } else { " untyped\n" });
            }
            self.push_sample(out, metric, sample);
        })
        .await;

        if is_open_metrics {
            out.push_str("# EOF\n");
        }
        out
    }

    fn push_sample(self, out: &mut String, metric: &str, sample: &Element) {
        let is_quoted = self.takes_any_name && !is_plain_name(metric, true);
        if !is_quoted {
            self.push_name(out, metric, true);
        }

        let mut before = '{';
        if is_quoted {
            out.push('{');
            self.push_name(out, metric, true);
            before = ',';
        }

        for (name, value) in sample.labels.iter().filter(|(name, _)| *name != METRIC_NAME) {
            out.push(before);
            self.push_name(out, name, false);
            push_value(out, value);
            before = ',';
        }

        if instance_is_missing(&sample.labels) {
            out.push(before);
            out.push_str("instance=\"\"");
        }

        out.push_str("} ");
        push_number(out, sample.value);
        out.push(' ');
        if self.language == Syntax::OpenMetrics {
            push_seconds(out, sample.time_ms);
        } else {
            write!(out, "{}", sample.time_ms).expect("writing to a String succeeds");
        }
        out.push('\n');
    }

    fn push_name(self, out: &mut String, name: &str, is_metric: bool) {
        if self.takes_any_name && !is_plain_name(name, is_metric) {
            push_quoted(out, name);
        } else {
            out.push_str(&self.name(name, is_metric));
        }
    }

    /// Escapes a name if the scraper requires that.
    fn name(self, name: &str, is_metric: bool) -> Cow<'_, str> {
        if self.takes_any_name || is_plain_name(name, is_metric) {
            return Cow::Borrowed(name);
        }
        let is_kept = |c: char| c.is_ascii_alphanumeric() || c == '_' || c == ':' && is_metric;
        let first = name.starts_with(|c: char| c.is_ascii_digit()).then_some('_');
        let letters = name.chars().map(|c| if is_kept(c) { c } else { '_' });
        Cow::Owned(first.into_iter().chain(letters).collect())
    }
}

/// Whether a series needs an empty label `instance`: without one, the scraper would take this node
/// for the instance.
fn instance_is_missing(labels: &Labels) -> bool {
    labels.get("instance").is_none()
}

fn push_value(out: &mut String, value: &str) {
    out.push('=');
    push_quoted(out, value);
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::message::Headers;
    use m3_metric::Histogram;

    #[test]
    fn expositions_in_each_format() {
        let sample = |pairs: &[(&str, &str)], value| Element {
            labels: Labels::from_pairs(pairs.iter().copied()).unwrap(),
            time_ms: 1_500,
            value,
            histogram: None,
        };

        let samples = [
            sample(&[("__name__", "a"), ("instance", "x"), ("job", "\"\\\n")], 1.0),
            sample(&[("__name__", "a"), ("job", "y")], f64::INFINITY),
            sample(&[("__name__", "b.c"), ("d.e", "z")], 2.5),
            sample(&[("job", "nameless")], 3.0),
        ];

        let text = Exposition::default();
        let any = Exposition { takes_any_name: true, ..Exposition::default() };
        let wanted = "# TYPE a untyped\na{instance=\"x\",job=\"\\\"\\\\\\n\"} 1 1500\n\
                      a{job=\"y\",instance=\"\"} +Inf 1500\n# TYPE b_c untyped\n\
                      b_c{d_e=\"z\",instance=\"\"} 2.5 1500\n";
        assert_eq!(slices::complete(text.text(&samples)), wanted);

        let wanted = "# TYPE \"b.c\" untyped\n{\"b.c\",\"d.e\"=\"z\",instance=\"\"} 2.5 1500\n";
        assert_eq!(slices::complete(any.text(&samples[2..])), wanted);
        let open = Exposition { language: Syntax::OpenMetrics, ..text };
        let wanted = "# TYPE a unknown\na{job=\"y\",instance=\"\"} +Inf 1.5\n# EOF\n";
        assert_eq!(slices::complete(open.text(&samples[1..2])), wanted);
    }
    #[test]
    fn texts_leave_native_histograms_out() {
        let histogram = Element {
            labels: Labels::from_pairs([("__name__", "a")]).unwrap(),
            time_ms: 1_500,
            value: 0.0,
            histogram: Some(Box::new(Histogram::default())),
        };

        let page = |language| {
            slices::complete(
                Exposition { language, ..Exposition::default() }
                    .page(std::slice::from_ref(&histogram)),
            )
        };
        assert_eq!(page(Syntax::Text), b"");
        assert_eq!(page(Syntax::OpenMetrics), b"# EOF\n");
        assert!(!page(Syntax::Delimited).is_empty());
    }

    #[test]
    fn the_scraper_chooses_the_format() {
        let protobuf = "application/vnd.google.protobuf;proto=io.prometheus.client.MetricFamily;\
                        encoding=delimited";
        let negotiated = |accept: &str| {
            let mut headers = Headers::default();
            headers.push("accept", accept.as_bytes());
            Exposition::of(&Request { headers, ..Request::default() }).language
        };

        for (accept, wanted) in [
            ("", Syntax::Text),
            ("*/*", Syntax::Text),
            (protobuf, Syntax::Delimited),
            (&protobuf.replace(';', "; ").replace("delimited", "\"delimited\""), Syntax::Delimited),
            // Other protobuf encodings are not supported.
            (&protobuf.replace("delimited", "text"), Syntax::Text),
            ("application/openmetrics-text;version=1.0.0", Syntax::OpenMetrics),
            // As Prometheus 2.42 and 3 ask, with and without native histograms.
            (
                &format!("{protobuf},application/openmetrics-text;version=1.0.0;q=0.8,*/*;q=0.1"),
                Syntax::Delimited,
            ),
            (
                &format!("text/plain;q=0.5,{protobuf};q=0.6,application/openmetrics-text;q=0.4"),
                Syntax::Delimited,
            ),
            ("application/openmetrics-text;q=0.5,text/plain;version=0.0.4;q=0.6", Syntax::Text),
            (&format!("{protobuf};q=0,text/plain;q=0.1"), Syntax::Text),
        ] {
            assert_eq!(negotiated(accept), wanted, "{accept}");
        }
    }
}
