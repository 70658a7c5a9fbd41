//! A preview of how key changes would alter this host's rendered files, for `etcdctl diff --render`.

use std::path::Path;

use oxetcd_agent::hook::{HookPlan, KeyChange, Previewer};
use oxetcd_base::api::Api;
use oxetcd_fleet::hook_keys::{hide_details, is_hook_key, to_hook_name};
use oxetcd_hookfile::render::describe_error;
use oxetcd_hookfile::schema::directory::HookDirectory;
use oxetcd_hookfile::schema::key_hook::parse_key_hook;
use oxetcd_hookfile::schema::opt_in::read_opt_in;
use oxetcd_hookfile::schema::stored::read_key_hooks;

use crate::Exit;
use crate::frame::hook_directories::STATE_DIRECTORY;
use crate::frame::session::Session;
use crate::frame::terminal::diff::indent_safely;
use crate::frame::terminal::log::print_line;

/// Describes how `changes` would alter the files that this host's hooks render. Fails if a template cannot be rendered.
pub(crate) async fn render_changes(
    session: &Session,
    directory: &Path,
    api: Api,
    changes: &[KeyChange<'_>],
    shows_values: bool,
) -> Result<String, Exit> {
    let mut hooks = HookDirectory::open(directory).map_err(|error| {
        let advice = "--render uses the hooks of this host; for another host, use etcdctl render";
        Exit::plain(1, format!("{error}\n{advice}"))
    })?;

    add_changed_key_hooks(
        &mut hooks,
        Path::new(STATE_DIRECTORY),
        api,
        changes,
        shows_values,
    )?;

    let mut previewer = Previewer::after(changes, !shows_values);
    let mut text = String::new();
    for name in hooks.names() {
        let plan = match HookPlan::read(&hooks, name, Path::new(STATE_DIRECTORY)) {
            Ok(HookPlan::State(plan)) if plan.has_templates() && plan.subject.api == api => plan,
            Ok(HookPlan::State(_) | HookPlan::Events(_)) => continue,
            Err(error) => return Err(Exit::plain(1, error.to_string())),
        };
        let source = hooks.read(name).ok().and_then(|hook| hook.source);
        let is_changed = source
            .is_some_and(|source| changes.iter().any(|(key, _)| *key == source.key.as_bytes()));
        if !is_changed && !previewer.is_affected(&plan) {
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

/// Extends `hooks` with this host's hooks that are defined in keys. Uses the definitions as they
/// would be after `changes`.
fn add_changed_key_hooks(
    hooks: &mut HookDirectory,
    state: &Path,
    api: Api,
    changes: &[KeyChange<'_>],
    shows_values: bool,
) -> Result<(), Exit> {
    let failed = |error: String| Exit::plain(1, error);
    let opt_in = read_opt_in(hooks.path()).map_err(|error| failed(error.to_string()))?;
    let prefixes = opt_in.and_then(|opt_in| opt_in.prefixes);
    let Some(opt_in) = prefixes.filter(|prefixes| prefixes.api == api) else {
        return Ok(());
    };

    let mut key_hooks =
        read_key_hooks(hooks.path(), state).map_err(|error| failed(error.to_string()))?;
    for (key, value) in changes {
        let key = String::from_utf8_lossy(key);
        key_hooks.retain(|_, hook| hook.source.as_ref().is_some_and(|source| source.key != key));

        let is_hook = opt_in
            .prefixes
            .iter()
            .any(|prefix| is_hook_key(api, prefix, &key));
        if is_hook && let Some(value) = value {
            let hook = parse_key_hook(api, &key, value).map_err(|error| {
                let mut reason = error.to_string();
                if !shows_values {
                    reason = hide_details(&reason);
                }
                failed(format!("{key}: {reason}"))
            })?;
            key_hooks.insert(to_hook_name(&key).to_owned(), hook);
        }
    }

    hooks.add_key_hooks(key_hooks);
    Ok(())
}

#[cfg(test)]
mod tests {
    use std::fs::{self, Permissions};
    use std::os::unix::fs::PermissionsExt;

    use oxetcd_system::host::atomic_file;

    use super::*;

    /// Returns the hooks of a host that takes them from `/hooks`, after `changes`.
    fn load(changes: &[KeyChange<'_>], shows_values: bool) -> Result<HookDirectory, Exit> {
        let directory = tempfile::tempdir().expect("a directory");
        let path = directory.path();
        fs::set_permissions(path, Permissions::from_mode(0o700)).expect("a private directory");
        atomic_file::write_unsynced(&path.join("hooks-from"), b"prefixes: [/hooks]", 0o600)
            .expect("the opt-in file");
        let mut hooks = HookDirectory::open(path).expect("a hook directory");

        add_changed_key_hooks(&mut hooks, path, Api::V2, changes, shows_values)?;
        Ok(hooks)
    }

    #[test]
    fn an_invalid_secret_hook_is_not_quoted() {
        let changes: [KeyChange<'_>; 1] =
            [(b"/hooks/app", Some(b"{key: /app, command: ls, hunter2: 1}"))];
        for shows_values in [true, false] {
            let error = load(&changes, shows_values)
                .map(drop)
                .expect_err("an unknown setting");
            assert_eq!(error.message.contains("hunter2"), shows_values);
        }
    }

    #[test]
    fn hidden_v2_keys_are_not_hooks() {
        let changes: [KeyChange<'_>; 3] = [
            (b"/hooks/app", Some(b"{key: /app, once: true, command: ls}")),
            (b"/hooks/_notes", Some(b"not a hook")),
            (b"/hooks/_old/web", Some(b"not a hook")),
        ];

        let hooks = load(&changes, true).expect("valid hooks");

        assert_eq!(Vec::from_iter(hooks.names()), ["app"]);
    }
}
