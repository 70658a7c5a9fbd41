//! `etcdctl secret new`.

use std::fs;
use std::os::unix::fs::MetadataExt;

use clap::{ArgMatches, Command};
use ring::rand::{SecureRandom, SystemRandom};
use serde_json::json;

use oxetcd_base::cluster::secret::Secret;
use oxetcd_system::host::stderr;

use super::token::MEMBER_SECRET_FILE;
use crate::{Exit, GlobalOptions};

/// The copy of the secret that systemd keeps while `etcd.service` runs.
const RUNNING_SECRET_FILE: &str = "/run/credentials/etcd.service/etcd.peer-secret";

const EXAMPLE: &str = "\
Example: (umask 077; set -C; etcdctl secret new > peer-secret)
With set -C, the shell does not overwrite an earlier secret.

Start all members with -peer-secret-file naming a copy of the same file. To replace the secret, put the new one on the \
first line of every copy, restart the members one at a time, and remove the old line once all have the new one. With \
-tls managed, first add it as the second line: see docs/operate/access.md. In a site, etcdctl site replace-secret does it all.";

/// The command line.
pub(crate) fn command() -> Command {
    Command::new("secret")
        .about("Create the fleet's secret, which hosts need to join a cluster.")
        .subcommand_required(true)
        .after_help(EXAMPLE)
        .subcommand(
            Command::new("new")
                .about("Print a new secret: 256 random bits as 64 hex digits.")
                .override_usage("etcdctl secret new")
                .after_help(EXAMPLE),
        )
}

/// Print a new secret.
pub(crate) fn run(global: &GlobalOptions, _: &ArgMatches) -> Result<(), Exit> {
    warn_if_overwritten();

    let secret = generate()?;
    let json = json!({ "secret": secret });
    global.output.print_result(&format!("{secret}\n"), &json)
}

/// Warns if the shell has just emptied the secret of this host's running member, while a copy of that still exists.
fn warn_if_overwritten() {
    let (Ok(output), Ok(stored)) = (
        fs::metadata("/proc/self/fd/1"),
        fs::metadata(MEMBER_SECRET_FILE),
    ) else {
        return;
    };

    let is_same_file = (output.dev(), output.ino()) == (stored.dev(), stored.ino());
    let is_in_use = || {
        fs::read_to_string(RUNNING_SECRET_FILE).is_ok_and(|text| Secret::parse_list(&text).is_ok())
    };
    if is_same_file && stored.len() == 0 && is_in_use() {
        stderr::line(format_args!(
            "warning: this has overwritten the secret of this host's etcd, which will be locked out of its fleet when it \
             restarts; to take that back while etcd still runs: cat {RUNNING_SECRET_FILE} >{MEMBER_SECRET_FILE}"
        ));
    }
}

/// Returns 256 random bits as hex digits.
pub(crate) fn generate() -> Result<String, Exit> {
    let mut bytes = [0; Secret::BYTES];
    SystemRandom::new()
        .fill(&mut bytes)
        .map_err(|_| Exit::plain(1, "the system has no random numbers"))?;
    Ok(Secret::new(bytes).to_hex())
}
