//! `--check` and `--check-start`, which validate a configuration without starting a node.
//!
//! A node starts even if some of the files that it reloads, such as lists of targets, are invalid
//! or missing. `--check` is for the person who has edited the configuration, and fails for those
//! files too. `--check-start` is for a script or service manager before a start, and only warns of
//! them.
//!
//! Invariant: `--check-start` fails only if the start would fail. A file that the start does not
//! wait for delays it by at most [`FILES_WAIT_MAX`]. Like a node, it writes only to the log.

use super::args::Invocation;
use super::node::{StartError, check_cpus};
use super::{Outcome, show, warn};
use crate::node::{OverridesError, check_import, check_overrides};
use crate::{data_dir, start_warnings, upgrade};
use m3_config::scrape::kubernetes::ApiServer;
use m3_config::scrape::{Discovery, OAuth2};
use m3_config::{Config, Connection};
use m3_io::{external, log};
use m3_state::settings::Settings;
use std::error::Error;
use std::time::Duration;

/// How long `--check-start` waits for the reloaded files, which may be on a mount that hangs.
const FILES_WAIT_MAX: Duration = Duration::from_secs(5);

/// A mistake in a file that the node reloads.
#[derive(Debug, thiserror::Error)]
enum FileError {
    /// The first field names the job, Alertmanager or forwarding target that uses the file, as in
    /// `Targets`.
    #[error("{0}: {1}")]
    Credentials(String, m3_remotes::CredentialsError),
    #[error("{0}: {1}")]
    Targets(String, String),
    #[error("operator.configFile: {0}")]
    Operator(String),
    #[error(transparent)]
    Overrides(OverridesError),
}

/// What is wrong with the files of jobs and tenants.
#[derive(Default)]
struct Findings {
    errors: Vec<FileError>,
    /// Notes about keys and file patterns that have no effect.
    notes: Vec<String>,
}

impl Findings {
    fn check_credentials(&mut self, owner: &str, connection: &Connection, oauth2: Option<&OAuth2>) {
        let mut all = [connection].into_iter().chain(oauth2.map(|of| &of.client.connection));
        if let Err(why) = all.try_for_each(m3_remotes::check_credentials) {
            self.errors.push(FileError::Credentials(owner.to_owned(), why));
        }
    }

    fn check_discoveries(&mut self, owner: &str, discoveries: &[Discovery]) {
        for discovery in discoveries {
            let checked = match discovery {
                Discovery::Files(pattern) => m3_scrape::check_files(pattern).map(|has_files| {
                    let note = || format!("{owner}: no file matches {}", pattern.display());
                    self.notes.extend((!has_files).then(note));
                }),
                Discovery::Kubernetes(config) => match &config.server {
                    ApiServer::Kubeconfig(path) => {
                        m3_scrape::check_kubeconfig(path).map_err(|why| why.to_string())
                    }
                    ApiServer::InCluster | ApiServer::Given(_) => Ok(()),
                },
                Discovery::Static(_) | Discovery::Dns(_) | Discovery::Http { .. } => Ok(()),
            };
            self.errors.extend(checked.err().map(|why| FileError::Targets(owner.to_owned(), why)));
        }
    }
}

/// `--check`: fails for any mistake, and lists the keys that have no effect.
pub(super) fn run(invocation: &Invocation) -> Outcome {
    let config = invocation.config()?;
    let mut lines = check_settings(&config)?;

    let Findings { errors, notes } = check_files(&config);
    if let Some(error) = errors.into_iter().next() {
        return Err(error.into());
    }

    lines.extend(notes);
    lines.push(format!("the configuration is good ({})\n", sources(&config)));
    show(&lines.join("\n"))
}

/// `--check-start`: fails for the mistakes that prevent a start, and warns of the others.
pub(super) fn run_before_start(invocation: &Invocation) -> Outcome {
    log::start(m3_telemetry::log::drop_notice).map_err(StartError::Log)?;
    let config = invocation.config()?;
    let mut lines = check_settings(&config)?;

    let copy = config.clone();
    let findings = external::run_and_wait(FILES_WAIT_MAX, move || check_files(&copy));
    let Findings { errors, notes } = findings.unwrap_or_else(|| {
        warn(format_args!(
            "the files of jobs and tenants are not checked, since they could not be read within \
             {FILES_WAIT_MAX:?}"
        ));
        Findings::default()
    });
    for error in errors {
        if matches!(&error, FileError::Overrides(why) if why.prevents_start(&config.data_dir)) {
            return Err(error.into());
        }
        warn(error);
    }

    lines.extend(notes);
    lines.push(format!("the configuration allows a start ({})\n", sources(&config)));
    log::write(lines.join("\n"));
    Ok(true)
}

/// Validates what a start validates before it opens the data directory. Returns its warnings.
fn check_settings(config: &Config) -> Result<Vec<String>, Box<dyn Error>> {
    let settings = Settings::from_config(config)?;
    check_cpus(&settings)?;
    data_dir::check(&config.data_dir)?;
    upgrade::check(config)?;
    check_import(config)?;

    let mut lines = Vec::from_iter(config.ignored_keys_line());
    lines.extend(start_warnings::about_unused(config));
    lines.extend(start_warnings::about_access(&settings));
    lines.extend_from_slice(&config.misread_names);
    Ok(lines)
}

fn check_files(config: &Config) -> Findings {
    let mut findings = Findings::default();
    for job in &config.scrape.jobs.all {
        let owner = format!("job {:?}", job.name);
        findings.check_credentials(&owner, &job.client.connection, job.client.oauth2.as_deref());
        findings.check_discoveries(&owner, &job.discoveries);
    }
    for (entry, number) in config.ruler.alertmanagers().iter().zip(1..) {
        let owner = format!("alerting.alertmanagers, entry {number}");
        findings.check_credentials(&owner, &entry.connection(), entry.oauth2());
        findings.check_discoveries(&owner, &entry.discoveries);
    }
    for target in &config.sites.forwarding.targets {
        let owner = format!("forwarding target {}", target.name);
        findings.check_credentials(&owner, &target.connection, None);
    }

    let mut loaded = config.clone();
    let fault = match loaded.load_operator_file(&|name| std::env::var(name).ok()) {
        Ok(()) => m3_scrape::summary_of(&loaded.operator.at_start.faults),
        Err(error) => Some(error.to_string()),
    };
    findings.errors.extend(fault.map(FileError::Operator));
    findings.notes.extend(loaded.operator.at_start.ignored_keys_line());

    match check_overrides(config) {
        Ok(note) => findings.notes.extend(note),
        Err(why) => findings.errors.push(FileError::Overrides(why)),
    }
    findings
}

fn sources(config: &Config) -> String {
    let files: Vec<_> = config.files.iter().map(|file| file.display().to_string()).collect();
    if files.is_empty() { "the defaults".to_owned() } else { files.join(", ") }
}
