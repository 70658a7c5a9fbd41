//! Rendering all templates of a hook from one snapshot of the keys.

use std::sync::Arc;

use tokio::sync::Semaphore;

use super::claim::ClaimError;
use super::digest::digest;
use super::origin::find_hold;
use super::output::{Rendered, Signature};
use super::plan::{FilePlan, StatePlan};
use super::render::{RenderError, Renderer, check_syntax};
use super::tree::Tree;
use crate::agent::hook::schema::directory::{HookError, read_safe_text};
use crate::agent::hook::schema::template::TemplateText;
use crate::agent::hook::status::Hold;
use crate::fleet::rollout::Gap;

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
}

/// The reason why a hook has no files to write.
#[derive(Debug, thiserror::Error)]
pub(crate) enum PrepareError {
    /// The file of a template was refused.
    #[error("{0}")]
    Source(HookError),
    #[error("cannot render {0}")]
    Render(#[from] RenderError),
    #[error(transparent)]
    Claim(#[from] ClaimError),
    /// The thread that renders panicked.
    #[error("cannot render the templates: {0}")]
    Lost(String),
}

/// Renders the templates. An error, also that of `claimed`, is in [`Prepared::files`].
pub(super) async fn prepare(
    plan: Arc<StatePlan>,
    tree: Arc<Tree>,
    claimed: Result<(), ClaimError>,
) -> Prepared {
    let (index, is_missing, is_partial) = (tree.index, tree.is_missing(), tree.is_partial);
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
    }
}

fn render_all(plan: &StatePlan, tree: &Arc<Tree>) -> Result<Vec<Rendered>, PrepareError> {
    let renderer = Renderer::new(tree, &plan.variables);
    let render = |file: &FilePlan| {
        let (name, text) = read_template(plan, file)?;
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
    for file in &plan.files {
        let (name, text) = read_template(plan, file)?;
        check_syntax(&name, &text)?;
        warnings.extend(super::lint::find_bare_conditions(&name, &text));
    }
    Ok(warnings)
}

/// Returns the name and the text of a template.
fn read_template(plan: &StatePlan, file: &FilePlan) -> Result<(String, String), PrepareError> {
    Ok(match &file.text {
        TemplateText::File(path) => (
            path.display().to_string(),
            read_safe_text(path).map_err(PrepareError::Source)?,
        ),
        TemplateText::Inline(text) => (
            format!("{} (template of {})", plan.name, file.dest.display()),
            text.clone(),
        ),
    })
}
