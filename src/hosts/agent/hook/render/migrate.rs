//! Keeps an upgrade from changing the file of a template that has become strict.
//!
//! A few constructs, such as `loop.previtem`, work only in a strict template, so they would give
//! another file without any error.

use std::sync::Arc;

use oxetcd_hookfile::render::PrepareError;
use oxetcd_template::sandbox::{self, Job, Rendering};
use oxetcd_template::watched::tree::Tree;

use crate::hook::plan::state::StatePlan;
use crate::hook::record::access::is_recorded;
use crate::hook::record::state_file::RenderRecord;

/// Fails if a release before 0.9.0 has written the hook's files without `strict`, and would make
/// something else than `rendering` of the same `job`. Does nothing once this release has rendered them.
pub(super) async fn refuse_other_result(
    plan: &StatePlan,
    mut job: Job,
    tree: &Arc<Tree>,
    rendering: &Rendering,
) -> Result<(), PrepareError> {
    let has_become_strict = plan.hook.is_strict() && !plan.hook.was_strict();
    if !has_become_strict || is_recorded(plan) || RenderRecord::peek(&plan.state).files.is_empty() {
        return Ok(());
    }

    for template in &mut job.templates {
        template.options.is_strict = false;
    }
    let former = match sandbox::run(job.clone(), tree)
        .await
        .map_err(PrepareError::from)
    {
        Ok(former) => former,
        // The earlier release could not render these keys, so there is no result to keep.
        Err(PrepareError::Render(_)) => return Ok(()),
        Err(error) => return Err(error),
    };

    let mut texts = former.texts.iter().zip(&rendering.texts);
    match texts.position(|(former, present)| former != present) {
        Some(index) => Err(PrepareError::NewlyStrict(job.templates[index].name.clone())),
        None => Ok(()),
    }
}
