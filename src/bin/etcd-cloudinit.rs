//! `etcd-cloudinit`, which applies a cloud-config to the host: parse, run, exit code.

use std::process::ExitCode;

fn main() -> ExitCode {
    oxetcd_template::sandbox::enable_template_sandbox();
    oxetcd_cloudinit::command::run(std::env::args_os())
}
