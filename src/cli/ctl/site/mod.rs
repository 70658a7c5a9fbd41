//! The commands of sites: `init`, `plan`, `render`, `apply`, `status` and `site`. `apply` passes a keys file on to
//! `change`, and `status` shows the members if it is given no site.
//!
//! - `locate` finds the site of a command, and `credentials` connects to its cluster.
//! - `input` reads the site and its secrets, `comparison` plans against the cluster, and `print` formats the plan.
//! - `consent` and `commit` guard an apply, and `results` and `adoption` report it.
//! - `join` brings `user_data` and the package to the hosts.
//! - `clients` enrols the clients of the site file, and compares them with the cluster.
//! - `v3_port` names the members whose v3 address differs from the site file.
//! - `holder` connects with the fleet's secret, and `trusted` lists the hosts that outlast its replacement.

mod adoption;
pub(super) mod apply;
mod clients;
mod commit;
mod comparison;
mod consent;
mod credentials;
mod diff;
mod failure;
mod holder;
pub(super) mod init;
mod input;
mod join;
mod locate;
mod login;
pub(super) mod plan;
mod print;
mod probe;
pub(super) mod render;
mod replace_secret;
mod results;
pub(super) mod select;
pub(super) mod status;
mod status_screen;
mod trusted;
mod user_data;
mod v3_port;
mod waits;

use clap::{ArgMatches, Command};

use super::{Exit, GlobalOptions};
use crate::frame::args;

pub(crate) fn command() -> Command {
    Command::new("site")
        .about("Join hosts to a site, and get access to its cluster.")
        .after_help("Example: etcdctl site join ../oxetcd_*.deb")
        .subcommand_required(true)
        .subcommands([
            join::command(),
            user_data::command(),
            login::command(),
            replace_secret::command(),
            diff::command(),
            probe::command(),
        ])
}

pub(crate) fn run(global: &GlobalOptions, matches: &ArgMatches) -> Result<(), Exit> {
    let (verb, matches) = args::subcommand(matches)?;
    match verb {
        "join" => join::run(global, matches),
        "user-data" => user_data::run(global, matches),
        "login" => login::run(global, matches),
        "replace-secret" => replace_secret::run(global, matches),
        "diff" => diff::run(global, matches),
        "probe" => probe::run(global, matches),
        _ => Err(Exit::usage(
            "site: expected join, user-data, login, replace-secret or diff",
        )),
    }
}
