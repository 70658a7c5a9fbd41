//! Commands that change configuration from a keys file, and take a change back.

pub(super) mod apply;
pub(super) mod diff;
mod file;
mod report;
pub(super) mod undo;

use std::time::Duration;

use clap::Args;

use self::report::ChangeReport;
use super::rollout::{AwaitedRollouts, WaitReport, find_overlapping};
use super::session::Session;
use super::{Exit, GlobalOptions, global};
use crate::api::Api;

// The flags of `apply` and `undo`. clap would take a doc comment for the help.
#[derive(Args)]
struct ChangeFlags {
    #[arg(
        short,
        long,
        value_name = "TEXT",
        allow_hyphen_values = true,
        help = "Reason for the change, kept in the history."
    )]
    message: Option<String>,
    #[arg(
        long,
        help = "Wait until the hosts of each rollout of these keys have applied them."
    )]
    wait: bool,
    #[arg(
        long,
        value_name = "SECONDS",
        value_parser = global::parse_seconds,
        help = "Longest wait for the hosts, in seconds or with a unit, as in 10m (default: until no host is in a turn and nothing has progressed for 5m). Without --wait, for a response."
    )]
    timeout: Option<f64>,
}

impl ChangeFlags {
    /// Returns the options of the session, and the limit of the wait.
    fn split_timeout(&self, global: &GlobalOptions) -> (GlobalOptions, Option<Duration>) {
        let mut global = global.clone();
        let limit = global
            .timeout
            .take_if(|_| self.wait && self.timeout.is_some());
        (global, limit)
    }
}

/// Finds the rollouts for `--wait`, before anything is written.
async fn find_awaited(
    session: &Session,
    api: Api,
    prefixes: &[String],
) -> Result<AwaitedRollouts, Exit> {
    find_overlapping(session, api, prefixes)
        .await
        .map_err(|mut exit| {
            exit.message += "\nnothing was changed, since --wait found no rollout to follow";
            exit
        })
}

/// Waits for the hosts, and reports their states. An error ends with `done`, which says what was written.
async fn wait_for_hosts(
    session: &Session,
    rollouts: &AwaitedRollouts,
    limit: Option<Duration>,
    report: &mut ChangeReport,
    done: &str,
) -> Result<WaitReport, Exit> {
    let waited = rollouts.wait(session, limit).await.map_err(|mut exit| {
        exit.message +=
            &format!("\n{done}, and only the wait has failed; see etcdctl rollout status");
        exit
    })?;
    report.add("wait", &waited.format_hosts(), waited.to_json())?;
    Ok(waited)
}
