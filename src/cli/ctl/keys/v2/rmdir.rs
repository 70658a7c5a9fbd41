//! `etcdctl rmdir`.

use clap::{ArgMatches, Command};

use oxetcd_client::{Delete, clean_key};

use super::echo::send_write;
use crate::frame::{args, session};
use crate::{Exit, GlobalOptions};

/// The command line.
pub(crate) fn command() -> Command {
    Command::new("rmdir")
        .about("Remove an empty directory, or a key.")
        .override_usage("etcdctl rmdir KEY")
        .after_help("Example: etcdctl rmdir /services")
        .args([args::key("Directory to remove.")])
}

/// Remove a directory.
pub(crate) fn run(global: &GlobalOptions, matches: &ArgMatches) -> Result<(), Exit> {
    session::run(global, async |session| {
        let key = args::read_key(matches)?;
        let delete = Delete {
            directory: true,
            ..Delete::default()
        };

        // The key may have a secret value, which the response would show.
        let (answer, _) = send_write(session, &[clean_key(key)], &delete.request(key)).await?;
        answer.event()?;
        Ok(session.output.print_directory(&answer)?)
    })
}
