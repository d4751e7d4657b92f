//! The commands that run a node, or prepare for it: `config` and `grant`.

use super::args::Invocation;
use super::{Outcome, show};
use crate::{banner, data_dir, node, start_warnings, upgrade};
use m3_io::rlimits::rings_are_locked_memory;
use m3_io::{IoError, runtime};
use m3_state::settings::Settings;
use m3_telemetry::log;

#[derive(Debug, thiserror::Error)]
pub(super) enum StartError {
    #[error("{0}. --cores (io.cores) is a list of CPU numbers, not a count: 0-3 means four CPUs")]
    Cpu(IoError),
    #[error("cannot grant the capability CAP_CHOWN: {0}")]
    Grant(std::io::Error),
    #[error("cannot start the thread that writes the log: {0}")]
    Log(std::io::Error),
}

pub(super) fn run(invocation: &Invocation) -> Outcome {
    m3_io::log::start(log::drop_notice).map_err(StartError::Log)?;
    let (mut config, misread) = invocation.load()?;
    m3_io::signal::exit_on_signal();
    log::start(&config);
    if let Some(misread) = misread {
        node::misread::keep_names(&mut config, &misread)?;
    }

    for line in &config.misread_names {
        tracing::warn!("{line}");
    }

    if config.role.is_by_clusters && node::was_standalone(&config.data_dir) {
        let (key, role) = match config.role.is_aggregator() {
            true => ("kvClient", "An aggregator"),
            false => ("coordinator.clusters", "A coordinator"),
        };
        tracing::warn!(
            "{key} has no effect, because the data directory is that of a standalone node. \
             {role} of that cluster needs an empty one (--data-dir)"
        );
        config.make_standalone();
    }

    // Report an unread `prometheus.yml` as a problem only if Prometheus' flags were given.
    // Otherwise the file probably belongs to a Prometheus that writes to this node.
    if !config.prometheus.flags.is_empty() {
        config.prometheus.problems.extend(start_warnings::unread_file(&config));
    }

    let settings = Settings::from_config(&config)?;
    check_cpus(&settings)?;
    upgrade::check(&config)?;
    node::check_import(&config)?;
    match m3_io::privilege::take_empty_dir(&config.data_dir) {
        Ok(true) => {
            tracing::info!(dir = %config.data_dir.display(), "took over the empty directory")
        }
        Ok(false) => {}
        Err(error) => tracing::warn!(%error, "cannot use or drop the capability CAP_CHOWN"),
    }

    let raised = m3_io::rlimits::raise();
    for line in start_warnings::about_limits(&settings, raised, rings_are_locked_memory()) {
        tracing::warn!("{line}");
    }

    let about_cpus = start_warnings::about_cpus(&settings, runtime::affinity().len());
    for line in about_cpus.into_iter().chain(config.ignored_keys_line()) {
        tracing::info!("{line}");
    }

    let about_access = start_warnings::about_access(&settings);
    for line in start_warnings::about_unused(&config).into_iter().chain(about_access) {
        tracing::warn!("{line}");
    }

    node::run(&settings, |announcement| {
        if !data_dir::has_node_data(&config.data_dir) {
            upgrade::mark_as_new(&config.data_dir);
        }
        banner::print(announcement);
    })?;
    Ok(true)
}

pub(super) fn check_cpus(settings: &Settings) -> Result<(), StartError> {
    let allowed = runtime::affinity();
    match settings.cpus.iter().find(|cpu| !allowed.contains(cpu)) {
        Some(&cpu) => Err(StartError::Cpu(IoError::CpuNotAllowed { cpu, allowed })),
        None => Ok(()),
    }
}

pub(super) fn print_config(invocation: &Invocation) -> Outcome {
    show(&invocation.config()?.text())
}

pub(super) fn grant(_: &Invocation) -> Outcome {
    m3_io::privilege::grant().map_err(StartError::Grant)?;
    show("this program may take over an empty data directory\n")
}
