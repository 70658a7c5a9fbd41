//! `etcdctl role`: the roles of access control.

use clap::{ArgMatches, Command};
use hyper::Method;
use serde::Deserialize;
use serde_json::{Value, json};

use oxetcd_base::access::ranges::KeyRange;
use oxetcd_base::access::{self, GUEST};
use oxetcd_client::clean_key_with_slash;
use oxetcd_system::host::stderr;

use super::auth::{exists, fail, name, parse, path, print_answer, read_name, send};
use super::role_ranges;
use crate::frame::args;
use crate::frame::session::{self, Session, print_done};
use crate::{Exit, GlobalOptions};

#[derive(Deserialize)]
struct Role {
    role: String,
    #[serde(default)]
    permissions: Permissions,
}

#[derive(Default, Deserialize)]
#[serde(default)]
struct Permissions {
    kv: Patterns,
}

#[derive(Default, Deserialize)]
#[serde(default)]
struct Patterns {
    read: Option<Vec<String>>,
    write: Option<Vec<String>>,
}

#[derive(Deserialize)]
struct Roles {
    roles: Option<Vec<Role>>,
}

/// The command line.
pub(crate) fn command() -> Command {
    let verb = |verb: &'static str, about: &'static str, example: &'static str| {
        Command::new(verb)
            .about(about)
            .after_help(format!("Example: etcdctl role {example}"))
    };
    let role = || name("ROLE", "Name of the role.");
    let change = |command: Command| {
        command
            .args([
                role(),
                args::option(
                    "path",
                    "PATH",
                    "v2 key, or a prefix of v2 keys if it ends with *, such as /web/*. With managed TLS, the same v3 keys too, and \
                     ${host} stands for the name of the enrolled host that calls.",
                ),
                args::switch("read", "Permission to read."),
                args::switch("write", "Permission to write."),
                args::switch("readwrite", "Permission to read and write.").alias("rw"),
            ])
            .args(role_ranges::options())
            .arg(crate::frame::global::key_file().global(true))
    };
    Command::new("role")
        .about("Manage roles and their permissions.")
        .subcommand_required(true)
        .after_help("Example: etcdctl role grant web --path '/web/*' --readwrite")
        .subcommands([
            verb("add", "Create a role without permissions.", "add web").arg(role()),
            verb("get", "Print a role with its permissions.", "get web").arg(role()),
            verb("list", "List all roles.", "list"),
            verb(
                "remove",
                "Remove a role, unless an enrolled host has it.",
                "remove web",
            )
            .arg(role()),
            change(verb(
                "grant",
                "Grant a permission to a role.",
                "grant web --path '/web/*' --readwrite",
            )),
            change(verb(
                "revoke",
                "Revoke a permission from a role.",
                "revoke web --path '/web/*' --write",
            )),
        ])
}

/// Manage roles.
pub(crate) fn run(global: &GlobalOptions, matches: &ArgMatches) -> Result<(), Exit> {
    session::run(global, async |session| {
        let (verb, matches) = args::subcommand(matches)?;
        let name = read_name(matches);
        let path = path("roles", name);
        match verb {
            "add" => {
                if exists(session, &path).await? {
                    return Err(fail(format!("Role {name} already exists")));
                }
                send(session, Method::PUT, &path, Some(json!({"role": name}))).await?;
                print_done(session, &format!("Role {name} created"))
            }
            "get" => {
                let answer = send(session, Method::GET, &path, None).await?;
                let (mut text, mut json): (_, Value) =
                    (format_role(&parse(&answer)?), parse(&answer)?);
                let ranges = if answer.is_oxetcd {
                    role_ranges::list(session, name).await?
                } else {
                    Vec::new()
                };
                if let Some(fields) = json.as_object_mut().filter(|_| !ranges.is_empty()) {
                    let (sections, ranges) = role_ranges::format(&ranges);
                    text.push_str(&sections);
                    fields.insert("v3".to_owned(), ranges);
                }
                session.output.print_result(&text, &json)
            }
            "list" => {
                let answer = send(session, Method::GET, "roles", None).await?;
                let all: Roles = parse(&answer)?;
                let roles = all.roles.unwrap_or_default();
                let lines = roles.iter().map(|role| format!("{}\n", role.role));
                print_answer(session, &answer, &lines.collect::<String>())
            }
            "remove" => {
                send(session, Method::DELETE, &path, None).await?;
                print_done(session, &format!("Role {name} removed"))
            }
            verb => change(session, verb, (name, &path), matches).await,
        }
    })
}

/// Fetches the names of the roles.
pub(crate) async fn list_names(session: &Session) -> Result<Vec<String>, Exit> {
    let all: Roles = parse(&send(session, Method::GET, "roles", None).await?)?;
    let roles = all.roles.into_iter().flatten();
    Ok(roles.map(|role| role.role).collect())
}

/// Creates a role that does not exist yet.
pub(crate) async fn create(
    session: &Session,
    name: &str,
    permissions: &access::Permissions,
) -> Result<(), Exit> {
    let patterns = json!({ "read": permissions.read, "write": permissions.write });
    let role = json!({ "role": name, "permissions": { "kv": patterns } });
    send(session, Method::PUT, &path("roles", name), Some(role)).await?;
    Ok(())
}

/// Fetches the patterns of a role.
pub(crate) async fn fetch_permissions(
    session: &Session,
    name: &str,
) -> Result<access::Permissions, Exit> {
    let role: Role = parse(&send(session, Method::GET, &path("roles", name), None).await?)?;
    let Patterns { read, write } = role.permissions.kv;
    Ok(access::Permissions {
        read: read.into_iter().flatten().collect(),
        write: write.into_iter().flatten().collect(),
    })
}

/// Warns if a role keeps the path with the keys of a revoked range. Other servers may have no paths.
async fn warn_of_path(session: &Session, role: &str, revoked: &KeyRange, named: [bool; 2]) {
    let answer = send(session, Method::GET, &path("roles", role), None).await;
    let Ok(found) = answer.and_then(|answer| parse::<Role>(&answer)) else {
        return;
    };
    let Patterns { read, write } = found.permissions.kv;
    let kept = [read.filter(|_| named[0]), write.filter(|_| named[1])];
    let mut kept = kept.into_iter().flatten().flatten();
    if let Some(pattern) = kept.find(|pattern| KeyRange::of_pattern(pattern) == *revoked) {
        stderr::line(format_args!(
            "warning: the role {role} keeps the v2 keys of {pattern}; revoke them with --path"
        ));
    }
}

/// Grant or revoke a permission.
async fn change(
    session: &Session,
    verb: &str,
    (name, path): (&str, &str),
    matches: &ArgMatches,
) -> Result<(), Exit> {
    if let Some(range) = role_ranges::read_range(matches) {
        if verb == "grant"
            && args::text(matches, "key") == Some("")
            && !matches.get_flag("from-key")
        {
            return Err(Exit::usage(
                "the key is empty, so nothing was granted; name the first key, or for all v3 keys, write --key '' --from-key",
            ));
        }
        if verb == "grant" && range.0.ends_with(b"*") {
            stderr::line(
                "warning: * is no wildcard in a v3 key; for all keys with a prefix, use --key PREFIX --prefix",
            );
        }
        if verb == "grant" && name == GUEST {
            stderr::line(
                "warning: v3 keys of guest are only for users with that role, not for callers without a user",
            );
        }
        let named = read_rights(matches)?;
        role_ranges::change(session, name, range.clone(), named, verb == "grant").await?;
        if verb == "revoke" {
            let (key, end) = range;
            warn_of_path(session, name, &KeyRange { key, end }, named).await;
        }
        return print_done(session, &format!("Role {name} updated"));
    }
    let pattern = args::text(matches, "path").filter(|pattern| !pattern.is_empty());
    let pattern = pattern.ok_or_else(|| fail("No path specified; please use `-path`"))?;
    // No key has another form, so such a pattern would match none.
    let clean = clean_key_with_slash(pattern);
    if verb == "grant" && pattern != clean {
        let why = format!("Not canonical path; please use `-path={clean}`");
        return Err(fail(why));
    }
    let permissions: Value = match read_rights(matches)? {
        [true, false] => json!({"read": [pattern]}),
        [false, _] => json!({"write": [pattern]}),
        [true, true] => json!({"read": [pattern], "write": [pattern]}),
    };
    let change = json!({"role": name, verb: {"kv": permissions}});
    let answer = send(session, Method::PUT, path, Some(change)).await?;
    if verb == "revoke" && answer.is_oxetcd {
        role_ranges::complete_revocation(session, name, pattern, read_rights(matches)?).await?;
    }
    print_done(session, &format!("Role {name} updated"))
}

/// Returns whether the options name reading, and writing.
fn read_rights(matches: &ArgMatches) -> Result<[bool; 2], Exit> {
    match ["read", "write", "readwrite"].map(|flag| matches.get_flag(flag)) {
        [read, write, false] if read != write => Ok([read, write]),
        [false, false, true] => Ok([true, true]),
        _ => Err(fail(
            "Please specify exactly one of -read, -write or -readwrite",
        )),
    }
}

fn format_role(role: &Role) -> String {
    let lines = |patterns: &Option<Vec<String>>| -> String {
        let patterns = patterns.iter().flatten();
        patterns.map(|pattern| format!("\t{pattern}\n")).collect()
    };
    let kv = &role.permissions.kv;
    let (read, write) = (lines(&kv.read), lines(&kv.write));
    format!("Role: {}\nKV Read:\n{read}KV Write:\n{write}", role.role)
}
