//! `etcdctl host`, and the commands that act for one host: `announce`, `with-lock` and `reboot`.
//!
//! This file has the subcommands for the workers and clients that are enrolled with managed TLS.

pub(super) mod announce;
pub(super) mod drain;
mod fleet;
mod forget;
pub(super) mod lock;
pub(super) mod reboot;

use clap::{ArgMatches, Command};
use hyper::Method;
use serde_json::json;

use oxetcd_base::access::hosts::check_name;
use oxetcd_lifecycle::membership::enrolment::Issued;

use crate::cluster::security::host_api::{list, send};
use crate::cluster::security::{auth, host_add, host_print};
use crate::frame::args;
use crate::frame::session::{self, Session, print_done};
use crate::{Exit, GlobalOptions};

/// Returns the command line.
pub(crate) fn command() -> Command {
    let name = || auth::name("NAME", "Name of the host.");
    Command::new("host")
        .about("List and manage the hosts of the cluster.")
        .subcommand_required(true)
        .after_help("Examples:\n  etcdctl host list\n  etcdctl host drain w2")
        .subcommands([
            Command::new("list")
                .about("List the members, standbys and workers with their hooks, services and locks.")
                .after_help("Example: etcdctl host list\nA host is silent after 10 seconds without a report.")
                .arg(args::switch("enrolled", "List the enrolled workers and clients of -tls managed, with their keys, dates and tokens.")),
            Command::new("show")
                .about("Print all that a host reports, with the causes of failures, or the enrolment of a client.")
                .after_help("Example: etcdctl host show w1")
                .arg(name()),
            Command::new("add")
                .about("Enrol or renew a client, and write its key, its certificate and the CA certificates.")
                .after_help(
                    "Example: etcdctl host add alice --role root --browser\n\
                     Writes etcd.key, etcd.cert and etcd.ca. A name that is not enrolled gets a new key. Without --role, the \
                     command renews an enrolled client, and needs none of its files.",
                )
                .args([
                    name(),
                    args::option("role", "ROLE", "Role of the client; not needed if it is enrolled."),
                    args::option("dir", "DIR", "Directory for the files (default: NAME)."),
                    args::option("ttl", "DURATION", "Time after which the cluster refuses the client, with a unit, such as 90d (0 = no limit; default: no limit, or the expiry that it has).")
                        .value_parser(crate::frame::number::parse_lifetime),
                    args::switch("browser", "Also write etcd.p12, the PKCS#12 file that browsers import. Needs openssl."),
                ]),
            Command::new("ca")
                .about("Print the CA certificates of -tls managed.")
                .after_help("Example: etcdctl host ca > etcd.ca"),
            Command::new("revoke")
                .about("End the connections, turns and reboot lock of a host, and refuse its name and its key.")
                .after_help(
                    "Example: etcdctl host revoke w1\n\
                     Its token can still enrol another name: see etcdctl token revoke.",
                )
                .arg(name()),
            Command::new("forget")
                .about("Remove hosts that are gone: their reports, records, reboot locks, enrolments and seats as members.")
                .after_help("Example: etcdctl host forget w1 w2\nA host that still runs is listed again; with -tls managed it needs a valid token. A revoked key stays refused.")
                .arg(args::switch("force", "Forget a revoked host although its token is valid."))
                .arg(auth::name("NAME", "Names of the hosts.").num_args(1..)),
            fleet::report_command(),
        ])
        .subcommands(drain::commands())
}

/// Runs a subcommand.
pub(crate) fn run(global: &GlobalOptions, matches: &ArgMatches) -> Result<(), Exit> {
    let (verb, matches) = args::subcommand(matches)?;
    let name = auth::read_name(matches);
    match verb {
        "drain" | "resume" => return drain::run(global, verb, matches),
        "report" => return fleet::report(global, matches),
        "add" | "revoke" => check_name(name).map_err(Exit::from_local)?,
        _ => {}
    }
    session::run(global, async |session| match verb {
        "add" => host_add::add(session, name, matches).await,
        "ca" => print_ca(session).await,
        "revoke" => revoke(session, name).await,
        "forget" => forget::run(session, matches).await,
        "show" => show(session, name).await,
        _ if matches.get_flag("enrolled") => print_list(session).await,
        _ => fleet::list(session).await,
    })
}

async fn print_list(session: &Session) -> Result<(), Exit> {
    let list = list(session).await?;
    let text = host_print::format_hosts(&list.hosts, &list.revoked_tokens);
    session.output.print_report(&text, &json!(list))
}

async fn print_ca(session: &Session) -> Result<(), Exit> {
    let issued: Issued = auth::parse(&send(session, Method::GET, "ca", None).await?)?;
    session.output.print_result(&issued.ca, &json!(issued))
}

/// Prints a host, or else a client, which has no daemon that reports.
async fn show(session: &Session, name: &str) -> Result<(), Exit> {
    if fleet::show(session, name).await? {
        return Ok(());
    }
    // Without access control, a remote caller may read the reports but not this list.
    let list = list(session).await.ok();
    let client = list.as_ref().and_then(|list| list.get(name));
    let client = client
        .ok_or_else(|| Exit::refused(format!("there is no host {name}: see etcdctl host list")))?;
    session
        .output
        .print_result(&host_print::format_client(client), &json!(client))
}

async fn revoke(session: &Session, name: &str) -> Result<(), Exit> {
    send(session, Method::PUT, &format!("hosts/{name}/revoked"), None).await?;
    // The revocation is done, also if it was that of this caller.
    let mut parts = vec![format!("Host {name} revoked")];
    if let Ok(list) = list(session).await
        && let Some(host) = list.get(name)
    {
        let tokens = host.token.iter().chain(&host.later_tokens);
        for id in tokens.filter(|id| !list.revoked_tokens.contains(*id)) {
            parts.push(format!(
                "its token can enrol another name until you run etcdctl token revoke {id}"
            ));
        }
    }
    print_done(session, &parts.join("; "))
}
