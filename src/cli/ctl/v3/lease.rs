//! `etcdctl v3 lease`.

use std::time::Duration;

use clap::{Arg, ArgMatches, Command};
use tokio::time::sleep;

use oxetcd_base::proto::{
    LeaseGrantRequest, LeaseKeepAliveRequest, LeaseLeasesRequest, LeaseRevokeRequest,
    LeaseTimeToLiveRequest,
};
use oxetcd_client::Client;
use oxetcd_system::host::stderr;

use super::context::Span;
use super::failure::{Failure, Status};
use super::print::{Format, Printer, Revoked, TimeToLive};
use super::{Context, Outcome, format_lease, parse_lease, read_number, subcommand};
use crate::terminal::output;
use crate::{Exit, args};

/// The delay after a failed renewal.
pub(super) const RETRY_AFTER: Duration = Duration::from_millis(500);

/// The longest time that a renewal waits for one member.
pub(super) const RENEWAL_TIMEOUT_MAX: Duration = Duration::from_secs(10);

pub(super) fn command() -> Command {
    let with_id = |name: &'static str, about: &'static str| {
        let id = Arg::new("id")
            .value_name("ID")
            .required(true)
            .value_parser(parse_lease);
        Command::new(name)
            .about(about)
            .after_help(format!("Example: etcdctl v3 lease {name} 694d77aa9e38260f"))
            .arg(id.help("ID of the lease, in hexadecimal."))
    };
    Command::new("lease")
        .about("Manage leases. The keys attached to a lease are deleted when it expires.")
        .subcommand_required(true)
        .after_help("Example: etcdctl v3 lease grant 60")
        .subcommands([
            Command::new("grant")
                .about("Create a lease.")
                .after_help("Example: etcdctl v3 lease grant 60")
                .arg(
                    Arg::new("ttl")
                        .value_name("TTL")
                        .required(true)
                        .value_parser(crate::number::parse_lease_ttl)
                        .help("Time to live, in seconds or with a unit."),
                ),
            with_id("revoke", "Revoke a lease, and delete its keys."),
            with_id(
                "timetolive",
                "Print the granted and the remaining TTL of a lease.",
            )
            .arg(args::switch("keys", "Also print its keys.")),
            Command::new("list")
                .about("List the IDs of all leases.")
                .after_help("Example: etcdctl v3 lease list"),
            with_id(
                "keep-alive",
                "Renew a lease until it is revoked or has expired.",
            )
            .arg(args::switch("once", "Renew it once, and exit.")),
        ])
}

pub(super) fn run(context: &Context, matches: &ArgMatches) -> Outcome {
    let (verb, matches) = subcommand(matches)?;
    let is_endless = verb == "keep-alive" && !matches.get_flag("once");
    let context = &context.with_span(if is_endless {
        Span::Endless
    } else {
        Span::Short
    });
    let outcome = context.run(async |session| {
        let (client, printer) = (&session.client, context.printer);
        let id = || read_number(matches, "id");
        match verb {
            "grant" => {
                let request = LeaseGrantRequest {
                    ttl: read_number(matches, "ttl"),
                    ..LeaseGrantRequest::default()
                };
                let granted = client.call(&request).await;
                printer
                    .print(&granted.map_err(|error| Failure::from(error).during("grant lease"))?)?;
            }
            "revoke" => {
                let response = client.call(&LeaseRevokeRequest { id: id() }).await;
                let response =
                    response.map_err(|error| Failure::from(error).during("revoke lease"))?;
                printer.print(&Revoked { id: id(), response })?;
            }
            "timetolive" => {
                let keys = matches.get_flag("keys");
                let response = client
                    .call(&LeaseTimeToLiveRequest { id: id(), keys })
                    .await?;
                printer.print(&TimeToLive { keys, response })?;
            }
            "keep-alive" => keep_alive(client, printer, id(), matches.get_flag("once")).await?,
            _ => printer.print(&client.call(&LeaseLeasesRequest {}).await?)?,
        }
        Ok(())
    });
    outcome.map_err(|failure| {
        let is_refusal =
            failure.status == Status::Error as u8 && !matches!(verb, "grant" | "revoke");
        if is_refusal {
            Status::BadConnection.of(failure)
        } else {
            failure
        }
    })
}

/// Renews a lease three times per TTL. After the first renewal it outlasts outages: a new leader extends each lease.
async fn keep_alive(client: &Client, printer: Printer, id: i64, once: bool) -> Outcome {
    let mut response = client.call(&LeaseKeepAliveRequest { id }).await?;
    while response.ttl > 0 {
        printer.print(&response)?;
        if once {
            return Ok(());
        }
        let interval = Duration::from_secs(response.ttl.unsigned_abs()) / 3;
        sleep(interval).await;
        let mut has_warned = false;
        response = loop {
            match client
                .keep_alive(id, interval.min(RENEWAL_TIMEOUT_MAX))
                .await
            {
                Err(error) if error.is_transient() => {
                    if !std::mem::replace(&mut has_warned, true) {
                        stderr::line(format_args!(
                            "warning: cannot renew the lease, retrying: {error}"
                        ));
                    }
                    sleep(RETRY_AFTER).await;
                }
                renewed => break renewed?,
            }
        };
    }
    if once {
        return Err(Exit::refused("etcdserver: requested lease not found").into());
    }
    if printer.format == Format::Simple {
        output::print(&format!("lease {} expired or revoked.\n", format_lease(id)))?;
    }
    Ok(())
}
