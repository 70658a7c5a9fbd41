//! Reads a site and its secrets for `plan`, `apply` and `render`.

use std::path::{Path, PathBuf};

use clap::{Arg, ArgAction, ArgMatches, value_parser};

use oxetcd_base::util::user_file;
use oxetcd_fleet::history::APPLY_BYTES_MAX;
use oxetcd_site::{Compiled, Sources, SuppliedSecrets, compile};
use oxetcd_template::sandbox::Batch;

use super::clients::ClientCheck;
use crate::Exit;
use crate::change::checkout::ALLOW_OLDER_HELP;
use crate::frame::{args, global};

pub(super) struct LoadedSite {
    pub(super) compiled: Compiled,
    pub(super) secrets: SuppliedSecrets,
    /// The certificates of the clients. Only a site that is compared with its cluster has them.
    pub(super) clients: ClientCheck,
    /// The owner of the one sandbox process that compiling and planning share.
    _batch: Batch,
}

impl LoadedSite {
    pub(super) fn read(sources: &Sources, matches: &ArgMatches) -> Result<Self, Exit> {
        let batch = Batch::default();
        let secrets = match matches.get_one::<PathBuf>("secrets") {
            Some(path) => read_secrets(path)?,
            None => SuppliedSecrets::default(),
        };

        Ok(Self {
            compiled: compile(sources)?,
            secrets,
            clients: ClientCheck::default(),
            _batch: batch,
        })
    }

    pub(super) fn name(&self) -> &str {
        &self.compiled.header.name
    }

    /// Returns the values of a flag that names hosts. Fails if a host is in no group.
    pub(super) fn read_hosts(&self, matches: &ArgMatches, flag: &str) -> Result<Vec<String>, Exit> {
        let hosts = Vec::from_iter(
            matches
                .get_many::<String>(flag)
                .into_iter()
                .flatten()
                .cloned(),
        );
        let targets = &self.compiled.assignments.targets;

        if let Some(host) = hosts.iter().find(|host| !targets.contains_key(*host)) {
            return Err(Exit::usage(format!(
                "--{flag}: no group of the site {} has the host {host}",
                self.name()
            )));
        }
        Ok(hosts)
    }
}

pub(super) fn secrets_option() -> Arg {
    // Do not let a second file replace the first, which would skip its secrets in silence.
    args::option(
        "secrets",
        "FILE",
        "Secrets of a site, as a YAML or JSON mapping; - for stdin. Omitted secrets keep their values.",
    )
    .value_parser(value_parser!(PathBuf))
}

pub(super) fn allow_missing_option() -> Arg {
    hosts_option(
        "allow-missing",
        "Continue without this host of the site, which has not joined. Can be repeated.",
    )
}

pub(super) fn allow_older_option() -> Arg {
    args::switch("allow-older", ALLOW_OLDER_HELP)
}

pub(super) fn hosts_option(name: &'static str, help: &'static str) -> Arg {
    args::option(name, "HOST", help)
        .action(ArgAction::Append)
        .value_delimiter(',')
}

/// Fails if one of `flags` is given, because it applies only to `subject`.
pub(super) fn refuse_flags(
    matches: &ArgMatches,
    flags: &[&str],
    subject: &str,
) -> Result<(), Exit> {
    match flags.iter().find(|flag| global::is_given(matches, flag)) {
        Some(flag) => Err(Exit::usage(format!(
            "--{} applies only to {subject}",
            flag.replace('_', "-")
        ))),
        None => Ok(()),
    }
}

fn read_secrets(path: &Path) -> Result<SuppliedSecrets, Exit> {
    let size_max = APPLY_BYTES_MAX as u64;
    let (name, text) = if path == Path::new("-") {
        (
            "stdin".to_owned(),
            user_file::read_from(std::io::stdin(), size_max),
        )
    } else {
        (path.display().to_string(), user_file::read(path, size_max))
    };

    let text =
        text.map_err(|error| Exit::usage(format!("--secrets: cannot read {name}: {error}")))?;
    SuppliedSecrets::parse(&name, &text).map_err(|error| Exit::from(vec![error]))
}
