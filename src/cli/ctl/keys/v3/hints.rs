//! Hints for an operator who looks into the wrong keyspace.

use std::time::Duration;

use bytes::Bytes;
use tokio::time::timeout;

use oxetcd_base::proto::RangeRequest;
use oxetcd_client::error_code::NOT_FOUND;
use oxetcd_client::v3::prefix_end;
use oxetcd_client::{Answer, Error, Event, Get};
use oxetcd_system::host::stderr;

use super::etcd;
use crate::frame::mode::Mode;
use crate::frame::session::Session;
use crate::{Exit, Output};

/// The timeout for the look into the other keyspace.
const TIMEOUT: Duration = Duration::from_secs(1);

/// Returns the lines to add to an error of `verb`, if that has another meaning with `ETCDCTL_API=3`.
pub(crate) fn suggest_etcd_command(mode: Mode, verb: &str) -> Option<String> {
    if !etcd::has(verb) || etcd::is_active(mode, verb, "") {
        return None;
    }
    Some(format!(
        "\n\n  tip: for the command of etcd 3, use 'etcdctl v3 {verb}', or export ETCDCTL_API=3"
    ))
}

/// Reads a key of the tree.
///
/// # Errors
///
/// The errors of [`Session::send`], with a hint if the v3 keyspace has that key or keys below it.
pub(crate) async fn read_tree(
    session: &Session,
    key: &str,
    get: &Get,
) -> Result<(Answer, Event), Exit> {
    match session.send(&get.request(key)).await {
        Ok(found) => Ok(found),
        Err(error) => Err(suggest_v3(session, key, error).await),
    }
}

async fn suggest_v3(session: &Session, key: &str, error: Error) -> Exit {
    let is_missing = matches!(&error, Error::Api(error) if error.error_code == NOT_FOUND);
    let mut exit = Exit::from(error);
    if !is_missing || session.output == Output::Json {
        return exit;
    }

    let client = session.silent_client();
    let below = Bytes::from(format!("{}/", key.trim_end_matches('/')));
    for (key, range_end, hint) in [
        (
            Bytes::from(key.to_owned()),
            Bytes::new(),
            "this key; use 'etcdctl v3 get'",
        ),
        (
            below.clone(),
            prefix_end(&below),
            "keys below it; use 'etcdctl v3 get --prefix'",
        ),
    ] {
        let request = RangeRequest {
            key,
            range_end,
            count_only: true,
            serializable: true,
            ..RangeRequest::default()
        };
        if matches!(timeout(TIMEOUT, client.call(&request)).await, Ok(Ok(found)) if found.count > 0)
        {
            exit.message += &format!("\nhint: the v3 keyspace has {hint}");
            break;
        }
    }
    exit
}

/// Prints a hint if the tree has a key that the v3 keyspace lacks.
pub(super) async fn suggest_tree(mode: Mode, session: &Session, key: &[u8]) {
    let key = str::from_utf8(key).unwrap_or_default();
    if session.output == Output::Json || key.trim_matches(['/', '\0']).is_empty() {
        return;
    }

    let client = session.silent_client();
    let Ok(Ok(event)) = timeout(TIMEOUT, client.get(key, &Get::default())).await else {
        return;
    };

    let command = match (event.node.dir, mode) {
        (true, _) => "directory; use 'etcdctl ls'",
        (false, Mode::Etcd) => "key; use 'ETCDCTL_API=2 etcdctl get'",
        (false, Mode::Own | Mode::OwnByRequest) => "key; use 'etcdctl get'",
    };
    stderr::line(format_args!("hint: the v2 tree has this {command}"));
}
