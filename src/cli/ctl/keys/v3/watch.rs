//! `etcdctl v3 watch`.

use std::ffi::OsString;

use clap::{ArgMatches, Command};

use oxetcd_base::proto::{ResponseHeader, WatchCreateRequest, WatchResponse};
use oxetcd_base::util::escape::quote_go;
use oxetcd_client::Client;
use oxetcd_client::v3::{Error, Watch, WatchEvent};
use oxetcd_system::host::program::explain_error;
use oxetcd_system::host::stderr;

use super::failure::{Failure, Status};
use super::grants::Grant;
use super::print::{Format, event_type};
use super::{Context, Outcome, bytes_arg, number_arg, range_args, read_number, read_range};
use crate::Exit;
use crate::frame::args;
use crate::frame::terminal::output;

pub(super) fn command() -> Command {
    Command::new("watch")
        .about("Print each change of a key or a range of keys.")
        .after_help(
            "Examples:\n  \
             etcdctl v3 watch --prefix /service/\n  \
             etcdctl v3 watch /service/leader -- sh -c 'echo $ETCD_WATCH_VALUE'\n\
             \n\
             The watch resumes at another member without losing a change. COMMAND runs after each change, with \
             ETCD_WATCH_REVISION, and with ETCD_WATCH_EVENT_TYPE, ETCD_WATCH_KEY and ETCD_WATCH_VALUE in double quotes, \
             as in etcd. If it fails, the watch ends; a hook would retry it.",
        )
        .args(range_args())
        .args([
            // Collect surplus arguments to refuse them, because they would otherwise start the command.
            bytes_arg("surplus", "SURPLUS", "").num_args(0..).hide(true),
            args::command(),
            number_arg("rev", "REVISION", "First revision to print (default: the next one)."),
            args::switch("prev-kv", "Print the previous key and value before the new ones."),
        ])
}

pub(super) fn run(context: &Context, matches: &ArgMatches) -> Outcome {
    // `etcdctl v3` lacks these flags.
    let is_set = |id| matches!(matches.try_get_one(id), Ok(Some(true)));
    if is_set("interactive") {
        return Err(Status::Error
            .usage("only etcd's own etcdctl has watch --interactive; it works with this cluster"));
    }
    if matches.contains_id("surplus") {
        return Err(
            Status::BadArguments.usage("v3 watch: too many arguments; a command follows --")
        );
    }
    let (key, range_end) = read_range(matches);
    let context = &context.with_grants(vec![Grant::read(&key, &range_end)]);
    let request = WatchCreateRequest {
        key,
        range_end,
        start_revision: read_number(matches, "rev"),
        prev_kv: matches.get_flag("prev-kv"),
        ..WatchCreateRequest::default()
    };
    let command = args::read_command(matches);
    context.run(async |session| {
        let mut watch = Watch::start(session.client.clone(), request);
        let mut is_lost = false;
        loop {
            let event = watch.next().await;
            if let Err(Error::Compacted(revision)) = event
                && context.printer.format == Format::Json
            {
                context
                    .printer
                    .print(&describe_compaction(&session.client, revision))?;
            }

            match event.map_err(explain_end)? {
                WatchEvent::Events(response) => {
                    context.printer.print(&response)?;
                    run_for_events(context, &command, &response).await?;
                }
                WatchEvent::Lost { cause } if !is_lost => {
                    is_lost = true;
                    stderr::line(format_args!(
                        "warning: the watch is interrupted, retrying: {cause}"
                    ));
                }
                WatchEvent::Established { .. } => is_lost = false,
                WatchEvent::Progress { revision } if is_set("progress-notify") => {
                    output::print(&format!("progress notify: {revision}\n"))?;
                }
                WatchEvent::Lost { .. } | WatchEvent::Progress { .. } => {}
            }
        }
    })
}

/// Returns the last response of a watch whose events were compacted. Scripts read from it where they can resume.
fn describe_compaction(client: &Client, compact_revision: i64) -> WatchResponse {
    let cluster_id = client.cluster_id().unwrap_or_default();
    WatchResponse {
        header: Some(ResponseHeader {
            cluster_id: u64::from_str_radix(&cluster_id, 16).unwrap_or_default(),
            ..ResponseHeader::default()
        }),
        compact_revision,
        canceled: true,
        ..WatchResponse::default()
    }
}

/// Returns the failure of a watch that has ended. If a member has ended it, etcd's form begins with etcd's words.
fn explain_end(error: Error) -> Failure {
    let is_cancelled = matches!(error, Error::Status { .. } | Error::Compacted(_));
    let mut failure = Status::Interrupted.of(error);
    if is_cancelled {
        failure.reason = format!("watch is canceled by the server: {}", failure.reason);
    }
    failure
}

/// Runs the command, if there is one, for each event in turn.
async fn run_for_events(
    context: &Context,
    command: &[OsString],
    response: &WatchResponse,
) -> Result<(), Exit> {
    let Some((program, arguments)) = command.split_first() else {
        return Ok(());
    };
    let failed = |cause: String| Exit::usage(format!("{}: {cause}", program.display()));
    let revision = response.header.as_ref().map_or(0, |header| header.revision);
    for event in &response.events {
        let kv = event.kv.clone().unwrap_or_default();
        let status = context
            .command(program)
            .args(arguments)
            .env("ETCD_WATCH_REVISION", revision.to_string())
            .env(
                "ETCD_WATCH_EVENT_TYPE",
                quote_go(event_type(event).as_bytes()),
            )
            .env("ETCD_WATCH_KEY", quote_go(&kv.key))
            .env("ETCD_WATCH_VALUE", quote_go(&kv.value))
            .stdin(std::process::Stdio::null())
            .status()
            .await
            .map_err(|error| failed(explain_error(program, None, &error)))?;
        if !status.success() {
            return Err(failed(status.to_string()));
        }
    }
    Ok(())
}
