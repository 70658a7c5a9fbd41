//! `etcdctl host forget`.

use clap::ArgMatches;
use hyper::Method;
use tokio::time::timeout;

use oxetcd_base::cluster::join_token::ShortId;
use oxetcd_fleet::report::view::Presence;
use oxetcd_lifecycle::membership::enrolment::{HostList, TokenState};
use oxetcd_system::host::stderr;

use super::fleet::encode_name;
use crate::Exit;
use crate::cluster::security::host_api::{list, send};
use crate::frame::session::{Session, print_done};
use crate::wait::explain::RESPONSE_TIMEOUT;

/// Forgets each named host. A refusal does not keep the others on record, and the last one gives the exit status.
pub(super) async fn run(session: &Session, matches: &ArgMatches) -> Result<(), Exit> {
    let query = if matches.get_flag("force") {
        "?force=true"
    } else {
        ""
    };
    let mut hosts = Vec::new();
    for name in matches.get_many::<String>("name").into_iter().flatten() {
        let host = (
            name.as_str(),
            format!("hosts/{}{query}", encode_name(name)?),
        );
        if !hosts.contains(&host) {
            hosts.push(host);
        }
    }

    let mut forgotten = Vec::new();
    let mut failure: Option<Exit> = None;
    for (name, path) in &hosts {
        match forget(session, name, path).await {
            Ok(()) => forgotten.push(*name),
            Err(exit) => {
                if let Some(earlier) = failure.replace(exit) {
                    stderr::line(format_args!("etcdctl: {}", earlier.message));
                }
            }
        }
    }

    match forgotten[..] {
        [] => {}
        [name] => print_done(session, &format!("Host {name} forgotten"))?,
        [..] => print_done(
            session,
            &format!("Hosts {} forgotten", forgotten.join(", ")),
        )?,
    }
    failure.map_or(Ok(()), Err)
}

async fn forget(session: &Session, name: &str, path: &str) -> Result<(), Exit> {
    // Ask first, because the answers are among what is forgotten.
    let warning = timeout(RESPONSE_TIMEOUT, describe_if_running(session, name)).await;
    send(session, Method::DELETE, path, None).await?;
    if let Ok(Some(warning)) = warning {
        stderr::line(format_args!("warning: {warning}"));
    }
    Ok(())
}

/// Describes what becomes of a host that is forgotten although it reports.
async fn describe_if_running(session: &Session, name: &str) -> Option<String> {
    let view = session.client.read_fleet().await.ok()?;
    let host = view.host(name)?;
    if host.state != Presence::Reporting {
        return None;
    }

    let enrolled = list(session).await.ok();
    let outcome = if enrolled.is_some_and(|enrolled| lacks_valid_token(&enrolled, name)) {
        "it is cut off until you give it a new join token, because its own is no longer valid"
    } else if host.role.is_member() {
        "it is listed again. It stays a member in any case: to remove it, repeat this command once host list shows it as silent"
    } else {
        "it is listed again, without its turns and its reboot lock; to remove it for good, stop its etcd first"
    };
    Some(format!(
        "{name} has just reported; if it still runs, {outcome}"
    ))
}

/// Returns whether `name` is a worker whose tokens are all known to be invalid.
fn lacks_valid_token(list: &HostList, name: &str) -> bool {
    let Some(host) = list.get(name).filter(|host| host.token.is_some()) else {
        return false;
    };

    let is_invalid = |id: &String| {
        let token = list.tokens.iter().find(|token| token.id == *id);
        // An ephemeral worker returns with its key, unless its token is revoked.
        if ShortId::parse(id).is_some_and(ShortId::is_ephemeral) {
            return list.revoked_tokens.contains(id);
        }
        token.is_some_and(|token| !matches!(token.state, TokenState::Valid | TokenState::Unknown))
    };
    host.token.iter().chain(&host.later_tokens).all(is_invalid)
}
