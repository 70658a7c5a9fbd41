//! `etcdctl host`, and its commands for the workers and clients that are enrolled with managed TLS.

use std::fs::{self, DirBuilder};
use std::io::{self, ErrorKind};
use std::ops::Range;
use std::os::unix::fs::DirBuilderExt;
use std::path::Path;

use clap::{ArgMatches, Command};
use hyper::Method;
use serde_json::{Value, json};

use super::certificates::{CA, CERTIFICATE, KEY};
use super::{auth, browser};
use crate::access::hosts::check_name;
use crate::client::Answer;
use crate::ctl::session::Session;
use crate::ctl::terminal::table;
use crate::ctl::{Exit, GlobalOptions, args, drain, fleet, session};
use crate::host::atomic_file::{self, PRIVATE};
use crate::membership::enrolment::{HostList, Issued, NewClient, Verdict};
use crate::net::managed::HostKey;
use crate::user_file;

const CLIENT_ERRORS: Range<u16> = 400..500;
const UNAUTHORIZED: u16 = 401;

/// Returns the command line.
pub(crate) fn command() -> Command {
    let name = || auth::name("NAME", "Name of the host.");
    Command::new("host")
        .about("List and manage the hosts of the cluster.")
        .subcommand_required(true)
        .after_help("Example: etcdctl host list")
        .subcommands([
            Command::new("list")
                .about("List the members, standbys and workers with their hooks, services and locks.")
                .after_help("Example: etcdctl host list\nA host is silent after 10 seconds without a report.")
                .arg(args::switch("enrolled", "List the enrolled workers and clients of -tls managed, with their tokens.")),
            Command::new("show")
                .about("Print all that a host reports, with the causes of failures.")
                .after_help("Example: etcdctl host show w1")
                .arg(name()),
            Command::new("add")
                .about("Enrol a client, and write its key, its certificate and the CA certificates.")
                .after_help(
                    "Example: etcdctl host add alice --role root --browser\n\
                     Writes etcd.key, etcd.cert and etcd.ca. A key that is there is kept: repeat the command while the secret is \
                     replaced, to get the new CA.",
                )
                .args([
                    name(),
                    args::option("role", "ROLE", "Role of the client; not needed if it is enrolled."),
                    args::option("dir", "DIR", "Directory for the files (default: NAME)."),
                    args::switch("browser", "Also write etcd.p12, the PKCS#12 file that browsers import. Needs openssl."),
                ]),
            Command::new("revoke")
                .about("End the connections of a host, and refuse its name and its key.")
                .after_help(
                    "Example: etcdctl host revoke w1\n\
                     Its token can still enrol another name: see etcdctl token revoke.",
                )
                .arg(name()),
            Command::new("forget")
                .about("Remove a host that is gone: its report, its records and its enrolment.")
                .after_help("Example: etcdctl host forget w1\nA host that still runs is listed again; with -tls managed it needs a valid token.")
                .arg(name()),
            fleet::report_command(),
        ])
        .subcommands(drain::commands())
}

/// Runs a subcommand.
pub(crate) fn run(global: &GlobalOptions, matches: &ArgMatches) -> Result<(), Exit> {
    let Some((verb, matches)) = matches.subcommand() else {
        return Err(Exit::usage("host: expected a command, such as list"));
    };
    let name = auth::read_name(matches);
    match verb {
        "drain" | "resume" => return drain::run(global, verb, matches),
        "report" => return fleet::report(global, matches),
        "add" | "revoke" => check_name(name).map_err(|refusal| Exit::usage(refusal.to_string()))?,
        _ => {}
    }
    session::run(global, async |session| match verb {
        "add" => add(session, name, matches).await,
        "revoke" => revoke(session, name).await,
        "forget" => {
            let path = format!("hosts/{}", fleet::encode_name(name)?);
            send(session, Method::DELETE, &path, None).await?;
            auth::print_done(session, &format!("Host {name} forgotten"))
        }
        "show" => fleet::show(session, name).await,
        _ if matches.get_flag("enrolled") => print_list(session).await,
        _ => fleet::list(session).await,
    })
}

/// Fetches the enrolled hosts.
pub(in crate::ctl) async fn list(session: &Session) -> Result<HostList, Exit> {
    auth::parse(&send(session, Method::GET, "hosts", None).await?)
}

/// Fetches the enrolled hosts; none if the caller may not list them.
pub(in crate::ctl) async fn list_if_allowed(session: &Session) -> Result<Option<HostList>, Exit> {
    let answer = auth::request(session, Method::GET, "hosts", None).await?;
    (answer.status != UNAUTHORIZED)
        .then(|| auth::parse(&expect(answer)?))
        .transpose()
}

/// Fetches whether access control is enabled.
pub(in crate::ctl) async fn has_access_control(session: &Session) -> Result<bool, Exit> {
    let state: Value = auth::parse(&send(session, Method::GET, "auth/enable", None).await?)?;
    Ok(state["enabled"] == true)
}

/// Sends a request to `path` below `/v2`, and fails unless it succeeds.
pub(super) async fn send(
    session: &Session,
    method: Method,
    path: &str,
    json: Option<Value>,
) -> Result<Answer, Exit> {
    expect(auth::request(session, method, path, json).await?)
}

fn expect(answer: Answer) -> Result<Answer, Exit> {
    if answer.is_success() {
        return Ok(answer);
    }
    let verdict: Verdict = serde_json::from_slice(&answer.body).unwrap_or_default();
    if answer.status == 404 && verdict.message.is_none() {
        return Err(Exit::refused(format!(
            "{}: the release of this member has no records of hosts: upgrade it, or ask another member",
            answer.member
        )));
    }
    Err(verdict
        .message
        .map_or_else(|| Exit::from_answer(&answer), Exit::refused))
}

async fn print_list(session: &Session) -> Result<(), Exit> {
    let list = list(session).await?;
    let rows = list.hosts.iter().map(|host| {
        let token = match &host.token {
            Some(id) if list.revoked_tokens.contains(id) => format!("{id} (revoked)"),
            Some(id) => id.clone(),
            None => "-".to_owned(),
        };
        let state = if host.revoked { "revoked" } else { "enrolled" };
        [
            host.name.clone(),
            host.role.clone(),
            state.to_owned(),
            token,
        ]
    });
    let text = table::aligned(
        ["HOST", "ROLE", "STATE", "TOKEN"],
        &rows.collect::<Vec<_>>(),
    );
    Ok(session.output.print_result(&text, &json!(list))?)
}

async fn revoke(session: &Session, name: &str) -> Result<(), Exit> {
    send(session, Method::PUT, &format!("hosts/{name}/revoked"), None).await?;
    // The revocation is done, also if it was that of this caller.
    let token = list(session).await.ok().and_then(|list| {
        let token = list.hosts.into_iter().find(|host| host.name == name)?.token;
        token.filter(|id| !list.revoked_tokens.contains(id))
    });
    let rest = token.map(|id| {
        format!("; its token can enrol another name until you run etcdctl token revoke {id}")
    });
    auth::print_done(
        session,
        &format!("Host {name} revoked{}", rest.unwrap_or_default()),
    )
}

async fn add(session: &Session, name: &str, matches: &ArgMatches) -> Result<(), Exit> {
    let directory = Path::new(args::text(matches, "dir").unwrap_or(name));
    let failed = |file: &str, error: io::Error| {
        Exit::usage(format!("{}: {error}", directory.join(file).display()))
    };
    let role = match args::text(matches, "role") {
        Some(role) => role.to_owned(),
        None => find_role(session, name).await?,
    };
    let (had_directory, had_key) = (directory.exists(), directory.join(KEY).exists());
    let key = open_key(directory).map_err(|error| failed(KEY, error))?;
    let key = key.public().to_string();
    let client = Some(json!(NewClient { role, key }));
    let answer = auth::request(session, Method::PUT, &format!("hosts/{name}"), client).await?;
    // After another failure the key may be enrolled.
    if CLIENT_ERRORS.contains(&answer.status) && !had_key {
        let _ = fs::remove_file(directory.join(KEY));
        if !had_directory {
            let _ = fs::remove_dir(directory);
        }
    }
    let Issued { certificate, ca } = auth::parse(&expect(answer)?)?;
    for (file, pem) in [(CERTIFICATE, certificate), (CA, ca)] {
        atomic_file::write(&directory.join(file), pem.as_bytes(), PRIVATE)
            .map_err(|error| failed(file, error))?;
    }
    if matches.get_flag("browser") || browser::path(directory).exists() {
        browser::export(directory, name)?;
    }
    auth::print_done(
        session,
        &format!(
            "Host {name} enrolled; its files are in {}",
            directory.display()
        ),
    )
}

/// Fetches the role of a host that is enrolled.
async fn find_role(session: &Session, name: &str) -> Result<String, Exit> {
    let mut hosts = list(session).await?.hosts.into_iter();
    let host = hosts.find(|host| host.name == name);
    host.map(|host| host.role)
        .ok_or_else(|| Exit::usage(format!("--role is required, since {name} is not enrolled")))
}

/// Reads the key in a directory, or makes both. The key is on disk before it is enrolled.
fn open_key(directory: &Path) -> io::Result<HostKey> {
    let path = directory.join(KEY);
    match user_file::read(&path, user_file::SIZE_MAX) {
        Ok(pem) => HostKey::from_pem(&pem)
            .ok_or_else(|| io::Error::other("not a P-256 key in PKCS#8; use another --dir")),
        Err(error) if error.kind() == ErrorKind::NotFound => {
            let key = HostKey::generate().map_err(io::Error::other)?;
            DirBuilder::new()
                .recursive(true)
                .mode(0o700)
                .create(directory)?;
            atomic_file::write(&path, key.to_pem().as_bytes(), PRIVATE)?;
            Ok(key)
        }
        Err(error) => Err(error),
    }
}
