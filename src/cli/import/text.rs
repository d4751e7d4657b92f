//! The kinds `jsonl`, `openmetrics` and `csv`.

use crate::cli::args::Invocation;
use crate::time_zone;
use m3_formats::import::{Layout, csv};
use m3_migration::{Source, TextSource};
use std::error::Error;
use std::path::Path;

type Opened = Result<Box<dyn Source>, Box<dyn Error>>;

#[derive(Debug, thiserror::Error)]
enum FlagError {
    #[error("--{flag}: {why}")]
    Value { flag: &'static str, why: String },
    #[error("--{0} is for m3ring import csv")]
    NotCsv(&'static str),
}

pub(super) fn json_lines(invocation: &Invocation, file: &str) -> Opened {
    without_options(invocation, file, Layout::JsonLines)
}

pub(super) fn open_metrics(invocation: &Invocation, file: &str) -> Opened {
    without_options(invocation, file, Layout::OpenMetrics)
}

pub(super) fn csv(invocation: &Invocation, file: &str) -> Opened {
    let mut options = csv::Options::default();
    for (flag, value) in invocation.flags().filter(|(flag, _)| csv::OPTIONS.contains(flag)) {
        options.set(flag, value, time_zone::find).map_err(|why| FlagError::Value { flag, why })?;
    }
    Ok(Box::new(TextSource::new(Path::new(file), Layout::Csv(Box::new(options)))))
}

fn without_options(invocation: &Invocation, file: &str, layout: Layout) -> Opened {
    match csv::OPTIONS.into_iter().find(|flag| invocation.has(flag)) {
        Some(flag) => Err(FlagError::NotCsv(flag).into()),
        None => Ok(Box::new(TextSource::new(Path::new(file), layout))),
    }
}
