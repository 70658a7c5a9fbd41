//! `etcdctl v3 auth` and `user`.

use clap::{ArgMatches, Command};

use oxetcd_base::proto::{
    AuthDisableRequest, AuthEnableRequest, AuthRoleAddRequest, AuthStatusRequest,
    AuthUserAddRequest, AuthUserChangePasswordRequest, AuthUserDeleteRequest, AuthUserGetRequest,
    AuthUserGrantRoleRequest, AuthUserListRequest, AuthUserRevokeRoleRequest, UserAddOptions,
};
use oxetcd_client::Client;

use super::failure::Status;
use super::json::{self, Object};
use super::report::Report;
use super::{Context, Outcome, describe, role, subcommand};
use crate::Exit;
use crate::frame::args;
use crate::frame::terminal::{output, password};

/// etcd's text for enabling access control before the user `root` has its role.
const NO_ROOT_ROLE: &str = "etcdserver: root user does not have root role";

pub(super) fn auth_command() -> Command {
    describe("auth enable", "Enable or disable access control.", 0)
        .subcommand_required(true)
        .subcommands([
            describe(
                "auth enable",
                "Enable access control; the user root must exist.",
                1,
            ),
            describe("auth disable --user root", "Disable access control.", 1),
            describe("auth status", "Print whether access control is enabled.", 1),
        ])
}

pub(super) fn auth(context: &Context, matches: &ArgMatches) -> Outcome {
    context.run(async |session| {
        let client = &session.client;
        match matches.subcommand_name() {
            Some("enable") => {
                enable(client).await?;
                Ok(output::print("Authentication Enabled\n")?)
            }
            Some("disable") => {
                client.call(&AuthDisableRequest {}).await?;
                Ok(output::print("Authentication Disabled\n")?)
            }
            _ => {
                let status = client.call(&AuthStatusRequest {}).await?;
                let (is_enabled, revision) = (status.enabled, status.auth_revision);
                let json = Object::with_header(status.header.as_ref())
                    .optional("enabled", is_enabled)
                    .optional("authRevision", revision);
                let text = format!("Authentication Status: {is_enabled}\nAuthRevision: {revision}");
                Report::line(text).json(json).print(context.printer)
            }
        }
    })
}

/// Enables access control, and gives the user `root` its role if need be.
async fn enable(client: &Client) -> Outcome {
    match client.call(&AuthEnableRequest {}).await {
        Err(error) if error.to_string() == NO_ROOT_ROLE => {}
        enabled => return Ok(enabled.map(drop)?),
    }
    let root = || String::from("root");
    // The role may exist. If it cannot be added, the grant fails.
    let _ = client.call(&AuthRoleAddRequest { name: root() }).await;
    let (user, role) = (root(), root());
    client
        .call(&AuthUserGrantRoleRequest { user, role })
        .await?;
    Ok(client.call(&AuthEnableRequest {}).await.map(drop)?)
}

pub(super) fn command() -> Command {
    let user = || args::required("user", "USER", "Name of the user.");
    let interactive = || {
        args::boolean(
            "interactive",
            "Prompt for the password twice; with false, read one word from stdin.",
        )
    };
    describe("user add root", "Manage users and their roles.", 0)
        .subcommand_required(true)
        .subcommands([
            describe("user add alice", "Create a user.", 1).args([
                user().value_name("USER[:PASSWORD]"),
                interactive(),
                args::option(
                    "new-user-password",
                    "PASSWORD",
                    "Password of the user, whose name may then have colons.",
                ),
                args::switch(
                    "no-password",
                    "Create a user who is identified by a certificate only.",
                ),
            ]),
            describe("user delete alice", "Remove a user.", 1).arg(user()),
            describe("user get alice", "Print a user and their roles.", 1).args([
                user(),
                args::switch("detail", "Print the permissions of each role."),
            ]),
            describe("user list", "List all users.", 1),
            describe("user passwd alice", "Change the password of a user.", 1)
                .args([user(), interactive()]),
            describe("user grant-role alice web", "Grant a role to a user.", 1)
                .args([user(), role::name_arg()]),
            describe(
                "user revoke-role alice web",
                "Revoke a role from a user.",
                1,
            )
            .args([user(), role::name_arg()]),
        ])
}

pub(super) fn run(context: &Context, matches: &ArgMatches) -> Outcome {
    let (verb, matches) = subcommand(matches)?;
    let text = |id| matches.try_get_one::<String>(id).ok().flatten().cloned();
    let (given, role) = (
        text("user").unwrap_or_default(),
        text("role").unwrap_or_default(),
    );
    let no_password = verb == "add" && matches.get_flag("no-password");
    let flag = text("new-user-password").filter(|password| !password.is_empty());
    // Before the session, since the prompt needs a process without other threads.
    let (name, password) = match (verb, flag, given.split_once(':')) {
        ("add", ..) if no_password => (given, String::new()),
        ("add", Some(password), _) => (given, password),
        ("add", None, Some(("", _))) => {
            return Err(Status::BadArguments.usage("empty user name is not allowed"));
        }
        ("add", None, Some((name, password))) => (name.to_owned(), password.to_owned()),
        ("add" | "passwd", ..) => (given.clone(), read_password(&given, matches)?),
        _ => (given, String::new()),
    };
    context.run(async |session| {
        let (client, printer) = (&session.client, context.printer);
        let report = match verb {
            "add" => {
                let line = format!("User {name} created");
                let options = Some(UserAddOptions { no_password });
                let request = AuthUserAddRequest {
                    name,
                    password,
                    options,
                    ..Default::default()
                };
                Report::done(printer, line, client.call(&request).await?.header)
            }
            "passwd" => {
                let request = AuthUserChangePasswordRequest {
                    name,
                    password,
                    ..Default::default()
                };
                Report::done(
                    printer,
                    "Password updated",
                    client.call(&request).await?.header,
                )
            }
            "delete" => {
                let line = format!("User {name} deleted");
                Report::done(
                    printer,
                    line,
                    client.call(&AuthUserDeleteRequest { name }).await?.header,
                )
            }
            "grant-role" => {
                let line = format!("Role {role} is granted to user {name}");
                let request = AuthUserGrantRoleRequest { user: name, role };
                Report::done(printer, line, client.call(&request).await?.header)
            }
            "revoke-role" => {
                let line = format!("Role {role} is revoked from user {name}");
                Report::done(
                    printer,
                    line,
                    client
                        .call(&AuthUserRevokeRoleRequest { name, role })
                        .await?
                        .header,
                )
            }
            "get" => return show(context, client, name, matches.get_flag("detail")).await,
            _ => {
                let list = client.call(&AuthUserListRequest {}).await?;
                let json = Object::with_header(list.header.as_ref());
                Report::lines(&list.users).json(json.optional("users", json::texts(&list.users)))
            }
        };
        report.print(printer)
    })
}

async fn show(context: &Context, client: &Client, name: String, has_detail: bool) -> Outcome {
    let title = format!("User: {name}\n");
    let user = client.call(&AuthUserGetRequest { name }).await?;
    if !has_detail {
        let roles: String = user.roles.iter().map(|role| format!(" {role}")).collect();
        let json =
            Object::with_header(user.header.as_ref()).optional("roles", json::texts(&user.roles));
        return Report::line(format!("{title}Roles:{roles}"))
            .json(json)
            .print(context.printer);
    }
    output::print(&title)?;
    for role in user.roles {
        output::print("\n")?;
        role::read(client, context.printer, role)
            .await?
            .print(context.printer)?;
    }
    Ok(())
}

fn read_password(name: &str, matches: &ArgMatches) -> Outcome<String> {
    if matches.get_one("interactive") == Some(&false) {
        let line = password::read_line().map_err(Exit::cannot("read", "the password"))?;
        return Ok(line
            .split_whitespace()
            .next()
            .unwrap_or_default()
            .to_owned());
    }
    let ask = |prompt: String| {
        password::ask_as_etcd(&prompt).map_err(|exit| Status::BadArguments.of(exit))
    };
    let password = ask(format!("Password of {name}: "))?;
    if password.is_empty() {
        return Err(Status::BadArguments.usage("empty password"));
    }
    if ask(format!("Type password of {name} again for confirmation: "))? != password {
        return Err(Status::BadArguments.usage("given passwords are different"));
    }
    Ok(password)
}
