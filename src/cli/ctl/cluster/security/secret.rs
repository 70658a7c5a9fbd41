//! `etcdctl secret new`.

use std::fs;
use std::io::{self, Write};
use std::os::unix::fs::MetadataExt;
use std::path::Path;

use clap::{ArgMatches, Command};
use ring::rand::{SecureRandom, SystemRandom};
use serde_json::json;

use oxetcd_base::cluster::secret::Secret;
use oxetcd_base::util::user_file;

use super::token::MEMBER_SECRET_FILE;
use crate::{Exit, GlobalOptions};

/// The copy of the secret that systemd keeps while `etcd.service` runs.
const RUNNING_SECRET_FILE: &str = "/run/credentials/etcd.service/etcd.peer-secret";

const EXAMPLE: &str = "\
Example: (umask 077; set -C; etcdctl secret new > peer-secret)
With set -C, the shell does not overwrite an earlier secret.

Start all members with -peer-secret-file naming a copy of the same file. To replace the secret, put the new one on the \
first line of every copy, restart the members one at a time, and remove the old line once all have the new one. With \
-tls managed, first add it as the second line: see docs/security/access.md#replace-the-fleets-secret. In a site, etcdctl site replace-secret does it all.";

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
    if let Some(secrets) = find_overwritten() {
        // The shell has emptied the file before this command began, so refusing alone would lose the secret.
        let restored = io::stdout().write_all(secrets.as_bytes());
        restored
            .and_then(|()| io::stdout().flush())
            .map_err(Exit::cannot("restore", MEMBER_SECRET_FILE))?;
        return Err(Exit::refused(format!(
            "{MEMBER_SECRET_FILE} has its secret back, because another one would lock this host out of its fleet; to \
             replace the secret, see docs/security/access.md#replace-the-fleets-secret, or stop etcd first"
        )));
    }

    let secret = generate()?;
    let json = json!({ "secret": secret });
    global.output.print_result(&format!("{secret}\n"), &json)
}

/// Returns the secrets of this host's running member, if the shell has just emptied their file for this command's output.
fn find_overwritten() -> Option<String> {
    let output = fs::metadata("/proc/self/fd/1").ok()?;
    let stored = fs::metadata(MEMBER_SECRET_FILE).ok()?;
    let is_same_file = (output.dev(), output.ino()) == (stored.dev(), stored.ino());
    if !is_same_file || stored.len() > 0 {
        return None;
    }

    let secrets = user_file::read(Path::new(RUNNING_SECRET_FILE), user_file::SIZE_MAX).ok()?;
    Secret::parse_list(&secrets).ok()?;
    Some(secrets)
}

/// Returns 256 random bits as hex digits.
pub(crate) fn generate() -> Result<String, Exit> {
    let mut bytes = [0; Secret::BYTES];
    SystemRandom::new()
        .fill(&mut bytes)
        .map_err(|_| Exit::plain(1, "the system has no random numbers"))?;
    Ok(Secret::new(bytes).to_hex())
}
