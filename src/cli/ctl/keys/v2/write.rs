//! The write of `set`, `mk` and `update`.

use clap::ArgMatches;

use oxetcd_base::api::Api;
use oxetcd_client::{Put, clean_key};

use crate::frame::open_cluster::{self, ALLOW_OPEN};
use crate::frame::secret_write::mark_secret;
use crate::frame::terminal::password::read_secret;
use crate::frame::{args, session};
use crate::{Exit, GlobalOptions};

/// Writes the value of the arguments under these conditions, and prints it unless it is a secret.
pub(super) fn run(
    global: &GlobalOptions,
    matches: &ArgMatches,
    conditions: Put,
) -> Result<(), Exit> {
    // The prompt must come before the threads of the session.
    let secret = read_secret(global.debug, matches)?;
    session::run(
        &global.with_parameters(super::EXACT),
        async move |session| {
            let (key, is_secret) = (args::read_key(matches)?, secret.is_some());
            let Put { value, ttl, .. } = args::read_put(matches, secret)?;
            let request = Put {
                value,
                ttl,
                ..conditions
            }
            .request(key);
            if is_secret {
                if !matches.get_flag(ALLOW_OPEN) {
                    open_cluster::refuse(session, "this secret").await?;
                }
                mark_secret(session, Api::V2, &clean_key(key)).await?;
                session.send(&request).await?;
                return Ok(());
            }
            super::echo::print_write(session, key, &request).await
        },
    )
}
