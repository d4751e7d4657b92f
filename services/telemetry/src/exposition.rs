//! Writes Prometheus' text exposition format, version 0.0.4.

use m3_io::latency::{LATENCY_BOUNDS_S, Latency};
use std::io::Write;

pub(super) const COUNTER: &str = "counter";
pub(super) const GAUGE: &str = "gauge";

/// Writes metric families one after the other.
#[derive(Default)]
pub(super) struct Exposition {
    pub(super) out: Vec<u8>,
    /// The name, type, labels and help of each family that was written, for the reference page.
    #[cfg(test)]
    pub(super) declared: Vec<[String; 4]>,
}

impl Exposition {
    fn line(&mut self, line: std::fmt::Arguments<'_>) {
        self.out.write_fmt(line).expect("writing to memory succeeds");
    }

    fn head(&mut self, kind: &str, name: &str, _labels: &[&str], help: &str) {
        self.line(format_args!("# HELP {name} {help}\n# TYPE {name} {kind}\n"));
        #[cfg(test)]
        self.declared.push([name, kind, &_labels.join(", "), help].map(str::to_owned));
    }

    fn sample(&mut self, name: &str, labels: &[(&str, &str)], value: f64) {
        self.line(format_args!("{name}"));
        for (at, (label, text)) in labels.iter().enumerate() {
            let text = text.replace('\\', "\\\\").replace('"', "\\\"").replace('\n', "\\n");
            self.line(format_args!("{}{label}=\"{text}\"", if at == 0 { '{' } else { ',' }));
        }
        self.line(format_args!("{} {value}\n", if labels.is_empty() { "" } else { "}" }));
    }

    /// A family with any number of samples, each with its values of `labels`.
    pub(super) fn family<const N: usize>(
        &mut self,
        kind: &str,
        name: &str,
        labels: [&str; N],
        help: &str,
        samples: impl IntoIterator<Item = ([impl AsRef<str>; N], f64)>,
    ) {
        self.head(kind, name, &labels, help);
        for (texts, value) in samples {
            let pairs: [_; N] = std::array::from_fn(|at| (labels[at], texts[at].as_ref()));
            self.sample(name, &pairs, value);
        }
    }

    /// A family with one label that has a fixed set of values.
    pub(super) fn by(
        &mut self,
        kind: &str,
        name: &str,
        label: &str,
        help: &str,
        samples: &[(&str, u64)],
    ) {
        let samples = samples.iter().map(|(text, value)| ([text], *value as f64));
        self.family(kind, name, [label], help, samples);
    }

    /// A family with one sample and no labels.
    pub(super) fn single(&mut self, kind: &str, name: &str, help: &str, value: f64) {
        self.head(kind, name, &[], help);
        self.sample(name, &[], value);
    }

    pub(super) fn counter(&mut self, name: &str, help: &str, value: u64) {
        self.single(COUNTER, name, help, value as f64);
    }

    pub(super) fn gauge(&mut self, name: &str, help: &str, value: f64) {
        self.single(GAUGE, name, help, value);
    }

    /// A family of latency histograms, each with its values of `labels`.
    pub(super) fn histogram<'a, const N: usize>(
        &mut self,
        name: &str,
        labels: [&str; N],
        help: &str,
        series: impl IntoIterator<Item = ([&'a str; N], Latency)>,
    ) {
        self.head("histogram", name, &labels, help);
        let bounds = LATENCY_BOUNDS_S.iter().map(f64::to_string).chain(["+Inf".to_owned()]);
        let bounds = bounds.collect::<Vec<_>>();
        let buckets = format!("{name}_bucket");

        for (texts, latency) in series {
            let own: Vec<_> = labels.into_iter().zip(texts).collect();
            let mut count = 0;
            for (bound, bucket) in bounds.iter().zip(latency.buckets) {
                count += bucket;
                let labels = [&own[..], &[("le", bound.as_str())]].concat();
                self.sample(&buckets, &labels, count as f64);
            }
            self.sample(&format!("{name}_sum"), &own, latency.sum_s);
            self.sample(&format!("{name}_count"), &own, count as f64);
        }
    }
}
