//! `etcdctl site probe`: the health check of a site's service. Stored hooks and announcers call it, so its flags are
//! permanent.

use std::fs;
use std::io::{self, Write};
use std::process::{self, Stdio};
use std::time::Duration;

use clap::{Arg, ArgAction, ArgMatches, Command};
use hyper::HeaderMap;
use hyper::header::{HeaderName, HeaderValue};

use oxetcd_agent::probe::{HttpCheck, PortCheck, REPORT_VARIABLE, StatusRule};
use oxetcd_agent::unit_properties::UnitProperties;
use oxetcd_base::cluster::Address;
use oxetcd_hookfile::schema::health::DEFAULT_CHECK_TIMEOUT;
use oxetcd_system::host::program::explain_exit;

use crate::{Exit, GlobalOptions, args, session};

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
    for unit in matches.get_many::<String>("unit").into_iter().flatten() {
        check_unit(unit)?;
    }

    if let Some(port) = matches.get_one::<u16>("port").copied() {
        check_port(&read_port_check(matches, port)?)?;
    }

    args::text(matches, "command").map_or(Ok(()), check_command)
}

fn check_unit(unit: &str) -> Result<(), Exit> {
    let shown = show_units(&[unit])?;
    let properties = UnitProperties(&shown);
    if !properties.is_active() {
        let state = properties.text("ActiveState");
        return Err(fail(format!("{unit} is not active: {state}")));
    }

    // An umbrella unit, such as Debian's postgresql.service, stays active when its server fails.
    let parts = properties.list("ConsistsOf");
    if parts.is_empty() {
        return Ok(());
    }

    let shown = show_units(&Vec::from_iter(parts.iter().map(String::as_str)))?;
    match UnitProperties::split(&shown).find(|part| part.is_failed_daemon()) {
        Some(part) => Err(fail(format!(
            "{} is not active: failed, and it is part of {unit}",
            part.text("Id")
        ))),
        None => Ok(()),
    }
}

/// Returns the properties of `units`, with an empty line between two units.
fn show_units(units: &[&str]) -> Result<String, Exit> {
    let output = process::Command::new("systemctl")
        .args([
            "show",
            "--property=Id,ActiveState,SubState,Result,ConsistsOf,TriggeredBy",
            "--",
        ])
        .args(units)
        .stderr(Stdio::inherit())
        .output();
    let output = output.map_err(|error| fail(format!("cannot run systemctl: {error}")))?;

    if !output.status.success() {
        return Err(fail(format!("systemctl show failed ({})", output.status)));
    }
    Ok(String::from_utf8_lossy(&output.stdout).into_owned())
}

fn read_port_check(matches: &ArgMatches, port: u16) -> Result<PortCheck, Exit> {
    // Do not fall back to loopback, because a service that listens only there is unreachable for its balancers.
    let host = args::variable("ETCD_HOST_ADDRESS")
        .ok_or_else(|| fail("ETCD_HOST_ADDRESS must be set to this host's address"))?;

    let rule = if matches.get_flag("require-success") {
        StatusRule::FinalSuccess
    } else if matches.get_flag("follow-redirects") {
        StatusRule::NoServerError
    } else {
        StatusRule::FirstResponse
    };
    let headers = read_headers(matches)?;
    let seconds = matches
        .get_one::<u16>("port-timeout")
        .copied()
        .map(u64::from);

    Ok(PortCheck {
        address: Address {
            host,
            port,
            tls: false,
        },
        http: args::text(matches, "path").map(|path| HttpCheck {
            path: path.to_owned(),
            headers,
            rule,
        }),
        timeout: seconds.map_or(DEFAULT_CHECK_TIMEOUT, Duration::from_secs),
    })
}

/// Reads the headers. An error quotes no value, because that may be a secret.
fn read_headers(matches: &ArgMatches) -> Result<HeaderMap, Exit> {
    let mut headers = HeaderMap::new();
    for (flag, is_file) in [("header", false), ("header-file", true)] {
        for text in matches.get_many::<String>(flag).into_iter().flatten() {
            let (name, rest) = text.split_once(':').unwrap_or_default();
            let header = HeaderName::try_from(name).map_err(|_| {
                fail(format!(
                    "--{flag} must begin with a header's name and a colon"
                ))
            })?;

            let value = if is_file {
                fs::read(rest).map_err(|error| fail(format!("cannot read {rest}: {error}")))?
            } else {
                rest.into()
            };
            let value = HeaderValue::from_bytes(value.trim_ascii())
                .map_err(|_| fail(format!("the header {name} must be one line of text")))?;
            headers.insert(header, value);
        }
    }
    Ok(headers)
}

fn check_port(check: &PortCheck) -> Result<(), Exit> {
    session::block_on(None, async {
        let redirect = check.run().await.map_err(|error| fail(error.to_string()))?;
        if redirect.is_some() && args::variable(REPORT_VARIABLE).is_some() {
            // Ignore an error, because a lost warning must not fail the check.
            let _ = writeln!(io::stdout(), "{}", serde_json::json!(redirect));
        }
        Ok(())
    })
}

fn check_command(text: &str) -> Result<(), Exit> {
    let words = ["/bin/sh", "-e", "-c", text].map(String::from);
    let status = process::Command::new(&words[0])
        .args(&words[1..])
        .stdin(Stdio::null())
        .status();
    let status = status.map_err(|error| fail(format!("cannot run /bin/sh: {error}")))?;
    if status.success() {
        return Ok(());
    }

    // End with a line of our own. An announcer publishes the last line, and the command's may quote a secret.
    let mut line = format!("\nthe `health` command failed ({status})");
    if let Some(cause) = status
        .code()
        .and_then(|code| explain_exit(&words, None, code, ""))
    {
        line += &format!(": {cause}");
    }
    Err(fail(line))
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
