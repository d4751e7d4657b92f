//! Sends lines without responses: StatsD's in UDP packets, carbon's over TCP. What counts is the
//! CPU that a server spends on each.

use crate::options::Options;
use crate::process::{self, Usage};
use crate::record::Record;
use std::fmt::Write as _;
use std::io::Write as _;
use std::net::{TcpStream, UdpSocket};
use std::time::{Duration, Instant, SystemTime, UNIX_EPOCH};

/// Lines that are kept ready.
const LINES_MAX: usize = 1 << 20;
/// Carbon's samples of a series are so many seconds apart, and the first is so old.
const STEP_S: u64 = 10;
const FIRST_S: u64 = 7200;
/// Digits of a time, which stands at the end of carbon's lines.
const TIME_DIGITS: usize = 10;
/// The server may still work on what it has received when the last line is sent.
const SETTLING: Duration = Duration::from_secs(2);

/// The socket that lines are sent to, by protocol.
enum LineSocket {
    Statsd(UdpSocket),
    Carbon(TcpStream),
}

impl LineSocket {
    /// Opens `statsd://HOST:PORT` or `carbon://HOST:PORT`.
    fn open(url: &str) -> Result<Self, String> {
        let describe = |error: std::io::Error| format!("{url}: {error}");
        if let Some(address) = url.strip_prefix("statsd://") {
            let socket = UdpSocket::bind("127.0.0.1:0").map_err(describe)?;
            socket.connect(address).map_err(describe)?;
            Ok(Self::Statsd(socket))
        } else if let Some(address) = url.strip_prefix("carbon://") {
            TcpStream::connect(address).map(Self::Carbon).map_err(describe)
        } else {
            Err("lines go to statsd://HOST:PORT or carbon://HOST:PORT".to_owned())
        }
    }

    fn line(&self, text: &mut String, number: usize, round: usize) {
        let host = number / 100;
        let metric = number % 100;
        let value = (number * 7 + round) % 1000;

        // Writing into a string cannot fail.
        let _ = match self {
            Self::Statsd(_) => {
                let kind = ["c", "c", "c", "g", "ms"][number % 5];
                writeln!(text, "app.requests.m{metric}:{value}|{kind}|#host:web-{host}")
            }
            Self::Carbon(_) => {
                writeln!(text, "servers.web-{host}.app.m{metric} {value} 0000000000")
            }
        };
    }

    /// Sets the time of all lines, if they have one.
    fn date(&self, lines: &mut [u8], time_s: u64) {
        if let Self::Carbon(_) = self {
            let time = time_s.to_string();
            for line in lines.split_mut(|byte| *byte == b'\n').filter(|line| !line.is_empty()) {
                let at = line.len() - TIME_DIGITS;
                line[at..].copy_from_slice(time.as_bytes());
            }
        }
    }

    fn send(&mut self, lines: &[u8]) -> Result<(), String> {
        let sent = match self {
            // If nothing listens for a moment, the next send reports the error.
            Self::Statsd(socket) => socket.send(lines.trim_ascii_end()).map(drop),
            Self::Carbon(stream) => stream.write_all(lines),
        };
        sent.map_err(|error| format!("lines are not taken: {error}"))
    }
}

/// Sends lines for `--seconds`, `--batch` at a time. Returns the record.
pub(crate) fn run(options: &Options) -> Result<Record, String> {
    let pid = options.pid.ok_or("lines wants --pid, the server's process")?;
    process::pin(options.cpu);
    let mut socket = LineSocket::open(&options.url)?;
    let rounds = (LINES_MAX / options.series).max(1);
    let mut packets = Vec::new();
    for round in 0..rounds {
        for first in (0..options.series).step_by(options.batch) {
            let mut text = String::new();
            let numbers = first..options.series.min(first + options.batch);
            let count = numbers.len() as u64;
            numbers.for_each(|number| socket.line(&mut text, number, round));
            packets.push((count, text.into_bytes()));
        }
    }
    let now_s = SystemTime::now().duration_since(UNIX_EPOCH).map_or(0, |now| now.as_secs());
    let mut time_s = now_s - FIRST_S;
    let in_round = packets.len() / rounds;
    // The server gets to know the series.
    let begun = Instant::now();
    let mut sent = 0;
    for (count, lines) in &mut packets[..in_round] {
        socket.date(lines, time_s);
        socket.send(lines)?;
        sent += *count;
        pace(options, begun, sent);
    }
    std::thread::sleep(SETTLING);

    let before = Usage::of(pid)?;
    let begun = Instant::now();
    let mut sent = 0;
    let mut at = 0;
    while begun.elapsed().as_secs() < options.seconds {
        if at % in_round == 0 {
            time_s += STEP_S;
        }
        let (count, lines) = &mut packets[at];
        socket.date(lines, time_s);
        socket.send(lines)?;
        sent += *count;
        at = (at + 1) % packets.len();
        pace(options, begun, sent);
    }
    let wall_s = begun.elapsed().as_secs_f64();
    std::thread::sleep(SETTLING);
    let cpu_s = Usage::of(pid)?.cpu_s() - before.cpu_s();

    let mut record = Record::default();
    record.text("name", &options.name).text("url", &options.url).count("lines", sent);
    record.number("lines_per_s", sent as f64 / wall_s, 0);
    record.number("cpu_us_per_line", cpu_s * 1e6 / sent.max(1) as f64, 4);
    Ok(record)
}

/// Waits until `sent` lines are due, if there is a `--rate`.
fn pace(options: &Options, begun: Instant, sent: u64) {
    if options.rate > 0.0 {
        let due = Duration::from_secs_f64(sent as f64 / options.rate);
        let early = due.saturating_sub(begun.elapsed());
        // Sleeping costs more than a packet, so some are sent together.
        if early > Duration::from_micros(200) {
            std::thread::sleep(early);
        }
    }
}
