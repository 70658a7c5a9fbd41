//! Keeps the text of a secret template out of errors and warnings.
//!
//! The template engine never quotes a value, but it does quote the template. A password that a hook
//! delivers by `source-key` is a template too, so its messages keep only the key and the line.

use std::sync::Arc;

use oxetcd_client::Client;
use oxetcd_hookfile::render::{PrepareError, name_inline_template, name_key_template};
use oxetcd_hookfile::schema::file::Hook;
use oxetcd_hookfile::schema::template::TemplateText;
use oxetcd_template::engine::RenderError;
use oxetcd_template::sandbox::SandboxError;
use oxetcd_template::watched::tree::{Tree, clean};

use super::prepare::Prepared;
use crate::hook::plan::state::StatePlan;

const HIDDEN: &str = "the reason is hidden, since it may quote a secret template";

/// The names by which messages refer to secret templates.
#[derive(Default)]
pub struct SecretTemplates(pub Vec<String>);

impl SecretTemplates {
    /// Selects the templates of a hook whose text is in a key for which `is_secret` holds.
    pub fn select(hook_name: &str, hook: &Hook, is_secret: impl Fn(&str) -> bool) -> Self {
        let secret = list_stored(hook_name, hook)
            .into_iter()
            .filter(|(_, key)| is_secret(key));
        Self(secret.map(|(name, _)| name).collect())
    }

    /// Selects the inline templates of a hook, if the key that stores the hook may be secret.
    pub async fn find_inline(plan: &StatePlan, client: &Client) -> Self {
        let Some(source) = &plan.hook.source else {
            return Self::default();
        };

        let asking =
            plan.secrecy
                .is_secret(client, source.api, &source.key, source.text.as_bytes());
        let is_secret = Box::pin(asking).await;
        Self::select(&plan.name, &plan.hook, |key| is_secret && key == source.key)
    }

    /// Returns an error or warning, without its reason if it is about a secret template.
    pub fn hide(&self, message: &str) -> String {
        for name in &self.0 {
            let Some((intro, rest)) = split_at_name(message, name) else {
                continue;
            };
            return match rest.split_once(':') {
                Some((line, _)) if line.parse::<usize>().is_ok() => {
                    format!("{intro}{name}:{line}: {HIDDEN}")
                }
                Some(_) | None => format!("{intro}{name}: {HIDDEN}"),
            };
        }
        message.to_owned()
    }

    /// Returns the replacement for an error, if that error is about a secret template.
    fn hide_error(&self, error: &PrepareError) -> Option<PrepareError> {
        let cause = find_cause(error)?;
        let description = self.hide(&cause.description);
        if description == cause.description {
            return None;
        }

        Some(PrepareError::Render(SandboxError::Template(RenderError {
            description,
            fail_message: None,
            warnings: Vec::new(),
            ..*cause
        })))
    }

    pub(crate) fn hide_in(&self, prepared: &mut Prepared) {
        for warning in &mut prepared.warnings {
            *warning = self.hide(warning);
        }
        if let Err(error) = &mut prepared.files
            && let Some(hidden) = self.hide_error(error)
        {
            *error = Arc::new(hidden);
        }
    }
}

/// Hides the messages of a rendering that are about secret templates. Asks the cluster only about
/// templates that have a message.
pub(crate) async fn hide_secrets(
    plan: &StatePlan,
    tree: &Tree,
    client: &Client,
    prepared: &mut Prepared,
) {
    let cause = prepared
        .files
        .as_ref()
        .err()
        .and_then(|error| find_cause(error));
    let mut messages = Vec::from_iter(&prepared.warnings);
    messages.extend(cause.map(|cause| &cause.description));

    let mut secret = SecretTemplates::default();
    for (name, key) in list_stored(&plan.name, &plan.hook) {
        if !messages
            .iter()
            .any(|message| split_at_name(message, &name).is_some())
        {
            continue;
        }

        let value = tree.find(&clean(key)).and_then(|node| node.bytes());
        let asking = plan
            .secrecy
            .is_secret(client, plan.hook.api, key, value.unwrap_or_default());
        if Box::pin(asking).await {
            secret.0.push(name);
        }
    }
    secret.hide_in(prepared);
}

/// Lists the name and the key of each template that comes from a key. That includes the inline
/// templates of a hook that is itself stored in a key.
fn list_stored<'h>(hook_name: &str, hook: &'h Hook) -> Vec<(String, &'h str)> {
    let stored = hook
        .templates
        .iter()
        .filter_map(|template| match &template.text {
            TemplateText::Key(key) => Some((
                name_key_template(hook_name, hook, template, key),
                key.as_str(),
            )),
            TemplateText::Inline(_) => {
                let key = hook.source.as_ref()?.key.as_str();
                Some((name_inline_template(hook_name, template), key))
            }
            TemplateText::File(_) => None,
        });
    stored.collect()
}

/// Returns the text before and after `NAME:`, if a message is about the template of that name.
fn split_at_name<'m>(message: &'m str, name: &str) -> Option<(&'m str, &'m str)> {
    let (intro, rest) = message.split_once(&format!("{name}:"))?;
    (intro.is_empty() || intro.ends_with(' ')).then_some((intro, rest))
}

fn find_cause(error: &PrepareError) -> Option<&RenderError> {
    let PrepareError::Render(SandboxError::Template(cause)) = error else {
        return None;
    };
    Some(cause)
}
