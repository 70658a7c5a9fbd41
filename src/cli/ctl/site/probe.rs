//! `etcdctl site probe`: the health check of a site's service. Stored hooks and announcers call it, so its flags are
//! permanent.

use std::process::{self, Stdio};
use std::time::Duration;

use clap::{ArgAction, ArgMatches, Command};
use http_body_util::{BodyExt, Full};
use hyper::Request;
use hyper::header::{ACCEPT, CONNECTION, USER_AGENT};

use oxetcd_agent::unit_properties::UnitProperties;
use oxetcd_base::cluster::Address;
use oxetcd_system::host::program::explain_exit;
use oxetcd_system::net::http::Connection;
use oxetcd_system::net::tls::Connector;
use oxetcd_system::net::{ConnectOptions, ProxyRule, connect_tcp};

use crate::{Exit, GlobalOptions, args, session};

/// The timeout for a connection or a response. It is just below the announcer's timeout for the whole check.
const TIMEOUT: Duration = Duration::from_secs(3);

/// The longest time for which a response's body is read.
const BODY_TIMEOUT: Duration = Duration::from_millis(100);

const OPTIONS: ConnectOptions = ConnectOptions {
    timeout: TIMEOUT,
    keepalive: None,
};

pub(crate) fn command() -> Command {
    Command::new("probe")
        .hide(true)
        .about("Check the health of a service on this host.")
        .after_help("Example: etcdctl site probe --unit shop.service --port 8000 --path /health")
        .args([
            // `args::option` would keep only the last unit.
            clap::Arg::new("unit")
                .long("unit")
                .value_name("UNIT")
                .help("Unit that must be active, without a failed part. It may be repeated.")
                .action(ArgAction::Append),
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
            args::option(
                "command",
                "TEXT",
                "Command for /bin/sh -e that must succeed.",
            )
            .allow_hyphen_values(true),
        ])
}

pub(crate) fn run(_: &GlobalOptions, matches: &ArgMatches) -> Result<(), Exit> {
    for unit in matches.get_many::<String>("unit").into_iter().flatten() {
        check_unit(unit)?;
    }

    if let Some(port) = matches.get_one::<u16>("port").copied() {
        // Do not fall back to loopback, because a service that listens only there is unreachable for its balancers.
        let host = args::variable("ETCD_HOST_ADDRESS")
            .ok_or_else(|| fail("ETCD_HOST_ADDRESS must be set to this host's address"))?;
        let address = Address {
            host,
            port,
            tls: false,
        };
        session::block_on(None, check_port(&address, args::text(matches, "path")))?;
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
    match UnitProperties::split(&shown).find(|&part| is_failed_daemon(part)) {
        Some(part) => Err(fail(format!(
            "{} is not active: failed, and it is part of {unit}",
            part.text("Id")
        ))),
        None => Ok(()),
    }
}

/// Returns whether a unit has failed. A timer's job does not count, because it stays failed until its next run.
fn is_failed_daemon(unit: UnitProperties<'_>) -> bool {
    unit.has_failed() && !unit.text("TriggeredBy").contains(".timer")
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

async fn check_port(address: &Address, path: Option<&str>) -> Result<(), Exit> {
    let Some(path) = path else {
        let connected = connect_tcp(address, OPTIONS).await;
        return connected
            .map(drop)
            .map_err(|error| fail(format!("{address}: {error}")));
    };

    let problem = match tokio::time::timeout(TIMEOUT, fetch_status(address, path)).await {
        Ok(Ok(status)) if status < 400 => return Ok(()),
        Ok(Ok(status)) => format!("response with status {status}"),
        Ok(Err(error)) => error.to_string(),
        Err(_) => format!("no response within {} s", TIMEOUT.as_secs()),
    };
    Err(fail(format!("http://{address}{path}: {problem}")))
}

async fn fetch_status(address: &Address, path: &str) -> Result<u16, Box<dyn std::error::Error>> {
    let request = Request::get(path)
        .header(USER_AGENT, "etcdctl-probe")
        .header(ACCEPT, "*/*")
        .header(CONNECTION, "close")
        .body(Full::default())?;
    let mut connection =
        Connection::open(address, &Connector::default(), &ProxyRule::Direct, OPTIONS).await?;
    let mut response = connection.send(request).await?;

    // Read the body, because many servers log an error when a client leaves early.
    let reading = async { while let Some(Ok(_)) = response.body_mut().frame().await {} };
    let _ = tokio::time::timeout(BODY_TIMEOUT, reading).await;
    Ok(response.status().as_u16())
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
    use std::io;

    use tokio::io::{AsyncBufReadExt, AsyncWriteExt, BufReader};
    use tokio::net::TcpListener;

    use super::*;

    async fn respond(listener: &TcpListener, status: u16) -> io::Result<()> {
        let mut stream = BufReader::new(listener.accept().await?.0);
        let mut head = String::new();
        while stream.read_line(&mut head).await? > 2 {}

        assert!(head.starts_with("GET /health?a=1 HTTP/1.1\r\n"));
        stream
            .write_all(format!("HTTP/1.0 {status} Text\r\n\r\nbody").as_bytes())
            .await
    }

    #[tokio::test]
    async fn a_path_passes_below_status_400() -> io::Result<()> {
        let listener = TcpListener::bind("127.0.0.1:0").await?;
        let address =
            Address::parse(&listener.local_addr()?.to_string()).expect("the address is valid");

        for (status, is_healthy) in [(200, true), (302, true), (400, false), (503, false)] {
            let (served, checked) = tokio::join!(
                respond(&listener, status),
                check_port(&address, Some("/health?a=1"))
            );
            served?;
            assert_eq!(checked.is_ok(), is_healthy, "{status}");
        }
        Ok(())
    }

    #[test]
    fn a_failing_line_ends_a_command() {
        assert!(check_command("true\ntrue").is_ok());
        assert!(check_command("false\ntrue").is_err());
    }
}
