//! `etcdctl user`: the users of access control.

use clap::{ArgAction, ArgMatches, Command};
use hyper::Method;
use serde::Deserialize;
use serde_json::json;

use super::auth::{exists, fail, name, parse, path, print_answer, read_name, send};
use super::secret;
use crate::frame::args;
use crate::frame::session::{self, Session, print_done};
use crate::frame::terminal::password;
use crate::{Exit, GlobalOptions};

#[derive(Deserialize)]
struct User {
    user: String,
    #[serde(default)]
    roles: Vec<Role>,
}

#[derive(Deserialize)]
struct Role {
    role: String,
}

#[derive(Deserialize)]
struct Users {
    users: Option<Vec<User>>,
}

/// The command line.
pub(crate) fn command() -> Command {
    let user = || name("USER", "Name of the user.");
    let roles = || {
        args::option("roles", "ROLE,...", "Names of roles, comma-separated.")
            .action(ArgAction::Append)
            .value_delimiter(',')
            .required(true)
    };
    let verb = |name: &'static str, about: &'static str, example: &'static str| {
        Command::new(name)
            .about(about)
            .after_help(format!("Example: etcdctl user {example}"))
    };
    Command::new("user")
        .about("Manage users and their roles.")
        .subcommand_required(true)
        .after_help("Example: etcdctl user add root")
        .subcommands([
            verb("add", "Create a user; prompts for the password unless it is given.", "add alice").arg(name(
                "USER[:PASSWORD]",
                "Name of the user, optionally with the password.",
            )).arg(args::switch(
                "no-password",
                "Create a user for a certificate or the unix socket, with a random password that is not shown. The name \
                 may have colons.",
            )),
            verb("get", "Print a user and their roles.", "get alice").arg(user()),
            verb("list", "List all users.", "list"),
            verb("remove", "Remove a user.", "remove alice").arg(user()),
            verb(
                "grant",
                "Grant roles to a user.",
                "grant alice --roles web,db",
            )
            .args([user(), roles()]),
            verb(
                "revoke",
                "Revoke roles from a user.",
                "revoke alice --roles db",
            )
            .args([user(), roles()]),
            verb(
                "passwd",
                "Change the password of a user; prompts for the new one.",
                "passwd alice",
            )
            .arg(user()),
        ])
}

/// Manage users.
pub(crate) fn run(global: &GlobalOptions, matches: &ArgMatches) -> Result<(), Exit> {
    let (verb, matches) = args::subcommand(matches)?;
    let name = read_name(matches);
    match verb {
        "add" if matches.get_flag("no-password") => add(global, name, Some(secret::generate()?)),
        "add" => match name.split_once(':') {
            Some((name, password)) => add(global, name, Some(password.to_owned())),
            None => add(global, name, None),
        },
        "passwd" => {
            session::run(global, async |session| {
                send(session, Method::GET, &path("users", name), None).await?;
                Ok(())
            })?;
            set_password(global, name, None, "Password updated")
        }
        _ => manage(global, verb, matches),
    }
}

fn manage(global: &GlobalOptions, verb: &str, matches: &ArgMatches) -> Result<(), Exit> {
    session::run(global, async |session| {
        let name = read_name(matches);
        let path = path("users", name);
        match verb {
            "list" => list(session).await,
            "get" => {
                let answer = send(session, Method::GET, &path, None).await?;
                let User { user, roles } = parse(&answer)?;
                let roles: Vec<&str> = roles.iter().map(|role| role.role.as_str()).collect();
                let roles = roles.join(" ");
                let text = format!("User: {user}\nRoles: {roles}\n");
                print_answer(session, &answer, &text)
            }
            "remove" => {
                send(session, Method::DELETE, &path, None).await?;
                print_done(session, &format!("User {name} removed"))
            }
            verb => {
                let roles = matches.get_many::<String>("roles");
                let roles: Vec<&String> = roles.into_iter().flatten().collect();
                let change = json!({"user": name, verb: roles});
                send(session, Method::PUT, &path, Some(change)).await?;
                print_done(session, &format!("User {name} updated"))
            }
        }
    })
}

fn add(global: &GlobalOptions, name: &str, password: Option<String>) -> Result<(), Exit> {
    if name.is_empty() {
        return Err(fail("No user name before the colon"));
    }
    session::run(global, async |session| {
        if exists(session, &path("users", name)).await? {
            return Err(fail(format!("User {name} already exists")));
        }
        Ok(())
    })?;
    set_password(global, name, password, &format!("User {name} created"))
}

/// Sets a password. Asks for a missing one before the session, since the prompt needs a process without other threads.
fn set_password(
    global: &GlobalOptions,
    name: &str,
    password: Option<String>,
    done: &str,
) -> Result<(), Exit> {
    let password = password.map_or_else(|| password::ask("New password: "), Ok)?;
    let user = json!({"user": name, "password": password});
    session::run(global, async |session| {
        send(session, Method::PUT, &path("users", name), Some(user)).await?;
        print_done(session, done)
    })
}

async fn list(session: &Session) -> Result<(), Exit> {
    let answer = send(session, Method::GET, "users", None).await?;
    let all: Users = parse(&answer)?;
    let users = all.users.unwrap_or_default();
    let lines = users.iter().map(|user| format!("{}\n", user.user));
    print_answer(session, &answer, &lines.collect::<String>())
}
