//! Tells the mistakes of a template from the failures that only a placeholder for a secret has caused.

use super::rendering::{HostRendering, Renderer};
use super::version::Fault;
use crate::diagnostic::undefined;

/// The words in every message with which a rendering with masks gives up on a correct template.
const MASK_REFUSAL: &str = "a secret";

/// Returns the mistake of a template that has failed with placeholders, or `None` if the template may
/// be correct. A placeholder is a text, whereas a mask stands for a value of any type.
pub(super) fn confirm_doubt(
    renderer: &Renderer<'_>,
    rendering: &HostRendering<'_>,
    doubt: &Fault,
) -> Option<Fault> {
    let template = rendering.find_template_in(&doubt.key)?;
    let fault = renderer.render_masked(rendering, template).err()?;
    if fault == *doubt || !fault.message.contains(MASK_REFUSAL) {
        return Some(fault);
    }

    // No value of a secret can define a variable.
    let expression = undefined::parse_expression(&doubt.message)?;
    let uses = renderer.find_uses(&doubt.key)?;
    uses.reads.contains(expression).then(|| doubt.clone())
}

/// Lists the mistakes of the templates that have failed with placeholders.
pub(super) fn list_confirmed(renderer: &Renderer<'_>, rendering: &HostRendering<'_>) -> Vec<Fault> {
    let doubts = rendering.doubts.iter();
    doubts
        .filter_map(|doubt| confirm_doubt(renderer, rendering, doubt))
        .collect()
}
