//! Runs `etcdctl` apart from the configuration of the host.

use std::fmt::Display;
use std::process::Stdio;

use oxetcd_testing::process::isolated;

/// Runs it with these variables and words; returns its exit status, and stdout followed by stderr.
pub fn run(variables: &[(&str, &str)], line: &str) -> (Option<i32>, String) {
    let output = isolated(env!("CARGO_BIN_EXE_etcdctl"))
        .env_clear()
        .env("ETCDCTL_CONFIG", "/dev/null")
        .envs(variables.iter().copied())
        .args(line.split_whitespace())
        .stdin(Stdio::null())
        .output()
        .expect("etcdctl starts");
    let text = [output.stdout, output.stderr].concat();
    (output.status.code(), String::from_utf8_lossy(&text).into())
}

/// Runs it, and checks its exit status and a part of its output, which it returns.
#[track_caller]
pub fn expect(variables: &[(&str, &str)], line: &str, code: i32, part: &str) -> String {
    let (status, text) = run(variables, line);
    assert!(
        status == Some(code) && text.contains(part),
        "{line}: {status:?}, expected {code} and {part:?}:\n{text}"
    );
    text
}

/// The same with endpoints instead of variables.
#[track_caller]
pub fn at(peers: impl Display, line: &str, code: i32, part: &str) -> String {
    expect(&[], &format!("-C {peers} {line}"), code, part)
}

/// Enables access control with the user `root:pw`.
pub fn lock_down(peers: impl Display) {
    for line in ["user add root:pw", "auth enable"] {
        at(&peers, line, 0, "");
    }
}
