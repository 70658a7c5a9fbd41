//! Checks the templates that a change affects, for `etcdctl diff` and `etcdctl apply`. The
//! resulting errors and warnings never quote a key's value.

use std::collections::{BTreeMap, BTreeSet};

use super::hook_service::print_line;
use crate::agent::hook::{KeyChange, Review, Severity, is_within};
use crate::ctl::Exit;
use crate::ctl::session::Session;
use crate::ctl::terminal::diff::to_safe_line;
use crate::fleet::history::WantedKeys;
use crate::fleet::report::TemplateUse;
use crate::fleet::report::inputs::{RenderingHook, RenderingHost, StoredTemplate, TemplateInputs};
use crate::fleet::rollout::progress::INCOMPLETE_REPORT_ADVICE;

/// The warnings printed so far, kept to avoid repeating them.
#[derive(Default)]
pub(crate) struct ShownWarnings(BTreeSet<String>);

/// The hook definitions that the pending change adds, edits or removes.
#[derive(Default)]
pub(crate) struct ChangedHooks {
    /// The changed hooks, as (hook name, host name). What the hosts report about these hooks is
    /// ignored, because it describes the old definitions.
    pub(crate) replaced: BTreeSet<(String, String)>,
    /// The new definitions of the changed hooks. Hooks without templates are omitted.
    pub(crate) new: Vec<RenderingHook>,
}

impl ChangedHooks {
    fn replaces(&self, hook: &str, host: &str) -> bool {
        self.replaced.contains(&(hook.to_owned(), host.to_owned()))
    }
}

/// Checks that the templates will still work after `changes`, and prints warnings. Covers the hooks
/// that watch the keys in `wanted`.
///
/// # Errors
///
/// After the change, a hook reported by a host would have an invalid template, invalid variables
/// or, with `strict`, a type error.
pub(crate) async fn check_template_keys(
    session: &Session,
    wanted: &WantedKeys,
    changes: &[KeyChange<'_>],
    changed: &ChangedHooks,
) -> Result<ShownWarnings, Exit> {
    let mut hooks = fetch_hooks(session, wanted).await?;
    for hook in &mut hooks {
        hook.hosts
            .retain(|host| !changed.replaces(&hook.name, &host.name));
    }

    let mut review = Review::new(&session.client, changes, session.hides_values());
    for hook in &changed.new {
        review.check(hook, false).await;
    }
    for hook in &hooks {
        let is_affected = review.is_affected(&hook.inputs);
        if is_affected {
            review.check(hook, false).await;
        }
        add_reported(&mut review, hook, is_affected);
    }

    if !changes.is_empty() {
        warn_of_unchecked(session, wanted, changes, changed).await?;

        let mut uses = session.client.fetch_template_uses().await?;
        uses.retain(|used| !changed.replaces(&used.hook, &used.host));

        for used in uses.iter().filter(|used| used.api == wanted.api) {
            warn_of_removal(used, changes);

            // If no host has reported the settings of this template's hook, check the template with
            // guessed settings. Reports are missing from hosts older than release 0.4.0, and from
            // hosts that went down before the members last restarted.
            let mut templates = hooks.iter().flat_map(|hook| &hook.inputs.templates);
            if !templates.any(|template| template.key == used.key)
                && let Some(hook) = guess_hook(used, wanted)
                && review.is_affected(&hook.inputs)
            {
                review.check(&hook, true).await;
                review.hide_secrets(&hook.inputs).await;
            }
        }
    }

    for hook in changed.new.iter().chain(&hooks) {
        review.hide_secrets(&hook.inputs).await;
    }

    let mut shown = ShownWarnings::default();
    shown.print(review)?;
    Ok(shown)
}

impl ShownWarnings {
    /// Prints any new template warnings that hosts have reported. Call this after the change is
    /// applied, because a template in a host's local file can be checked only by that host.
    pub(crate) async fn print_new(mut self, session: &Session, wanted: &WantedKeys) {
        // Ignore errors, because a failure to fetch warnings must not change the exit status.
        let mut review = Review::new(&session.client, &[], session.hides_values());
        for hook in fetch_hooks(session, wanted).await.unwrap_or_default() {
            add_reported(&mut review, &hook, false);
            review.hide_secrets(&hook.inputs).await;
        }
        let _ = self.print(review);
    }

    /// Prints the warnings and notes in `review` that were not printed before. Fails if the review
    /// has new errors.
    fn print(&mut self, review: Review<'_>) -> Result<(), Exit> {
        let mut errors = Vec::new();
        for ((severity, text), origin) in review.findings {
            let line = to_safe_line(format!("{text} ({origin})").as_bytes());
            if !self.0.insert(text) {
                continue;
            }

            match severity {
                Severity::Error => errors.push(line),
                Severity::Warning => print_line(None, &format!("warning: {line}")),
                Severity::Note => print_line(None, &format!("note: {line}")),
            }
        }

        if errors.is_empty() {
            return Ok(());
        }
        Err(Exit::refused(format!(
            "{}; nothing was changed",
            errors.join("\n")
        )))
    }
}

/// Fetches the hooks that hosts have reported, and keeps those whose watched keys overlap a prefix
/// in `wanted`.
async fn fetch_hooks(session: &Session, wanted: &WantedKeys) -> Result<Vec<RenderingHook>, Exit> {
    let overlaps = |key: &String| {
        let mut prefixes = wanted.prefixes.iter();
        prefixes.any(|prefix| is_within(key, prefix) || is_within(prefix, key))
    };

    let mut hooks = session.client.fetch_rendering_hooks().await?;
    hooks.retain(|hook| hook.inputs.api == wanted.api && hook.inputs.keys.iter().any(overlaps));
    Ok(hooks)
}

/// Adds to `review` the warnings that hosts have reported for `hook`.
///
/// If `is_checked` is set, skips warnings about templates that are stored in keys. Those templates
/// were just checked against the change, so the hosts' warnings are outdated.
fn add_reported(review: &mut Review<'_>, hook: &RenderingHook, is_checked: bool) {
    let is_about_stored = |warning: &str| {
        let templates = hook.inputs.templates.iter();
        templates
            .map(|template| format!("{}:", template.key))
            .any(|start| warning.starts_with(&start))
    };
    let time = if is_checked {
        " before this change"
    } else {
        ""
    };

    for host in &hook.hosts {
        let origin = format!("reported by the hook {} on {}{time}", hook.name, host.name);
        for warning in &host.warnings {
            if !is_checked || !is_about_stored(warning) {
                review.add(Severity::Warning, warning.clone(), &origin);
            }
        }
    }
}

/// Prints a warning for each host whose report lacks the settings of a hook that `changes` may affect.
async fn warn_of_unchecked(
    session: &Session,
    wanted: &WantedKeys,
    changes: &[KeyChange<'_>],
    changed: &ChangedHooks,
) -> Result<(), Exit> {
    let mut by_host: BTreeMap<String, Vec<String>> = BTreeMap::new();
    for unchecked in session.client.fetch_unchecked_hooks().await? {
        let may_be_affected = unchecked.scope.is_none_or(|scope| {
            let mut keys = changes.iter().map(|(key, _)| String::from_utf8_lossy(key));
            keys.any(|key| scope.watches(wanted.api, &key))
        });
        if may_be_affected && !changed.replaces(&unchecked.hook, &unchecked.host) {
            by_host
                .entry(unchecked.host)
                .or_default()
                .push(unchecked.hook);
        }
    }

    for (host, hooks) in by_host {
        let warning = format!(
            "warning: the report of {host} is incomplete, so this change was not checked against these hooks: {}; \
             {INCOMPLETE_REPORT_ADVICE}",
            hooks.join(", ")
        );
        print_line(None, &to_safe_line(warning.as_bytes()));
    }
    Ok(())
}

fn warn_of_removal(used: &TemplateUse, changes: &[KeyChange<'_>]) {
    if changes.contains(&(used.key.as_bytes(), None)) {
        let warning = format!(
            "warning: this removes {}, a template of the hook {} on {}, which fails without it",
            used.key, used.hook, used.host
        );
        print_line(None, &to_safe_line(warning.as_bytes()));
    }
}

/// Guesses the settings of the hook whose template is stored in `used.key`, so that the template
/// can be checked even if no host has reported those settings.
///
/// The hook is assumed to watch the prefix in `wanted` that contains `used.key`. Returns `None` if
/// there is no such prefix.
fn guess_hook(used: &TemplateUse, wanted: &WantedKeys) -> Option<RenderingHook> {
    let prefix = wanted
        .prefixes
        .iter()
        .find(|prefix| is_within(&used.key, prefix))?;

    // If the template's key is hidden (has a segment that starts with `_`), assume that the hook
    // watches that key directly. A hook that watched only the prefix could not see the key.
    let is_hidden = used.key[prefix.len()..].contains("/_");
    let key = if is_hidden { &used.key } else { prefix };

    Some(RenderingHook {
        name: used.hook.clone(),
        inputs: TemplateInputs {
            api: used.api,
            keys: vec![key.clone()],
            is_recursive: true,
            templates: vec![StoredTemplate {
                key: used.key.clone(),
                is_ansible: false,
            }],
            ..TemplateInputs::default()
        },
        hosts: vec![RenderingHost {
            name: used.host.clone(),
            address: None,
            warnings: Vec::new(),
        }],
    })
}
