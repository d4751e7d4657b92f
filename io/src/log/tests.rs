//! The log with readers that stall, fail or take parts of lines, and at panics and signals.

use std::collections::VecDeque;
use std::io::{self, ErrorKind, Read, Write};
use std::os::fd::OwnedFd;
use std::os::unix::net::UnixStream;
use std::os::unix::process::ExitStatusExt;
use std::process::{Child, Command, Stdio};
use std::sync::{Arc, Mutex, mpsc};
use std::time::Duration;

use super::queue::{Entry, Queue};
use super::writer::{ExitStep, Writer};
use super::{DropCause, QUEUE_BYTES_MAX};
use crate::driver::{Driver, DriverReport};
use crate::testing::{child_command, is_child, options};
use crate::time::Monotonic;
use crate::{helper, runtime, signal};

/// A timeout that is far longer than needed. It only ends a test that hangs.
const PATIENCE: Duration = Duration::from_secs(180);
const WAIT_FOR_ALL: ExitStep = ExitStep { bytes_kept: usize::MAX, until: PATIENCE };

fn notice(lines: u64) -> String {
    format!("dropped {lines}\n")
}

/// A scripted destination for the log. Each write takes the next of `results`: the most bytes that
/// it accepts, or its error. Further writes accept everything. Every write blocks until the sender
/// of `gate` is dropped.
struct Sink {
    gate: mpsc::Receiver<()>,
    results: VecDeque<Result<usize, ErrorKind>>,
    written: Arc<Mutex<Vec<u8>>>,
}

impl Write for Sink {
    fn write(&mut self, bytes: &[u8]) -> io::Result<usize> {
        let _ = self.gate.recv();
        let count = self.results.pop_front().unwrap_or(Ok(usize::MAX))?.min(bytes.len());
        self.written.lock().unwrap().extend(&bytes[..count]);
        Ok(count)
    }

    fn flush(&mut self) -> io::Result<()> {
        Ok(())
    }
}

/// A log whose sink is stalled until [`Rig::read`].
struct Rig {
    writer: Arc<Writer>,
    gate: Option<mpsc::Sender<()>>,
    written: Arc<Mutex<Vec<u8>>>,
}

impl Rig {
    fn new(bytes_max: usize, results: &[Result<usize, ErrorKind>]) -> Self {
        let (sender, gate) = mpsc::channel();
        let written = Arc::<Mutex<Vec<u8>>>::default();
        let sink =
            Sink { gate, results: results.iter().copied().collect(), written: written.clone() };
        let writer = Writer::start(sink, bytes_max, notice).unwrap();
        Self { writer, gate: Some(sender), written }
    }

    /// Logs the numbers below `count`, as lines of four bytes. The writer thread blocks on the
    /// first line, so the others queue up.
    fn push_numbers(&self, count: usize) {
        self.writer.push("000\n".to_owned());
        while self.writer.status().blocked_for.is_zero() {
            helper::sleep(Duration::from_millis(1));
        }
        (1..count).for_each(|number| self.writer.push(format!("{number:03}\n")));
    }

    fn read(&mut self) -> String {
        self.gate = None;
        self.writer.finish(&[WAIT_FOR_ALL]);
        String::from_utf8(self.written.lock().unwrap().clone()).unwrap()
    }
}

#[test]
fn a_full_queue_drops_its_oldest_lines_and_reports_them_in_their_place() {
    let mut rig = Rig::new(12, &[]);
    rig.push_numbers(100);

    let status = rig.writer.status();
    assert_eq!(status.dropped, 96);
    assert_eq!(status.last_drop.unwrap().1, DropCause::QueueFull);
    assert_eq!(rig.read(), "000\ndropped 96\n097\n098\n099\n");
}

#[test]
fn a_sink_that_is_non_blocking_or_takes_parts_loses_nothing() {
    let results = [Ok(1), Err(ErrorKind::WouldBlock), Ok(2), Err(ErrorKind::Interrupted), Ok(1)];
    let mut rig = Rig::new(100, &results);
    rig.push_numbers(3);

    assert_eq!(rig.read(), "000\n001\n002\n");
    assert_eq!(rig.writer.status().dropped, 0);
}

#[test]
fn lines_that_fail_are_reported_on_a_new_line_when_writes_succeed_again() {
    // The sink takes two bytes. Then three writes fail: the rest of the first line, the notice of a
    // dropped line, and the second line.
    let full = Err(ErrorKind::StorageFull);
    let mut rig = Rig::new(100, &[Ok(2), full, full, full]);
    rig.push_numbers(4);

    assert_eq!(rig.read(), "00\ndropped 2\n002\n003\n");
    let (_, cause) = rig.writer.status().last_drop.unwrap();
    assert_eq!(cause, DropCause::WriteFailed(ErrorKind::StorageFull));
}

#[test]
fn an_exit_gives_up_on_a_stalled_sink_and_keeps_the_last_lines_longest() {
    let mut rig = Rig::new(1000, &[]);
    rig.push_numbers(100);

    let step = |bytes_kept, ms| ExitStep { bytes_kept, until: Duration::from_millis(ms) };
    rig.writer.finish(&[step(1000, 1), step(8, 2)]);
    rig.writer.push("too late\n".to_owned());
    assert_eq!(rig.read(), "000\ndropped 97\n098\n099\n");
}

#[test]
fn a_queue_that_keeps_overflowing_alternates_between_notices_and_lines() {
    let now = Monotonic::default();
    let mut queue = Queue::new(1);
    let entries = [(); 4].map(|()| {
        queue.push("a\n".into(), now);
        queue.push("b\n".into(), now);
        let entry = queue.take(now).unwrap();
        queue.complete(&entry, Ok(()), now);
        entry
    });

    let line = || Entry::Line("b\n".into());
    assert_eq!(entries, [Entry::Notice(1), line(), Entry::Notice(3), line()]);
}

/// Starts a test in a process whose standard error is full. Also returns the reading end.
fn spawn_with_full_stderr(test: &str) -> (Child, UnixStream) {
    let (reader, mut stderr) = UnixStream::pair().unwrap();
    stderr.set_nonblocking(true).unwrap();
    while stderr.write(&[b'\n'; 1024]).is_ok() {}
    stderr.set_nonblocking(false).unwrap();

    let mut command = child_command(test);
    let child = command.stdout(Stdio::piped()).stderr(OwnedFd::from(stderr)).spawn().unwrap();
    (child, reader)
}

/// What a child prints to standard output just before it begins to exit.
const EXITING: &str = "exiting now";

fn wait_until_exiting(child: &mut Child) {
    let stdout = io::BufReader::new(child.stdout.as_mut().unwrap());
    assert!(io::BufRead::lines(stdout).any(|line| line.unwrap().contains(EXITING)));
}

/// Starts the process's log, overflows its queue of lines, and then panics on a core.
fn flood_and_panic() {
    super::start(notice).unwrap();
    let options = options(&DriverReport::assume(Driver::Epoll), 1);
    let flood = async {
        for _ in 0..2 * QUEUE_BYTES_MAX / 1000 {
            super::write(format!("{:999}\n", "filler"));
        }
        super::write("the last line\n".to_owned());
        println!("{EXITING}");
        panic!("the shard is torn");
    };

    let flood = Arc::new(Mutex::new(Some(flood)));
    runtime::run_cores(options, move |_| Box::pin(flood.lock().unwrap().take().unwrap())).unwrap();
}

#[test]
fn the_report_of_a_panic_arrives_after_the_last_lines_of_a_full_queue() {
    const SELF: &str =
        "log::tests::the_report_of_a_panic_arrives_after_the_last_lines_of_a_full_queue";
    if is_child(SELF) {
        return flood_and_panic();
    }

    let (mut child, mut reader) = spawn_with_full_stderr(SELF);
    wait_until_exiting(&mut child);
    let mut text = String::new();
    reader.read_to_string(&mut text).unwrap();

    assert_eq!(child.wait().unwrap().signal(), Some(libc::SIGABRT));
    assert!(text.contains("\ndropped "));
    let last: Vec<_> = text.lines().rev().take(2).collect();
    assert_eq!(last[1], "the last line");
    assert!(last[0].ends_with("the shard is torn; stopping the process"), "{last:?}");
}

#[test]
#[ignore = "system"]
fn a_panic_ends_the_process_although_its_log_is_never_read() {
    const SELF: &str = "log::tests::a_panic_ends_the_process_although_its_log_is_never_read";
    if is_child(SELF) {
        return flood_and_panic();
    }

    let (mut child, _reader) = spawn_with_full_stderr(SELF);
    assert_eq!(child.wait().unwrap().signal(), Some(libc::SIGABRT));
}

#[test]
#[ignore = "system"]
fn a_signal_during_the_start_ends_the_process_although_its_log_is_never_read() {
    const SELF: &str =
        "log::tests::a_signal_during_the_start_ends_the_process_although_its_log_is_never_read";
    if is_child(SELF) {
        super::start(notice).unwrap();
        signal::exit_on_signal();
        super::write("starting\n".to_owned());
        println!("{EXITING}");
        helper::sleep(PATIENCE);
        panic!("the signal did not end the process");
    }

    let (mut child, _reader) = spawn_with_full_stderr(SELF);
    wait_until_exiting(&mut child);
    let kill = Command::new("sh").args(["-c", "kill -TERM $0", &child.id().to_string()]).status();
    assert!(kill.unwrap().success());
    assert_eq!(child.wait().unwrap().code(), Some(0));
}
