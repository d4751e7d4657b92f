//! The program's subcommands and `--check`, as a user runs them.

use crate::harness::{TempDir, program};
use std::process::Command;

/// The exit code, standard output and standard error of a command line.
fn run(dir: &TempDir, line: &str) -> (Option<i32>, String, String) {
    let args = line.split_whitespace();
    let output = Command::new(program()).args(args).current_dir(dir.path()).output().unwrap();
    let [stdout, stderr] =
        [output.stdout, output.stderr].map(|out| String::from_utf8(out).unwrap());
    (output.status.code(), stdout, stderr)
}

#[test]
fn every_listed_command_has_help_and_exits_with_0() {
    let dir = TempDir::new("help");
    let (_, overview, _) = run(&dir, "--help");
    let names = overview.lines().filter_map(|line| line.strip_prefix("  m3ring "));
    let names =
        names.map(|line| line.split(|c: char| c == '[' || c.is_uppercase()).next().unwrap());
    let names: Vec<_> = names.map(str::trim).chain(["cluster", "kv"]).collect();
    assert!(names.contains(&"backup verify"), "{overview}");

    for name in names {
        let (code, help, error) = run(&dir, &format!("{name} --help"));
        assert_eq!(code, Some(0), "{name}: {error}");
        assert!(help.starts_with(&format!("usage: m3ring {name}")), "{help}");
        assert!(!help.contains("--io.driver") || name == "config", "only its own flags: {help}");
    }
}

#[test]
fn check_fails_as_the_start_does() {
    let dir = TempDir::new("check");
    std::fs::create_dir_all(dir.path().join("prometheus/wal")).unwrap();
    std::fs::write(dir.path().join("b.yml"), "backup: {to: m3ring_data/backups}").unwrap();

    let no_cpu = format!("--cores {}", m3_io::runtime::affinity().last().unwrap() + 1);
    for (flags, words) in [
        (no_cpu.as_str(), "a list of CPU numbers, not a count"),
        ("--data-dir prometheus", "Prometheus"),
        ("--web.config.file none.yml", "none.yml"),
        ("-f b.yml", "backup.to"),
    ] {
        let (code, _, error) = run(&dir, &format!("--check {flags}"));
        assert!(code != Some(0) && error.contains(words), "{flags}: {error}");
        let (start_code, _, log) = run(&dir, flags);
        assert!(start_code == code && log.ends_with(&error), "{flags}: {log}");
    }
}

#[test]
fn check_reads_the_files_of_targets() {
    let dir = TempDir::new("check");
    let job = "scrape_configs: [{job_name: a, file_sd_configs: [{files: [t.json]}]}]";
    std::fs::write(dir.path().join("p.yml"), job).unwrap();
    let (code, notes, _) = run(&dir, "--check -f p.yml");
    assert!(code == Some(0) && notes.contains("no file matches"), "{notes}");

    std::fs::write(dir.path().join("t.json"), "[{").unwrap();
    let (code, _, error) = run(&dir, "--check -f p.yml");
    assert!(code == Some(1) && error.contains("t.json"), "{error}");
}
