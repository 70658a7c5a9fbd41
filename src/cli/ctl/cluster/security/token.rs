//! `etcdctl token new`, `list` and `revoke`.

use std::path::Path;

use clap::{ArgMatches, Command};
use hyper::Method;
use jiff::Timestamp;
use ring::rand::{SystemRandom, generate};
use serde_json::json;

use oxetcd_base::access::{Change, Permissions, ROOT, Rules};
use oxetcd_base::cluster::join_token::{Claims, JoinToken, ShortId};
use oxetcd_base::cluster::secret::Secret;
use oxetcd_base::util::user_file;
use oxetcd_lifecycle::membership::keyring::Keyring;
use oxetcd_lifecycle::membership::secrets::{self, SecretsError};
use oxetcd_system::config::locate_data;
use oxetcd_system::config::sources::protection;
use oxetcd_system::host::stderr;
use oxetcd_system::host::systemd::sandbox::DATA_DIRECTORY;
use oxetcd_system::net::managed::Ca;

use super::{host_api, host_print};
use crate::frame::args;
use crate::frame::session::{self, Session, print_done};
use crate::{Exit, GlobalOptions};

pub(super) const MEMBER_SECRET_FILE: &str = "/etc/credstore/etcd.peer-secret";

const EXAMPLE: &str = "\
Example: etcdctl token new --secret-file fleet.secret --role worker
A token reads oxetcd1.ID.DATA. Give it to workers as -join-token-file, or as the credential etcd.join-token. Whoever has it \
can enrol any free name with its role, until it expires or is revoked.";

/// Returns the command line.
pub(crate) fn command() -> Command {
    let id = |text: &str| {
        let id = ShortId::parse(text).or_else(|| JoinToken::find_id(text));
        id.ok_or("expected a token, or the 16 hex digits between the dots of a token")
    };
    Command::new("token")
        .about("Create, list or revoke the tokens with which workers enrol.")
        .subcommand_required(true)
        .after_help(EXAMPLE)
        .subcommands([
            Command::new("new")
                .about("Print a new join token. Needs no cluster.")
                .after_help(EXAMPLE)
                .args([
                    args::option("role", "ROLE", "Role of the hosts that enrol with it.")
                        .required(true),
                    args::option(
                        "secret-file",
                        "FILE",
                        "File with the fleet's secret; of several, the first is used.",
                    )
                    .default_value(MEMBER_SECRET_FILE),
                    args::seconds("ttl",
                        "Time after which it enrols no more hosts, in seconds or with a unit (default: no limit).",
                    ),
                    args::switch("ephemeral", "Forget each of its hosts when that powers off or is silent for ten minutes, as suits autoscaling."),
                ]),
            Command::new("list")
                .about("List the tokens that were used or revoked, with their hosts.")
                .after_help("Example: etcdctl token list\nThe cluster learns of a token when a worker starts with it."),
            Command::new("revoke")
                .about("Stop further enrolments with a token. Its hosts stay enrolled.")
                .after_help("Example: etcdctl token revoke 6f1c0b7e52d9a384")
                .arg(
                    args::required("id", "ID", "Id of the token, as in etcdctl token list, or the token.")
                        .value_parser(id),
                ),
        ])
}

/// Runs a subcommand.
pub(crate) fn run(global: &GlobalOptions, matches: &ArgMatches) -> Result<(), Exit> {
    match args::subcommand(matches)? {
        ("new", matches) => create(global, matches),
        ("list", _) => session::run(global, list),
        (_, matches) => revoke(global, matches),
    }
}

fn create(global: &GlobalOptions, matches: &ArgMatches) -> Result<(), Exit> {
    let role = args::text(matches, "role").unwrap_or_default().to_owned();
    if role == ROOT {
        return Err(Exit::usage(
            "--role: a join token cannot give the role root; use etcdctl host add",
        ));
    }
    let (name, permissions) = (role.clone(), Permissions::default());
    let valid = Rules::default().apply(&Change::CreateRole { name, permissions });
    valid.map_err(|refusal| Exit::usage(format!("--role: {refusal}")))?;

    let file = args::text(matches, "secret-file").unwrap_or_default();
    let mut secret = read_secret(Path::new(file))?;
    if file == MEMBER_SECRET_FILE {
        // A member's file keeps the old secret after `site replace-secret`.
        secret = Keyring::find_current(&locate_data(Path::new(DATA_DIRECTORY), None).own, secret)
            .map_err(|error| Exit::usage(format!("{file}: {error}")))?;
    }

    let mut claims = make_claims(&secret, role, args::read_number(matches, "ttl"))?;
    claims.id = ShortId::for_token(claims.id.0, matches.get_flag("ephemeral"));
    let token = claims.clone().sign(&secret).to_text();
    let json = json!({ "token": token, "id": claims.id.to_string(), "role": claims.role, "expiry": claims.expiry, "ephemeral": claims.id.is_ephemeral() });
    global.output.print_result(&format!("{token}\n"), &json)
}

/// Returns the claims of a new token. `ttl` is in seconds.
pub(crate) fn make_claims(secret: &Secret, role: String, ttl: Option<u64>) -> Result<Claims, Exit> {
    let now = Timestamp::now().as_second().unsigned_abs();
    let id = generate(&SystemRandom::new())
        .map_err(|_| Exit::usage("the system has no random numbers"))?;
    let ca = Ca::derive(secret).map_err(Exit::from_local)?;

    Ok(Claims {
        id: ShortId::for_token(id.expose(), false),
        ca: ca.key,
        expiry: ttl.map(|ttl| now.saturating_add(ttl)),
        role,
    })
}

/// Reads the current secret. A world-readable file only gets a warning, since shell redirection creates one.
pub(crate) fn read_secret(path: &Path) -> Result<Secret, Exit> {
    if let Some(kind) = protection::find_secret("SECRET_FILE", &path.to_string_lossy()) {
        return Err(Exit::usage(format!(
            "--secret-file: expected the path of a file, not {kind}"
        )));
    }
    let text = match secrets::read_private(path) {
        Err(error @ SecretsError::OpenToAll(_)) => {
            stderr::line(format_args!("warning: {error}"));
            user_file::read(path, user_file::SIZE_MAX)
                .map_err(|error| SecretsError::Unreadable(path.to_owned(), error))
        }
        read => read,
    };
    let all = text.and_then(|text| secrets::parse(path, &text));
    let all = all.map_err(|error| Exit::usage(format!("--secret-file: {error}")))?;
    let first = all.into_iter().next().filter(Secret::looks_random);
    first.ok_or_else(|| {
        Exit::usage("--secret-file: the secret is not random: make one with etcdctl secret new")
    })
}

async fn list(session: &Session) -> Result<(), Exit> {
    let tokens = host_api::list(session).await?.tokens;
    let text = host_print::format_tokens(&tokens);
    session
        .output
        .print_result(&text, &json!({ "tokens": tokens }))
}

fn revoke(global: &GlobalOptions, matches: &ArgMatches) -> Result<(), Exit> {
    let id = matches
        .get_one::<ShortId>("id")
        .map(ShortId::to_string)
        .unwrap_or_default();
    session::run(global, async |session| {
        host_api::send(session, Method::PUT, &format!("tokens/{id}/revoked"), None).await?;
        let list = host_api::list(session).await?;
        let (mut hosts, mut tokens) = (list.hosts, list.tokens.iter());
        let is_known = tokens.any(|token| token.id == id && token.role.is_some())
            || hosts.iter().any(|host| host.token.as_ref() == Some(&id));
        // It is revoked all the same: a token can leak before its first use.
        if !is_known {
            stderr::line(format_args!(
                "warning: the id {id} is unknown to this cluster: the token was never used, or the id is mistyped; see etcdctl token list"
            ));
        }
        hosts.retain(|host| host.token.as_ref() == Some(&id) && !host.revoked);
        let names: Vec<_> = hosts.into_iter().map(|host| host.name).collect();
        let rest = if names.is_empty() {
            "no enrolled host has used it".to_owned()
        } else {
            stderr::line(
                "warning: give the hosts of this token a new one; they need it to enrol again after a reinstallation \
                 or etcdctl host forget",
            );
            format!("its hosts stay enrolled: {}", names.join(", "))
        };
        print_done(session, &format!("Token {id} revoked; {rest}"))
    })
}
