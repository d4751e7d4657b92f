//! Runs seeds and reports the first that violates an invariant.
//!
//! `m3-sim --seed N` runs one and prints its figures; `m3-sim --seeds COUNT [--from N] [--threads
//! T]` runs many. With `--cluster` they are seeds with several nodes, and with `--sites` these also
//! have a second data center. `--rules` plays scripts of faults against recording and alerting
//! rules, `--retention` random schedules against retention rules, and `--bucket` against old blocks
//! in object storage. `--progress` plays overload and half-broken nodes, and `--pages` counts what
//! a pager gets. `--deltas` counts the points of OTLP writers, and `--scraping` checks targets.
//! `--log` shows what the nodes log, and what is done to a cluster.

use m3_sim::{RunSeed, Summary, cluster, run_seeds};
use std::process::ExitCode;

const USAGE: &str = "usage: m3-sim [--cluster | --sites | --rules | --pages | --retention | --bucket \
                     | --progress | --deltas | --scraping] \
                     [--log] (--seed N | --seeds COUNT [--from N] [--threads T])";

#[derive(Debug, Default)]
struct Plan {
    seed: Option<u64>,
    seeds: u64,
    from: u64,
    threads: u64,
    run: Option<RunSeed>,
    is_logged: bool,
}

pub(crate) fn main() -> ExitCode {
    let plan = match plan(std::env::args().skip(1)) {
        Ok(plan) => plan,
        Err(text) => {
            eprintln!("m3-sim: {text}; {USAGE}");
            return ExitCode::from(64);
        }
    };
    if plan.is_logged {
        m3_sim::log::show();
    }

    let run = plan.run.unwrap_or(m3_sim::run);
    let result = if let Some(seed) = plan.seed {
        run(seed).map(|report| eprintln!("seed {seed} holds: {report:?}"))
    } else {
        let seeds = plan.from..plan.from + plan.seeds;
        let Summary { passed, report, failure } = run_seeds(seeds, plan.threads, run);
        eprintln!("{passed} seeds from {} hold: {report:?}", plan.from);
        failure.map_or(Ok(()), Err)
    };

    if let Err(failure) = result {
        eprintln!("{failure}");
        return ExitCode::FAILURE;
    }

    ExitCode::SUCCESS
}

fn plan(mut args: impl Iterator<Item = String>) -> Result<Plan, String> {
    let mut plan = Plan { threads: 2, ..Plan::default() };
    while let Some(flag) = args.next() {
        let mut number = || {
            let value = args.next().ok_or_else(|| format!("{flag} wants a number"))?;
            value.parse::<u64>().map_err(|_| format!("{value:?} is not a number"))
        };
        match flag.as_str() {
            "--cluster" => plan.run = Some(cluster::run),
            "--sites" => plan.run = Some(cluster::run_with_site),
            "--pages" => plan.run = Some(cluster::run_pages),
            "--rules" => plan.run = Some(cluster::run_rules),
            "--scraping" => plan.run = Some(cluster::run_scraping),
            "--deltas" => plan.run = Some(cluster::run_deltas),
            "--retention" => plan.run = Some(cluster::run_retention),
            "--bucket" => plan.run = Some(cluster::run_bucket),
            "--progress" => plan.run = Some(cluster::run_progress),
            "--log" => plan.is_logged = true,
            "--seed" => plan.seed = Some(number()?),
            "--seeds" => plan.seeds = number()?,
            "--from" => plan.from = number()?,
            "--threads" => plan.threads = number()?,
            _ => return Err(format!("there is no flag {flag}")),
        }
    }

    if plan.seed.is_none() && plan.seeds == 0 {
        return Err("no seed is given".to_owned());
    }
    Ok(plan)
}
