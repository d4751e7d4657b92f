//! `m3ring import` and `m3ring export` with real nodes, and what their tests share.

mod command;
mod export;
mod m3db;
mod prometheus;
mod remote_read;
mod resume;
mod text;
mod whisper;

use crate::harness::{Node, program};
use std::process::{Command, Stdio};

/// A command of the binary that reaches `node`, and runs in the directory above its data.
pub fn command(node: &Node, args: &[&str]) -> Command {
    let mut command = Command::new(program());
    let dir = node.dir().path();
    command.args(args).current_dir(dir).stdin(Stdio::null());
    command.env("M3RING_URL", format!("http://{}", node.api)).env("XDG_STATE_HOME", dir);
    command
}

/// The exit code of a [`command`], and its standard output followed by its standard error.
pub fn run(node: &Node, args: &[&str]) -> (Option<i32>, String) {
    let output = command(node, args).output().unwrap();
    let text = [output.stdout, output.stderr].concat();
    (output.status.code(), String::from_utf8_lossy(&text).into_owned())
}
