//! `etcdctl tls init`.

use std::path::{Path, PathBuf};

use clap::builder::ValueParser;
use clap::{Arg, ArgAction, ArgMatches, Command};
use serde_json::json;

use super::browser;
use super::certificates::{Authority, Outcome, Subject};
use crate::ctl::{Exit, GlobalOptions};

const EXAMPLE: &str = "\
Example: etcdctl tls init ./tls --hosts n1=10.0.0.1,n2=10.0.0.2,n3=10.0.0.3

Writes ca.crt and ca.key, and for each host and client a directory with etcd.cert, etcd.key and etcd.ca. Copy the \
directory of a host to its /etc/credstore, where etcd.service finds the files, or name them in etcd's TLS options.

All files are readable by their owner only. Files that exist are kept: run the command again with more hosts to add \
members. Keep ca.key off the hosts of the members: its holder can impersonate any client.

For the console, add --browser. In the browser, import ca.crt as an authority and the etcd.p12 of a client as your \
certificate; its password is in etcd.p12.password.";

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
                    Arg::new("directory")
                        .value_name("DIR")
                        .value_parser(clap::value_parser!(PathBuf))
                        .required(true)
                        .help("Directory for the files; it is created if it does not exist."),
                    Arg::new("hosts")
                        .long("hosts")
                        .value_name("[NAME=]HOST,...")
                        .value_delimiter(',')
                        .value_parser(ValueParser::new(names))
                        .required(true)
                        .help("Hosts of the members, by address or DNS name, each optionally with a name."),
                    Arg::new("clients")
                        .long("clients")
                        .value_name("NAME,...")
                        .value_delimiter(',')
                        .value_parser(ValueParser::new(|text: &str| Subject::parse_client(text)))
                        .default_value("client")
                        .help("Common names of the client certificates."),
                    Arg::new("days")
                        .long("days")
                        .value_name("DAYS")
                        .value_parser(clap::value_parser!(u16).range(1..=3650))
                        .default_value("365")
                        .help("Validity of new certificates, in days. The CA is valid for ten years."),
                    Arg::new("browser")
                        .long("browser")
                        .action(ArgAction::SetTrue)
                        .help("Also write etcd.p12 for each client, the PKCS#12 file that browsers import. Needs openssl."),
                    Arg::new("renew")
                        .long("renew")
                        .action(ArgAction::SetTrue)
                        .help(
                            "Reissue the certificates of these hosts and clients with the same keys; the old \
                             ones are kept as NAME.old.crt.",
                        ),
                ]),
        )
}

/// Create the certificates.
pub(crate) fn run(global: &GlobalOptions, matches: &ArgMatches) -> Result<(), Exit> {
    let Some((_, matches)) = matches.subcommand() else {
        return Err(Exit::usage("tls: expected init"));
    };
    let directory = matches.get_one::<PathBuf>("directory");
    let directory = directory.map_or(Path::new("."), PathBuf::as_path);
    let days = matches.get_one::<u16>("days").copied().unwrap_or(365);
    let is_renewal = matches.get_flag("renew");
    let list = |name: &str| matches.get_many::<Subject>(name).unwrap_or_default();
    let fail = |error: super::certificates::Error| Exit::usage(error.to_string());

    let (authority, outcome) = Authority::open(directory).map_err(fail)?;
    let mut files = vec![(directory.join("ca.crt"), outcome)];
    for subject in list("hosts").chain(list("clients")) {
        let outcome = authority.issue(subject, days, is_renewal).map_err(fail)?;
        files.push((directory.join(&subject.name), outcome));
    }
    for client in list("clients") {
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
    let lines = files
        .iter()
        .map(|(path, outcome)| format!("{} {}\n", describe(outcome), path.display()));
    let json = files
        .iter()
        .map(|(path, outcome)| json!({ "path": path, "outcome": describe(outcome) }));
    Ok(global
        .output
        .print_result(&lines.collect::<String>(), &json.collect())?)
}

fn describe(outcome: &Outcome) -> &'static str {
    match outcome {
        Outcome::Created => "created",
        Outcome::Renewed => "renewed",
        Outcome::Kept => "kept",
    }
}
