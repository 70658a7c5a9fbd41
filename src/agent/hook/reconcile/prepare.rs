//! Rendering all templates of a hook from one snapshot of the keys.

use std::sync::Arc;

use tokio::sync::Semaphore;

use super::claim::ClaimError;
use super::digest::digest;
use super::host::has_host_read;
use super::origin::find_hold;
use super::output::{Rendered, Signature};
use super::plan::{FilePlan, StatePlan};
use super::render::{RenderError, Renderer, Variables, check_syntax};
use super::tree::{Tree, clean};
use crate::agent::hook::schema::directory::{HookError, read_safe_text};
use crate::agent::hook::schema::template::TemplateText;
use crate::agent::hook::status::Hold;
use crate::client::{Client, RecordError};
use crate::fleet::rollout::Gap;
use crate::user_file;

/// Permits for the hooks that render at the same time, which bound their memory.
static RENDERING: Semaphore = Semaphore::const_new(4);

/// The work of a hook.
#[derive(Clone, Debug)]
pub(super) struct Prepared {
    /// The index of the listing.
    pub(super) index: u64,
    /// The digest of the listing; empty for a hook with templates.
    pub(super) tree: String,
    /// The state of the listing; empty for a hook without `rollout`.
    pub(super) state: String,
    /// Whether the key of the hook does not exist.
    pub(super) is_missing: bool,
    /// Whether the listing may lack keys that the user may not read.
    pub(super) is_partial: bool,
    /// The keys whose changes the hook would miss.
    pub(super) gap: Option<Gap>,
    /// The reason why the hook must not act on these keys.
    pub(super) hold: Option<Hold>,
    /// The files as they should be.
    pub(super) files: Result<Vec<Rendered>, Arc<PrepareError>>,
    /// The digest of what is to be done: of the files, or of the error.
    pub(super) digest: String,
    /// The files on disk before the templates were read.
    pub(super) signature: Signature,
    /// The part that only a hook with `rollout` has.
    pub(super) sources: SourceCheck,
}

/// The result of reading a hook's file and keys again, for `rollout wait`.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub(super) struct SourceCheck {
    /// The digest of the hook's settings and template files.
    pub(super) digest: String,
    /// The last request for a confirmation that the rendering answers.
    pub(super) confirmed: u64,
    /// Whether a later request is open, because the hook's file has changed on disk.
    pub(super) is_outdated: bool,
}

impl SourceCheck {
    /// Answers the request `probe`, unless that is `confirmed` already.
    pub(super) fn run(plan: &StatePlan, probe: u64, confirmed: u64) -> Self {
        let templates = plan
            .files
            .iter()
            .filter_map(|file| read_template(plan, file, None).ok());
        let mut texts = vec![format!("{:?}", plan.hook)];
        texts.extend(templates.map(|(_, text)| text));
        let is_outdated = probe != confirmed && !plan.is_file_current();
        Self {
            digest: digest(texts.iter().map(String::as_bytes)),
            confirmed: if is_outdated { confirmed } else { probe },
            is_outdated,
        }
    }
}

/// The reason why a hook has no files to write.
#[derive(Debug, thiserror::Error)]
pub(crate) enum PrepareError {
    /// The file of a template was refused.
    #[error("{0}")]
    Source(HookError),
    #[error(
        "the template key {0} has no value, or may not be read; set it, or correct `source-key`"
    )]
    MissingKey(String),
    /// The value of this key is too long, or is not text.
    #[error("{0}: not usable as a template: {1}")]
    UnusableKey(String, std::io::Error),
    #[error("cannot render {0}")]
    Render(#[from] RenderError),
    #[error(transparent)]
    Claim(#[from] ClaimError),
    /// The thread that renders panicked.
    #[error("cannot render the templates: {0}")]
    Lost(String),
}

impl PrepareError {
    /// Returns the message of a template that has called `fail`.
    pub(super) fn fail_message(&self) -> Option<&str> {
        let Self::Render(error) = self else {
            return None;
        };
        error.fail_message.as_deref()
    }
}

/// Renders the templates. An error, also that of `claimed`, is in [`Prepared::files`].
pub(super) async fn prepare(
    plan: Arc<StatePlan>,
    tree: Arc<Tree>,
    claimed: Result<(), ClaimError>,
) -> Prepared {
    let (index, is_missing, is_partial) =
        (tree.index, tree.parts()[0].is_missing(), tree.is_partial);
    let gap = tree.find_gap();
    let _permit = RENDERING.acquire().await;
    // Rendering a large tree must not hold up the other hooks.
    let rendering = tokio::task::spawn_blocking(move || {
        let signature = plan.signature();
        let digest = if plan.has_templates() {
            ""
        } else {
            tree.digest()
        };
        let state = plan.at_once.map(|_| tree.to_state());
        let files = claimed
            .map_err(PrepareError::from)
            .and_then(|()| render_all(&plan, &tree));
        let hold = find_hold(&plan, &tree, files.as_deref().ok());
        (signature, digest.to_owned(), state, hold, files)
    });
    let (signature, tree, state, hold, files) = rendering.await.unwrap_or_else(|error| {
        let lost = PrepareError::Lost(error.to_string());
        (Signature::new(), String::new(), None, None, Err(lost))
    });
    let digest = match &files {
        Ok(files) if files.is_empty() => tree.clone(),
        Ok(files) => digest(files.iter().map(|file| file.content.as_bytes())),
        Err(error) => digest([error.to_string().as_bytes()]),
    };
    Prepared {
        index,
        tree,
        is_missing,
        state: state.unwrap_or_default(),
        is_partial,
        gap,
        hold,
        files: files.map_err(Arc::new),
        digest,
        signature,
        sources: SourceCheck::default(),
    }
}

/// Updates the variable `host` if a template reads it. Fails while the daemon has yet to respond.
pub(super) async fn look_up_host(
    plan: &StatePlan,
    tree: &Tree,
    client: &Client,
) -> Result<(), RecordError> {
    let has_read = |file: &FilePlan| {
        read_template(plan, file, Some(tree)).is_ok_and(|(_, text)| has_host_read(&text))
    };
    if plan.files.iter().any(has_read) {
        plan.host.refresh(client).await?;
    }
    Ok(())
}

fn render_all(plan: &StatePlan, tree: &Arc<Tree>) -> Result<Vec<Rendered>, PrepareError> {
    // Whoever writes a key must not learn the environment of the service, which may have its credentials.
    let own: Variables = Arc::new(plan.spec.environment.iter().cloned().collect());
    let render = |file: &FilePlan| {
        let (name, text) = read_template(plan, file, Some(tree.as_ref()))?;
        let is_stored = matches!(file.text, TemplateText::Key(_));
        let mut renderer = Renderer::new(tree, if is_stored { &own } else { &plan.variables });
        if has_host_read(&text) {
            renderer.set_host(plan.host.to_value());
        }
        Ok(Rendered {
            dest: file.dest.clone(),
            content: renderer.render(&name, &text)?,
            mode: file.mode,
            owner: file.owner,
        })
    };
    plan.files.iter().map(render).collect()
}

/// Checks the templates of a hook as far as that needs no keys, and returns the warnings.
pub(crate) fn check_templates(plan: &StatePlan) -> Result<Vec<String>, PrepareError> {
    let mut warnings = Vec::new();
    for file in plan
        .files
        .iter()
        .filter(|file| !matches!(file.text, TemplateText::Key(_)))
    {
        let (name, text) = read_template(plan, file, None)?;
        check_syntax(&name, &text)?;
        warnings.extend(super::lint::find_bare_conditions(&name, &text));
    }
    Ok(warnings)
}

/// Checks the value of a key as a template, and returns the warnings.
pub(crate) fn check_stored_template(key: &str, value: &[u8]) -> Result<Vec<String>, PrepareError> {
    let text = decode_template(key, value)?;
    check_syntax(key, &text)?;
    Ok(super::lint::find_bare_conditions(key, &text))
}

/// Decodes the value of a key as the file of a template would be.
fn decode_template(key: &str, value: &[u8]) -> Result<String, PrepareError> {
    let text = user_file::read_bytes_from(value, user_file::SIZE_MAX).and_then(user_file::decode);
    text.map_err(|error| PrepareError::UnusableKey(key.to_owned(), error))
}

/// Returns the name and the text of a template.
fn read_template(
    plan: &StatePlan,
    file: &FilePlan,
    tree: Option<&Tree>,
) -> Result<(String, String), PrepareError> {
    Ok(match &file.text {
        TemplateText::File(path) => (
            path.display().to_string(),
            read_safe_text(path).map_err(PrepareError::Source)?,
        ),
        TemplateText::Key(key) => {
            let value = tree.and_then(|tree| tree.find(&clean(key))?.bytes());
            let value = value.ok_or_else(|| PrepareError::MissingKey(key.clone()))?;
            (key.clone(), decode_template(key, value)?)
        }
        TemplateText::Inline(text) => (
            format!("{} (template of {})", plan.name, file.dest.display()),
            text.clone(),
        ),
    })
}
