//! `etcd`, the daemon: parse, run, exit code.

use std::io::Write;
use std::process::ExitCode;

use oxetcd::config::{self, Invocation, help};
use oxetcd::host::logging::Logging;
use oxetcd::host::stderr;
use oxetcd::host::{Failure, exit, memory, systemd};
use oxetcd::server::{Tls, daemon};

#[global_allocator]
static ALLOCATOR: mimalloc::MiMalloc = mimalloc::MiMalloc;

fn main() -> ExitCode {
    exit::abort_on_panic();
    let mut variables = config::env::current();
    if let Some((of_service, note)) = systemd::inspected_environment(&variables) {
        print_notes(&[note]);
        variables = of_service;
    }
    let read = move || config::read_with(std::env::args_os().skip(1), &variables);
    match read() {
        Ok(Invocation::Help) => print(&help::help()),
        Ok(Invocation::Version) => print(&format!("{}\n", help::version("etcd"))),
        Ok(Invocation::PrintConfig { text, notes }) => {
            print_notes(&notes);
            print(&text)
        }
        Ok(Invocation::Check { config, notes }) => match Tls::check(&config) {
            Ok(expiring) => {
                print_notes(&notes);
                print_notes(&expiring);
                ExitCode::SUCCESS
            }
            Err(failure) => {
                stderr::line(format_args!("etcd: {failure}"));
                ExitCode::from(failure.exit_status())
            }
        },
        Ok(Invocation::Run { config, notes }) => {
            let logging = Logging::start(config.verbosity);
            memory::spawn_purge_thread();
            for note in notes {
                tracing::warn!("{note}");
            }
            match daemon::run(*config, logging, read) {
                Ok(()) => ExitCode::SUCCESS,
                Err(failure) => {
                    tracing::error!("{failure}");
                    systemd::status(&failure.to_string());
                    ExitCode::from(failure.exit_status())
                }
            }
        }
        Err(error) => {
            stderr::line(format_args!("etcd: {error}"));
            systemd::status(&error.to_string());
            ExitCode::from(Failure::from(error).exit_status())
        }
    }
}

fn print_notes(notes: &[String]) {
    for note in notes {
        stderr::line(format_args!("etcd: {note}"));
    }
}

fn print(text: &str) -> ExitCode {
    match std::io::stdout().write_all(text.as_bytes()) {
        Ok(()) => ExitCode::SUCCESS,
        Err(_) => ExitCode::FAILURE,
    }
}
