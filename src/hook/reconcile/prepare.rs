//! What the files of a hook should be at present: one listing, and all templates rendered from it.

use std::fmt;
use std::sync::Arc;

use super::digest::digest;
use super::output::{self, Rendered, Signature};
use super::plan::{FilePlan, StatePlan};
use super::render::{RenderError, Renderer};
use super::tree::Tree;
use crate::client::{Client, Error};
use crate::hook::listing;
use crate::hook::schema::directory::{HookError, read_safe_text};
use crate::hook::schema::template::TemplateText;

/// What a hook is to do.
#[derive(Debug)]
pub(super) struct Prepared {
    /// The index of the listing.
    pub(super) index: u64,
    /// The digest of the listing.
    pub(super) tree: String,
    /// The files as they should be.
    pub(super) files: Result<Vec<Rendered>, PrepareError>,
    /// The digest of what is to be done: of the files, or of the error.
    pub(super) digest: String,
    /// The files on disk before the templates were read.
    pub(super) signature: Signature,
}

/// Why the files of a hook cannot be rendered.
#[derive(Debug)]
pub(crate) enum PrepareError {
    /// The file of a template was refused.
    Source(HookError),
    /// A template cannot be rendered.
    Render(RenderError),
    /// The thread that renders panicked.
    Lost(String),
}

impl fmt::Display for PrepareError {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Self::Source(error) => error.fmt(f),
            Self::Render(error) => write!(f, "cannot render {error}"),
            Self::Lost(error) => write!(f, "cannot render the templates: {error}"),
        }
    }
}

/// Read the keys, at an index of at least `at_least` if the store gets there in time, and render the templates.
///
/// # Errors
///
/// As for [`listing::read_node`]; an error of a template is in [`Prepared::files`].
pub(super) async fn prepare(
    plan: &Arc<StatePlan>,
    client: &Client,
    at_least: u64,
) -> Result<Prepared, Error> {
    let (index, node) = listing::read_node(client, &plan.subject, at_least).await?;
    let of_task = Arc::clone(plan);
    // Rendering a large tree must not hold up the other hooks.
    let rendering = tokio::task::spawn_blocking(move || {
        let signature = output::signature(&of_task.paths());
        let tree = Arc::new(Tree::new(&of_task.subject.key, node));
        (signature, tree.digest(), render_all(&of_task, &tree))
    });
    let (signature, tree, files) = rendering.await.unwrap_or_else(|error| {
        let lost = PrepareError::Lost(error.to_string());
        (Signature::new(), String::new(), Err(lost))
    });
    let digest = match &files {
        Ok(files) if files.is_empty() => tree.clone(),
        Ok(files) => digest(files.iter().map(|file| file.content.as_bytes())),
        Err(error) => digest([error.to_string().as_bytes()]),
    };
    Ok(Prepared {
        index,
        tree,
        files,
        digest,
        signature,
    })
}

fn render_all(plan: &StatePlan, tree: &Arc<Tree>) -> Result<Vec<Rendered>, PrepareError> {
    let renderer = Renderer::new(tree, &plan.variables);
    let render = |file: &FilePlan| {
        let content = match &file.text {
            TemplateText::File(path) => {
                let text = read_safe_text(path).map_err(PrepareError::Source)?;
                renderer.render(&path.display().to_string(), &text)
            }
            TemplateText::Inline(text) => {
                let name = format!("{} (template of {})", plan.name, file.dest.display());
                renderer.render(&name, text)
            }
        };
        Ok(Rendered {
            dest: file.dest.clone(),
            content: content.map_err(PrepareError::Render)?,
            mode: file.mode,
            owner: file.owner,
        })
    };
    plan.files.iter().map(render).collect()
}
