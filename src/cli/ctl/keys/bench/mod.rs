//! `etcdctl bench`: throughput and latency of a cluster, with plain v2 requests, so that any etcd with the v2 API
//! can be measured.
//!
//! A [`Plan`] is what the command line asks for. `load` runs it on one thread per core, each with its share of
//! the clients. A `client` has one `connection`, and counts into an `outcome`; `report` prints the sum of all.

mod client;
mod connection;
mod failure;
mod load;
mod outcome;
mod parse;
mod plan;
mod progress;
mod report;
mod watch;
mod workload;

#[cfg(test)]
mod tests;

pub(crate) use plan::{Limit, Plan, Workload, command};

use std::time::Duration;

use clap::ArgMatches;

use oxetcd_client::{Client, Delete, Request};
use oxetcd_system::host::stderr;

use crate::{Exit, GlobalOptions};

/// Measures, and prints the report.
///
/// # Errors
///
/// Invalid arguments; no member reachable; not a single successful response.
pub(crate) fn measure(global: &GlobalOptions, matches: &ArgMatches) -> Result<(), Exit> {
    oxetcd_system::limits::raise_open_files();
    let plan = Plan::read(global, matches)?;
    global.refuse_plain_password()?;
    let runtime = load::runtime()?;
    let mut client = Client::new(plan.members.clone()).with_tls(global.tls.clone());
    if let Some((name, password)) = &global.credentials {
        client = client
            .with_credentials(name, password)
            .with_protected_password(global.protects_password());
    }
    let server = runtime
        .block_on(client.send(&Request::page("/version")))
        .map_err(|error| Exit::unreachable(format!("no member reachable: {error}")))?;
    let server = String::from_utf8_lossy(&server.body).trim().to_owned();

    let security = client::Security {
        tls: global.tls.clone(),
        credentials: global.credentials.clone(),
    };
    let outcome = load::run(&plan, &security);
    let removed = runtime.block_on(async {
        let whole = Delete {
            recursive: true,
            ..Delete::default()
        };
        tokio::time::timeout(CLEAN_UP_TIMEOUT, client.delete(&plan.directory, &whole)).await
    });
    let outcome = outcome?;
    if !matches!(removed, Ok(Ok(_))) {
        stderr::line(format_args!("etcdctl: cannot remove {}", plan.directory));
    }
    report::print(global.output, &plan, &server, &outcome);
    if outcome.count() == 0 {
        return Err(Exit::unreachable("no request succeeded"));
    }
    Ok(())
}

/// The timeout for removing the keys.
const CLEAN_UP_TIMEOUT: Duration = Duration::from_secs(30);
