//! Refuses a wait of a hook's command for that same hook, which cannot go on before the command has ended.

use std::env;

use super::explain::to_line;
use crate::Exit;
use crate::frame::session::Session;

/// Fails if this process is a command of one of the `awaited` hooks, given by their names.
pub(crate) fn refuse_own_hook<'a>(
    session: &Session,
    awaited: impl IntoIterator<Item = &'a String>,
) -> Result<(), Exit> {
    let Ok(own) = env::var("ETCD_HOOK_NAME") else {
        return Ok(());
    };

    // The command may write to another cluster that has a hook of the same name.
    let is_elsewhere = match (env::var("ETCD_CLUSTER_ID"), session.client.cluster_id()) {
        (Ok(of_hook), Some(of_session)) => !of_hook.is_empty() && of_hook != of_session,
        _ => false,
    };
    if is_elsewhere || !awaited.into_iter().any(|name| *name == own) {
        return Ok(());
    }

    Err(Exit::refused(to_line(&format!(
        "nothing was changed, because the command of the hook {own} would wait for its own hook, which cannot \
         go on before that command has ended"
    ))))
}
