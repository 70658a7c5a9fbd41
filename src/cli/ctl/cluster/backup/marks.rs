//! The marks of secret keys, which `export` saves and `import` sets again.

use oxetcd_base::api::Api;
use oxetcd_base::secrecy::is_covered;
use oxetcd_base::util::plural::counted;
use oxetcd_system::host::stderr;

use super::dump::{Dump, Marks};
use crate::Exit;
use crate::frame::secret_write::mark_secret;
use crate::frame::session::Session;

/// Fetches the marks that concern the caller. Returns none for a server that has no marks.
pub(super) async fn fetch(session: &Session) -> Result<Option<Marks>, Exit> {
    let response = session.fetch("/mod/dashboard/secrets").await?;
    if !response.is_oxetcd || response.status == 404 {
        return Ok(None);
    }
    let marks = serde_json::from_slice(&response.body).ok();
    let marks = marks.filter(|_| response.is_success());
    marks.map(Some).ok_or_else(|| Exit::from_answer(&response))
}

/// Adds the marks that cover a key of `dump`. Call this after reading the keys, because a write can add a value together
/// with its mark.
pub(super) async fn add_to(session: &Session, dump: &mut Dump) -> Result<(), Exit> {
    let mut marks = fetch(session).await?.unwrap_or_default();
    for (api, list) in [(Api::V2, &mut marks.v2), (Api::V3, &mut marks.v3)] {
        list.retain(|mark| list_keys(dump, api).any(|key| is_covered(key, mark)));
    }
    dump.secrets = marks;
    Ok(())
}

/// Marks the secret keys of `dump` in the cluster. Call this before writing them.
///
/// # Errors
///
/// As for `set --secret`, a key cannot be marked, and the history would show its value.
pub(super) async fn restore(session: &Session, dump: &Dump) -> Result<(), Exit> {
    if dump.secrets.is_empty() {
        return Ok(());
    }

    let present = fetch(session).await.unwrap_or_default().unwrap_or_default();
    let mut unmarked = 0;
    for api in [Api::V2, Api::V3] {
        for mark in dump.secrets.of(api) {
            let is_missing = |key: &&[u8]| is_covered(key, mark) && !present.covers(api, key);
            let keys: Vec<_> = list_keys(dump, api).filter(is_missing).collect();
            if keys.is_empty() || session.client.mark_secret(api, mark).await.is_ok() {
                continue;
            }

            // A prefix cannot be marked while the cluster has keys below it, so mark each key.
            for key in keys.into_iter().map(String::from_utf8_lossy) {
                if session.client.mark_secret(api, &key).await.is_err() {
                    mark_secret(session, api, &key).await?;
                    unmarked += 1;
                }
            }
        }
    }

    if unmarked > 0 {
        stderr::line(format_args!(
            "warning: this cluster did not mark {} as secret, so its listings show the values",
            counted(unmarked, "key", "keys")
        ));
    }
    Ok(())
}

/// Lists the keys of one API that have a value.
fn list_keys(dump: &Dump, api: Api) -> Box<dyn Iterator<Item = &[u8]> + '_> {
    match api {
        Api::V2 => {
            let files = dump.nodes.iter().filter(|saved| saved.value.is_some());
            Box::new(files.map(|saved| saved.key.as_bytes()))
        }
        Api::V3 => {
            let keys = dump.v3.iter().flat_map(|keyspace| &keyspace.keys);
            Box::new(keys.map(|saved| &*saved.key.0))
        }
    }
}
