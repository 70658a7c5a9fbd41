//! `etcdctl tls init` and `tls renew`.

use std::path::{Path, PathBuf};

use clap::builder::ValueParser;
use clap::parser::ValueSource;
use clap::{Arg, ArgAction, ArgMatches, Command};
use jiff::{SignedDuration, Timestamp};
use serde_json::json;

use oxetcd_base::util::duration::Unit;
use oxetcd_system::host::stderr;
use oxetcd_system::host::systemd::{CREDENTIAL_STORE, read_service_config};
use oxetcd_system::net::tls::{Connector, Trust};

use super::browser;
use super::certificates::{self, Authority, Error, Outcome, Subject};
use crate::frame::{args, number};
use crate::{Exit, GlobalOptions, Output};

const EXAMPLE: &str = "\
Example: etcdctl tls init ./tls --hosts n1=10.0.0.1,n2=10.0.0.2,n3=10.0.0.3

Writes ca.crt and ca.key, and for each host and client a directory with etcd.cert, etcd.key and etcd.ca. Copy the \
directory of a host to its /etc/credstore, where etcd.service finds the files, or name them in etcd's TLS options.

All files are readable by their owner only. Files that exist are kept: run the command again with more hosts to add \
members. Keep ca.key off the hosts of the members: its holder can impersonate any client.

For the console, add --browser. In the browser, import ca.crt as an authority and the etcd.p12 of a client as your \
certificate; its password is in etcd.p12.password.";

const RENEW_EXAMPLE: &str = "\
Example: etcdctl tls renew ./tls

Each certificate keeps its key, names and addresses; the old one is kept as NAME.old.crt. Copy NAME/etcd.cert to \
/etc/credstore/etcd.cert on a member, or to /etc/credstore/etcd.peer-cert on a worker, and restart etcd there.

The exit status is 1 if a certificate was skipped, such as one of another CA or another key.";

/// The files that a command has dealt with.
type Files = Vec<(PathBuf, Outcome)>;

/// The command line.
pub(crate) fn command() -> Command {
    let names = |text: &str| Subject::parse(text);
    Command::new("tls")
        .about("Create certificates for members and clients.")
        .subcommand_required(true)
        .after_help(EXAMPLE)
        .subcommand(
            Command::new("init")
                .about("Create a CA, and certificates signed by it for members and clients.")
                .override_usage("etcdctl tls init DIR --hosts [NAME=]HOST,...")
                .after_help(EXAMPLE)
                .args([
                    directory("Directory for the files; it is created if it does not exist."),
                    args::option(
                        "hosts",
                        "[NAME=]HOST,...",
                        "Hosts of the members, by address or DNS name, each optionally with a name.",
                    )
                    .value_delimiter(',')
                    .value_parser(ValueParser::new(names))
                    .required_unless_present_all(["renew", "clients"]),
                    args::option("clients", "NAME,...", "Common names of the client certificates.")
                        .value_delimiter(',')
                        .value_parser(ValueParser::new(|text: &str| Subject::parse_client(text)))
                        .default_value("client"),
                    days(),
                    Arg::new("browser")
                        .long("browser")
                        .action(ArgAction::SetTrue)
                        .help("Also write etcd.p12 for each client, the PKCS#12 file that browsers import. Needs openssl."),
                    Arg::new("renew")
                        .long("renew")
                        .action(ArgAction::SetTrue)
                        .help(
                            "Reissue the certificates of these hosts and clients with the same keys; the old \
                             ones are kept as NAME.old.crt. tls renew reissues all.",
                        ),
                ]),
        )
        .subcommand(
            Command::new("renew")
                .about("Renew the certificates of all members and clients in a directory.")
                .after_help(RENEW_EXAMPLE)
                .args([directory("Directory that tls init has created."), days()]),
        )
}

fn directory(help: &'static str) -> Arg {
    Arg::new("directory")
        .value_name("DIR")
        .value_parser(clap::value_parser!(PathBuf))
        .required(true)
        .help(help)
}

fn days() -> Arg {
    args::option(
        "days",
        "DAYS",
        "Validity of new certificates, in days or with a unit. The CA is valid for ten years.",
    )
    .value_parser(
        |text: &str| match number::parse_duration(text, Unit::DAYS, str::parse::<u16>)? {
            days @ 1..=3650 => Ok(days),
            _ => Err(String::from("expected 1 to 3650 days")),
        },
    )
    .default_value("365")
}

/// Creates or renews the certificates.
pub(crate) fn run(global: &GlobalOptions, matches: &ArgMatches) -> Result<(), Exit> {
    let (verb, matches) = args::subcommand(matches)?;
    let directory = args::read_path(matches, "directory");
    let days = matches.get_one::<u16>("days").copied().unwrap_or(365);
    if verb == "renew" {
        return renew(global, directory, days);
    }
    let files = init(matches, directory, days)?;
    print(global, &files, false)?;
    warn_of_managed_tls();
    if files.first().is_some_and(|(_, ca)| *ca == Outcome::Kept) {
        warn_of_ca_expiry(global, directory, days);
    }
    let has_skipped = files
        .iter()
        .any(|(_, outcome)| *outcome == Outcome::Skipped);
    if has_skipped && global.output != Output::Json {
        stderr::line(format_args!(
            "warning: the skipped certificates expire as before; to renew all: etcdctl tls renew {}",
            directory.display()
        ));
    }
    Ok(())
}

fn init(matches: &ArgMatches, directory: &Path, days: u16) -> Result<Files, Exit> {
    let is_renewal = matches.get_flag("renew");
    // With hosts, a script may use one command line for the first run and for renewals.
    if !matches.contains_id("hosts") {
        find_ca(directory)?;
    }
    let (authority, outcome) = Authority::open(directory).map_err(to_exit)?;
    let mut others = if is_renewal {
        authority.list_holders().map_err(to_exit)?
    } else {
        Vec::new()
    };
    let list = |name: &str| matches.get_many::<Subject>(name).unwrap_or_default();
    // A renewal does not add the default client to those that exist.
    let are_named = matches.value_source("clients") != Some(ValueSource::DefaultValue);
    let may_add = others.is_empty() || are_named;
    let is_member =
        |client: &Subject| is_renewal && certificates::is_member(&directory.join(&client.name));
    if let Some(member) = list("clients").find(|client| are_named && is_member(client)) {
        return Err(Exit::usage(format!(
            "{} has the certificate of a member, not of a client: name it in --hosts, or use tls renew",
            directory.join(&member.name).display()
        )));
    }
    let clients = list("clients")
        .filter(|client| (may_add || others.contains(&client.name)) && !is_member(client));
    let subjects: Vec<&Subject> = list("hosts").chain(clients).collect();

    let mut files = vec![(directory.join("ca.crt"), outcome)];
    for subject in &subjects {
        let outcome = authority
            .issue(subject, days, is_renewal)
            .map_err(to_exit)?;
        files.push((directory.join(&subject.name), outcome));
        others.retain(|name| *name != subject.name);
    }
    for client in subjects.iter().filter(|subject| subject.is_client()) {
        let directory = directory.join(&client.name);
        let bundle = browser::path(&directory);
        let outcome = match (bundle.exists(), matches.get_flag("browser")) {
            (true, _) if is_renewal => Outcome::Renewed,
            (true, true) => Outcome::Kept,
            (false, true) => Outcome::Created,
            (_, false) => continue,
        };
        if outcome != Outcome::Kept {
            browser::export(&directory, &client.name)?;
        }
        files.push((bundle, outcome));
    }
    files.extend(
        others
            .iter()
            .map(|name| (directory.join(name), Outcome::Skipped)),
    );
    Ok(files)
}

/// Renews every certificate that it can, and then fails with the reasons for the others.
fn renew(global: &GlobalOptions, directory: &Path, days: u16) -> Result<(), Exit> {
    let ca = find_ca(directory)?;
    let (authority, _) = Authority::open(directory).map_err(to_exit)?;
    let (mut files, mut reasons) = (vec![(ca, Outcome::Kept)], Vec::new());
    let mut note = |path, result: Result<Outcome, Exit>| {
        let result = result.map_err(|exit| reasons.push(exit.reason().to_owned()));
        files.push((path, result.unwrap_or(Outcome::Skipped)));
    };
    for name in authority.list_holders().map_err(to_exit)? {
        let holder = directory.join(&name);
        let subject = authority.read_subject(&name);
        let issued = subject.and_then(|subject| authority.issue(&subject, days, true));
        let bundle =
            Some(browser::path(&holder)).filter(|bundle| issued.is_ok() && bundle.exists());
        note(holder.clone(), issued.map_err(to_exit));
        if let Some(bundle) = bundle {
            note(
                bundle,
                browser::export(&holder, &name).map(|()| Outcome::Renewed),
            );
        }
    }
    print(global, &files, true)?;
    warn_of_ca_expiry(global, directory, days);
    if reasons.is_empty() {
        Ok(())
    } else {
        Err(Exit::usage(format!("not renewed: {}", reasons.join("; "))))
    }
}

/// Returns the certificate of a CA that must exist.
fn find_ca(directory: &Path) -> Result<PathBuf, Exit> {
    let ca = directory.join("ca.crt");
    match ca.metadata() {
        Ok(_) => Ok(ca),
        Err(error) => Err(Exit::usage(format!(
            "{}: {error}; name the directory of etcdctl tls init",
            ca.display()
        ))),
    }
}

/// Warns if the service of this host would not start with such files.
fn warn_of_managed_tls() {
    let managed = read_service_config(&[]).map(|config| config.managed);
    if managed.is_some_and(|managed| managed.is_on || managed.token_file.is_some()) {
        stderr::line(format_args!(
            "warning: this host uses managed TLS, so its cluster accepts none of these certificates, and its etcd does not \
             start with them in {CREDENTIAL_STORE}; to give a client a certificate, use etcdctl host add"
        ));
    }
}

/// Warns if the CA expires within 30 days, or before a certificate that is issued now.
fn warn_of_ca_expiry(global: &GlobalOptions, directory: &Path, days: u16) {
    let verifier = Connector::open(Trust::Only(directory.join("ca.crt")), None);
    let needed = SignedDuration::from_hours(24 * i64::from(days.max(30)));
    if global.output != Output::Json
        && let Some(ca) = verifier.ok().and_then(|verifier| verifier.read_ca_expiry())
        && ca.time.duration_since(Timestamp::now()) < needed
    {
        stderr::line(format_args!(
            "warning: the CA in {} is valid only until {}; after that most clients reject its certificates: replace it \
             (see docs/security/tls.md#replace-the-ca)",
            ca.file.display(),
            ca.time
        ));
    }
}

fn to_exit(error: Error) -> Exit {
    Exit::usage(error.to_string())
}

/// Prints the outcomes; if `has_dates`, with the expiry of each renewed certificate.
fn print(global: &GlobalOptions, files: &Files, has_dates: bool) -> Result<(), Exit> {
    let (mut lines, mut all) = (Vec::new(), Vec::new());
    for (path, outcome) in files {
        let is_dated = has_dates && *outcome == Outcome::Renewed;
        let date = is_dated.then(|| certificates::read_expiry(path)).flatten();
        let until = date.map_or_default(|date| format!(" until {date}"));
        lines.push(format!("{} {}{until}\n", describe(outcome), path.display()));
        let mut one = json!({ "path": path, "outcome": describe(outcome) });
        if let (Some(date), Some(fields)) = (date, one.as_object_mut()) {
            fields.insert(String::from("expires"), date.to_string().into());
        }
        all.push(one);
    }
    global.output.print_report(&lines.concat(), &all)
}

fn describe(outcome: &Outcome) -> &'static str {
    match outcome {
        Outcome::Created => "created",
        Outcome::Renewed => "renewed",
        Outcome::Kept => "kept",
        Outcome::Skipped => "skipped",
    }
}
