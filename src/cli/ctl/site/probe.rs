//! `etcdctl site probe`: the health check of a site's service. Stored hooks and announcers call it, so its flags are
//! permanent.

use std::collections::BTreeMap;
use std::process::{self, Stdio};

use clap::{Arg, ArgAction, ArgMatches, Command};
use hyper::header::HeaderName;

use oxetcd_agent::health::{HealthFault, HealthTracker, to_health_command};
use oxetcd_hookfile::schema::probe::{HeaderSource, Probe, StatusRule};

use crate::frame::{args, session};
use crate::{Exit, GlobalOptions};

pub(crate) fn command() -> Command {
    Command::new("probe")
        .hide(true)
        .about("Check the health of a service on this host.")
        .after_help("Example: etcdctl site probe --unit shop.service --port 8000 --path /health")
        .args([
            repeated(
                "unit",
                "UNIT",
                "Unit that must be active, without a failed part.",
            ),
            args::option(
                "port",
                "PORT",
                "Port that must accept connections at ETCD_HOST_ADDRESS.",
            )
            .value_parser(clap::value_parser!(u16)),
            args::option(
                "path",
                "PATH",
                "HTTP path that must respond with a status below 400.",
            )
            .requires("port"),
            args::switch(
                "follow-redirects",
                "Also fail if the redirects within the instance end with 5xx.",
            ),
            args::switch(
                "require-success",
                "Fail unless the redirects within the instance end with 2xx.",
            ),
            repeated("header", "NAME:VALUE", "Header of each request."),
            repeated(
                "header-file",
                "NAME:FILE",
                "Header whose value is in a file.",
            ),
            args::option(
                "port-timeout",
                "SECONDS",
                "Timeout of the connection and all responses (default: 3).",
            )
            .value_parser(clap::value_parser!(u16).range(1..)),
            args::option(
                "command",
                "TEXT",
                "Command for /bin/sh -e that must succeed.",
            )
            .allow_hyphen_values(true),
        ])
}

fn repeated(name: &'static str, placeholder: &'static str, help: &str) -> Arg {
    Arg::new(name)
        .long(name)
        .value_name(placeholder)
        .help(format!("{help} It may be repeated."))
        .action(ArgAction::Append)
}

pub(crate) fn run(_: &GlobalOptions, matches: &ArgMatches) -> Result<(), Exit> {
    let probe = read_probe(matches)?;
    let address = args::variable("ETCD_HOST_ADDRESS");

    session::block_on(None, async {
        let mut tracker = HealthTracker::default();
        let checked = tracker.check(&probe, address.as_deref()).await;
        checked.map(drop).map_err(|fault| fail(fault.to_string()))
    })?;
    probe.command.as_deref().map_or(Ok(()), check_command)
}

fn read_probe(matches: &ArgMatches) -> Result<Probe, Exit> {
    let list = |flag| matches.get_many::<String>(flag).into_iter().flatten();
    let number = |flag| matches.get_one::<u16>(flag).copied();
    let rule = if matches.get_flag("require-success") {
        StatusRule::FinalSuccess
    } else if matches.get_flag("follow-redirects") {
        StatusRule::NoServerError
    } else {
        StatusRule::FirstResponse
    };

    let mut headers = BTreeMap::new();
    let sources = [HeaderSource::Text, HeaderSource::File];
    for (flag, to_source) in ["header", "header-file"].into_iter().zip(sources) {
        for text in list(flag) {
            let (name, rest) = text.split_once(':').unwrap_or_default();
            if HeaderName::try_from(name).is_err() {
                let message = format!("--{flag} must begin with a header's name and a colon");
                return Err(fail(message));
            }
            headers.insert(name.to_owned(), to_source(rest.to_owned()));
        }
    }

    Ok(Probe {
        units: list("unit").cloned().collect(),
        port: number("port"),
        path: args::text(matches, "path").map(String::from),
        rule,
        headers,
        timeout_seconds: number("port-timeout").map(u64::from),
        command: args::text(matches, "command").map(String::from),
    })
}

fn check_command(text: &str) -> Result<(), Exit> {
    let words = to_health_command(text);
    let status = process::Command::new(words[0])
        .args(&words[1..])
        .stdin(Stdio::null())
        .status();
    let status = status.map_err(|error| fail(format!("cannot run /bin/sh: {error}")))?;
    if status.success() {
        return Ok(());
    }

    // End with a line of our own. An announcer publishes the last line, and the command's may quote a secret.
    Err(fail(format!("\n{}", HealthFault::from_exit(text, status))))
}

fn fail(message: impl Into<String>) -> Exit {
    Exit::plain(1, message)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_failing_line_ends_a_command() {
        assert!(check_command("true\ntrue").is_ok());
        assert!(check_command("false\ntrue").is_err());
    }
}
