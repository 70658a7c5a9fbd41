//! The output of `-h`, `-help` and `-version`, and the description of etcd 3's options for the manual.

use std::fmt::Write;

use super::etcd3::{self, Outcome};
use super::{DISCOVERY_OPTIONS, ETCD_OPTIONS, Form, OptionId, OptionSpec, Section};
use crate::config::summary::{Row, Summary, first_sentence, wrap};

/// The version of etcd whose API is served; clients parse it.
pub const API_VERSION: &str = "0.4.6";

/// The version of oxetcd.
pub const VERSION: &str = env!("CARGO_PKG_VERSION");

/// The commit that `packaging/build` compiled; none in other builds.
pub const COMMIT: Option<&str> = option_env!("OXETCD_COMMIT");

/// Maximum width of the help, in columns.
const WIDTH: usize = 88;

/// Indentation of descriptions, in columns.
const INDENT: usize = 8;

const ETCD_INTRODUCTION: &str = "\
A replicated key-value store that is part of the OS, with etcd's v2 and v3 APIs

Usage:
  etcd                                  run a single member on loopback
  etcd -name NAME -peers HOST:PORT,...  join a cluster
  etcd -dry-run [-help]                 check a switch from this host's etcd 3";

const DISCOVERY_INTRODUCTION: &str = "\
The discovery service: hosts with the same token form a cluster

Usage:
  etcd-discovery -addr HOST:PORT -data-dir DIR   store tokens in a directory
  etcd-discovery -addr HOST:PORT -etcd URL,...   store tokens in an etcd cluster";

/// Returns the output of `-version`: the line of 0.4.6, which scripts parse.
pub fn version(program: &str) -> String {
    format!("{program} version {API_VERSION}")
}

/// The first line of each program's help, with the version of oxetcd.
pub fn heading(program: &str) -> String {
    let commit = COMMIT.map_or_default(|commit| format!(", commit {commit}"));
    format!("{program} {API_VERSION} (oxetcd {VERSION}){commit}")
}

/// The output of `etcd -help`: every flag with its variable and its default.
pub fn help() -> String {
    let mut text = format!("{}\n\n{ETCD_INTRODUCTION}\n\n", heading("etcd"));
    text.push_str(
        "Flags take one or two dashes; a value follows after a space or =.\n\
         A flag overrides its variable, and a variable overrides the configuration file.\n\
         The options of etcd 3 work too, such as --listen-client-urls and --config-file;\n\
         /usr/share/doc/oxetcd/docs/reference/options.md lists them.\n",
    );
    write_options(&mut text, ETCD_OPTIONS);
    text
}

/// Returns the options of etcd 3 for the manual: the names of each group, their outcome, and a note.
pub fn list_etcd3_outcomes() -> Vec<(Vec<&'static str>, &'static str, String)> {
    let groups = etcd3::OPTIONS.chunk_by(|one, other| one.outcome == other.outcome);
    let rows = groups.map(|group| {
        let names = Vec::from_iter(group.iter().map(|option| option.name));
        let (outcome, note) = match group[0].outcome {
            Outcome::Same(id) => ("honoured", format!("As `{}`.", id.spec().flag())),
            Outcome::Honoured(text) => ("honoured", text.to_owned()),
            Outcome::NoEffect(text) => ("without effect", text.to_owned()),
            Outcome::Refused(text) => ("refused", format!("Use {text}.")),
        };
        (names, outcome, note)
    });
    rows.collect()
}

/// The output of `etcd-discovery -help`.
pub fn service_help() -> String {
    let mut text = format!(
        "{}\n\n{DISCOVERY_INTRODUCTION}\n\n",
        heading("etcd-discovery")
    );
    text.push_str(
        "Flags take one or two dashes; a value follows after a space or =.\n\
         A flag overrides its variable.\n",
    );
    write_options(&mut text, DISCOVERY_OPTIONS);
    text
}

/// Returns the output of `etcd -h`.
pub fn summarize_etcd() -> String {
    use OptionId::{
        Addr, BindAddr, Check, ClusterSize, Config, DataDir, Discovery, Name, PeerAddr, Peers,
        PrintConfig,
    };

    let usual = [
        Name,
        DataDir,
        Addr,
        PeerAddr,
        Peers,
        Config,
        BindAddr,
        ClusterSize,
        Discovery,
        Check,
        PrintConfig,
    ];
    summarize("etcd", ETCD_INTRODUCTION, &usual)
}

/// Returns the output of `etcd-discovery -h`.
pub fn summarize_discovery() -> String {
    use OptionId::{
        ServiceAddr, ServiceBaseUrl, ServiceCertFile, ServiceDataDir, ServiceEtcd, ServiceKeyFile,
    };

    let usual = [
        ServiceAddr,
        ServiceDataDir,
        ServiceEtcd,
        ServiceBaseUrl,
        ServiceCertFile,
        ServiceKeyFile,
    ];
    summarize("etcd-discovery", DISCOVERY_INTRODUCTION, &usual)
}

/// Summarizes the `usual` options of a program. Even the names of all its options could fill the screen.
fn summarize(program: &str, introduction: &str, usual: &[OptionId]) -> String {
    let rows = usual.iter().map(|id| {
        let option = id.spec();
        Row {
            name: option.flag(),
            label: match option.form {
                Form::Switch => option.flag(),
                Form::Value(placeholder) => format!("{} {placeholder}", option.flag()),
            },
            help: first_sentence(&describe(option)).to_owned(),
            is_preferred: false,
        }
    });

    let summary = Summary {
        introduction: vec![format!("{}\n{introduction}", heading(program))],
        heading: "Usual options",
        rows: rows.collect(),
        other_flags: Vec::new(),
        footer: format!("{program} --help lists all options, with their variables."),
    };
    summary.format()
}

fn write_options(text: &mut String, options: &[OptionSpec]) {
    for section in Section::ALL {
        let mut own = options.iter().filter(|option| option.section == section);
        if let Some(first) = own.next() {
            // Writing to a string cannot fail.
            let _ = writeln!(text, "\n{}:", section.title());
            std::iter::once(first)
                .chain(own)
                .for_each(|option| write_option(text, option));
        }
    }
}

fn write_option(text: &mut String, option: &OptionSpec) {
    let names: Vec<String> = option.names.iter().map(|name| format!("-{name}")).collect();
    let _ = write!(text, "  {}", names.join(", "));
    match option.form {
        Form::Switch => {}
        Form::Value(placeholder) => {
            let _ = write!(text, " {placeholder}");
        }
    }
    if let Some(variable) = option.variables.first() {
        let _ = write!(text, "  [{variable}]");
    }

    let description = wrap(&" ".repeat(INDENT), &describe(option), INDENT, WIDTH);
    let _ = writeln!(text, "\n{description}");
}

/// Returns the help text of an option, with its default.
fn describe(option: &OptionSpec) -> String {
    match (option.default, option.form) {
        (None, _) | (Some("false"), Form::Switch) => String::from(option.help),
        (Some(default), Form::Switch | Form::Value(_)) => {
            format!(
                "{} (default: {default}).",
                option.help.trim_end_matches('.')
            )
        }
    }
}
