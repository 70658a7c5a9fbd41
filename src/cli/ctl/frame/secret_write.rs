//! Keeps a value that is written with `--secret` out of listings, and out of the output of `etcdctl history`.

use oxetcd_base::api::Api;
use oxetcd_fleet::history::HistoryQuery;

use super::session::Session;
use super::terminal::diff::to_safe_line;
use crate::Exit;

/// Marks `key` as secret. Call this before the write.
///
/// # Errors
///
/// The key cannot be marked, and the history would show its value. A server without a history, such as etcd, needs no mark.
pub(crate) async fn mark_secret(session: &Session, api: Api, key: &str) -> Result<(), Exit> {
    if let Err(error) = Box::pin(session.client.mark_secret(api, key)).await
        && Box::pin(is_shown(session, api, key)).await
    {
        let message = format!(
            "nothing was changed, because {key} cannot be marked as secret ({error}), and etcdctl history --show would \
             print its value; keep the secret in a keys file with `secret: true`"
        );
        return Err(Exit::refused(to_safe_line(message.as_bytes())));
    }
    Ok(())
}

/// Returns whether the history records the writes of `key` without a mark.
async fn is_shown(session: &Session, api: Api, key: &str) -> bool {
    let query = HistoryQuery::last_change_of(api, key);
    let Ok(page) = session.client.fetch_history(&query).await else {
        return false;
    };

    let is_above = |prefix: &str| key.starts_with(&format!("{}/", prefix.trim_end_matches('/')));
    let is_tracked = page.tracked.iter().any(|tracked| is_above(&tracked.prefix))
        || page.tracked_keys.iter().any(|tracked| tracked.key == key)
        || !page.watched.is_empty() && page.excluded.is_empty();
    is_tracked && page.is_secret != Some(true)
}
