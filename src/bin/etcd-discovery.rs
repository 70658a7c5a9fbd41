//! `etcd-discovery`, the discovery service: runs the `etcd` beside it under this name.

mod alias;

use std::process::ExitCode;

fn main() -> ExitCode {
    alias::execute_as("etcd", "etcd-discovery")
}
