//! Checks the host that `apply --first` chooses for a keys file.

use oxetcd_base::api::Api;
use oxetcd_fleet::hook_source::SOURCE_NAME;
use oxetcd_fleet::rollout::{HookResult, HookStage, ProgressQuery};

use crate::Exit;
use crate::frame::session::Session;

/// Fails unless the host `name` can be the first to try a change of `keys`.
pub(super) async fn check_first(
    session: &Session,
    api: Api,
    keys: Vec<String>,
    name: &str,
) -> Result<(), Exit> {
    let query = ProgressQuery {
        change: None,
        api,
        prefixes: keys,
    };
    let mut hooks = session.client.fetch_progress(&query).await?.hooks;
    let rollouts = session.client.fetch_rollouts().await?.rollouts;

    // A hook that the change creates has no rollout yet, so the load of its definition stands for it.
    let may_take_turns = |hook: &HookResult| hook.phase.is_some() || hook.group.hook == SOURCE_NAME;
    hooks.retain(|hook| hook.host == name && may_take_turns(hook));

    let has_stage = |stage| hooks.iter().any(|hook| hook.stage == stage);
    let led = rollouts.iter().find(|rollout| {
        let mut hosts = rollout.hosts.iter();
        hooks.iter().any(|hook| hook.group == rollout.group)
            && hosts.any(|host| host.name == name && host.is_primary)
    });

    let obstacle = if hooks.is_empty() {
        "has no hook that takes turns for these keys"
    } else if has_stage(HookStage::Silent) {
        "is silent"
    } else if has_stage(HookStage::Drained) {
        "is drained"
    } else if let Some(rollout) = led {
        &format!("is the primary of {}, which goes last", rollout.group.hook)
    } else {
        return Ok(());
    };
    Err(refuse_first(name, obstacle))
}

/// Returns the error for a host that cannot go first. `obstacle` follows its name.
pub(crate) fn refuse_first(name: &str, obstacle: &str) -> Exit {
    Exit::refused(format!(
        "--first: {name} {obstacle}, so nothing was changed; choose another host"
    ))
}
