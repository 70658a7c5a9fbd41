//! `etcdctl hook convert`: converts a template resource of confd, or its whole installation, to hooks.
//!
//! `confd` reads confd's files, `formats` converts them, and `installation` writes ours.

mod confd;
mod formats;
mod installation;

use std::path::Path;

use clap::{ArgMatches, Command};

use oxetcd_system::host::stderr;
use oxetcd_template::confd::conversion::Remark;

use super::api_option;
use crate::frame::args;
use crate::frame::terminal::output;
use crate::{Exit, GlobalOptions};
use confd::Confd;

pub(crate) fn command() -> Command {
    let directory = |name, help| {
        args::option(name, "DIRECTORY", help).value_parser(clap::builder::ValueParser::path_buf())
    };

    Command::new("convert")
        .about("Convert an installation of confd, or one template resource, to hooks.")
        .long_about(
            "Convert an installation of confd, or one template resource, to hooks.\n\n\
             For an installation, it writes a hook for each resource, and a client.conf with the nodes, certificates and \
             user of confd.toml. It replaces no file. For one resource, it prints the hook, with the prefix and the backend \
             of the confd.toml beside conf.d.\n\n\
             What cannot be converted is reported on stderr. The exit status is 1 if you must complete something by hand; \
             such a hook fails until then.",
        )
        .after_help(
            "Examples:\n  \
             etcdctl hook convert /etc/confd\n  \
             etcdctl hook convert --api v3 /etc/confd/conf.d/nginx.toml >/etc/etcd/hooks.d/nginx.yaml",
        )
        .args([
            args::file("Directory of confd, its configuration file, or a template resource.").required(true),
            directory("templates", "Directory of the templates (default: templates, beside conf.d)."),
            args::option("prefix", "KEY", "Prefix of all keys (default: that of confd.toml or of the resource)."),
            api_option("Keyspace of the keys. It is required unless confd.toml has the backend etcdv3.").default_value(None::<&str>),
            directory("to", "For an installation, the directory that gets hooks.d and client.conf (default: /etc/oxetcd if it exists, or else /etc/etcd)."),
            args::switch("hooks-only", "For an installation, write no client.conf."),
        ])
}

pub(crate) fn run(global: &GlobalOptions, matches: &ArgMatches) -> Result<(), Exit> {
    let path = args::read_path(matches, "file");
    if confd::is_installation(path)? {
        let confd = Confd::open_installation(path, matches)?;
        return installation::convert(global, &confd, matches);
    }

    if matches.contains_id("to") {
        return Err(Exit::usage(format!(
            "--to needs the directory of confd, but {} is one resource, whose hook is printed",
            path.display()
        )));
    }
    print_hook(&Confd::open_around(path, matches)?, path)
}

fn print_hook(confd: &Confd, resource: &Path) -> Result<(), Exit> {
    let mut remarks = confd.settings.list_differences();
    if confd.settings.has_connection() {
        remarks.push(Remark::note(
            "the hook has neither the nodes, the certificates nor the user; to get them in a client.conf, convert the whole directory",
        ));
    }

    confd.report(&remarks)?;

    let hook = confd.convert(resource)?;
    output::print(&hook.text)?;
    if !hook.is_complete {
        return Err(Exit::plain(
            1,
            "complete the calls of convert_by_hand in the hook",
        ));
    }
    Ok(())
}

fn print_remark(path: &Path, remark: &Remark) {
    let kind = if remark.is_error { "error" } else { "note" };
    let line = remark.line.map(|line| format!(":{line}"));
    stderr::line(format_args!(
        "{}{}: {kind}: {}",
        path.display(),
        line.unwrap_or_default(),
        remark.text
    ));
}
