//! The load generator. It encodes realistic remote-write bodies beforehand, sends them to any URL
//! that accepts them, and reads the server's CPU and memory from `/proc`. Each run prints one JSON
//! record; METHOD.md explains it.
//!
//! The generator uses blocking sockets and threads, so that the node's runtime does not measure
//! itself.

#![allow(
    clippy::disallowed_methods,
    reason = "it stands outside the node: threads and clocks are its own"
)]
#![allow(clippy::print_stdout, reason = "the record is the program's output")]

mod bounds;
mod client;
mod compare;
mod graphite;
mod latencies;
mod lines;
mod load;
mod options;
mod pair;
mod process;
mod queries;
mod record;
mod report;
mod restart;
mod server;
mod soak;
mod tsbs;
mod workload;

use client::Target;
use m3_io::net::tls::client::Client as TlsClient;
use options::{Action, Options};
use record::Record;
use server::Server;
use std::fmt::Display;
use std::io::Write;
use std::path::Path;
use std::process::ExitCode;
use workload::Bodies;

fn main() -> ExitCode {
    let options = match Options::parse(std::env::args().skip(1)) {
        Ok(options) => options,
        Err(text) => {
            eprintln!("m3-perf: {text}\n\n{}", options::HELP);
            return ExitCode::from(64);
        }
    };
    match run(&options) {
        Ok(()) => ExitCode::SUCCESS,
        Err(text) => {
            eprintln!("m3-perf: {}: {text}", options.name);
            ExitCode::FAILURE
        }
    }
}

/// Reads the CA certificates for `https` URLs.
fn trust(path: &Path) -> Result<(), String> {
    let describe = |why: &dyn Display| format!("{}: {why}", path.display());
    let signers = std::fs::read(path).map_err(|error| describe(&error))?;
    let client = TlsClient::trusting(&signers).map_err(|error| describe(&error))?;
    client::TLS.set(client).map_err(|_| describe(&"--tls holds for a whole run"))
}

fn run(options: &Options) -> Result<(), String> {
    options.tls.as_deref().map_or(Ok(()), trust)?;
    let write_all = |all: Vec<Record>| all.iter().try_for_each(|one| write(options, one));

    let record = match &options.action {
        Action::Help => {
            println!("{}", options::HELP);
            return Ok(());
        }
        Action::Report(directory) => {
            print!("{}", report::of(directory)?);
            return Ok(());
        }
        Action::Bounds => {
            let nowhere = Target::parse("http://localhost")?;
            let bodies = Bodies::encode(options, &nowhere)?;
            pin(options);
            bounds::measure(options, &bodies)
        }
        Action::Load => {
            let target = Target::parse(&options.url)?;
            let bodies = Bodies::encode(options, &target)?;
            with_server(options, &target, |s| load::run(options, &target, &bodies, s))?
        }
        Action::Pair => {
            let bodies = Bodies::encode(options, &Target::parse(&options.url)?)?;
            let [first, second] = pair::run(options, &bodies)?;
            write(options, &first)?;
            second
        }
        Action::Compare => return write_all(compare::run(options)?),
        Action::Tsbs => return write_all(tsbs::run(options)?),
        Action::Soak => return soak::run(options),
        Action::SoakCluster => return soak::cluster::run(options),
        Action::SoakYear => return soak::year::run(options),
        Action::Query => {
            let target = Target::parse(&options.url)?;
            with_server(options, &target, |s| load::query_only(options, &target, s))?
        }
        Action::GraphiteData => return graphite::store(options),
        Action::Graphite => return write_all(graphite::compare(options)?),
        Action::Lines => lines::run(options)?,
        Action::Restart => {
            let target = Target::parse(&options.url)?;
            let bodies = Bodies::encode(options, &target)?;
            restart::run(options, &target, bodies)?
        }
    };
    write(options, &record)
}

fn pin(options: &Options) {
    if let Some(cpu) = options.cpu {
        process::pin(Some(cpu));
    }
}

/// Runs `work` with the server that the options name, if any.
fn with_server(
    options: &Options,
    target: &Target,
    work: impl FnOnce(Option<&Server>) -> Result<Record, String>,
) -> Result<Record, String> {
    if options.command.is_empty() {
        pin(options);
        return work(None);
    }
    let mut server = Server::start(options, target)?;

    // Pins this process only now, because the server would have inherited the CPU affinity.
    pin(options);
    server.wait_ready(target, &options.ready)?;
    let record = work(Some(&server));
    server.stop();
    record
}

fn write(options: &Options, record: &Record) -> Result<(), String> {
    let line = record.line();
    let Some(path) = &options.out else {
        println!("{line}");
        return Ok(());
    };
    let describe = |e: std::io::Error| format!("{}: {e}", path.display());
    let mut file =
        std::fs::File::options().create(true).append(true).open(path).map_err(describe)?;
    writeln!(file, "{line}").map_err(describe)
}
