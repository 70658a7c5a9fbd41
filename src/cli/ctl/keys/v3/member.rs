//! `etcdctl v3 member`.

use clap::{Arg, ArgMatches, Command};

use oxetcd_base::proto::{
    Member, MemberAddRequest, MemberAddResponse, MemberListRequest, MemberListResponse,
    MemberPromoteRequest, MemberRemoveRequest, MemberUpdateRequest, ResponseHeader,
};
use oxetcd_base::util::escape::quote_go;

use super::json::{self, Object};
use super::print::{Printer, field};
use super::report::Report;
use super::{Context, Outcome, describe, subcommand};
use crate::frame::args;

pub(super) fn command() -> Command {
    let urls = || {
        args::option(
            "peer-urls",
            "URL,...",
            "Peer URLs of the member, comma-separated.",
        )
        .required(true)
    };
    describe("member list", "List, add and remove members.", 0)
        .subcommand_required(true)
        .subcommands([
            describe("member list", "List the members: ID, status, name, peer and client URLs, and whether it is a learner.", 1)
                .arg(super::kv::consistency_flag()),
            describe(
                "member add n4 --peer-urls https://10.0.0.4:2380",
                "Permit a host to join, and print the variables with which to start it.",
                1,
            )
            .args([
                args::required("name", "NAME", "Name of the new member."),
                urls(),
                args::switch("learner", "Give it no vote until it is promoted."),
            ]),
            describe("member promote 8e9e05c52164694d", "Give a learner a vote.", 1).arg(id_arg()),
            describe("member remove 8e9e05c52164694d", "Remove a member.", 1).arg(id_arg()),
            describe(
                "member update 8e9e05c52164694d --peer-urls https://10.0.0.5:2380",
                "Change the peer URLs of a member.",
                1,
            )
            .args([id_arg(), urls()]),
        ])
}

/// Returns the argument with the id of a member.
pub(super) fn id_arg() -> Arg {
    let parse = |text: &str| {
        u64::from_str_radix(text, 16).map_err(|_| "expected the id of a member, in hexadecimal")
    };
    args::required("id", "ID", "ID of the member, in hexadecimal.").value_parser(parse)
}

pub(super) fn read_id(matches: &ArgMatches) -> u64 {
    matches.get_one("id").copied().unwrap_or_default()
}

pub(super) fn run(context: &Context, matches: &ArgMatches) -> Outcome {
    let (verb, matches) = subcommand(matches)?;
    let urls = || args::text(matches, "peer-urls").unwrap_or_default();
    let peer_urls = || urls().split(',').map(String::from).collect();
    context.run(async |session| {
        let (client, printer) = (&session.client, context.printer);
        let changed = |change: &str, header: Option<ResponseHeader>, members: &[Member]| {
            let json = to_json(printer, header.as_ref(), None, members);
            Report::line(describe_change(read_id(matches), change, header.as_ref())).json(json)
        };
        let report = match verb {
            "add" => {
                let request = MemberAddRequest {
                    peer_urls: peer_urls(),
                    is_learner: matches.get_flag("learner"),
                };
                let name = args::text(matches, "name").unwrap_or_default();
                report_addition(printer, client.call(&request).await?, name, urls())
            }
            "remove" => {
                let id = read_id(matches);
                let response = client.call(&MemberRemoveRequest { id }).await?;
                changed("removed from", response.header, &response.members)
            }
            "update" => {
                let (id, peer_urls) = (read_id(matches), peer_urls());
                let response = client.call(&MemberUpdateRequest { id, peer_urls }).await?;
                changed("updated in", response.header, &response.members)
            }
            "promote" => {
                let id = read_id(matches);
                let response = client.call(&MemberPromoteRequest { id }).await?;
                changed("promoted in", response.header, &response.members)
            }
            _ => {
                let list = client
                    .call(&MemberListRequest {
                        linearizable: args::text(matches, "consistency") != Some("s"),
                    })
                    .await?;
                report_list(printer, &list)
            }
        };
        report.print(printer)
    })
}

fn describe_change(id: u64, change: &str, header: Option<&ResponseHeader>) -> String {
    let cluster = header.map_or(0, |header| header.cluster_id);
    format!("Member {id:16x} {change} cluster {cluster:16x}")
}

fn report_addition(
    printer: Printer,
    response: MemberAddResponse,
    name: &str,
    urls: &str,
) -> Report {
    let (header, added) = (
        response.header.as_ref(),
        response.member.unwrap_or_default(),
    );
    let entries = response.members.iter().flat_map(|member| {
        let name = if member.id == added.id {
            name
        } else {
            &member.name
        };
        member
            .peer_urls
            .iter()
            .map(move |url| format!("{name}={url}"))
    });
    let cluster = entries.collect::<Vec<_>>().join(",");
    let [name, cluster, urls] = [name, &cluster, urls].map(|text| quote_go(text.as_bytes()));
    let json = to_json(printer, header, Some(&added), &response.members);
    let change = if added.is_learner {
        "added as learner to"
    } else {
        "added to"
    };
    Report::line(format!(
        "{}\n\nETCD_NAME={name}\nETCD_INITIAL_CLUSTER={cluster}\nETCD_INITIAL_ADVERTISE_PEER_URLS={urls}\n\
         ETCD_INITIAL_CLUSTER_STATE=\"existing\"",
        describe_change(added.id, change, header)
    ))
    .json(json)
}

fn report_list(
    printer: Printer,
    MemberListResponse { header, members }: &MemberListResponse,
) -> Report {
    let (mut rows, mut fields) = (Vec::new(), printer.header_fields(header.as_ref()));
    for member in members {
        let status = if member.name.is_empty() {
            "unstarted"
        } else {
            "started"
        };
        rows.push([
            format!("{:x}", member.id),
            String::from(status),
            member.name.clone(),
            member.peer_urls.join(","),
            member.client_urls.join(","),
            member.is_learner.to_string(),
        ]);
        fields += &printer.id_field("ID", member.id);
        fields += &field("Name", quote_go(member.name.as_bytes()));
        for (name, urls) in [
            ("PeerURL", &member.peer_urls),
            ("ClientURL", &member.client_urls),
        ] {
            fields.extend(urls.iter().map(|url| field(name, quote_go(url.as_bytes()))));
        }
        fields += &(field("IsLearner", member.is_learner) + "\n");
    }
    let head = [
        "ID",
        "STATUS",
        "NAME",
        "PEER ADDRS",
        "CLIENT ADDRS",
        "IS LEARNER",
    ];
    let json = to_json(printer, header.as_ref(), None, members);
    Report::rows(head, &rows).fields(fields).json(json)
}

/// Returns a response about members. With `--hex`, its IDs are strings.
fn to_json(
    printer: Printer,
    header: Option<&ResponseHeader>,
    added: Option<&Member>,
    members: &[Member],
) -> Object {
    let format_id = |id: u64| {
        if printer.is_hex {
            format!("\"{id:x}\"")
        } else {
            id.to_string()
        }
    };
    let format_header = |header: &ResponseHeader| {
        Object::default()
            .optional("cluster_id", format_id(header.cluster_id))
            .optional("member_id", format_id(header.member_id))
            .optional("revision", header.revision)
            .optional("raft_term", header.raft_term)
            .to_string()
    };
    let format_member = |member: &Member| {
        Object::default()
            .optional("ID", format_id(member.id))
            .optional("name", json::text(&member.name))
            .optional("peerURLs", json::texts(&member.peer_urls))
            .optional("clientURLs", json::texts(&member.client_urls))
            .optional("isLearner", member.is_learner)
            .to_string()
    };

    Object::default()
        .optional("header", header.map(format_header).unwrap_or_default())
        .optional("member", added.map(format_member).unwrap_or_default())
        .optional("members", json::list(members.iter().map(format_member)))
}
