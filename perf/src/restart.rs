//! Measures how long a server that was killed or stopped takes to acknowledge a write again, to
//! be ready, and to find all series.
//!
//! The server is loaded, ended with `kill -9` or SIGTERM, and started again by the same command.
//! Times count from the start of the second process. The machine does not fail, so writes in the
//! page cache survive.

use crate::client::Target;
use crate::load;
use crate::options::Options;
use crate::process::{self, Usage};
use crate::queries;
use crate::record::Record;
use crate::server::{READY_MAX, Server, wait_free};
use crate::workload::Bodies;
use std::sync::atomic::{AtomicI64, Ordering};
use std::time::{Duration, Instant};

/// A server that is ready but has not found all series after this time has lost some.
const FOUND_MAX: Duration = Duration::from_secs(15);
const POLL: Duration = Duration::from_millis(5);

/// Loads, kills and starts the server, and returns the record.
pub(crate) fn run(
    options: &Options,
    target: &Target,
    mut bodies: Bodies,
) -> Result<Record, String> {
    let mut server = Server::start(options, target)?;
    server.wait_ready(target, &options.ready)?;
    let mut connections = load::connect(options, target)?;
    let newest_ms = AtomicI64::new(bodies.start_ms);
    let rounds = 0..options.warm + options.rounds;
    let sent = load::send_rounds(options, &bodies, &mut connections, rounds, 0.0, &newest_ms)?;
    if let Some(error) = &sent.first_error {
        return Err(format!("loading: {error}"));
    }
    let mut record = Record::default();
    load::begin_record(&mut record, options, &bodies);
    // Only one request is kept, to leave the memory to the server and the page cache. Sending it
    // again changes no count.
    let last = bodies.lanes.drain(..).next().and_then(|mut lane| lane.pop());
    let last = last.ok_or("there is nothing to send")?;
    let bodies = &bodies;
    let loaded = Usage::of(server.pid())?;
    let stopping = Instant::now();
    if options.orderly {
        server.stop();
    } else {
        server.kill()?;
    }
    let ending = stopping.elapsed();
    let held = wait_free(target)?;
    let disk_bytes = options.data_dir.as_deref().map(process::disk_bytes);

    let mut server = Server::start(options, target)?;
    let writing = server.wait_accepted(target, &last.request)?;
    let ready = server.wait_ready(target, &options.ready)?;
    // A quarter of a minute covers the last samples of all targets.
    let until_ms = newest_ms.load(Ordering::Relaxed) + bodies.round_ms;
    let mut first_error = None;
    let (found, complete_after) = loop {
        let found = queries::series(options, target, bodies, until_ms);
        let age = server.age();
        match found {
            Ok(found) if found == bodies.series as u64 => break (found, Some(age)),
            Ok(found) if age > ready + FOUND_MAX => break (found, None),
            Err(text) if age > READY_MAX => return Err(text),
            Err(text) => first_error = Some(text),
            Ok(_) => {}
        }
        std::thread::sleep(POLL);
    };
    let again = Usage::of(server.pid())?;
    let stored = if options.verify {
        // A server that has lost series will not find their samples later either.
        let expected = if complete_after.is_some() { sent.samples } else { 0 };
        Some(queries::stored(options, target, bodies, expected)?)
    } else {
        None
    };
    server.stop();

    let ms = |time: Duration| time.as_secs_f64() * 1000.0;
    record
        .count("acknowledged", sent.samples)
        .number("ending_ms", ms(ending), 1)
        .number("port_held_ms", ms(held), 1)
        .number("first_write_ms", ms(writing), 1)
        .number("ready_ms", ms(ready), 1)
        .number("answering_ms", complete_after.map_or(f64::NAN, ms), 1)
        .count("series_found", found)
        .number("restart_cpu_s", again.cpu_s(), 2)
        .count("resident_before", loaded.resident)
        .count("resident_after", again.resident)
        .number("bytes_per_series", loaded.resident as f64 / bodies.series as f64, 0);
    if let Some(bytes) = disk_bytes {
        record.count("disk_bytes", bytes);
    }
    if let Some(stored) = stored {
        record.count("stored", stored);
    }
    if let Some(error) = first_error {
        record.text("first_error", &error);
    }
    Ok(record)
}
