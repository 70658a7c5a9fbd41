//! `etcdctl hook convert`: converts a confd template resource to a hook file.

use std::path::{Path, PathBuf};

use clap::parser::ValueSource;
use clap::{Arg, ArgMatches, Command, ValueHint, value_parser};

use oxetcd_agent::hook::confd::Resource;
use oxetcd_base::util::user_file;
use oxetcd_system::host::stderr;

use super::{api_option, read_api};
use crate::terminal::output;
use crate::{Exit, args};

pub(crate) fn command() -> Command {
    let path = |name| Arg::new(name).value_parser(value_parser!(PathBuf));
    Command::new("convert")
        .about("Convert a template resource of confd to a hook, and print its file.")
        .long_about(
            "Convert a template resource of confd to a hook, and print its file.\n\n\
             The resource is a TOML file, usually in /etc/confd/conf.d; its template is read from the directory \
             templates beside conf.d. What cannot be converted is reported on stderr, and makes the hook fail until it \
             is completed by hand; the exit status is then 1.",
        )
        .after_help("Example: etcdctl hook convert /etc/confd/conf.d/nginx.toml >/etc/etcd/hooks.d/nginx.yaml")
        .args([
            args::file("Template resource.").required(true),
            path("templates")
                .long("templates")
                .value_name("DIRECTORY")
                .value_hint(ValueHint::DirPath)
                .help("Directory of the templates (default: ../templates, from the directory of the resource)."),
            args::option("prefix", "KEY", "Prefix of all keys, as in the configuration of confd (default: that of the resource)."),
            api_option("Keyspace of the keys: v2 for confd's backend etcd, v3 for etcdv3."),
        ])
}

/// Converts a confd template resource to a hook and prints it, with remarks about anything that could not be converted.
pub(crate) fn run(matches: &ArgMatches) -> Result<(), Exit> {
    let file = args::read_path(matches, "file");
    let resource = Resource::parse(
        &read(file)?,
        args::text(matches, "prefix").unwrap_or_default(),
    )
    .map_err(|error| Exit::plain(1, format!("{}: error: {error}", file.display())))?;

    let beside = || {
        let directory = file
            .parent()
            .filter(|directory| !directory.as_os_str().is_empty());
        directory.unwrap_or(Path::new(".")).join("../templates")
    };
    let templates = matches
        .get_one::<PathBuf>("templates")
        .cloned()
        .unwrap_or_else(beside);
    let template = templates.join(&resource.src);

    let (hook, remarks) = resource.to_hook(&read(&template)?, read_api(matches));
    output::print(&hook)?;

    if resource.has_separate_keys() && matches.value_source("api") != Some(ValueSource::CommandLine)
    {
        stderr::line(format_args!(
            "{}: warning: the hook reads v2 keys, and may not notice that some of those of the resource are missing; \
             for confd's backend etcdv3, convert with --api v3, or the file is rendered without keys",
            file.display()
        ));
    }

    let has_errors = remarks.iter().any(|remark| remark.is_error);
    for remark in remarks {
        let kind = if remark.is_error { "error" } else { "note" };
        match remark.line {
            Some(line) => stderr::line(format_args!(
                "{}:{line}: {kind}: {}",
                template.display(),
                remark.text
            )),
            None => stderr::line(format_args!("{}: {kind}: {}", file.display(), remark.text)),
        }
    }

    if has_errors {
        return Err(Exit::plain(
            1,
            "complete the calls of convert_by_hand in the hook",
        ));
    }
    Ok(())
}

fn read(path: &Path) -> Result<String, Exit> {
    user_file::read_bytes(path, user_file::SIZE_MAX)
        .and_then(user_file::decode)
        .map_err(Exit::cannot("read", path.display()))
}
