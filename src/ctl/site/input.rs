//! Reads a site and its secrets for `plan`, `apply` and `render`.

use std::path::{Path, PathBuf};

use clap::{Arg, ArgAction, ArgMatches, ValueHint, value_parser};

use crate::ctl::{Exit, global};
use crate::fleet::history::APPLY_BYTES_MAX;
use crate::review::find_ciphertext;
use crate::site::{Compiled, Diagnostic, compile, load, loses_digits};
use crate::template::sandbox::Batch;
use crate::template::site::{Layer, read_layer};
use crate::util::user_file;
use crate::yaml::node::Node;
use crate::yaml::read::read_first;
use crate::yaml::strict::find_slip;

pub(super) struct LoadedSite {
    pub(super) compiled: Compiled,
    pub(super) secrets: Layer,
    /// The owner of the one sandbox process that compiling and planning share.
    _batch: Batch,
}

impl LoadedSite {
    pub(super) fn read(site_file: &Path, matches: &ArgMatches) -> Result<Self, Exit> {
        let secrets = match matches.get_one::<PathBuf>("secrets") {
            Some(path) => read_secrets(path)?,
            None => Layer::new(),
        };

        let batch = Batch::default();
        Ok(Self {
            compiled: compile(&load(site_file)?)?,
            secrets,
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
    Arg::new("secrets")
        .long("secrets")
        .value_name("FILE")
        .value_parser(value_parser!(PathBuf))
        .value_hint(ValueHint::FilePath)
        .help("Secrets of a site, as a YAML or JSON mapping; - for stdin. Omitted secrets keep their values.")
}

pub(super) fn allow_missing_option() -> Arg {
    hosts_option(
        "allow-missing",
        "Continue without this host of the site, which has not joined. Can be repeated.",
    )
}

pub(super) fn hosts_option(name: &'static str, help: &'static str) -> Arg {
    Arg::new(name)
        .long(name)
        .value_name("HOST")
        .action(ArgAction::Append)
        .value_delimiter(',')
        .help(help)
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

fn read_secrets(path: &Path) -> Result<Layer, Exit> {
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
    parse_secrets(&text)
        .map_err(|(line, message)| Exit::from(vec![Diagnostic::error(&name, line, message)]))
}

/// Parses a mapping of secrets. An error has a line, and never quotes the input.
fn parse_secrets(text: &str) -> Result<Layer, (usize, String)> {
    if let Some((line, tool)) = find_ciphertext(text.as_bytes()) {
        return Err((
            line,
            format!(
                "the secrets are still encrypted; decrypt them with {tool}, and pipe them to --secrets -"
            ),
        ));
    }

    let entries = read_layer(text, true).map_err(|(line, _)| {
        if let Some(slip) = find_slip(text, line) {
            return (slip.position.line, slip.cause);
        }
        let expected = "expected a YAML or JSON mapping with each secret's name once; put a value with special characters in quotes";
        (line, expected.to_owned())
    })?;
    if entries.is_empty() {
        return Err((
            1,
            "the secrets are empty; check the command that decrypts them, or omit --secrets"
                .to_owned(),
        ));
    }

    if let Ok((root, _)) = read_first(text) {
        for (key, value) in root.pairs() {
            if let Some(damage) = find_damage(value) {
                return Err((key.position.line, damage.to_owned()));
            }
        }
    }
    Ok(entries
        .into_iter()
        .map(|(name, _, value)| (name, value))
        .collect())
}

/// Describes how YAML alters a secret. Nobody would notice, because no plan shows the value.
fn find_damage(value: &Node) -> Option<&'static str> {
    if value.plain().is_some_and(loses_digits) {
        return Some("YAML reads this secret as a number with other digits; put it in quotes");
    }

    let first = value.scalar()?.lines().next()?.trim_end();
    if first.starts_with("-----BEGIN ") && first.contains("----- ") {
        return Some(
            "YAML joins the lines of this PEM text; write `name: |`, and indent the text below it",
        );
    }
    None
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::template::site::VarValue;

    #[test]
    fn a_secret_is_never_a_template() {
        let secrets = parse_secrets("token: '{{ a }}'\n").expect("a mapping");
        assert_eq!(secrets["token"], VarValue::Text("{{ a }}".to_owned()));
    }

    #[test]
    fn unusable_input_is_refused_without_being_quoted() {
        for text in [
            "",
            "# none\n",
            "hunter2",
            "a: *hunter2",
            "a: ENC[AES256_GCM,data:hunter2]",
        ] {
            let (_, message) = parse_secrets(text).expect_err(text);
            assert!(!message.contains("hunter2"), "{message}");
        }
    }
}
