//! Clients of Sentinel survive their coordinator. `.ci/long applications` runs the same with those for Node.js.

use crate::tools::{interpreter, run_within};
use std::process::Command;
use std::time::Duration;

fn redis_py(variant: &str) {
    let script = concat!(env!("CARGO_MANIFEST_DIR"), "/tests/applications/sentinel/run.py");
    let mut command = Command::new(interpreter());
    command.args(["-B", script, env!("CARGO_BIN_EXE_larder"), "redis-py", variant]);
    let output = run_within(&mut command, b"", Duration::from_secs(180));
    assert_eq!(output.code, Some(0), "\n{}\n{}", output.out, output.err);
}

#[test]
fn redis_py_fails_over_with_a_password() {
    redis_py("password");
}

#[test]
fn redis_py_fails_over_as_a_user() {
    redis_py("user");
}

#[test]
fn redis_py_fails_over_with_tls() {
    redis_py("tls");
}
