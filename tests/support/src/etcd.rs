//! A real etcd for a test: one member or several, on loopback, with a temporary data directory.
#![allow(clippy::unwrap_used, reason = "this is a part of tests, which may fail so")]

use std::fs::File;
use std::path::PathBuf;
use std::process::{Child, Command, Stdio};
use std::time::Duration;

use crate::{TempDir, own_port, peer};

/// How often a member is probed for whether it serves, and how many times.
const PROBE_EVERY: Duration = Duration::from_millis(50);
const PROBES_MAX: usize = 1200;

/// An etcd cluster that is killed when the value is dropped.
#[derive(Debug)]
pub struct Etcd {
    etcd: PathBuf,
    etcdctl: PathBuf,
    dir: TempDir,
    members: Vec<Member>,
    options: Vec<String>,
    /// The first arguments of every `etcdctl` call.
    client: Vec<String>,
    scheme: &'static str,
}

#[derive(Debug)]
struct Member {
    port: u16,
    peers: u16,
    /// `None` while it is killed.
    child: Option<Child>,
}

impl Etcd {
    /// Starts one member and waits until it serves. `None` if etcd is not installed, which is a
    /// failure where peers are required.
    ///
    /// # Panics
    ///
    /// If it does not start.
    #[track_caller]
    pub fn start(name: &str) -> Option<Self> {
        Self::start_members(name, 1)
    }

    #[track_caller]
    pub fn start_members(name: &str, count: usize) -> Option<Self> {
        Self::with_options(name, count, "http", &[], &[])
    }

    /// [`Self::start_members`] with TLS for clients, if `scheme` is `https`, and with options for
    /// `etcd` and `etcdctl`.
    #[track_caller]
    pub fn with_options(
        name: &str,
        count: usize,
        scheme: &'static str,
        options: &[String],
        client: &[String],
    ) -> Option<Self> {
        let etcd = peer("etcd")?;
        let etcdctl = peer("etcdctl")?;
        let members =
            (0..count).map(|_| Member { port: own_port(), peers: own_port(), child: None });
        let members = members.collect();
        let dir = TempDir::new(name);
        let options = options.to_vec();
        let client = client.to_vec();
        let mut all = Self { etcd, etcdctl, dir, members, options, client, scheme };
        (0..count).for_each(|member| all.spawn(member));
        all.wait();
        Some(all)
    }

    /// Where clients reach the members, as `HOST:PORT`.
    pub fn endpoints(&self) -> Vec<String> {
        self.members.iter().map(|member| format!("127.0.0.1:{}", member.port)).collect()
    }

    fn spawn(&mut self, number: usize) {
        let url = |port: u16| format!("http://127.0.0.1:{port}");
        let Member { port, peers, .. } = self.members[number];
        let client = format!("{}://127.0.0.1:{port}", self.scheme);
        let all = self.members.iter().enumerate();
        let all: Vec<_> = all.map(|(n, member)| format!("m{n}={}", url(member.peers))).collect();
        let log = self.dir.path().join(format!("m{number}.log"));
        let log = File::options().create(true).append(true).open(log).unwrap();

        let child = Command::new(&self.etcd)
            .arg(format!("--name=m{number}"))
            .arg("--data-dir")
            .arg(self.dir.path().join(format!("m{number}")))
            .arg(format!("--listen-client-urls={client}"))
            .arg(format!("--advertise-client-urls={client}"))
            .arg(format!("--listen-peer-urls={}", url(peers)))
            .arg(format!("--initial-advertise-peer-urls={}", url(peers)))
            .arg(format!("--initial-cluster={}", all.join(",")))
            .args(&self.options)
            .env_clear()
            .stdin(Stdio::null())
            .stdout(log.try_clone().unwrap())
            .stderr(log)
            .spawn();
        self.members[number].child = Some(child.unwrap());
    }

    /// Waits until every running member serves.
    ///
    /// # Panics
    ///
    /// If one does not.
    #[expect(clippy::disallowed_methods, reason = "a test may block its thread")]
    pub fn wait(&mut self) {
        for number in 0..self.members.len() {
            let mut probes = 0;
            while self.members[number].child.is_some() && !self.serves(number) {
                let child = self.members[number].child.as_mut().unwrap();
                let has_ended = child.try_wait().unwrap().is_some();
                probes += 1;
                if has_ended || probes > PROBES_MAX {
                    let log = self.dir.path().join(format!("m{number}.log"));
                    let log = std::fs::read_to_string(log).unwrap_or_default();
                    panic!("etcd m{number} does not serve:\n{log}");
                }
                std::thread::sleep(PROBE_EVERY);
            }
        }
    }

    fn serves(&self, number: usize) -> bool {
        let get = ["--dial-timeout=1s", "--command-timeout=2s", "get", "m3ring-test"];
        self.command(&self.endpoints()[number], &get).status().unwrap().success()
    }

    fn command(&self, endpoints: &str, arguments: &[&str]) -> Command {
        let mut command = Command::new(&self.etcdctl);
        command
            .env_clear()
            .env("ETCDCTL_API", "3")
            .arg(format!("--endpoints={}://{endpoints}", self.scheme))
            // The arguments may override these limits.
            .args(["--dial-timeout=60s", "--command-timeout=60s"])
            .args(&self.client)
            .args(arguments)
            .stdout(Stdio::null())
            .stderr(Stdio::null());
        command
    }

    /// Runs `etcdctl` against the first running member and returns its output.
    ///
    /// # Panics
    ///
    /// If it fails.
    pub fn ctl(&self, arguments: &[&str]) -> String {
        let running = self.members.iter().position(|member| member.child.is_some()).unwrap();
        let mut command = self.command(&self.endpoints()[running], arguments);
        let output = command.stdout(Stdio::piped()).stderr(Stdio::piped()).output().unwrap();
        let stderr = String::from_utf8_lossy(&output.stderr);
        assert!(output.status.success(), "etcdctl {arguments:?}: {stderr}");
        String::from_utf8_lossy(&output.stdout).into_owned()
    }

    /// The number of the member that leads.
    pub fn leader(&self) -> usize {
        let leads = |number: &usize| {
            let endpoint = &self.endpoints()[*number];
            let mut command = self.command(endpoint, &["endpoint", "status", "-w", "fields"]);
            let output = command.stdout(Stdio::piped()).output().unwrap();
            let fields = String::from_utf8_lossy(&output.stdout).into_owned();
            let field = |name: &str| {
                let line = fields.lines().find(|line| line.starts_with(&format!("\"{name}\"")));
                line.and_then(|line| line.split(" : ").nth(1)).map(str::to_owned)
            };
            field("Leader").is_some() && field("Leader") == field("MemberID")
        };

        // On a busy machine the members hold elections without a reason.
        let running =
            (0..self.members.len()).filter(|number| self.members[*number].child.is_some());
        running.cycle().take(PROBES_MAX).find(leads).expect("one of them leads")
    }

    /// Kills a member, as a crash would.
    pub fn kill(&mut self, number: usize) {
        if let Some(mut child) = self.members[number].child.take() {
            child.kill().unwrap();
            child.wait().unwrap();
        }
    }

    /// Suspends or resumes a member.
    pub fn hang(&self, number: usize, hangs: bool) {
        let child = self.members[number].child.as_ref().expect("it runs");
        let signal = if hangs { "-STOP" } else { "-CONT" };
        let sent =
            Command::new("sh").args(["-c", &format!("kill {signal} {}", child.id())]).status();
        assert!(sent.unwrap().success(), "kill {signal}");
    }

    /// Starts a killed member again with its data, and waits until it serves.
    pub fn restart(&mut self, number: usize) {
        self.spawn(number);
        self.wait();
    }

    /// Starts all members again after all were killed: a single one would have no quorum.
    pub fn restart_all(&mut self) {
        (0..self.members.len()).for_each(|number| self.spawn(number));
        self.wait();
    }

    /// Keeps the content of an etcd with one member, for [`Self::roll_back`].
    pub fn snapshot(&mut self) {
        self.copy_data("m0", "snapshot");
    }

    /// Brings back the content of the last [`Self::snapshot`], after which revisions repeat.
    pub fn roll_back(&mut self) {
        self.copy_data("snapshot", "m0");
    }

    fn copy_data(&mut self, from: &str, to: &str) {
        self.kill(0);
        let [from, to] = [from, to].map(|name| self.dir.path().join(name));
        let _ = std::fs::remove_dir_all(&to);
        assert!(Command::new("cp").arg("-a").args([from, to]).status().unwrap().success());
        self.restart(0);
    }

    /// Removes the data of a killed member.
    pub fn wipe(&mut self, number: usize) {
        assert!(self.members[number].child.is_none(), "kill it first");
        std::fs::remove_dir_all(self.dir.path().join(format!("m{number}"))).unwrap();
    }
}

impl Drop for Etcd {
    fn drop(&mut self) {
        (0..self.members.len()).for_each(|number| self.kill(number));
    }
}
