//! `etcdctl member list` and `etcdctl member remove`.

use clap::{ArgMatches, Command};
use hyper::Method;
use percent_encoding::{NON_ALPHANUMERIC, utf8_percent_encode};
use serde::Serialize;
use serde_json::json;

use oxetcd_client::{Answer, Request};
use oxetcd_lifecycle::membership::api::PeerPage;
use oxetcd_system::host::stderr;

use super::health::survey::{self, Answered, Survey};
use super::members::{self, Member, MemberList};
use crate::frame::args;
use crate::frame::session::{self, Session};
use crate::frame::terminal::table;
use crate::{Exit, GlobalOptions};

/// The command line.
pub(crate) fn command() -> Command {
    Command::new("member")
        .about("List, add and remove members.")
        .subcommand_required(true)
        .after_help("Example: etcdctl member list")
        .subcommands([
            Command::new("list")
                .about("List the members with their state and URLs.")
                .after_help("Example: etcdctl member list"),
            Command::new("remove")
                .about("Remove a member from the cluster; it need not be running.")
                .override_usage("etcdctl member remove NAME")
                .after_help("Example: etcdctl member remove n3")
                .args([args::required(
                    "name",
                    "NAME",
                    "Name or ID of the member, as printed by member list.",
                )]),
        ])
}

/// List members, or remove one.
pub(crate) fn run(global: &GlobalOptions, matches: &ArgMatches) -> Result<(), Exit> {
    session::run(global, async |session| match matches.subcommand() {
        Some(("remove", matches)) => {
            let name = args::text(matches, "name").unwrap_or_default();
            remove(session, name).await
        }
        _ => list(session).await,
    })
}

#[derive(Serialize)]
#[serde(rename_all = "camelCase")]
struct Row<'a> {
    name: &'a str,
    #[serde(skip_serializing_if = "str::is_empty")]
    id: &'a str,
    state: &'a str,
    #[serde(rename = "clientURLs")]
    client_urls: &'a [String],
    #[serde(rename = "peerURLs")]
    peer_urls: &'a [String],
}

async fn list(session: &Session) -> Result<(), Exit> {
    let list = members::read_list(session).await?;
    let survey = Survey::take_of(session, list.members).await;
    let has_leader = survey.members.iter().any(|one| one.member.is_leader);
    let joined = survey.members.iter().map(|Answered { member, answer }| {
        let state = match answer {
            Err(absence) if absence.is_absent() => absence.state(),
            _ if member.is_leader => "leader",
            _ if list.learners.contains(&member.id) => "learner",
            _ if has_leader => "follower",
            _ => "unknown",
        };
        (member, state)
    });
    let unstarted = list.unstarted.iter().map(|member| (member, "unstarted"));
    let rows = joined.chain(unstarted).map(|(member, state)| Row {
        name: &member.name,
        id: &member.id,
        state,
        client_urls: &member.client_urls,
        peer_urls: &member.peer_urls,
    });
    let rows = Vec::from_iter(rows);

    let cells = rows.iter().map(|row| {
        [
            String::from(row.name),
            String::from(row.state),
            row.client_urls.join(","),
            row.peer_urls.join(","),
            String::from(row.id),
        ]
    });
    let head = ["NAME", "STATE", "CLIENT", "PEER", "ID"];
    let text = table::aligned(head, &Vec::from_iter(cells));
    session.output.print_result(&text, &rows)?;
    survey::refuse_split(&survey.conflicts)
}

async fn remove(session: &Session, wanted: &str) -> Result<(), Exit> {
    let list = members::read_list(session).await?;
    survey::refuse_split(&survey::foreign_endpoints(session).await)?;
    let all = || list.members.iter().chain(&list.unstarted);
    let Some(member) =
        all().find(|member| !wanted.is_empty() && (member.name == wanted || member.id == wanted))
    else {
        return Err(explain_unknown(wanted, &list));
    };
    let has_joined = list.members.contains(member);
    let answer = if has_joined {
        send_removal(session, &list.members, member).await?
    } else {
        send_removal_by_id(session, member).await?
    };
    Exit::unless_success(&answer)?;
    let text = format!("Removed member {} from cluster\n", name_or_id(member));
    let json = json!({ "removed": { "name": member.name, "id": member.id } });
    session.output.print_result(&text, &json)?;
    if has_joined && list.is_etcd3 {
        stderr::line(
            "if etcd still runs on that host, it exits; to use the host again, empty its data directory and run member add",
        );
    } else if has_joined {
        stderr::line(
            "if etcd still runs on that host, it becomes a standby and joins again when the cluster has room; to remove the \
             host for good, stop its etcd; if it is not to be trusted, also replace the secret",
        );
    }
    Ok(())
}

fn explain_unknown(wanted: &str, list: &MemberList) -> Exit {
    let all = list.members.iter().chain(&list.unstarted);
    let mut exit = Exit::refused(format!(
        "member {wanted:?} not found; the members are {}",
        Vec::from_iter(all.map(name_or_id)).join(", ")
    ));

    for member in list
        .unstarted
        .iter()
        .filter(|member| member.name.is_empty())
    {
        exit = exit.with_note(&format!(
            "the member at {} has no name until it starts; to remove it, run: etcdctl member remove {}",
            member.peer_urls.join(","),
            member.id
        ));
    }
    exit
}

fn name_or_id(member: &Member) -> &str {
    if member.name.is_empty() {
        &member.id
    } else {
        &member.name
    }
}

async fn send_removal_by_id(session: &Session, member: &Member) -> Result<Answer, Exit> {
    let id = utf8_percent_encode(&member.id, NON_ALPHANUMERIC);
    let path = format!("/v2/members/{id}");
    Ok(session.request(Method::DELETE, &path, None).await?)
}

/// Sends the removal by name, or by id to etcd 2 and 3.
async fn send_removal(
    session: &Session,
    members: &[Member],
    member: &Member,
) -> Result<Answer, Exit> {
    // The member to be removed is tried last: it may not respond.
    let mut members = members.to_vec();
    members.sort_by_key(|other| other == member);
    let request = Request {
        method: Method::DELETE,
        ..Request::page(&PeerPage::member_path(&member.name))
    };
    let answer = members::send_admin(session, &members, &request).await?;
    if members::is_unsupported(&answer) && !member.id.is_empty() {
        return send_removal_by_id(session, member).await;
    }
    Ok(answer)
}
