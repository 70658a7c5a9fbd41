//! Tells the package's scripts whether a unit runs a member whose operator expects the commands of etcd 3.

use std::process::ExitCode;

use super::mounts::{find_requested_unit, list_arguments};
use crate::config::sources::env;
use crate::config::{Action, read_action};

/// If the command line is `-serves-only-v3 UNIT`, returns success if that unit's member serves no v2 API at its URLs.
pub fn check_api_if_requested() -> Option<ExitCode> {
    let unit = find_requested_unit("-serves-only-v3")?;
    let arguments = ["-check".into()].into_iter().chain(list_arguments(&unit));

    Some(match read_action(arguments, &env::current()) {
        Ok(Action::Check { config, .. }) if !config.etcd3.has_v2 => ExitCode::SUCCESS,
        Ok(_) | Err(_) => ExitCode::FAILURE,
    })
}
