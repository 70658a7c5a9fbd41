//! The entry point of the `etcd` program. Depending on its options, it starts the daemon or runs a
//! one-off action, such as checking the configuration.

use std::process::ExitCode;

use oxetcd_system::config::sources::env;
use oxetcd_system::config::{Action, help, list_data_paths, read_action, summary};
use oxetcd_system::host::logging::Logging;
use oxetcd_system::host::{Failure, exit, stderr, systemd};

use super::{Tls, daemon, dry_run};

/// Runs the `etcd` program with this process's arguments and environment, and returns its exit code.
pub fn main() -> ExitCode {
    exit::abort_on_panic();
    if let Some(code) = systemd::mount_data_if_requested(list_data_paths) {
        return code;
    }
    if let Some(code) = systemd::check_api_if_requested() {
        return code;
    }
    if dry_run::is_requested() {
        return dry_run::run();
    }

    let mut variables = env::current();
    let mut inspected = Ok(());
    if let Some((service_variables, note)) = systemd::inspected_environment(&variables) {
        print_notes(&[note]);
        inspected = systemd::check_inspected(&service_variables);
        variables = service_variables;
    }

    let read = move || read_action(std::env::args_os().skip(1), &variables);
    match read() {
        Ok(Action::Help) if summary::is_requested(std::env::args_os()) => {
            exit::print(&help::summarize_etcd())
        }
        Ok(Action::Help) => exit::print(&help::help()),
        Ok(Action::Version) => exit::print(&format!(
            "{}\netcd Version: {}\n",
            help::version("etcd"),
            oxetcd_base::proto::VERSION
        )),
        Ok(Action::PrintConfig { text, notes }) => {
            print_notes(&notes);
            exit::print(&text)
        }
        Ok(Action::Check { config, notes }) => {
            match inspected.and_then(|()| Tls::check_files(&config)) {
                Ok(expiring) => {
                    print_notes(&notes);
                    print_notes(&expiring);
                    ExitCode::SUCCESS
                }
                Err(failure) => {
                    stderr::line(format_args!("etcd: {failure}"));
                    ExitCode::from(failure.exit_status())
                }
            }
        }
        Ok(Action::Run { config, notes }) => {
            let logging = Logging::start(config.verbosity);
            logging.set_level(config.verbosity, config.etcd3.log_level);
            crate::memory::spawn_purge_thread();
            for note in notes {
                tracing::warn!("{note}");
            }

            match daemon::run_until_signal(*config, logging, read) {
                Ok(()) => ExitCode::SUCCESS,
                Err(failure) => {
                    tracing::error!("{failure}");
                    systemd::status(&failure.to_string());
                    ExitCode::from(failure.exit_status())
                }
            }
        }
        Err(error) => {
            // Report a missing credential first, because it may be the cause, and a later start may find it.
            let (message, status) = match systemd::check_credentials() {
                Err(missing) => (missing.to_string(), missing.exit_status()),
                Ok(()) => (error.to_string(), Failure::from(error).exit_status()),
            };

            stderr::line(format_args!("etcd: {message}"));
            systemd::status(&message);
            ExitCode::from(status)
        }
    }
}

fn print_notes(notes: &[String]) {
    for note in notes {
        stderr::line(format_args!("etcd: {note}"));
    }
}
