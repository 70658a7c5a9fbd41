//! `oxetcd::ctl::Global`, whose successor is [`GlobalOptions`].

use std::time::Duration;

use clap::ArgMatches;

use oxetcd_base::cluster::Address;
use oxetcd_system::net::tls::Connector;

use crate::{Exit, GlobalOptions, Output, bench};

/// The flags of every command.
#[derive(Clone)]
pub struct Global {
    /// The members to try, in this order; never empty.
    pub members: Vec<Address>,
    /// The output format.
    pub output: Output,
    /// Print each request and failure.
    pub debug: bool,
    /// Fetch the list of members first.
    pub sync: bool,
    /// The timeout for a response; none for the client's defaults.
    pub timeout: Option<Duration>,
    /// TLS for members whose URL is `https`.
    pub tls: Connector,
    /// The name and the password of a user.
    pub credentials: Option<(String, String)>,
}

/// Runs `etcdctl bench`, and prints the report.
///
/// # Errors
///
/// Invalid arguments; no member reachable; not a single successful response.
pub fn run(global: &Global, matches: &ArgMatches) -> Result<(), Exit> {
    let options = GlobalOptions {
        output: global.output,
        debug: global.debug,
        sync: global.sync,
        timeout: global.timeout,
        credentials: global.credentials.clone(),
        ..GlobalOptions::new(global.members.clone(), global.tls.clone())
    };
    bench::measure(&options, matches)
}
