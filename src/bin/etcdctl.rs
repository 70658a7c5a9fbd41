//! `etcdctl`, the command line: parse, run, exit code.

use std::process::ExitCode;

fn main() -> ExitCode {
    oxetcd_template::sandbox::enable_template_sandbox();
    oxetcd_ctl::run(std::env::args_os())
}
