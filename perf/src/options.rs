//! The command line.

use crate::workload::format::Format;
use crate::workload::model::ROUND_MS;
use std::path::PathBuf;

/// The shortest time between two rounds. With less, the samples of a series could be out of order.
const ROUND_MS_MIN: i64 = 50;

/// The text for `--help` and for a wrong command line.
pub(crate) const HELP: &str = "\
m3-perf bounds  [OPTIONS]                the two bounds: decode, find the series, store nothing
m3-perf load    [OPTIONS] --url URL      load a remote-write receiver; --queries N adds queries
m3-perf pair    [OPTIONS] --url URL --other-url URL -- COMMAND... --- COMMAND...
                                         load two servers in turns, and compare them
m3-perf compare [OPTIONS] --url URL --other-url URL -- COMMAND... --- COMMAND...
                                         load two servers, then compare results and CPU of queries
m3-perf compare [OPTIONS] --server NAME,URL... -- COMMAND... --- COMMAND... --- ...
                                         the same with any number of servers
m3-perf tsbs    [OPTIONS] --tsbs DIR --data-dir DIR --server NAME,URL... -- COMMAND... --- ...
                                         the same with TSBS's programs, on the files in --data-dir
m3-perf soak    [OPTIONS] --url URL --other-url METRICS_URL --pid N --data-dir DIR --rate N
                                         write and query for long, and fail if anything grows
m3-perf soak-cluster --seconds N --listen ADDRESS --other-url ETCD_URL --data-dir DIR
                     --server NAME,URL... -- COMMAND... --- ...
                                         check three nodes with all features, beside a Prometheus
m3-perf soak-year --days N --listen ADDRESS --data-dir DIR --server NAME,URL -- COMMAND...
                                         check a node whose clock skips through a year
m3-perf query   [OPTIONS] --url URL      only query it, for --seconds
m3-perf restart [OPTIONS] --url URL -- COMMAND...
                                         load the server, kill -9, start it again, time that
m3-perf lines   [OPTIONS] --url statsd://HOST:PORT --pid N
                                         send StatsD's packets, or with carbon:// carbon's lines
m3-perf graphite-data [OPTIONS] --url carbon://HOST:PORT
                                         store Graphite series, or with whisper://DIR in files
m3-perf graphite [OPTIONS] --section find|render|group|real --server NAME,URL,PID...
                                         compare results and CPU of Graphite queries over them
m3-perf report  DIRECTORY                tables of the records in DIRECTORY/*.jsonl

`load` and `query` take the server's command after --, too: it is started, waited for and stopped.
A run prints one JSON record, or appends it to --out.

What is sent:
  --shape NAME      cluster; noisy: the same series, with floats that change at every scrape;
                    or plain: the older data set without histograms (cluster)
  --series N        series of a round (100000)
  --labels N        labels of a series, on average (13)
  --churn PERCENT   of the targets are replaced in each round (0)
  --late PERCENT    of the samples come after a newer one of their series (0)
  --replay FILE     send a capture instead: lines of [job, unix ms, exposition], .zst or not
  --targets N       targets for each job of the capture (1)
  --format NAME     remote-write, remote-write-2, remote-write-2-starts, influx, otlp or text
                    (remote-write)
  --other-format NAME  the same for the second one of `pair`
  --seed N          another one gives other values (0)
  --end MS          unix time of the end of the last round (a minute ago)
  --every MS        between two rounds (15000)
  --batch N         samples of a request (2000)
  --rounds N        rounds of all series, encoded beforehand and sent in order (20)
  --warm N          rounds that are sent before counting begins (2)
  --memory MIB      most memory for the encoded requests (8192)
How:
  --url URL         http://HOST:PORT/PATH of remote write, or https://
  --other-url URL   the same of the second one of `pair`
  --tls FILE        for URLs with https: the certificates, as PEM, that sign the server's
  --connections N   senders, each with one request under way (4)
  --pool N          each sender takes so many connections in turn, as behind a load balancer (1)
  --turn N          rounds of a turn of `pair` or `compare`, or of a row of `soak` (20)
  --rate N          samples a second, open loop; 0 is as fast as responses come (0)
  --seconds N       stop after so long even if rounds are left, of a turn in `pair` (60)
  --queries N       connections that send queries meanwhile (0)
  --query-rate N    queries a second over all of them; 0 is as fast as responses come (0)
  --query-path PATH where the Prometheus API is (/api/v1)
  --again           send the same rounds once more, and record that apart (`load`)
  --settle          count the server's work after the last response, until it is idle (`load`)
  --orderly         stop the server with SIGTERM instead of killing it (`restart`)
  --verify          check afterwards that all that was acknowledged is there
  --days N          that pass in `soak-year` (400)
  --restart-days N  it restarts the node after each so many days; 0 is never (0)
  --listen ADDRESS  where a soak test serves its targets and its webhook, or its bucket
  --tsbs DIR        where TSBS's programs are
  --cpu N           pin the generator to this cpu
  --other-cpu N     the same in the turns of the second one of `pair`
The server:
  --pid N           its process, if it is not started here: its CPU and memory are read
  --other-pid N     the same of the second one of `compare`
  --server NAME,URL[,PID]  one of the servers to compare; without a PID it has a command
  --ready PATH      returns 200 when it is ready (/ready)
  --other-ready PATH  the same of the second one of `compare` (as --ready)
  --data-dir DIR    its data, whose size on disk is recorded
  --server-log FILE what it prints
The record:
  --out FILE        append to this file
  --section TEXT    the table that it belongs to
  --name TEXT       what it calls the server (server)
  --other-name TEXT what it calls the second one of `pair`
  --durability TEXT what a 2xx of the server means";

#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) enum Action {
    Bounds,
    Load,
    Pair,
    Compare,
    Tsbs,
    Soak,
    SoakCluster,
    SoakYear,
    Query,
    Restart,
    Lines,
    GraphiteData,
    Graphite,
    Report(PathBuf),
    Help,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Shape {
    Cluster,
    Noisy,
    Plain,
}

#[derive(Clone, Debug)]
pub(crate) struct Options {
    pub(crate) action: Action,
    pub(crate) shape: Shape,
    pub(crate) series: usize,
    pub(crate) labels: usize,
    pub(crate) churn: f64,
    pub(crate) late: f64,
    pub(crate) replay: Option<PathBuf>,
    pub(crate) targets: usize,
    pub(crate) format: Format,
    pub(crate) other_format: Format,
    pub(crate) seed: u64,
    pub(crate) end_ms: i64,
    pub(crate) every_ms: i64,
    pub(crate) batch: usize,
    pub(crate) rounds: usize,
    pub(crate) warm: usize,
    pub(crate) memory_mib: usize,
    pub(crate) url: String,
    pub(crate) other_url: String,
    pub(crate) tls: Option<PathBuf>,
    pub(crate) tsbs: Option<PathBuf>,
    pub(crate) turn: usize,
    pub(crate) connections: usize,
    pub(crate) pool: usize,
    pub(crate) rate: f64,
    pub(crate) seconds: u64,
    pub(crate) days: i64,
    pub(crate) restart_days: i64,
    pub(crate) listen: String,
    pub(crate) queries: usize,
    pub(crate) query_rate: f64,
    pub(crate) query_path: String,
    pub(crate) verify: bool,
    pub(crate) again: bool,
    pub(crate) settle: bool,
    pub(crate) orderly: bool,
    pub(crate) cpu: Option<usize>,
    pub(crate) other_cpu: Option<usize>,
    pub(crate) pid: Option<u32>,
    pub(crate) other_pid: Option<u32>,
    pub(crate) servers: Vec<String>,
    pub(crate) ready: String,
    pub(crate) other_ready: Option<String>,
    pub(crate) data_dir: Option<PathBuf>,
    pub(crate) server_log: Option<PathBuf>,
    pub(crate) out: Option<PathBuf>,
    pub(crate) section: String,
    pub(crate) name: String,
    pub(crate) other_name: String,
    pub(crate) durability: String,
    /// The server's command and its arguments.
    pub(crate) command: Vec<String>,
    /// The commands that start the further servers.
    pub(crate) other_commands: Vec<Vec<String>>,
}

impl Default for Options {
    fn default() -> Self {
        Self {
            action: Action::Bounds,
            shape: Shape::Cluster,
            series: 100_000,
            labels: 13,
            churn: 0.0,
            late: 0.0,
            replay: None,
            targets: 1,
            format: Format::default(),
            other_format: Format::default(),
            seed: 0,
            end_ms: a_minute_ago_ms(),
            every_ms: ROUND_MS,
            batch: 2000,
            rounds: 20,
            warm: 2,
            memory_mib: 8192,
            url: String::new(),
            other_url: String::new(),
            tls: None,
            tsbs: None,
            turn: 20,
            connections: 4,
            pool: 1,
            rate: 0.0,
            seconds: 60,
            days: 400,
            restart_days: 0,
            listen: String::new(),
            queries: 0,
            query_rate: 0.0,
            query_path: "/api/v1".to_owned(),
            verify: false,
            again: false,
            settle: false,
            orderly: false,
            cpu: None,
            other_cpu: None,
            pid: None,
            other_pid: None,
            servers: Vec::new(),
            ready: "/ready".to_owned(),
            other_ready: None,
            data_dir: None,
            server_log: None,
            out: None,
            section: String::new(),
            name: "server".to_owned(),
            other_name: "other".to_owned(),
            durability: String::new(),
            command: Vec::new(),
            other_commands: Vec::new(),
        }
    }
}

/// A minute ago, because some servers hide the last half minute from queries.
fn a_minute_ago_ms() -> i64 {
    let now = std::time::SystemTime::now().duration_since(std::time::UNIX_EPOCH);
    now.map_or(0, |now| now.as_millis() as i64) - 60_000
}

impl Options {
    pub(crate) fn parse(mut args: impl Iterator<Item = String>) -> Result<Self, String> {
        let action = match args.next().as_deref() {
            Some("bounds") => Action::Bounds,
            Some("load") => Action::Load,
            Some("pair") => Action::Pair,
            Some("compare") => Action::Compare,
            Some("tsbs") => Action::Tsbs,
            Some("soak") => Action::Soak,
            Some("soak-cluster") => Action::SoakCluster,
            Some("soak-year") => Action::SoakYear,
            Some("query") => Action::Query,
            Some("lines") => Action::Lines,
            Some("graphite-data") => Action::GraphiteData,
            Some("graphite") => Action::Graphite,
            Some("restart") => Action::Restart,
            Some("report") => Action::Report(args.next().ok_or("which directory?")?.into()),
            Some("help" | "--help" | "-h") => Action::Help,
            other => return Err(format!("what to do? {}", other.unwrap_or_default())),
        };
        let mut options = Self { action, ..Self::default() };

        while let Some(flag) = args.next() {
            match &*flag {
                "--" => {
                    let both: Vec<String> = args.by_ref().collect();
                    let mut commands = both.split(|word| word == "---").map(<[_]>::to_vec);
                    options.command = commands.next().unwrap_or_default();
                    options.other_commands = commands.collect();
                }
                "--help" => options.action = Action::Help,
                "--verify" => options.verify = true,
                "--orderly" => options.orderly = true,
                "--settle" => options.settle = true,
                "--again" => options.again = true,
                _ => {
                    let value = args.next().ok_or_else(|| format!("{flag} wants a value"))?;
                    options.set(&flag, value)?;
                }
            }
        }

        options.check()?;
        Ok(options)
    }

    /// The options of the second server, in a run that compares two servers.
    pub(crate) fn other(&self) -> Self {
        Self {
            url: self.other_url.clone(),
            name: self.other_name.clone(),
            command: self.other_commands.first().cloned().unwrap_or_default(),
            format: self.other_format,
            cpu: self.other_cpu,
            pid: self.other_pid,
            ready: self.other_ready.clone().unwrap_or_else(|| self.ready.clone()),
            ..self.clone()
        }
    }

    /// The options of each server that is compared.
    pub(crate) fn sides(&self) -> Result<Vec<Self>, String> {
        if self.servers.is_empty() {
            return Ok(vec![self.clone(), self.other()]);
        }

        let mut commands = std::iter::once(&self.command).chain(&self.other_commands);
        let side = |server: &String| {
            let wrong = || format!("--server is NAME,URL,PID or has a command, unlike {server:?}");
            let parts: Vec<_> = server.split(',').collect();
            let (pid, command) = match (&*parts, commands.next()) {
                ([_, _, pid], _) => (Some(pid.parse().map_err(|_| wrong())?), Vec::new()),
                ([_, _], Some(command)) if !command.is_empty() => (None, command.clone()),
                _ => return Err(wrong()),
            };
            let name = parts[0].to_owned();
            let url = parts[1].to_owned();
            Ok(Self { name, url, pid, command, ..self.clone() })
        };
        self.servers.iter().map(side).collect()
    }

    /// The timestamp of the first generated sample, if the samples of a series are `round_ms`
    /// apart.
    pub(crate) fn start_ms(&self, round_ms: i64) -> i64 {
        self.end_ms - round_ms * (self.warm + self.rounds) as i64
    }

    fn set(&mut self, flag: &str, value: String) -> Result<(), String> {
        fn number<T: std::str::FromStr>(flag: &str, value: &str) -> Result<T, String> {
            value.parse().map_err(|_| format!("{flag} wants a number, not {value:?}"))
        }

        fn format(flag: &str, value: &str) -> Result<Format, String> {
            Format::named(value).ok_or_else(|| {
                format!(
                    "{flag} is remote-write, remote-write-2, remote-write-2-starts, influx, otlp or \
                     text, not {value:?}"
                )
            })
        }

        match flag {
            "--shape" => {
                self.shape = match &*value {
                    "cluster" => Shape::Cluster,
                    "noisy" => Shape::Noisy,
                    "plain" => Shape::Plain,
                    _ => return Err(format!("--shape is cluster, noisy or plain, not {value:?}")),
                }
            }
            "--series" => self.series = number(flag, &value)?,
            "--labels" => self.labels = number(flag, &value)?,
            "--churn" => self.churn = number(flag, &value)?,
            "--late" => self.late = number(flag, &value)?,
            "--replay" => self.replay = Some(value.into()),
            "--targets" => self.targets = number(flag, &value)?,
            "--format" => self.format = format(flag, &value)?,
            "--other-format" => self.other_format = format(flag, &value)?,
            "--seed" => self.seed = number(flag, &value)?,
            "--end" => self.end_ms = number(flag, &value)?,
            "--every" => self.every_ms = number(flag, &value)?,
            "--batch" => self.batch = number(flag, &value)?,
            "--rounds" => self.rounds = number(flag, &value)?,
            "--warm" => self.warm = number(flag, &value)?,
            "--memory" => self.memory_mib = number(flag, &value)?,
            "--url" => self.url = value,
            "--connections" => self.connections = number(flag, &value)?,
            "--pool" => self.pool = number(flag, &value)?,
            "--tls" => self.tls = Some(value.into()),
            "--tsbs" => self.tsbs = Some(value.into()),
            "--other-url" => self.other_url = value,
            "--other-name" => self.other_name = value,
            "--turn" => self.turn = number(flag, &value)?,
            "--rate" => self.rate = number(flag, &value)?,
            "--seconds" => self.seconds = number(flag, &value)?,
            "--days" => self.days = number(flag, &value)?,
            "--restart-days" => self.restart_days = number(flag, &value)?,
            "--listen" => self.listen = value,
            "--queries" => self.queries = number(flag, &value)?,
            "--query-rate" => self.query_rate = number(flag, &value)?,
            "--query-path" => self.query_path = value,
            "--cpu" => self.cpu = Some(number(flag, &value)?),
            "--other-cpu" => self.other_cpu = Some(number(flag, &value)?),
            "--pid" => self.pid = Some(number(flag, &value)?),
            "--other-pid" => self.other_pid = Some(number(flag, &value)?),
            "--server" => self.servers.push(value),
            "--ready" => self.ready = value,
            "--other-ready" => self.other_ready = Some(value),
            "--data-dir" => self.data_dir = Some(value.into()),
            "--server-log" => self.server_log = Some(value.into()),
            "--out" => self.out = Some(value.into()),
            "--section" => self.section = value,
            "--name" => self.name = value,
            "--durability" => self.durability = value,
            _ => return Err(format!("unknown flag {flag}")),
        }
        Ok(())
    }

    fn check(&self) -> Result<(), String> {
        let labels_min = match self.shape {
            Shape::Cluster | Shape::Noisy => 7,
            Shape::Plain => 4,
        };

        let counts = [
            self.series,
            self.batch,
            self.connections,
            self.pool,
            self.targets,
            self.rounds,
            self.turn,
        ];

        let percents = [self.churn, self.late];
        let rates = [self.rate, self.query_rate];

        if counts.contains(&0) {
            Err("--series, --batch, --connections, --targets, --rounds and --turn are at least 1"
                .to_owned())
        } else if self.every_ms < ROUND_MS_MIN {
            Err(format!("--every is at least {ROUND_MS_MIN}"))
        } else if self.labels < labels_min {
            Err(format!("--labels is at least {labels_min} with this --shape"))
        } else if percents.iter().any(|p| !(0.0..=100.0).contains(p)) {
            Err("--churn and --late are from 0 to 100".to_owned())
        } else if rates.iter().any(|r| !r.is_finite() || *r < 0.0) {
            Err("--rate and --query-rate are at least 0".to_owned())
        } else if self.needs_url() && self.url.is_empty() {
            Err("--url is missing".to_owned())
        } else if self.action == Action::Restart && self.command.is_empty() {
            Err("restart wants the server's command after --".to_owned())
        } else if self.action == Action::Pair && !self.is_pair() {
            Err("pair wants --url, --other-url and two commands: -- COMMAND... --- COMMAND..."
                .to_owned())
        } else if self.action == Action::Compare && !self.has_sides() {
            Err("compare wants --url, --other-url and either two commands, as pair does, or --pid \
                 and --other-pid of servers that were loaded before"
                .to_owned())
        } else if self.pid.is_some() && !self.command.is_empty() {
            Err("either --pid or a command after --".to_owned())
        } else {
            Ok(())
        }
    }

    fn is_pair(&self) -> bool {
        let is_other = !self.other_url.is_empty() && self.other_url != self.url;
        is_other && !self.command.is_empty() && !self.other().command.is_empty()
    }

    fn has_sides(&self) -> bool {
        let do_run = !self.other_url.is_empty() && self.pid.is_some() && self.other_pid.is_some();
        do_run || self.is_pair() || self.servers.len() > 1
    }

    fn needs_url(&self) -> bool {
        self.servers.is_empty()
            && !matches!(
                self.action,
                Action::Bounds | Action::Graphite | Action::Report(_) | Action::Help
            )
    }
}

#[cfg(test)]
mod tests {
    use super::{Action, Options, Shape};

    fn parse(line: &str) -> Result<Options, String> {
        Options::parse(line.split_whitespace().map(str::to_owned))
    }

    #[test]
    fn a_command_line_is_read() {
        let options =
            parse("load --url http://h:1/w --series 7 --verify --shape plain -- a --b c").unwrap();
        assert_eq!((options.action, options.shape), (Action::Load, Shape::Plain));
        assert_eq!((options.series, options.verify), (7, true));
        assert_eq!(options.command, ["a", "--b", "c"]);

        let pair =
            parse("pair --url http://h:1/w --other-url http://h:2/w -- a b --- c --d").unwrap();
        let other = pair.other();
        assert_eq!((&*pair.command[1], &*other.command[1]), ("b", "--d"));
        assert_eq!((&*pair.url, &*other.url), ("http://h:1/w", "http://h:2/w"));

        let three =
            parse("compare --server a,u --server b,v --server c,w -- x --- y --- z").unwrap();
        let last = three.sides().unwrap().pop().unwrap();
        assert_eq!((&*last.name, &*last.url, &*last.command[0]), ("c", "w", "z"));
        assert!(parse("compare --server a,u --server b,v -- x").unwrap().sides().is_err());
        assert_eq!(parse("report d").unwrap().action, Action::Report("d".into()));
        assert_eq!(parse("load --help").unwrap().action, Action::Help);
    }

    #[test]
    fn invalid_options_are_reported() {
        for (line, why) in [
            ("", "what to do?"),
            ("lode", "what to do? lode"),
            ("load", "--url is missing"),
            ("bounds --series", "--series wants a value"),
            ("bounds --series x", "--series wants a number, not \"x\""),
            ("bounds --batch 0", "at least 1"),
            ("bounds --labels 3", "--labels is at least 7"),
            ("bounds --churn 101", "from 0 to 100"),
            ("bounds --rate -1", "at least 0"),
            ("bounds --sereis 1", "unknown flag --sereis"),
            ("restart --url http://h:1/w", "after --"),
            ("load --url http://h:1/w --pid 1 -- m3ring", "either --pid"),
            ("pair --url http://h:1/w -- a", "two commands"),
            ("compare --url http://h:1/w --other-url http://h:2/w --pid 1", "--other-pid"),
            ("pair --url http://h:1/w --other-url http://h:1/w -- a --- b", "two commands"),
        ] {
            let error = parse(line).unwrap_err();
            assert!(error.contains(why), "{line:?}: {error}");
        }
    }
}
