//! `etcdctl recover`: guides through the loss of a majority of members, on a host with systemd.

mod service;

use std::io::{self, BufRead, IsTerminal, Write};
use std::process::{Command as Process, Stdio};

use clap::{ArgMatches, Command};

use oxetcd_base::cluster::Address;
use oxetcd_client::{Client, LocalDaemon, Request};
use oxetcd_system::host::stderr;
use oxetcd_system::host::systemd::{FOLLOWER, LEADER};

use self::service::Service;
use crate::frame::terminal::output;
use crate::frame::{args, session};
use crate::{Exit, GlobalOptions};

const EXAMPLE: &str = "\
Examples:
  # On the member that has the latest data:
  etcdctl recover
  # Then on each other host, with the peer address of that member:
  etcdctl recover --join 10.0.0.1:7001

Describes each step and asks for confirmation. Must be run as root.";

/// The unit of the daemon.
const UNIT: &str = "etcd.service";

/// The drop-in with which the daemon is started once. systemd keeps what it has read, so the file is removed before the
/// daemon starts: no later start can repeat the recovery.
const DIRECTORY: &str = "/run/systemd/system/etcd.service.d";
const DROP_IN: &str = "/run/systemd/system/etcd.service.d/99-recover.conf";

/// The command line.
pub(crate) fn command() -> Command {
    Command::new("recover")
        .about("Rebuild the cluster from one member after a permanent loss of quorum.")
        .after_help(EXAMPLE)
        .args([
            args::option(
                "join",
                "HOST:PORT",
                "Discard the data of this host and join the recovered member at this peer address.",
            ),
            args::switch("yes", "Do not ask before each step."),
        ])
}

/// Recover.
pub(crate) fn run(_: &GlobalOptions, matches: &ArgMatches) -> Result<(), Exit> {
    let join = args::text(matches, "join").map(|text| {
        Address::parse(text).map_err(|problem| Exit::usage(format!("--join: {text:?} {problem}")))
    });
    let join = join.transpose()?;
    let is_confirmed = matches.get_flag("yes");
    if !is_confirmed && !io::stdin().is_terminal() {
        return Err(Exit::usage(
            "recover asks before each step; without a terminal, use --yes",
        ));
    }
    let status = show("StatusText")?;
    if join.is_none() && has_leader(&status) {
        return Err(Exit::usage(format!(
            "{UNIT} has a leader ({status}): the cluster has its quorum, and there is nothing to recover"
        )));
    }
    let property = show("ExecStart")?;
    let command = parse_command(&property).ok_or_else(|| {
        Exit::usage(format!(
            "this host has no {UNIT}; see \"A lost quorum\" in docs/operate/troubleshooting.md"
        ))
    })?;
    let service = Service::inspect(command)?;
    match &join {
        None => service.check_survivor(&status)?,
        Some(address) => service.check_joining(address)?,
    }
    let was_active = show("ActiveState")? == "active";

    let announce = |step: &str, cancelled: &str| {
        output::print(&format!("{step}\n"))?;
        if is_confirmed || confirm()? {
            return Ok(());
        }
        Err(Exit::usage(cancelled))
    };

    announce(
        "Step 1: stop etcd on this host.",
        "cancelled; nothing was changed",
    )?;
    systemctl(&["stop", UNIT])?;

    announce(
        &describe_start(join.as_ref()),
        "cancelled; etcd is stopped and its data is unchanged (systemctl start etcd starts it again)",
    )?;
    let flags = format_flags(join.as_ref());
    if let Err(failure) = service.rearm().and_then(|()| start_once(command, &flags)) {
        stderr::line(format_args!(
            "{UNIT}: {}",
            show("StatusText").unwrap_or_default()
        ));

        // Undo step 1 if the daemon has refused step 2, so that a mistaken address costs no member.
        if was_active && service.is_unchanged() && systemctl(&["start", UNIT]).is_ok() {
            stderr::line(format_args!("{UNIT} runs again, with the data that it had"));
        }
        return Err(failure);
    }

    output::print_help(&format!(
        "{}: {}\n{}",
        UNIT,
        show("StatusText")?,
        describe_next(join.as_ref())
    ))?;
    Ok(())
}

fn describe_start(join: Option<&Address>) -> String {
    match join {
        None => String::from(
            "Step 2: start etcd as the only member of a new cluster, with all data that this host has. What the lost \
             members had and this one did not receive is lost. Members of the old cluster must not run any more.",
        ),
        Some(address) => format!(
            "Step 2: start etcd without the old data of this host, as a member of the cluster of {address}."
        ),
    }
}

/// Returns the flags that the daemon gets once, besides its own.
fn format_flags(join: Option<&Address>) -> String {
    match join {
        None => String::from("-force-new-cluster"),
        // The discovery token stays: it may be the proof. etcd checks the proof before it sets the data aside.
        Some(address) => format!("-force -peers={address}"),
    }
}

fn describe_next(join: Option<&Address>) -> String {
    if join.is_some() {
        return String::new();
    }
    let address = read_peer_address().map_or("PEER_ADDRESS_OF_THIS_HOST".to_owned(), |own| {
        own.to_string()
    });
    format!("Next: run etcdctl recover --join {address} on each other host.\n")
}

/// Asks the recovered member, which leads its new cluster, for its peer address.
fn read_peer_address() -> Option<Address> {
    let client = Client::new(vec![LocalDaemon::packaged_socket()]);
    let runtime = session::runtime().ok()?;
    let response = runtime
        .block_on(client.send(&Request::page("/v2/leader")))
        .ok()?;
    Address::parse(std::str::from_utf8(&response.body).ok()?).ok()
}

/// Whether the status of the daemon names a leader.
fn has_leader(status: &str) -> bool {
    matches!(status.split([' ', ',']).next(), Some(LEADER | FOLLOWER))
}

/// The command line in the property `ExecStart`: `{ path=... ; argv[]=/usr/bin/etcd ; ... }`.
fn parse_command(property: &str) -> Option<&str> {
    let (_, after) = property.split_once("argv[]=")?;
    let (command, _) = after.split_once(" ;")?;
    Some(command.trim())
}

fn show(property: &str) -> Result<String, Exit> {
    let output = Process::new("systemctl")
        .args(["show", "-P", property, UNIT])
        .stdin(Stdio::null())
        .output()
        .map_err(Exit::cannot("run", "systemctl"))?;
    Ok(String::from_utf8_lossy(&output.stdout).trim().to_owned())
}

fn systemctl(words: &[&str]) -> Result<(), Exit> {
    // Its warnings are about the drop-in, which is removed again.
    let output = Process::new("systemctl").args(words).output();
    let shown = words.join(" ");
    match output {
        Ok(output) if output.status.success() => Ok(()),
        Ok(output) => Err(Exit::usage(format!(
            "systemctl {shown} failed; see journalctl -u {UNIT}\n{}",
            String::from_utf8_lossy(&output.stderr).trim()
        ))),
        Err(error) => Err(Exit::usage(format!(
            "cannot run systemctl {shown}: {error}"
        ))),
    }
}

/// Start the daemon with more arguments, only this time.
fn start_once(command: &str, flags: &str) -> Result<(), Exit> {
    let text = format!("[Service]\nExecStart=\nExecStart={command} {flags}\n");
    let written = std::fs::create_dir_all(DIRECTORY).and_then(|()| std::fs::write(DROP_IN, text));
    written.map_err(Exit::cannot("write", DROP_IN))?;
    let read = systemctl(&["daemon-reload"]);
    let removed = std::fs::remove_file(DROP_IN);
    removed.map_err(|error| {
        Exit::usage(format!(
            "cannot remove {DROP_IN}: {error} (remove it by hand)"
        ))
    })?;
    let started = read.and_then(|()| systemctl(&["start", UNIT]));
    systemctl(&["daemon-reload"])?;
    started
}

fn confirm() -> Result<bool, Exit> {
    let failed = |error: io::Error| Exit::usage(format!("cannot ask: {error}"));
    stderr::print("Continue? [y/N] ");
    io::stderr().flush().map_err(failed)?;
    let mut answer = String::new();
    io::stdin().lock().read_line(&mut answer).map_err(failed)?;
    Ok(matches!(answer.trim(), "y" | "Y" | "yes"))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_command_of_the_unit_is_kept() {
        let property = "{ path=/usr/bin/etcd ; argv[]=/usr/bin/etcd -v ; ignore_errors=no ; start_time=[n/a] }";
        assert_eq!(parse_command(property), Some("/usr/bin/etcd -v"));
        assert_eq!(parse_command(""), None);
    }

    #[test]
    fn only_a_cluster_without_a_leader_is_recovered() {
        assert!(
            has_leader("leader of 3, index 4, term 2")
                && has_leader("follower of n1, one of 3, index 4")
                && has_leader("follower, one of 3, index 4")
        );
        assert!(!has_leader("no leader among 3, index 4, term 9") && !has_leader(""));
    }

    #[test]
    fn others_join_by_the_address_of_the_recovered_member() {
        let address = Address::parse("10.0.0.1:7001").expect("an address");
        assert_eq!(format_flags(Some(&address)), "-force -peers=10.0.0.1:7001");
    }
}
