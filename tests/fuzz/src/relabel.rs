//! Relabeling rules, followed by a zero byte and series: a line of `name=value,…` for each.
//!
//! The rules are valid, or an error names a line. A result has valid labels, among them the
//! tenant's, and is what the steps of a dry run add up to.

use crate::yaml_config::{FILE, check};
use m3_config::read_relabeling;
use m3_coordinator::relabel::{Effect, Rules};
use m3_metric::Labels;
use m3_metric::labels::is_canonical;
use std::path::Path;

const SERIES: &str = "__name__=http_requests_total,job=api,instance=a.example:9100,le=+Inf\n\
                      __g0__=İß,__g1__=b";

pub fn run(data: &[u8]) {
    let Ok(text) = std::str::from_utf8(data) else { return };
    let (text, series) = text.split_once('\0').unwrap_or((text, SERIES));
    let rules = match read_relabeling(Path::new(FILE), text) {
        Ok(rules) => rules.unwrap_or_default(),
        Err(error) => return check(text, &error),
    };
    for line in series.lines().take(8) {
        let pairs = line.split(',').filter_map(|pair| pair.split_once('='));
        if let Ok(labels) = Labels::from_pairs(pairs) {
            relabel(&rules, &labels);
        }
    }
}

fn relabel(rules: &Rules, sent: &Labels) {
    let mut stepped = sent.to_builder();
    let mut is_dropped = false;
    rules.explain(sent, |_, effect| match effect {
        Effect::Set(changes) => {
            for (name, value) in changes {
                stepped.set(&name, &value);
            }
        }
        Effect::Dropped => is_dropped = true,
    });

    let stepped = stepped.finish();
    let Ok(stored) = rules.apply(sent, &Labels::default()) else { return };
    assert_eq!(stored, Some(stepped).filter(|labels| !is_dropped && !labels.is_empty()));
    assert!(stored.as_ref().is_none_or(|labels| is_canonical(labels.as_bytes())));

    let tenant = Labels::from_pairs([("job", "mine")]).expect("the label is valid");
    if let Ok(of_tenant) = rules.apply(sent, &tenant) {
        assert_eq!(of_tenant.as_ref().map(|of| of.get("job")), stored.map(|_| Some("mine")));
    }
}
