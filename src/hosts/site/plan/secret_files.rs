//! Describes the change of a file that uses a secret.
//!
//! The diff is computed without the secrets, so it is the same for every role. It has the rendered lines with masks,
//! unless a secret could decide which lines the host gets. Then it has the template and its variables.

use std::path::Path;

use super::diff::{format_changed_lines, format_diff};
use super::former_values;
use super::model::{Action, Effect, FileChange};
use super::rendering::{HostRendering, Renderer};
use super::template_inputs::TemplateInputs;
use super::version::Fault;

/// The stored or the new version of a service on one host.
#[derive(Clone, Copy)]
pub(super) struct HostVersion<'a> {
    pub(super) renderer: &'a Renderer<'a>,
    pub(super) rendering: &'a HostRendering<'a>,
}

/// Adds the diffs of the files that use a secret, and hides the old text that a secret may replace.
///
/// Returns the secrets that have gained a use, because they may also replace the text of other files.
pub(super) fn describe<'a>(
    effect: &mut Effect,
    old: Option<HostVersion<'_>>,
    new: HostVersion<'a>,
) -> Vec<&'a String> {
    let mut all_gained = Vec::new();
    for file in &mut effect.files {
        describe_file(file, old, new);

        let mut gained = new.list_used_secrets(&file.path);
        if let Some(old) = old {
            gained.retain(|name| new.has_gained_use(old, file, name));
        }

        former_values::hide_replaced_values(file);
        if !gained.is_empty() {
            former_values::hide_removed_lines(file);
        }
        all_gained.extend(gained);
    }
    all_gained
}

/// Adds the diff and its remarks to `file`, if one of its versions uses a secret.
fn describe_file(file: &mut FileChange, old: Option<HostVersion<'_>>, new: HostVersion<'_>) {
    let path = file.path.as_path();
    let has_secret = new.has_secret(path) || old.is_some_and(|old| old.has_secret(path));
    if !has_secret || file.action == Action::Remove {
        return;
    }

    if let Some(old) = old {
        for name in new.list_changed_secrets(old, path) {
            file.details.push(format!("the secret {name} changes"));
        }
    }

    add_diff(file, old, new);
}

fn add_diff(file: &mut FileChange, old: Option<HostVersion<'_>>, new: HostVersion<'_>) {
    let path = file.path.as_path();
    let before = old.map_or(Ok(Vec::new()), |old| old.mask(path));
    let reason = match (before, new.mask(path)) {
        (Ok(before), Ok(after)) => {
            file.diff = format_diff(&before, &after);
            return;
        }
        (_, Err(fault)) => fault.message,
        (Err(fault), _) => format!("{} in the stored version", fault.message),
    };

    let before = old.map(|old| old.list_inputs(path)).unwrap_or_default();
    file.diff = compare_inputs(&before, &new.list_inputs(path));
    file.is_template_diff = file.diff.is_some();
    file.details.push(if file.is_template_diff {
        format!("the diff shows the template, because {reason}")
    } else {
        format!("no lines are shown, because {reason}")
    });
}

impl<'a> HostVersion<'a> {
    fn has_secret(self, path: &Path) -> bool {
        self.rendering
            .paths
            .get(path)
            .is_some_and(|state| state.has_secret)
    }

    fn list_used_secrets(self, path: &Path) -> Vec<&'a String> {
        let template = self.rendering.find_template(path);
        let uses = template.and_then(|template| self.renderer.find_uses(&template.name));
        uses.into_iter().flat_map(|uses| &uses.secrets).collect()
    }

    /// Returns whether `file` may use the secret `name`, or a variable made from it, in more places than in `old`.
    fn has_gained_use(self, old: HostVersion<'_>, file: &FileChange, name: &str) -> bool {
        let path = file.path.as_path();
        let was_used = old.list_used_secrets(path).iter().any(|used| *used == name);
        if !was_used {
            return true;
        }

        let (before, after) = (old.list_inputs(path), self.list_inputs(path));
        let is_used_more = |word: &str| after.count_uses(word) > before.count_uses(word);
        if after.list_aliases(name).into_iter().any(is_used_more) {
            return true;
        }

        // Any local name can hold the secret. Only rendered lines show whether one does.
        let may_be_secret = file.is_template_diff || former_values::has_gained_mask(file);
        may_be_secret && after.locals.iter().any(|local| is_used_more(local))
    }

    /// Lists the secrets of a file that are known to have another value in `old`.
    fn list_changed_secrets(self, old: HostVersion<'_>, path: &Path) -> Vec<&'a String> {
        let has_changed = |name: &&String| {
            let values = old
                .renderer
                .find_secret(name)
                .zip(self.renderer.find_secret(name));
            values.is_some_and(|(before, after)| before != after)
        };
        let used = self.list_used_secrets(path);
        used.into_iter().filter(has_changed).collect()
    }

    /// Returns the content with masks, or the reason why it cannot be shown.
    fn mask(self, path: &Path) -> Result<Vec<u8>, Fault> {
        match self.rendering.find_template(path) {
            Some(template) if self.has_secret(path) => {
                let masked = self.renderer.render_masked(self.rendering, template);
                masked.map(String::into_bytes)
            }
            Some(_) | None => Ok(self.read_public(path).to_vec()),
        }
    }

    /// Lists the inputs of a file, without the secrets.
    fn list_inputs(self, path: &Path) -> TemplateInputs {
        match self.rendering.find_template(path) {
            Some(template) => self.renderer.list_inputs(template, self.rendering.target()),
            None => TemplateInputs {
                template: String::from_utf8_lossy(self.read_public(path)).into_owned(),
                ..TemplateInputs::default()
            },
        }
    }

    /// Returns the content of a path that uses no secret.
    fn read_public(self, path: &Path) -> &'a [u8] {
        let content = self
            .rendering
            .paths
            .get(path)
            .and_then(|state| state.public.as_ref());
        content.map_or(&[], |content| content.as_bytes())
    }
}

/// Returns a diff with a heading for each kind of input that differs.
fn compare_inputs(old: &TemplateInputs, new: &TemplateInputs) -> Option<String> {
    // Compare the inventory only if both versions read it, because the diff would otherwise list all of it.
    let inventories = old.inventory.as_ref().zip(new.inventory.as_ref());
    let sections = [
        (
            "template",
            format_diff(old.template.as_bytes(), new.template.as_bytes()),
        ),
        (
            "variables",
            format_changed_lines(&old.variables, &new.variables),
        ),
        (
            "inventory",
            inventories.and_then(|(old, new)| format_changed_lines(old, new)),
        ),
    ];

    sections
        .into_iter()
        .filter_map(|(heading, diff)| Some(format!("@@ {heading} @@\n{}", diff?)))
        .reduce(|text, section| text + &section)
}
