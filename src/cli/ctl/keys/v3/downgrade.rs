//! `etcdctl v3 downgrade`, for a cluster of etcd.

use clap::{ArgMatches, Command};
use tonic::Code;

use oxetcd_base::proto::{DowngradeAction, DowngradeRequest};

use super::json::{self, Object};
use super::report::Report;
use super::{Context, Outcome, describe, subcommand};
use crate::Exit;
use crate::frame::args;

const NOT_SERVED: &str =
    "this server has no downgrade; to go from oxetcd to etcd, use etcdctl export and import";

pub(super) fn command() -> Command {
    let version = args::required(
        "target",
        "VERSION",
        "Minor version of etcd before the cluster's.",
    );
    describe(
        "downgrade validate 3.6",
        "Prepare a cluster of etcd for its previous minor version.",
        0,
    )
    .subcommand_required(true)
    .subcommands([
        describe(
            "downgrade validate 3.6",
            "Check that a downgrade is possible.",
            1,
        )
        .arg(version.clone()),
        describe("downgrade enable 3.6", "Start a downgrade.", 1).arg(version),
        describe("downgrade cancel", "Cancel the downgrade.", 1),
    ])
}

pub(super) fn run(context: &Context, matches: &ArgMatches) -> Outcome {
    let (verb, matches) = subcommand(matches)?;
    let (action, version) = match verb {
        "validate" => (DowngradeAction::Validate, args::text(matches, "target")),
        "enable" => (DowngradeAction::Enable, args::text(matches, "target")),
        _ => (DowngradeAction::Cancel, None),
    };
    let request = DowngradeRequest {
        action: action as i32,
        version: version.unwrap_or_default().to_owned(),
    };
    context.run(async |session| {
        let response = match session.client.call(&request).await {
            Err(error) if error.code() == Some(Code::Unimplemented) => {
                return Err(Exit::refused(NOT_SERVED).into());
            }
            called => called?,
        };
        let version = response.version;
        let json =
            Object::with_header(response.header.as_ref()).optional("version", json::text(&version));
        let line = format!("Downgrade {verb} success, cluster version {version}");
        Report::line(line).json(json).print(context.printer)
    })
}
