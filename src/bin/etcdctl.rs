//! `etcdctl`, the command line: parse, run, exit code.

use std::process::ExitCode;

fn main() -> ExitCode {
    oxetcd::hook::enable_template_sandbox();
    oxetcd::ctl::run(std::env::args_os())
}
