//! Commands that call a running node which has users and a rate limit.

use super::{section, start, user};
use crate::harness::{Node, program};
use m3_access::secrets;
use std::process::Command;

/// The output of `m3ring cluster status` for a standalone node, once it is authenticated.
pub(super) const ADMITTED: &str = "db.discovery names no cluster";

/// The error output of `m3ring cluster status` with these flags and variables.
pub(super) fn status(node: &Node, flags: &[&str], variables: &[(&str, &str)]) -> String {
    let mut command = Command::new(program());
    command.args(["cluster", "status", "--http.listen", &node.api.to_string()]).args(flags);
    command.env_clear().envs(variables.iter().copied()).current_dir(node.dir().path());
    String::from_utf8(command.output().unwrap().stderr).unwrap()
}

#[test]
fn credentials_may_have_the_line_end_of_their_file() {
    let hash = secrets::hash_password("a b ").unwrap();
    let reader = user("r", "rights: [read]");
    let text = format!("basic_auth_users:\n  alice: {hash}\n{}", section(&[&reader]));
    let node = start(&text, &["--cores", "0"]);
    let token = reader.proof.strip_prefix("Bearer ").unwrap();
    for end in ["\n", "\r\n"] {
        let error = status(&node, &[], &[("M3RING_TOKEN", &format!("{token}{end}"))]);
        assert!(error.contains(ADMITTED), "{error}");
        let name = format!("alice{end}");
        let password = format!("a b {end}");
        let error = status(&node, &[], &[("M3RING_USER", &name), ("M3RING_PASSWORD", &password)]);
        assert!(error.contains(ADMITTED), "{error}");
    }

    let error = status(&node, &[], &[("M3RING_TOKEN", &format!("{}{token}", reader.line))]);
    assert!(error.contains("M3RING_TOKEN must be") && !error.contains(token), "{error}");
}

#[test]
fn a_command_waits_for_the_rate_limit() {
    let node = start("rate_limit: {interval: 2s, burst: 1}\n", &["--cores", "0"]);
    node.client().get("/api/v1/labels").expect(200);
    let error = status(&node, &[], &[]);
    assert!(error.contains(ADMITTED), "{error}");
}

#[test]
fn placement_init_does_not_repeat_a_wrong_password() {
    let hash = secrets::hash_password("right").unwrap();
    let node = start(&format!("basic_auth_users:\n  alice: {hash}\n"), &["--cores", "0"]);

    let mut command = Command::new(program());
    command.args(["placement", "init", "a=127.0.0.1:9000", "--replicas", "1"]);
    command.env_clear().env("M3RING_URL", format!("http://{}", node.api));
    let output = command.env("M3RING_USER", "alice").env("M3RING_PASSWORD", "no").output().unwrap();

    assert_eq!(output.status.code(), Some(1));
    assert!(!String::from_utf8_lossy(&output.stdout).contains("retrying"), "{output:?}");
    assert!(String::from_utf8_lossy(&output.stderr).contains("M3RING_PASSWORD"), "{output:?}");
}
