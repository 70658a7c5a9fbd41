//! `etcdctl v3 role`.

use clap::{Arg, ArgMatches, Command};

use oxetcd_base::proto::{
    AuthRoleAddRequest, AuthRoleDeleteRequest, AuthRoleGetRequest, AuthRoleGrantPermissionRequest,
    AuthRoleListRequest, AuthRoleRevokePermissionRequest, Permission, PermissionType,
};
use oxetcd_base::util::escape::quote_go;
use oxetcd_client::Client;
use oxetcd_client::v3::prefix_end;

use super::json::{self, Object};
use super::print::{Printer, field};
use super::report::Report;
use super::{Context, Outcome, ZERO, describe, range_args, read_bytes, read_range, subcommand};
use crate::frame::args;

pub(super) fn name_arg() -> Arg {
    args::required("role", "ROLE", "Name of the role.")
}

pub(super) fn command() -> Command {
    let kind = args::required("type", "TYPE", "Kind of access.")
        .value_parser(["read", "write", "readwrite"])
        .ignore_case(true);
    describe(
        "role add web",
        "Manage roles and their permissions on v3 keys.",
        0,
    )
    .subcommand_required(true)
    .subcommands([
        describe("role add web", "Create a role without permissions.", 1).arg(name_arg()),
        describe("role delete web", "Remove a role.", 1).arg(name_arg()),
        describe("role get web", "Print a role with its permissions.", 1).arg(name_arg()),
        describe("role list", "List all roles.", 1),
        describe(
            "role grant-permission web readwrite /web/ --prefix",
            "Grant a role access to v3 keys.",
            1,
        )
        .args([name_arg(), kind])
        .args(range_args()),
        describe(
            "role revoke-permission web /web/ --prefix",
            "Revoke the access of a role to v3 keys.",
            1,
        )
        .arg(name_arg())
        .args(range_args()),
    ])
}

pub(super) fn run(context: &Context, matches: &ArgMatches) -> Outcome {
    let (verb, matches) = subcommand(matches)?;
    if verb == "grant-permission" {
        context.refuse_empty_key(matches)?;
    }

    let role = matches.try_get_one::<String>("role").ok().flatten();
    let role = role.cloned().unwrap_or_default();
    context.run(async |session| {
        let (client, printer) = (&session.client, context.printer);
        let done = |change: &str| format!("Role {role} {change}");
        let report = match verb {
            "add" => {
                let line = done("created");
                Report::done(
                    printer,
                    line,
                    client
                        .call(&AuthRoleAddRequest { name: role })
                        .await?
                        .header,
                )
            }
            "delete" => {
                let line = done("deleted");
                Report::done(
                    printer,
                    line,
                    client.call(&AuthRoleDeleteRequest { role }).await?.header,
                )
            }
            "grant-permission" => {
                let (line, (key, range_end)) = (done("updated"), read_range(matches));
                let kind = args::text(matches, "type").unwrap_or_default();
                let mut kinds = (0..).zip(PermissionType::NAMES);
                let kind = kinds.find(|(_, name)| name.eq_ignore_ascii_case(kind));
                let perm = Some(Permission {
                    perm_type: kind.map_or(0, |(number, _)| number),
                    key: key.max(ZERO),
                    range_end,
                });
                let request = AuthRoleGrantPermissionRequest { name: role, perm };
                Report::done(printer, line, client.call(&request).await?.header)
            }
            "revoke-permission" => {
                let (key, range_end) = read_range(matches);
                let given = read_bytes(matches, "key").unwrap_or_default();
                let kind = if range_end.is_empty() { "key" } else { "range" };
                let (before, after) = (
                    format!("Permission of {kind} "),
                    format!(" is revoked from role {role}"),
                );
                let line = [
                    before.into_bytes(),
                    format_range(&given, &range_end),
                    after.into_bytes(),
                ];
                let request = AuthRoleRevokePermissionRequest {
                    role,
                    key: key.max(ZERO),
                    range_end,
                };
                Report::done(printer, line.concat(), client.call(&request).await?.header)
            }
            "get" => read(client, printer, role).await?,
            _ => {
                let list = client.call(&AuthRoleListRequest {}).await?;
                let (header, roles) = (list.header.as_ref(), &list.roles);
                let quoted = roles
                    .iter()
                    .map(|role| format!(" {}", quote_go(role.as_bytes())));
                let fields = format!(
                    "{}\"Roles\" :{}\n",
                    printer.header_fields(header),
                    quoted.collect::<String>()
                );
                let json = Object::with_header(header).optional("roles", json::texts(roles));
                Report::lines(roles).fields(fields).json(json)
            }
        };
        report.print(printer)
    })
}

/// Reads the permissions of a role.
pub(super) async fn read(client: &Client, printer: Printer, role: String) -> Outcome<Report> {
    let mut report = Report::line(format!("Role {role}"));
    let is_root = role == "root";
    let response = client.call(&AuthRoleGetRequest { role }).await?;
    let (header, permissions) = (response.header.as_ref(), &response.perm);
    for (title, other) in [
        ("KV Read:\n", PermissionType::Write),
        ("KV Write:\n", PermissionType::Read),
    ] {
        report.simple.extend(title.bytes());
        if is_root && permissions.is_empty() {
            // Older servers do not list the access that this role always has.
            report.simple.extend(b"\t[, <open ended>\n");
        }
        for Permission { key, range_end, .. } in permissions
            .iter()
            .filter(|one| one.perm_type != other as i32)
        {
            report
                .simple
                .extend([&b"\t"[..], &format_range(key, range_end)].concat());
            if !key.is_empty() && prefix_end(key) == range_end {
                report
                    .simple
                    .extend([&b" (prefix "[..], key, b")"].concat());
            }
            report.simple.push(b'\n');
        }
    }
    let mut fields = printer.header_fields(header);
    for one in permissions {
        let kind = usize::try_from(one.perm_type).ok();
        let kind = kind.and_then(|kind| PermissionType::NAMES.get(kind));
        fields.extend([
            field("PermType", format_args!(" {}", kind.unwrap_or(&"UNKNOWN"))),
            field("Key", quote_go(&one.key)),
            field("RangeEnd", quote_go(&one.range_end)),
        ]);
    }
    let objects = permissions.iter().map(|one| {
        Object::default()
            .optional("permType", one.perm_type)
            .optional("key", json::bytes(&one.key))
            .optional("range_end", json::bytes(&one.range_end))
    });
    let json = Object::with_header(header).optional("perm", json::list(objects));
    Ok(report.fields(fields).json(json))
}

fn format_range(key: &[u8], end: &[u8]) -> Vec<u8> {
    match end {
        [] => key.to_vec(),
        [0] => [b"[", key, b", <open ended>"].concat(),
        end => [b"[", key, b", ", end, b")"].concat(),
    }
}
