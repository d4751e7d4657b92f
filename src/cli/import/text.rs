//! The kinds `jsonl`, `openmetrics` and `csv`.

use crate::cli::args::Invocation;
use m3_api::time_zone;
use m3_formats::import::{Layout, csv};
use m3_migration::{Source, TextSource};
use std::error::Error;
use std::path::Path;

type Opened = Result<Box<dyn Source>, Box<dyn Error>>;

#[derive(Debug, thiserror::Error)]
#[error("--{flag}: {why}")]
struct FlagError {
    flag: &'static str,
    why: String,
}

pub(super) fn json_lines(_: &Invocation, file: &str) -> Opened {
    Ok(Box::new(TextSource::new(Path::new(file), Layout::JsonLines)))
}

pub(super) fn open_metrics(_: &Invocation, file: &str) -> Opened {
    Ok(Box::new(TextSource::new(Path::new(file), Layout::OpenMetrics)))
}

pub(super) fn csv(invocation: &Invocation, file: &str) -> Opened {
    let mut options = csv::Options::default();
    for (flag, value) in invocation.flags().filter(|(flag, _)| csv::OPTIONS.contains(flag)) {
        options.set(flag, value, time_zone::find).map_err(|why| FlagError { flag, why })?;
    }
    Ok(Box::new(TextSource::new(Path::new(file), Layout::Csv(Box::new(options)))))
}
