//! The commands that call each endpoint by itself: `endpoint`, `defrag` and `move-leader`.

use std::time::Instant;

use clap::{Arg, ArgMatches, Command};
use futures_util::future::join_all;
use tonic::Code;

use oxetcd_base::proto::{
    AlarmRequest, DefragmentRequest, HashKVRequest, HashKVResponse, MemberListRequest,
    MoveLeaderRequest, RangeRequest, StatusRequest, StatusResponse,
};
use oxetcd_base::util::escape::quote_go;
use oxetcd_client::Client;
use oxetcd_client::v3::Call;
use oxetcd_system::host::stderr;

use super::failure::{DEADLINE_EXCEEDED, Failure, Status};
use super::json::{self, Object};
use super::print::{Format, Printer, field};
use super::report::{Report, format_size};
use super::{Context, Outcome, alarm, describe, member, number_arg, read_number, subcommand};
use crate::frame::args;
use crate::frame::client_config::{normalize_endpoint, parse_endpoint};
use crate::frame::host_access::HostAccess;
use crate::frame::session::Session;
use crate::frame::terminal::output;
use crate::{Exit, PORT};

/// An endpoint as it was given, and a client of it.
type Endpoint = (String, Client);

fn cluster_flag() -> Arg {
    args::switch("cluster", "Use the client URLs of all members.").global(true)
}

pub(super) fn command() -> Command {
    describe(
        "endpoint status --cluster -w table",
        "Check each endpoint.",
        0,
    )
    .subcommand_required(true)
    .arg(cluster_flag())
    .subcommands([
        describe(
            "endpoint health --cluster",
            "Check that each endpoint has a quorum and no alarm.",
            1,
        ),
        describe(
            "endpoint status --cluster -w table",
            "Print the ID, versions, sizes, quota, role, term and indices of each endpoint.",
            1,
        ),
        describe(
            "endpoint hashkv --cluster",
            "Print the hash of the v3 keys at each endpoint.",
            1,
        )
        .arg(number_arg(
            "rev",
            "REVISION",
            "Last revision to hash (default: the current one).",
        )),
    ])
}

pub(super) fn defrag_command() -> Command {
    let about = "Free the compacted versions at each endpoint, and their disk space by a snapshot.";
    describe("defrag --cluster", about, 0).arg(cluster_flag())
}

pub(super) fn move_leader_command() -> Command {
    let about = "Transfer leadership to a member. One of the endpoints must be the leader.";
    describe("move-leader 8e9e05c52164694d", about, 0).arg(member::id_arg())
}

pub(super) fn run(context: &Context, matches: &ArgMatches) -> Outcome {
    let (verb, matches) = subcommand(matches)?;
    context.run_unconnected(async |session| {
        let endpoints = list(context, session, matches.get_flag("cluster")).await?;
        let (report, outcome) = match verb {
            "health" => check_health(context, &endpoints).await,
            "status" => {
                let failed = |name: &str| format!("get the status of endpoint {name}");
                let (all, outcome) = call_all(context, &endpoints, &StatusRequest {}, failed).await;
                (report_status(context.printer, &all), outcome)
            }
            _ => {
                let failed = |name: &str| format!("get the hash of endpoint {name}");
                let revision = read_number(matches, "rev");
                let request = HashKVRequest { revision };
                let (all, outcome) = call_all(context, &endpoints, &request, failed).await;
                (report_hashes(context.printer, &all), outcome)
            }
        };
        report.print(context.printer).and(outcome)
    })
}

pub(super) fn defrag(context: &Context, matches: &ArgMatches) -> Outcome {
    context.run_unconnected(async |session| {
        let endpoints = list(context, session, matches.get_flag("cluster")).await?;
        let mut outcome = Ok(());
        // One at a time: etcd serves no client meanwhile.
        for one in endpoints.chunks(1) {
            let started = Instant::now();
            let describe =
                |name: &str| format!("etcd member[{name}]. took {:?}", started.elapsed());
            let failed = |name: &str| format!("defragment {}.", describe(name));
            let (done, result) = call_all(context, one, &DefragmentRequest {}, failed).await;
            for (name, _) in done {
                output::print(&format!("Finished defragmenting {}\n", describe(name)))?;
            }
            outcome = outcome.and(result);
        }
        outcome
    })
}

pub(super) fn move_leader(context: &Context, matches: &ArgMatches) -> Outcome {
    let target_id = member::read_id(matches);
    context.run_unconnected(async |session| {
        for (_, client) in list(context, session, false).await? {
            context.connect(&client).await?;
            let StatusResponse { header, leader, .. } = client.call(&StatusRequest {}).await?;
            if header.is_some_and(|header| header.member_id == leader) {
                let header = client.call(&MoveLeaderRequest { target_id }).await?.header;
                let line = format!("Leadership transferred from {leader:x} to {target_id:x}");
                let json = Object::with_header(header.as_ref());
                return Report::line(line).json(json).print(context.printer);
            }
        }
        let names = context.global.endpoints.join(" ");
        Err(Status::BadArguments.usage(format!("no leader endpoint given at [{names}]")))
    })
}

/// Returns the endpoints that were given, or those of the whole cluster.
async fn list(context: &Context, session: &Session, is_cluster: bool) -> Outcome<Vec<Endpoint>> {
    let open = |session: &Session, name: &String, address| {
        (name.clone(), session.client_of(vec![address]))
    };
    if !is_cluster {
        let given = context.global.endpoints.iter().zip(session.endpoints());
        return Ok(given
            .map(|(name, address)| open(session, name, address.clone()))
            .collect());
    }

    context.connect(&session.client).await?;
    let request = MemberListRequest { linearizable: true };
    let members = session.client.call(&request).await?.members;
    let mut urls = Vec::from_iter(members.into_iter().flat_map(|member| member.client_urls));

    // Root needs nothing at the daemon's socket, but the members' ports may ask for the host's certificate.
    let mut session = session.clone();
    if let Some(access) = HostAccess::fetch_at_endpoint(session.endpoints()).await {
        // A worker's list of members has only the worker's own URL.
        if let Some(forwarded) = access.list_forwarded_members() {
            urls = forwarded;
        }
        session = session.with_host_access(&access);
    }

    let endpoints = urls
        .iter()
        .map(|url| match parse_endpoint(&normalize_endpoint(url), PORT) {
            Ok(address) => Ok(open(&session, url, address)),
            Err(problem) => Err(Exit::refused(format!("a member's URL {url:?} {problem}")).into()),
        });
    endpoints.collect()
}

/// Makes a call at all endpoints at once. Returns the responses, and a failure if there was one; `failed` names it on stderr.
async fn call_all<'e, C: Call>(
    context: &Context,
    endpoints: &'e [Endpoint],
    request: &C,
    failed: impl Fn(&str) -> String,
) -> (Vec<(&'e str, C::Response)>, Outcome) {
    let results = join_all(endpoints.iter().map(async |(_, client)| -> Outcome<_> {
        context.connect(client).await?;
        Ok(client.call(request).await?)
    }));
    let (mut responses, mut failures) = (Vec::new(), Vec::new());
    for ((name, _), result) in endpoints.iter().zip(results.await) {
        match result {
            Ok(response) => responses.push((name.as_str(), response)),
            Err(failure) => {
                let (action, cause) = (failed(name), summarize(&failure));
                stderr::line(format_args!("Failed to {action} ({cause})"));
                failures.push(failure);
            }
        }
    }
    let outcome = failures.pop().map_or(Ok(()), |last| {
        // etcd's program logs in once, at any endpoint.
        let status = if responses.is_empty() {
            last.status
        } else {
            Status::Error as u8
        };
        let own = Box::new(Exit::plain(last.own.code, ""));
        Err(Failure {
            own,
            status,
            reason: String::new(),
            may_lack_quorum: last.may_lack_quorum,
            is_denied: false,
        })
    });
    (responses, outcome)
}

/// Returns etcd's text for a failure. The cause of a timeout, which that lacks, goes to stderr.
fn summarize(failure: &Failure) -> String {
    let reason = &failure.reason;
    match reason.split_once('\n') {
        Some((DEADLINE_EXCEEDED, cause)) => {
            stderr::line(format_args!("warning: {cause}"));
            String::from(DEADLINE_EXCEEDED)
        }
        Some(_) | None => reason.replace('\n', ": "),
    }
}

async fn check_health(context: &Context, endpoints: &[Endpoint]) -> (Report, Outcome) {
    let checks = endpoints.iter().map(async |(name, client)| {
        let started = Instant::now();
        let checked = check_one(context, client).await;
        let error = checked.as_ref().err().map(summarize).unwrap_or_default();
        let took = format!("{:?}", started.elapsed());
        [name.clone(), checked.is_ok().to_string(), took, error]
    });
    let rows = join_all(checks).await;
    let (mut simple, mut fields, mut objects) = (String::new(), String::new(), Vec::new());
    for [name, health, took, error] in &rows {
        if error.is_empty() {
            simple +=
                &format!("{name} is healthy: successfully committed proposal: took = {took}\n");
        } else if context.printer.format == Format::Simple {
            stderr::line(format_args!(
                "{name} is unhealthy: failed to commit proposal: {error}"
            ));
        }
        fields += &field("Endpoint", quote_go(name.as_bytes()));
        fields.extend([
            field("Health", health),
            field("Took", took),
            field("Error", error) + "\n",
        ]);
        let object = Object::default().field("endpoint", json::text(name));
        let object = object
            .field("health", health)
            .field("took", json::text(took));
        objects.push(object.optional("error", json::text(error)));
    }
    let report = Report {
        simple: simple.into_bytes(),
        ..Report::rows(["ENDPOINT", "HEALTH", "TOOK", "ERROR"], &rows)
    };
    let outcome = Exit::unless_healthy(rows.iter().all(|[.., error]| error.is_empty()));
    let outcome = outcome.map_err(|exit| Failure {
        reason: String::from("unhealthy cluster"),
        ..exit.into()
    });
    (
        report.fields(fields).json(json::list(objects.iter())),
        outcome,
    )
}

async fn check_one(context: &Context, client: &Client) -> Outcome {
    context.connect(client).await?;
    let read = RangeRequest {
        key: "health".into(),
        ..RangeRequest::default()
    };
    match client.call(&read).await {
        // A refusal for lack of rights has needed the quorum too.
        Err(error) if error.code() != Some(Code::PermissionDenied) => return Err(error.into()),
        Ok(_) | Err(_) => {}
    }
    let alarms = client.call(&AlarmRequest::default()).await?.alarms;
    if alarms.is_empty() {
        return Ok(());
    }
    let names = alarms
        .iter()
        .map(|active| format!("{} ", alarm::name(active)));
    Err(Exit::refused(format!("Active Alarm(s): {}", names.collect::<String>())).into())
}

fn report_status(printer: Printer, all: &[(&str, StatusResponse)]) -> Report {
    let (mut rows, mut fields, mut objects) = (Vec::new(), String::new(), Vec::new());
    for (name, status) in all {
        let header = status.header.as_ref();
        let id = header.map_or(0, |header| header.member_id);
        let downgrade = status.downgrade_info.clone().unwrap_or_default();
        rows.push([
            String::from(*name),
            format!("{id:x}"),
            status.version.clone(),
            status.storage_version.clone(),
            format_size(status.db_size.cast_unsigned()),
            format_size(status.db_size_in_use.cast_unsigned()),
            format!("{}%", percent_unused(status)),
            format_size(status.db_size_quota.cast_unsigned()),
            (status.leader == id).to_string(),
            status.is_learner.to_string(),
            status.raft_term.to_string(),
            status.raft_index.to_string(),
            status.raft_applied_index.to_string(),
            status.errors.join(", "),
            downgrade.target_version.clone(),
            downgrade.enabled.to_string(),
        ]);
        fields.extend([
            printer.header_fields(header),
            field("Version", quote_go(status.version.as_bytes())),
            field(
                "StorageVersion",
                quote_go(status.storage_version.as_bytes()),
            ),
            field("DBSize", status.db_size),
            field("DBSizeInUse", status.db_size_in_use),
            field("DBSizeQuota", status.db_size_quota),
            field("Leader", status.leader),
            field("IsLearner", status.is_learner),
            field("RaftIndex", status.raft_index),
            field("RaftAppliedIndex", status.raft_applied_index),
            field("Errors", format_args!("[{}]", status.errors.join(" "))),
            field("Endpoint", quote_go(name.as_bytes())),
            field(
                "DowngradeTargetVersion",
                quote_go(downgrade.target_version.as_bytes()),
            ),
            field("DowngradeEnabled", downgrade.enabled) + "\n",
        ]);
        let downgrade = status.downgrade_info.as_ref().map(|info| {
            Object::default()
                .optional("enabled", info.enabled)
                .optional("targetVersion", json::text(&info.target_version))
                .to_string()
        });
        let object = Object::with_header(header)
            .optional("version", json::text(&status.version))
            .optional("dbSize", status.db_size)
            .optional("leader", status.leader)
            .optional("raftIndex", status.raft_index)
            .optional("raftTerm", status.raft_term)
            .optional("raftAppliedIndex", status.raft_applied_index)
            .optional("errors", json::texts(&status.errors))
            .optional("dbSizeInUse", status.db_size_in_use)
            .optional("isLearner", status.is_learner)
            .optional("storageVersion", json::text(&status.storage_version))
            .optional("dbSizeQuota", status.db_size_quota)
            .optional("downgradeInfo", downgrade.unwrap_or_default());
        objects.push(
            Object::default()
                .field("Endpoint", json::text(name))
                .field("Status", object),
        );
    }
    let head = [
        "ENDPOINT",
        "ID",
        "VERSION",
        "STORAGE VERSION",
        "DB SIZE",
        "IN USE",
        "PERCENTAGE NOT IN USE",
        "QUOTA",
        "IS LEADER",
        "IS LEARNER",
        "RAFT TERM",
        "RAFT INDEX",
        "RAFT APPLIED INDEX",
        "ERRORS",
        "DOWNGRADE TARGET VERSION",
        "DOWNGRADE ENABLED",
    ];
    Report::rows(head, &rows)
        .fields(fields)
        .json(to_json_list(&objects))
}

fn report_hashes(printer: Printer, all: &[(&str, HashKVResponse)]) -> Report {
    let (mut rows, mut fields, mut objects) = (Vec::new(), String::new(), Vec::new());
    for (name, response) in all {
        let header = response.header.as_ref();
        rows.push([
            String::from(*name),
            response.hash.to_string(),
            response.hash_revision.to_string(),
        ]);
        fields.extend([
            printer.header_fields(header),
            field("Endpoint", quote_go(name.as_bytes())),
            field("Hash", response.hash),
            field("HashRevision", response.hash_revision) + "\n",
        ]);
        let object = Object::with_header(header)
            .optional("hash", response.hash)
            .optional("compact_revision", response.compact_revision)
            .optional("hash_revision", response.hash_revision);
        objects.push(
            Object::default()
                .field("Endpoint", json::text(name))
                .field("HashKV", object),
        );
    }
    Report::rows(["ENDPOINT", "HASH", "HASH REVISION"], &rows)
        .fields(fields)
        .json(to_json_list(&objects))
}

/// Returns the share of the database that a defragmentation would free, rounded up.
fn percent_unused(status: &StatusResponse) -> i64 {
    let used = status.db_size_in_use.saturating_mul(100);
    100_i64.saturating_sub(used.checked_div(status.db_size).unwrap_or(100))
}

/// Returns the responses of the endpoints as Go encodes them, with `null` for none.
fn to_json_list(objects: &[Object]) -> String {
    if objects.is_empty() {
        return String::from("null");
    }
    json::list(objects.iter())
}
