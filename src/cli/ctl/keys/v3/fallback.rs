//! Gives a command line that has failed with our commands etcd's meaning, if the endpoint has no v2 keys to confuse.

use std::time::Duration;

use clap::ArgMatches;

use oxetcd_client::Request;

use super::etcd;
use super::failure::Failure;
use crate::frame::flag_name;
use crate::frame::mode::Mode;
use crate::frame::session::{self, Session};
use crate::{Exit, GlobalOptions};

/// The time that an endpoint has to show which APIs it serves.
const TIMEOUT: Duration = Duration::from_secs(2);

/// The stage at which our own command has failed.
#[derive(Clone, Copy, PartialEq, Eq)]
pub(crate) enum Attempt {
    /// Its arguments were not accepted.
    Refused,
    /// It has run, and may have read its input or changed something.
    Failed,
}

/// Runs etcd's command in `matches` if its endpoints serve only the v3 API. Otherwise returns `exit`, our command's error.
pub(crate) fn run_if_only_v3(
    matches: &ArgMatches,
    attempt: Attempt,
    exit: Exit,
) -> Result<(), Exit> {
    if attempt == Attempt::Failed && !exit.lacks_v2_api {
        return Err(exit);
    }

    // The default endpoints of the two meanings differ, so another server could answer for one that is down.
    let global = etcd::read_options(Mode::Own, matches).ok();
    let global = global.filter(|global| attempt == Attempt::Refused || global.has_given_peers);
    let Some(global) = global.filter(serves_only_v3) else {
        return Err(exit);
    };

    flag_name::select(true);
    super::dispatch(&global, matches).map_err(Failure::into_etcd)
}

fn serves_only_v3(global: &GlobalOptions) -> bool {
    let mut is_only_v3 = false;
    let _: Result<(), Exit> = session::block_on(Some(TIMEOUT), async {
        let client = Session::new(global).silent_client();
        client.find_member(TIMEOUT).await?;

        // The client reports a 404 for a port that serves only gRPC too.
        is_only_v3 = client.send(&Request::page("/v2/keys")).await?.status == 404;
        Ok(())
    });
    is_only_v3
}
