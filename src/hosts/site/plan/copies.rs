//! Keeps the copy of a secret that stays in a site's public files out of a plan.

use std::collections::{BTreeMap, BTreeSet};

use oxetcd_fleet::masking::Secrets;
use oxetcd_template::site::VarValue;

use super::former_values::MASK;
use super::model::{CommandKind, Plan, PlanInput};
use super::version::Keys;

/// The secrets of which a plan may meet a copy.
#[derive(Default)]
struct Copies<'a> {
    by_name: BTreeMap<&'a str, Secrets>,
    /// All of them, which are masked together because they may overlap.
    all: Secrets,
    notes: BTreeSet<String>,
}

/// Masks each copy of a whole secret in `plan`, and adds a note that says where it is.
pub(super) fn hide(plan: &mut Plan, secrets: &Keys, input: &PlanInput<'_>) {
    let mut copies = Copies::new(secrets, input);
    if copies.all.is_empty() {
        return;
    }

    for change in &mut plan.changes {
        let (service, effect) = (&change.service, &mut change.effect);
        for file in effect.files.iter_mut().chain(&mut effect.announcers) {
            let place = format!("{} of {service}", file.path.display());

            // The checks are the only details that may have a password.
            let details = file.details.iter_mut();
            let checks = details
                .filter(|detail| detail.starts_with("health ") || detail.starts_with("primary "));
            for text in checks.chain(&mut file.diff) {
                copies.mask(text, &place);
            }
        }

        // The other commands consist of the names of units and packages.
        let commands = effect.commands.iter_mut();
        for command in commands.filter(|command| is_shell_command(command.kind)) {
            let place = format!("`{}` of {service}", command.kind.name());
            copies.mask(&mut command.text, &place);
        }
    }
    plan.notes.extend(copies.notes);
}

impl<'a> Copies<'a> {
    /// Collects the new and the stored values of `secrets`.
    fn new(secrets: &'a Keys, input: &PlanInput<'_>) -> Self {
        let public = input.list_public_texts();

        let mut copies = Self::default();
        for (key, value) in secrets {
            let name = key.rsplit('/').next().unwrap_or_default();
            for json in [Some(value), input.stored.keys.get(key)]
                .into_iter()
                .flatten()
            {
                if may_be_copied_whole(json, &public) {
                    copies.by_name.entry(name).or_default().add_stored(json);
                    copies.all.add_stored(json);
                }
            }
        }
        copies
    }

    fn mask(&mut self, text: &mut String, place: &str) {
        let masked = mask_copies(&self.all, text);
        if masked == *text {
            return;
        }

        for (name, secret) in &self.by_name {
            if mask_copies(secret, text) != *text {
                self.notes.insert(format!(
                    "{place} has a copy of the secret {name}, which *** hides here; \
                     every reader of the site can see it, so remove it and rotate the secret"
                ));
            }
        }
        *text = masked;
    }
}

/// Returns whether a match of one line shows a copy of the secret in `json`. Of several lines or items,
/// one may be public on purpose, such as a user's name, so then the `public` texts must have them all.
fn may_be_copied_whole(json: &[u8], public: &[&str]) -> bool {
    let value = serde_json::from_slice::<VarValue>(json).ok();
    let scalars = value.iter().flat_map(VarValue::list_scalars);
    let texts = Vec::from_iter(scalars.filter_map(VarValue::to_text));
    let lines = Vec::from_iter(texts.iter().flat_map(|text| text.trim().lines()));

    // Variables and settings are stored as JSON.
    let is_public = |line: &&str| {
        let quoted = serde_json::Value::from(line.trim()).to_string();
        let forms = [line.trim(), &quoted[1..quoted.len() - 1]];
        public
            .iter()
            .any(|text| forms.iter().any(|form| text.contains(form)))
    };
    lines.len() == 1 || lines.iter().all(is_public)
}

fn is_shell_command(kind: CommandKind) -> bool {
    use CommandKind::{AfterStart, BeforeStart, Check, Prepare};
    matches!(kind, Prepare | Check | BeforeStart | AfterStart)
}

/// Masks `secrets` in `text`, but not in the word and the name with which a secret's expression begins.
/// A gap in those would reveal the value.
fn mask_copies(secrets: &Secrets, text: &str) -> String {
    let mut parts = text.split(MASK);
    let mut masked = secrets.mask(parts.next().unwrap_or_default());

    for expression in parts {
        let rest = expression.trim_start_matches(|c: char| c.is_alphanumeric() || c == '_');
        masked += MASK;
        masked += &expression[..expression.len() - rest.len()];
        masked += &secrets.mask(rest);
    }
    masked
}
