//! `etcdutl`: runs the `etcdctl` beside it under this name.

mod alias;

use std::process::ExitCode;

fn main() -> ExitCode {
    alias::execute_as("etcdctl", "etcdutl")
}
