//! `etcdctl secret new`.

use clap::{ArgMatches, Command};
use ring::rand::{SecureRandom, SystemRandom};
use serde_json::json;

use oxetcd_base::cluster::secret::Secret;

use crate::{Exit, GlobalOptions};

const EXAMPLE: &str = "\
Example: (umask 077; etcdctl secret new > peer-secret)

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
    let secret = generate()?;
    let json = json!({ "secret": secret });
    global.output.print_result(&format!("{secret}\n"), &json)
}

/// Returns 256 random bits as hex digits.
pub(crate) fn generate() -> Result<String, Exit> {
    let mut bytes = [0; Secret::BYTES];
    SystemRandom::new()
        .fill(&mut bytes)
        .map_err(|_| Exit::plain(1, "the system has no random numbers"))?;
    Ok(Secret::new(bytes).to_hex())
}
