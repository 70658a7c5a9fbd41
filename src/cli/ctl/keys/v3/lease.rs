//! `etcdctl v3 lease`.

use std::time::Duration;

use clap::{ArgMatches, Command};
use tokio::time::sleep;

use oxetcd_base::proto::{
    LeaseGrantRequest, LeaseKeepAliveRequest, LeaseLeasesRequest, LeaseTimeToLiveRequest,
    ResponseHeader,
};
use oxetcd_base::util::escape::quote_go;
use oxetcd_client::{Client, Fault};
use oxetcd_system::host::stderr;

use super::context::Span;
use super::failure::{Failure, Status};
use super::json::{self, Object};
use super::print::{Format, Printer, field};
use super::report::Report;
use super::write::{self, Action};
use super::{Context, Outcome, describe, format_lease, parse_lease, read_number, subcommand};
use crate::Exit;
use crate::change::key_write::flags;
use crate::frame::args;
use crate::frame::terminal::output;

/// The delay after a failed renewal.
pub(super) const RETRY_AFTER: Duration = Duration::from_millis(500);

/// The longest time that a renewal waits for one member.
pub(super) const RENEWAL_TIMEOUT_MAX: Duration = Duration::from_secs(10);

pub(super) fn command() -> Command {
    let with_id = |name: &'static str, about: &'static str| {
        Command::new(name)
            .about(about)
            .after_help(format!("Example: etcdctl v3 lease {name} 694d77aa9e38260f"))
            .arg(
                args::required("id", "ID", "ID of the lease, in hexadecimal.")
                    .value_parser(parse_lease),
            )
    };
    describe(
        "lease grant 60",
        "Manage leases. The keys attached to a lease are deleted when it expires.",
        0,
    )
    .subcommand_required(true)
    .subcommands([
        describe("lease grant 60", "Create a lease.", 1).arg(
            args::required("ttl", "TTL", "Time to live, in seconds or with a unit.")
                .value_parser(crate::frame::number::parse_lease_ttl),
        ),
        flags::add(with_id("revoke", "Revoke a lease, and delete its keys.")),
        with_id(
            "timetolive",
            "Print the granted and the remaining TTL of a lease.",
        )
        .arg(args::switch("keys", "Also print its keys.")),
        describe("lease list", "List the IDs of all leases.", 1),
        with_id(
            "keep-alive",
            "Renew a lease until it is revoked or has expired.",
        )
        .arg(args::switch("once", "Renew it once, and exit.")),
    ])
}

pub(super) fn run(context: &Context, matches: &ArgMatches) -> Outcome {
    let (verb, matches) = subcommand(matches)?;
    if verb == "revoke" {
        return write::run(context, matches, Action::Revoke(read_number(matches, "id")));
    }

    let is_endless = verb == "keep-alive" && !matches.get_flag("once");
    let context = &context.with_span(if is_endless {
        Span::Endless
    } else {
        Span::Short
    });
    let outcome = context.run(async |session| {
        let (client, printer) = (&session.client, context.printer);
        let id = || read_number(matches, "id");
        let report = match verb {
            "grant" => grant(client, printer, read_number(matches, "ttl")).await?,
            "timetolive" => read_ttl(client, printer, id(), matches.get_flag("keys")).await?,
            "keep-alive" => return keep_alive(client, printer, id(), !is_endless).await,
            _ => list(client, printer).await?,
        };
        report.print(printer)
    });
    outcome.map_err(|failure| {
        let is_refusal = failure.status == Status::Error as u8 && verb != "grant";
        if is_refusal {
            Status::BadConnection.of(failure)
        } else {
            failure
        }
    })
}

async fn grant(client: &Client, printer: Printer, ttl: i64) -> Outcome<Report> {
    let granted = client.call(&LeaseGrantRequest { ttl, id: 0 }).await;
    let lease = granted.map_err(|error| Failure::from(error).during("grant lease"))?;

    let header = lease.header.as_ref();
    let line = format!(
        "lease {} granted with TTL({}s)",
        format_lease(lease.id),
        lease.ttl
    );
    let json = Object::from_header(header)
        .field("ID", lease.id)
        .field("TTL", lease.ttl)
        .field("Error", serde_json::json!(lease.error));
    Ok(Report::line(line)
        .fields(format_fields(printer, header, lease.id, lease.ttl))
        .json(json))
}

/// Reads the times of a lease, and with `keys` its keys.
async fn read_ttl(client: &Client, printer: Printer, id: i64, keys: bool) -> Outcome<Report> {
    let lease = client.call(&LeaseTimeToLiveRequest { id, keys }).await?;
    let (granted, ttl) = (lease.granted_ttl, lease.ttl);
    let header = lease.header.as_ref();

    let name = format_lease(lease.id);
    let times = format!("lease {name} granted with TTL({granted}s), remaining({ttl}s)");
    let report = if granted == 0 && ttl == -1 {
        Report::line(format!("lease {name} already expired"))
    } else if keys {
        let attached = lease.keys.join(&b' ');
        Report::line([times.as_bytes(), b", attached keys([", &attached, b"])"].concat())
    } else {
        Report::line(times)
    };

    let mut fields = format_fields(printer, header, lease.id, ttl) + &field("GrantedTTL", granted);
    fields.extend(lease.keys.iter().map(|key| field("Key", quote_go(key))));

    let list = json::list(lease.keys.iter().map(|key| json::bytes(key)));
    let json = Object::from_header(header)
        .field("id", lease.id)
        .field("ttl", ttl)
        .field("granted-ttl", granted)
        .field("keys", if lease.keys.is_empty() { "null" } else { &list });
    Ok(report.fields(fields).json(json))
}

async fn list(client: &Client, printer: Printer) -> Outcome<Report> {
    let response = client.call(&LeaseLeasesRequest {}).await?;
    let header = response.header.as_ref();

    // As etcd prints it, also for one lease.
    let mut lines = vec![format!("found {} leases", response.leases.len())];
    let mut fields = printer.header_fields(header);
    for lease in &response.leases {
        lines.push(format_lease(lease.id));
        fields += &printer.lease_field("ID", lease.id);
    }

    let objects = response
        .leases
        .iter()
        .map(|lease| Object::default().field("id", lease.id));
    let json = Object::from_header(header).field("leases", json::list(objects));
    Ok(Report::lines(&lines).fields(fields).json(json))
}

fn format_fields(printer: Printer, header: Option<&ResponseHeader>, id: i64, ttl: i64) -> String {
    printer.header_fields(header) + &printer.lease_field("ID", id) + &field("TTL", ttl)
}

/// Renews a lease three times per TTL. After the first renewal it outlasts outages: a new leader extends each lease.
async fn keep_alive(client: &Client, printer: Printer, id: i64, once: bool) -> Outcome {
    let mut response = client.call(&LeaseKeepAliveRequest { id }).await?;
    while response.ttl > 0 {
        let (header, ttl) = (response.header.as_ref(), response.ttl);
        let line = format!("lease {} keepalived with TTL({ttl})", format_lease(id));
        let json = Object::from_header(header)
            .field("ID", id)
            .field("TTL", ttl);
        Report::line(line)
            .fields(format_fields(printer, header, id, ttl))
            .json(json)
            .print(printer)?;

        if once {
            return Ok(());
        }
        let interval = Duration::from_secs(ttl.unsigned_abs()) / 3;
        sleep(interval).await;
        let mut has_warned = false;
        response = loop {
            match client
                .keep_alive(id, interval.min(RENEWAL_TIMEOUT_MAX))
                .await
            {
                // A follower of etcd passes on the failure of its own request to the leader without a code.
                Err(error) if error.is_transient() || error.fault() == Fault::Unavailable => {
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
