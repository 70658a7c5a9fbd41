//! Keeps a value that is written with `--secret` out of the output of `etcdctl history`.

use oxetcd_base::api::Api;
use oxetcd_fleet::history::HistoryQuery;
use oxetcd_system::host::stderr;

use super::session::Session;
use super::terminal::diff::to_safe_line;

/// Marks `key` as secret, and then runs `write`. A cluster that cannot mark the key still gets the
/// value, with a warning if its history shows that value.
pub(super) async fn write_secret<T, E>(
    session: &Session,
    api: Api,
    key: &str,
    write: impl Future<Output = Result<T, E>>,
) -> Result<T, E> {
    let marked = Box::pin(session.client.mark_secret(api, key)).await;
    let written = write.await?;

    if let Err(error) = marked
        && Box::pin(is_shown(session, api, key)).await
    {
        let warning = format!(
            "warning: etcdctl history --show prints the value of {key}, because the key cannot be marked as secret ({error}); \
             keep secrets outside the tracked prefixes, or in a keys file with `secret: true`"
        );
        stderr::line(format_args!("{}", to_safe_line(warning.as_bytes())));
    }
    Ok(written)
}

async fn is_shown(session: &Session, api: Api, key: &str) -> bool {
    let page = session
        .client
        .fetch_history(&HistoryQuery::last_change_of(api, key))
        .await;
    page.is_ok_and(|page| page.changes.iter().any(|change| !change.is_secret))
}
