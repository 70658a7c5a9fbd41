//! The effect of a change of keys on the files of this host, for `etcdctl diff --render`.

use std::path::Path;

use super::hook_service::print_line;
use crate::agent::hook::{Api, HookDirectory, HookPlan, KeyChange, Previewer, describe_error};
use crate::ctl::Exit;
use crate::ctl::session::Session;
use crate::ctl::terminal::diff::indent_safely;

/// Returns the differences that a change would make to the files of this host's hooks. Fails if a template would.
pub(crate) async fn render_changes(
    session: &Session,
    directory: &Path,
    api: Api,
    changes: &[KeyChange<'_>],
    shows_values: bool,
) -> Result<String, Exit> {
    let hooks =
        HookDirectory::open(directory).map_err(|error| Exit::plain(1, error.to_string()))?;

    let mut previewer = Previewer::after(changes);
    let mut text = String::new();
    for name in hooks.names() {
        let plan = match HookPlan::read(&hooks, name, Path::new("")) {
            Ok(HookPlan::State(plan)) if plan.has_templates() && plan.subject.api == api => plan,
            Ok(HookPlan::State(_) | HookPlan::Events(_)) => continue,
            Err(error) => return Err(Exit::plain(1, error.to_string())),
        };
        if !previewer.is_affected(&plan) {
            continue;
        }

        let failed = |error: String| Exit::plain(1, format!("{name}: error: {error}"));
        let files = previewer.preview(&plan, &session.client, print_line).await;
        let files = files.map_err(|error| failed(error.to_string()))?;
        for file in files.map_err(|error| failed(describe_error(&error, !shows_values)))? {
            let effect = if file.diff.is_empty() {
                "would not change"
            } else {
                "would change"
            };
            text.push_str(&format!("hook {name}: {} {effect}\n", file.path.display()));
            if shows_values {
                text.push_str(&indent_safely(&file.diff));
            }
        }
    }

    if text.is_empty() && !changes.is_empty() {
        text = format!(
            "no hook in {} renders these {} keys\n",
            directory.display(),
            api.name()
        );
    }
    Ok(text)
}
